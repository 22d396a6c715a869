//! Tests the download of published releases and the demos that use them. A mock package manager
//! replaces the real ones, so the tests need no network.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::common::{Said, Squall, exit_code, finish};

/// A mock `micromamba` that installs a release and logs the call. Its last two arguments are the
/// target directory and the package.
const GOOD: &str = r#"
mkdir -p "$7/bin" && cd "$7/bin"
printf '#!/bin/sh\necho etcd Version: %s\n' "${8#*=}" > etcd && chmod +x etcd
echo "$8" >> "$CALLS"
"#;

/// Runs Squall with a private cache, and with the script `micromamba` first in `PATH`.
fn run_with(squall: &Squall, micromamba: &str, words: &[&str]) -> Said {
    finish(spawn_with(squall, micromamba, words, &[]))
}

fn spawn_with(
    squall: &Squall,
    micromamba: &str,
    words: &[&str],
    more: &[(&str, &str)],
) -> std::process::Child {
    let programs = squall.folder().join("programs");
    fs::create_dir_all(&programs).expect("a folder");
    let file = programs.join("micromamba");
    fs::write(&file, format!("#!/bin/sh\n{micromamba}")).expect("a script");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).expect("a script that runs");
    let path = format!("{}:/usr/bin:/bin", programs.display());
    let inside = |name: &str| squall.folder().join(name).display().to_string();
    let (cache, calls) = (inside("cache"), inside("calls"));
    let own = [("PATH", &*path), ("SQUALL_CACHE", &cache), ("CALLS", &calls)];
    squall.spawn_with(words, &[&own[..], more].concat())
}

fn calls(squall: &Squall) -> usize {
    fs::read_to_string(squall.folder().join("calls")).unwrap_or_default().lines().count()
}

/// Writes a gate file and returns the arguments for a dry run, which fetches the release but starts
/// no cluster.
fn write_gate(squall: &Squall) -> [&'static str; 5] {
    let gate = "squall_gate = 1\n[[check]]\nname = \"x\"\nrun = \"etcd\"\n";
    fs::write(squall.folder().join("gate.toml"), gate).expect("a file");
    ["gate", "gate.toml", "--dry-run", "--program", "conda:etcd=3.4.3"]
}

#[test]
fn a_release_is_fetched_once_and_its_command_is_printed() {
    let squall = Squall::new();
    let words = write_gate(&squall);
    let first = run_with(&squall, GOOD, &words);
    assert_eq!(exit_code(&first), 0, "{}", first.text());
    assert!(first.text().contains("micromamba create --yes"), "{}", first.text());
    assert!(first.stdout.contains("/bin/etcd"), "{}", first.text());
    let second = run_with(&squall, GOOD, &words);
    assert_eq!((exit_code(&second), calls(&squall)), (0, 1), "{}", second.text());
    assert!(!second.text().contains("micromamba"), "{}", second.text());
}

#[test]
fn what_keeps_a_release_away_is_named_and_leaves_nothing_behind() {
    let squall = Squall::new();
    let words = write_gate(&squall);
    for (script, cause) in [
        ("echo 'error libmamba Could not resolve host: conda.anaconda.org'; exit 1", "the network"),
        (
            "echo '└─ etcd =3.4.3 * does not exist (perhaps a typo)' >&2; exit 1",
            "does not have this release",
        ),
        ("echo 'write: No space left on device'; exit 1", "is full"),
        ("echo 'out of luck'; exit 1", "`micromamba` failed: out of luck"),
        ("mkdir -p $7/bin; touch $7/bin/other; chmod +x $7/bin/other", "does not contain `etcd`"),
    ] {
        let said = run_with(&squall, script, &words);
        assert_eq!(exit_code(&said), 254, "{}", said.text());
        assert!(said.stderr.contains(cause), "{cause}: {}", said.text());
        assert!(said.stderr.contains("hint: ") || cause.contains("failed"), "{}", said.text());
        let _ = fs::remove_dir_all(squall.folder().join("cache"));
    }
}

#[test]
fn a_release_that_was_cut_short_is_fetched_again() {
    let squall = Squall::new();
    let words = write_gate(&squall);
    let half = format!("{GOOD}\necho half > half; exec sleep 60");
    let mut child = spawn_with(&squall, &half, &words, &[]);
    squall.wait_for("half a release", || calls(&squall) == 1);
    child.kill().expect("it runs");
    child.wait().expect("it can be awaited");
    squall.wait_for("its package manager to end", || {
        !squall.processes().iter().any(|process| process.contains("sleep"))
    });
    let said = run_with(&squall, GOOD, &words);
    assert_eq!((exit_code(&said), calls(&squall)), (0, 2), "{}", said.text());
    let halves = walk(&squall.folder().join("cache"));
    assert!(!halves.iter().any(|file| file.ends_with("half")), "{halves:?}");
}

fn walk(folder: &std::path::Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let below = |path: std::path::PathBuf| match path.is_dir() {
        true => walk(&path),
        false => vec![path.display().to_string()],
    };
    entries.flat_map(below).collect()
}

#[test]
fn a_release_that_does_not_fit_is_stopped() {
    let squall = Squall::new();
    let words = write_gate(&squall);
    let large = "mkdir -p $7; while :; do head -c 200000000 /dev/zero >> $7/data; sleep 0.3; done";
    let child = spawn_with(&squall, large, &words, &[("SQUALL_CACHE_GB", "1")]);
    let said = finish(child);
    assert_eq!(exit_code(&said), 254, "{}", said.text());
    assert!(said.stderr.contains("exceed the cache size limit of 1 GB"), "{}", said.text());
    assert!(said.stderr.contains("SQUALL_CACHE_GB=2"), "{}", said.text());
}

#[test]
fn each_demo_proves_its_find_without_a_network() {
    let squall = Squall::new();
    let listed = squall.run(&["demo"]);
    assert_eq!(exit_code(&listed), 0, "{}", listed.text());
    let names: Vec<&str> = listed
        .stdout
        .lines()
        .filter(|line| !line.starts_with(' ') && !line.starts_with("to run a demo:"))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    assert!(names.len() >= 3, "{}", listed.text());
    for name in names {
        let offline = "echo 'Could not resolve host'; exit 1";
        let said = run_with(&squall, offline, &["demo", name, "--recorded"]);
        assert_eq!(exit_code(&said), 0, "{name}: {}", said.text());
        for words in ["INVALID", "not starting a cluster", "published: https://", "known bugs"] {
            assert!(said.text().contains(words), "{name}: `{words}`: {}", said.text());
        }
    }
}

#[test]
fn a_demo_without_its_release_says_why_it_judges_a_recording() {
    let squall = Squall::new();
    let offline = "echo 'Could not resolve host: conda.anaconda.org'; exit 1";
    let said = run_with(&squall, offline, &["demo", "postgres-12.3"]);
    assert_eq!(exit_code(&said), 0, "{}", said.text());
    for words in ["Could not resolve host", "not starting a cluster", "INVALID"] {
        assert!(said.text().contains(words), "`{words}`: {}", said.text());
    }
    let unknown = squall.run(&["demo", "postgres-12"]);
    assert_eq!(exit_code(&unknown), 254, "{}", unknown.text());
    assert!(unknown.stderr.contains("did you mean `postgres-12.3`?"), "{}", unknown.text());
}

#[test]
fn a_folder_that_somebody_wrote_is_a_demo() {
    let squall = Squall::new();
    let recorded = squall.run(&["demo", "etcd-3.4.3", "--recorded"]);
    assert_eq!(exit_code(&recorded), 0, "{}", recorded.text());
    let folder = squall.folder().join("results/demo-etcd-3.4.3");
    let own = squall.folder().join("own");
    fs::create_dir(&own).expect("a folder");
    fs::copy(folder.join("found.jsonl"), own.join("found.jsonl")).expect("a copy");
    let write = |text: &str| fs::write(own.join("gate.toml"), text).expect("a file");
    let check = "[[check]]\nname = \"x\"\nrun = \"etcd\"\nprogram = \"conda:etcd=3.4.3\"\nexpect = \"invalid\"\n";
    write(&format!("squall_gate = 1\n{check}"));
    let plain = squall.run(&["demo", "own"]);
    assert_eq!(exit_code(&plain), 254, "{}", plain.text());
    assert!(
        plain.stderr.contains("the `[demo]` table, which describes the demo, is missing"),
        "{}",
        plain.text()
    );
    let demo = "[demo]\nabout = \"Mine\"\nsource = \"here\"\ntakes = \"1 minute\"\nrecorded = \"found.jsonl\"\n";
    write(&format!("squall_gate = 1\n{demo}{check}"));
    let offline = "echo 'Could not resolve host'; exit 1";
    let said = run_with(&squall, offline, &["demo", "own"]);
    assert_eq!(exit_code(&said), 0, "{}", said.text());
    assert!(
        said.stdout.contains("Mine") && said.stdout.contains("published: here"),
        "{}",
        said.text()
    );
}
