//! End-to-end tests of reproducing a violation: packing and replaying it, shrinking it, and
//! bisecting to the revision that introduced it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use squall::plan::Plan;

use crate::common::{Squall, exit_code, sandbox_or_skip};

/// Executes a run that `extra_args` make reliably invalid, and returns its directory's name.
fn violation(squall: &Squall, words: &[&str]) -> String {
    let wrong = ["run", "quorum", "--time", "2s", "--faults", "none", "--seed", "7"];
    let run = squall.run(&[&wrong[..], words].concat());
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    squall.latest().file_name().expect("a folder").to_string_lossy().into_owned()
}

const WEAK: [&str; 2] = ["--versions", "coordinator-local"];

#[test]
fn a_packed_run_is_made_again_elsewhere() {
    let Some(squall) = sandbox_or_skip() else { return };
    let run = violation(&squall, &WEAK);
    let packed = squall.run(&["pack", &run, "--to", "run.tar.gz"]);
    assert_eq!(exit_code(&packed), 0, "{}", packed.text());
    let again = squall.run(&["replay", "run.tar.gz", "--out", "elsewhere", "--until-fail"]);
    assert_eq!(exit_code(&again), 1, "{}", again.text());
    assert!(again.stderr.contains(&format!("unpacked to elsewhere/{run}")), "{}", again.text());
    let fixed = squall.run(&["replay", &run, "--fixed"]);
    assert_eq!(exit_code(&fixed), 254, "no rate was measured: {}", fixed.text());
}

#[test]
fn a_violation_is_made_smaller_and_its_plan_can_be_run() {
    let Some(squall) = sandbox_or_skip() else { return };
    let run = violation(&squall, &WEAK);
    let shrunk = squall.run(&["shrink", &run, "--budget", "8s", "--to", "small"]);
    assert_eq!(exit_code(&shrunk), 1, "{}", shrunk.text());
    assert!(shrunk.stdout.contains("squall run --plan small/plan.toml"), "{}", shrunk.text());
    let text = fs::read_to_string(squall.folder().join("small/plan.toml")).expect("a plan");
    Plan::from_toml(&text).expect("it can be run");
    let state = fs::read_to_string(squall.folder().join("small/shrink.json")).expect("a state");
    let state: Value = serde_json::from_str(&state).expect("it is JSON");
    assert!(state["before"]["hits"].as_u64() >= Some(1), "{state}");
}

/// Creates a Git repository whose second commit switches the store to coordinator-local versions.
fn repository(home: &Path) {
    let git = |words: &[&str]| {
        let name = ["-c", "user.name=a", "-c", "user.email=a@b.c"];
        let done = Command::new("git").arg("-C").arg(home).args(name).args(words).output();
        assert!(done.expect("git").status.success(), "{words:?}");
    };
    git(&["init", "-q"]);
    let squall = env!("CARGO_BIN_EXE_squall");
    for (subject, change) in
        [("right", ""), ("wrong", "s/--versions quorum/--versions coordinator-local/")]
    {
        let script = format!("#!/bin/sh\nexec {squall} $(printf %s \"$*\" | sed -E '{change}')\n");
        fs::write(home.join("store"), script).expect("a script");
        let mode = fs::Permissions::from_mode(0o755);
        fs::set_permissions(home.join("store"), mode).expect("a mode");
        git(&["add", "."]);
        git(&["commit", "-q", "-m", subject]);
    }
}

#[test]
fn the_revision_that_brought_a_violation_is_named() {
    let Some(squall) = sandbox_or_skip() else { return };
    let store = squall.folder().join("store");
    fs::create_dir(&store).expect("a folder");
    repository(&store);
    let run = violation(&squall, &["--program", "store/store"]);
    let words = ["bisect", &run, "--repository", "store", "--good", "HEAD~1"];
    let found = squall.run(&[&words[..], &["--build", "true", "--program", "store"]].concat());
    assert_eq!(exit_code(&found), 0, "{}", found.text());
    assert!(found.stdout.contains("(wrong)"), "{}", found.text());
}
