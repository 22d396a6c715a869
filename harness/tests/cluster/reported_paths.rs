//! Tests that the paths in reports and summaries exist, even after runs were moved or removed.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::common::{Squall, cluster_or_skip, exit_code};

/// Quorum options that lose a write whenever a coordinator with a lower counter follows another.
const UNSOUND_OPTIONS: &str = "--versions coordinator-local --time 4s";

/// Appends the contents of all human-readable files below `dir` to `found`.
fn collect_texts(dir: &Path, found: &mut Vec<String>) {
    for path in fs::read_dir(dir).expect("a folder").flatten().map(|entry| entry.path()) {
        let is_text = ["txt", "md", "html", "xml", "json"]
            .iter()
            .any(|it| path.extension().is_some_and(|extension| extension == *it));
        if path.is_dir() && !path.is_symlink() {
            collect_texts(&path, found);
        } else if is_text {
            found.extend(fs::read_to_string(&path));
        }
    }
}

/// Returns the paths below `out` that are mentioned in its files or in `stdout`.
fn mentioned_paths(squall: &Squall, out: &str, stdout: String) -> BTreeSet<String> {
    let mut all = vec![stdout];
    collect_texts(&squall.dir().join(out), &mut all);
    let is_path_char = |c: char| c.is_ascii_alphanumeric() || "./-_".contains(c);
    let args = all.iter().flat_map(|text| text.split(|c| !is_path_char(c)));
    let below = format!("{out}/");
    let named = args.filter(|word| word.starts_with(&below));
    named.map(|word| word.trim_end_matches('.').to_owned()).collect()
}

#[track_caller]
fn assert_paths_exist(squall: &Squall, paths: &BTreeSet<String>, stdout: &str) {
    let missing: Vec<&String> =
        paths.iter().filter(|path| !squall.dir().join(path).exists()).collect();
    assert!(missing.is_empty(), "{missing:?} of {paths:?}\n{stdout}");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn every_path_that_a_campaign_reports_exists() {
    let Some(squall) = cluster_or_skip() else { return };
    let args = format!("fuzz quorum --seed 7 --runs 2 --out night -- {UNSOUND_OPTIONS}");
    let campaign = squall.run(&args.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&campaign), 1, "{}", campaign.text());
    let paths = mentioned_paths(&squall, "night", campaign.stdout.clone());
    assert_paths_exist(&squall, &paths, &campaign.stdout);
    let kept = paths.iter().find(|path| path.contains("/failures/")).expect("a failure");
    let shown = squall.run(&["check", kept]);
    assert_eq!(exit_code(&shown), 1, "{}", shown.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn every_path_that_a_gate_or_a_comparison_reports_exists() {
    let Some(squall) = cluster_or_skip() else { return };
    let gate = format!(
        "squall_gate = 1\n[[check]]\nname = 'it loses nothing'\nrun = 'quorum {UNSOUND_OPTIONS}'\nruns = 1\n"
    );
    fs::write(squall.dir().join("gate.toml"), gate).expect("a file");
    let gate = squall.run(&["gate", "gate.toml", "--seed", "3", "--out", "gate"]);
    assert_eq!(exit_code(&gate), 1, "{}", gate.text());
    let named = mentioned_paths(&squall, "gate", gate.stdout.clone());
    assert!(!named.is_empty(), "{}", gate.text());
    assert_paths_exist(&squall, &named, &gate.stdout);
    let wrong = format!("quorum {}", UNSOUND_OPTIONS.trim_end_matches(" --time 4s"));
    let args = ["compare", &wrong, "quorum", "--profiles", "partitions", "--time", "4s"];
    let compared = [&args[..], &["--repetitions", "1", "--seed", "3", "--out", "both"]].concat();
    let compared = squall.run(&compared);
    let named = mentioned_paths(&squall, "both", compared.stdout.clone());
    assert!(!named.is_empty(), "{}", compared.text());
    assert_paths_exist(&squall, &named, &compared.stdout);
}
