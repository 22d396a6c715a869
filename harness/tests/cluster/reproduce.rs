//! End-to-end tests of reproducing a violation: packing and replaying it, shrinking it, and
//! bisecting to the revision that introduced it.

use std::cell::RefCell;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use squall::testing::RunPlan;

use crate::common::{Squall, cluster_or_skip, exit_code, interrupt, wait_for_output};
use crate::quirky_store::{STORE_COMMAND, run_store, write_cluster_file};

/// Executes a run that `extra_args` make reliably invalid, and returns its directory's name.
fn record_invalid_run(squall: &Squall, extra_args: &[&str]) -> String {
    let base_args = ["run", "quorum", "--time", "1s", "--faults", "none", "--seed", "7"];
    let run = squall.run(&[&base_args[..], extra_args].concat());
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    squall.latest().file_name().expect("a folder").to_string_lossy().into_owned()
}

const UNSOUND_ARGS: [&str; 2] = ["--versions", "coordinator-local"];

#[test]
fn a_packed_run_is_replayed_in_another_directory() {
    let Some(squall) = cluster_or_skip() else { return };
    let run = record_invalid_run(&squall, &UNSOUND_ARGS);
    let packed = squall.run(&["pack", &run, "--to", "run.tar.gz"]);
    assert_eq!(exit_code(&packed), 0, "{}", packed.text());
    let again =
        squall.run(&["replay", "run.tar.gz", "--out", "elsewhere", "--until-fail", "--runs=1"]);
    assert_eq!(exit_code(&again), 1, "{}", again.text());
    assert!(again.stderr.contains(&format!("unpacked to elsewhere/{run}")), "{}", again.text());
    let fixed = squall.run(&["replay", &run, "--fixed"]);
    assert_eq!(exit_code(&fixed), 254, "no rate was measured: {}", fixed.text());
}

#[test]
fn another_question_leaves_the_verdict_and_witnesses_of_a_run() {
    let Some(squall) = cluster_or_skip() else { return };
    let run = record_invalid_run(&squall, &UNSOUND_ARGS);
    let dir = squall.latest();
    let files =
        || ["verdict.json", "report.txt", "witness.txt"].map(|it| fs::read(dir.join(it)).ok());
    let before = files();
    assert!(before.iter().all(Option::is_some));
    for question in [["--promises", "eventual"], ["--model", "set"], ["--level", "ser"]] {
        squall.run(&[&["check", &run], &question[..]].concat());
        assert!(files() == before, "{question:?}");
    }
}

#[test]
fn a_violation_is_shrunk_and_its_plan_can_be_run() {
    let Some(squall) = cluster_or_skip() else { return };
    let run = record_invalid_run(&squall, &UNSOUND_ARGS);
    let shrunk = squall.run(&["shrink", &run, "--runs", "4", "--to", "small"]);
    assert_eq!(exit_code(&shrunk), 1, "{}", shrunk.text());
    assert!(shrunk.stdout.contains("squall run --plan small/plan.toml"), "{}", shrunk.text());
    let text = fs::read_to_string(squall.dir().join("small/plan.toml")).expect("a plan");
    RunPlan::from_toml(&text).expect("it can be run");
    let state = fs::read_to_string(squall.dir().join("small/shrink.json")).expect("a state");
    let state: Value = serde_json::from_str(&state).expect("it is JSON");
    assert!(state["before"]["hits"].as_u64() >= Some(1), "{state}");
}

/// A run waits longer for this store to start than the test waits for `shrink`.
#[test]
#[ignore = "slow: runs a real cluster"]
fn shrinking_ends_at_its_deadline_although_the_store_hangs() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, STORE_COMMAND, "returns = '10m'");
    run_store(&squall, "--nodes 2 --faults none --time 1s", 1);
    fs::write(squall.dir().join("store.py"), "import time\ntime.sleep(9999)").unwrap();
    let shrink = RefCell::new(squall.spawn(&["shrink", "latest", "--budget=2s"]));
    squall.wait_for("the deadline", || shrink.borrow_mut().try_wait().unwrap().is_some());
    let output = wait_for_output(shrink.into_inner());
    assert_eq!(exit_code(&output), 2, "{}", output.text());
    squall.wait_for("the end of all processes", || squall.processes().is_empty());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_running_shrink_cannot_be_resumed() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, STORE_COMMAND, "returns = '10m'");
    run_store(&squall, "--nodes 2 --faults none --time 1s", 1);
    fs::write(squall.dir().join("store.py"), "import time\ntime.sleep(9999)").unwrap();
    let first = squall.spawn(&["shrink", "latest", "--to=small"]);
    let has_files = |mut entries: fs::ReadDir| entries.next().is_some();
    let out = squall.dir().join("small");
    squall.wait_for("the first output", || fs::read_dir(&out).is_ok_and(has_files));
    let second = squall.run(&["shrink", "latest", "--to=small", "--budget=2s"]);
    interrupt(&first);
    wait_for_output(first);
    assert_eq!(exit_code(&second), 254, "{}", second.text());
    assert!(second.stderr.contains("another job is writing to small"), "{}", second.text());
}

/// Creates a Git repository whose second commit switches the store to coordinator-local versions.
fn create_repository(dir: &Path) {
    let git = |args: &[&str]| {
        let name = ["-c", "user.name=a", "-c", "user.email=a@b.c"];
        let done = Command::new("git").arg("-C").arg(dir).args(name).args(args).output();
        assert!(done.expect("git").status.success(), "{args:?}");
    };
    git(&["init", "-q"]);
    let squall = env!("CARGO_BIN_EXE_squall");
    for (subject, change) in
        [("right", ""), ("wrong", "s/--versions quorum/--versions coordinator-local/")]
    {
        let script =
            format!("#!/bin/sh\nexec '{squall}' $(printf %s \"$*\" | sed -E '{change}')\n");
        fs::write(dir.join("store"), script).expect("a script");
        let mode = fs::Permissions::from_mode(0o755);
        fs::set_permissions(dir.join("store"), mode).expect("a mode");
        git(&["add", "."]);
        git(&["commit", "-q", "-m", subject]);
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn bisect_finds_the_revision_that_introduced_a_violation() {
    let Some(squall) = cluster_or_skip() else { return };
    let store = squall.dir().join("store");
    fs::create_dir(&store).expect("a folder");
    create_repository(&store);
    let run = record_invalid_run(&squall, &["--program", "store/store"]);
    let args = ["bisect", &run, "--repository", "store", "--good", "HEAD~1"];
    let found = squall.run(&[&args[..], &["--build", "true", "--program", "store"]].concat());
    assert_eq!(exit_code(&found), 0, "{}", found.text());
    assert!(found.stdout.contains("(wrong)"), "{}", found.text());
    let name = ["-c", "user.name=a", "-c", "user.email=a@b.c"];
    let commit = ["commit", "--allow-empty", "-m", "innocent"];
    assert!(Command::new("git").current_dir(&store).args(name).args(commit).output().is_ok());
    let refused = squall.run(&[&args[..], &["--build", "true", "--program", "store"]].concat());
    assert_eq!(exit_code(&refused), 2, "{}", refused.text());
    assert!(refused.text().contains("an older `--good`"), "{}", refused.text());
}
