//! Tests that the paths in reports and summaries exist, even after runs were moved or removed.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::common::{Squall, exit_code, sandbox_or_skip};

/// Quorum options that lose writes in nearly every run.
const WRONG: &str = "--r 1 --w 1 --no-write-back --time 4s";

/// Appends the contents of all human-readable files below `dir` to `found`.
fn texts(folder: &Path, found: &mut Vec<String>) {
    for path in fs::read_dir(folder).expect("a folder").flatten().map(|entry| entry.path()) {
        let is_read = ["txt", "md", "html", "xml", "json"]
            .iter()
            .any(|it| path.extension().is_some_and(|extension| extension == *it));
        if path.is_dir() && !path.is_symlink() {
            texts(&path, found);
        } else if is_read {
            found.extend(fs::read_to_string(&path));
        }
    }
}

/// Returns the paths below `out` that are mentioned in its files or in `stdout`.
fn places(squall: &Squall, out: &str, said: String) -> BTreeSet<String> {
    let mut all = vec![said];
    texts(&squall.folder().join(out), &mut all);
    let is_of_path = |letter: char| letter.is_ascii_alphanumeric() || "./-_".contains(letter);
    let words = all.iter().flat_map(|text| text.split(|letter| !is_of_path(letter)));
    let below = format!("{out}/");
    let named = words.filter(|word| word.starts_with(&below));
    named.map(|word| word.trim_end_matches('.').to_owned()).collect()
}

#[track_caller]
fn assert_they_exist(squall: &Squall, places: &BTreeSet<String>, commands: &str) {
    let missing: Vec<&String> =
        places.iter().filter(|place| !squall.folder().join(place).exists()).collect();
    assert!(missing.is_empty(), "{missing:?} of {places:?}\n{commands}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn every_place_that_a_night_names_exists() {
    let Some(squall) = sandbox_or_skip() else { return };
    let words = format!("fuzz quorum --seed 7 --runs 2 --budget 40s --out night -- {WRONG}");
    let night = squall.run(&words.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&night), 1, "{}", night.text());
    let places = places(&squall, "night", night.stdout.clone());
    assert_they_exist(&squall, &places, &night.stdout);
    let kept = places.iter().find(|place| place.contains("/failures/")).expect("a failure");
    let shown = squall.run(&["check", kept]);
    assert_eq!(exit_code(&shown), 1, "{}", shown.text());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn every_place_that_a_gate_or_a_comparison_names_exists() {
    let Some(squall) = sandbox_or_skip() else { return };
    let gate = format!(
        "squall_gate = 1\n[[check]]\nname = 'it loses nothing'\nrun = 'quorum {WRONG}'\nruns = 1\n"
    );
    fs::write(squall.folder().join("gate.toml"), gate).expect("a file");
    let gate = squall.run(&["gate", "gate.toml", "--seed", "3", "--out", "gate"]);
    assert_eq!(exit_code(&gate), 1, "{}", gate.text());
    let named = places(&squall, "gate", gate.stdout.clone());
    assert!(!named.is_empty(), "{}", gate.text());
    assert_they_exist(&squall, &named, &gate.stdout);
    let wrong = format!("quorum {}", WRONG.trim_end_matches(" --time 4s"));
    let words = ["compare", &wrong, "quorum", "--profiles", "partitions", "--time", "4s"];
    let compared = [&words[..], &["--repetitions", "1", "--seed", "3", "--out", "both"]].concat();
    let compared = squall.run(&compared);
    let named = places(&squall, "both", compared.stdout.clone());
    assert!(!named.is_empty(), "{}", compared.text());
    assert_they_exist(&squall, &named, &compared.stdout);
}
