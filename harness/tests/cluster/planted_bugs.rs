//! Runs a small part of the zoo on real processes: planted bugs that a working harness finds
//! quickly, and controls in which it must find nothing.
//!
//! The whole zoo (`squall zoo`) takes half an hour. Assertions bound the number of runs, never the
//! time.

use std::fs;

use crate::common::{
    Squall, cluster_or_skip, disks_or_skip, exit_code, is_long, open_fuse, wait_for_output,
};
use serde_json::Value;

/// One bug per detection method: the clients' history, and the trace rules on votes, terms, logs,
/// durability, snapshots and sessions.
const BUGS: &str = "R02,R03,R08,R11,R20,R22,R27,R36";

/// One bug for each way in which an unsynced log can lose data.
const DISK_BUGS: &str = "R37,R38,R39,Q21";

/// The subset of bugs that is tested unless `SQUALL_LONG=1` is set.
const FEW_BUGS: &str = "R02,R08,R37,Q21";

/// `FEW_BUGS` without those that need Squall's FUSE disks.
const FEW_BUGS_WITHOUT_DISKS: &str = "R02,R08";

/// Budget of runs: four per bug, as a margin for slower machines. On a loaded machine each bug is
/// found in its first run, except R39. That takes up to eight, because the power must fail just
/// after a log compaction.
const RUNS_MAX: &str = "40";

/// Runs the zoo and asserts that it finds all `bugs` and reports no false alarm on the controls.
fn assert_zoo_finds(squall: &Squall, bugs: &str) {
    let expected = bugs.split(',').count();
    let options = ["--until-found", "--budget", "1h", "--seed", "7", "--json"];
    let arguments = ["zoo", "--bugs", bugs, "--runs", RUNS_MAX, "--expect", &expected.to_string()];
    let output = squall.run(&[&arguments[..], &options[..]].concat());
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let score: Value = serde_json::from_str(&output.stdout).expect("the score is JSON");
    assert_eq!((&score["found"], &score["bugs"]), (&expected.into(), &expected.into()), "{score}");
    assert_eq!(score["false_alarms"], 0, "{score}");
    assert!(score["control_runs"].as_u64().is_some_and(|runs| runs >= 2), "{score}");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn finds_planted_bugs_and_reports_no_control() {
    let Some(squall) = cluster_or_skip() else { return };
    let few = if open_fuse().is_ok() { FEW_BUGS } else { FEW_BUGS_WITHOUT_DISKS };
    assert_zoo_finds(&squall, if is_long() { BUGS } else { few });
    let kept = fs::read_dir(squall.dir().join("results")).expect("the zoo has a folder");
    assert!(
        kept.flatten().any(|entry| entry.path().join("zoo.txt").is_file()),
        "the score is kept"
    );
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn finds_log_durability_bugs_through_power_failures() {
    let Some(squall) = disks_or_skip() else { return };
    assert_zoo_finds(&squall, DISK_BUGS);
}

#[test]
fn a_bug_of_another_store_or_of_none_is_a_usage_error() {
    let Some(squall) = cluster_or_skip() else { return };
    for (args, expected) in [
        (["run", "quorum", "--bug", "R04"], "a different built-in store"),
        (["run", "raft", "--bug", "R99"], "R99"),
        (["run", "etcd", "--bug", "R04"], "does not apply to etcd"),
    ] {
        let run = squall.run(&args);
        assert_eq!(exit_code(&run), 254, "{}", run.text());
        assert!(run.stderr.contains(expected), "{}", run.text());
    }
}

/// Returns whether a run with the `secede` fault has a non-linearizable history. The final reads of
/// a split cluster can time out for minutes, so the run is killed if the violation shows earlier.
fn clients_see_a_violation(squall: &Squall, bug: &str) -> bool {
    let args = format!(
        "run raft --bug {bug} --seed 1 --time 30s --faults secede --fault-every 2s \
         --fault-for 600ms --out {bug}"
    );
    let mut run = squall.spawn(&args.split(' ').collect::<Vec<_>>());
    let run_dir = squall.dir().join(format!("{bug}/latest"));
    let history = || fs::read_to_string(run_dir.join("history.jsonl")).unwrap_or_default();
    squall.wait_for("the final reads", || {
        let history = history();
        history.contains(r#"{"name":"final"}"#) || history.contains(r#""f":"end""#)
    });
    fs::write(squall.dir().join("so-far.jsonl"), history()).expect("a copy");
    if squall.run(&["check", "so-far.jsonl"]).stdout.contains("is not linearizable") {
        run.kill().expect("the run can be killed");
        wait_for_output(run);
        return true;
    }
    let run = wait_for_output(run);
    let text = fs::read_to_string(run_dir.join("verdict.json"));
    let text = text.unwrap_or_else(|error| panic!("{error}: {}", run.text()));
    let verdict: Value = serde_json::from_str(&text).expect("the verdict is JSON");
    let findings = verdict["findings"].as_array().expect("findings");
    findings.iter().any(|it| it["rule"] == "linearizability" && it["verdict"] == "invalid")
}

/// R31 counts new members too early, and R32 keeps a membership change that was rolled back.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn clients_see_a_split_brain_after_the_secede_fault() {
    let Some(squall) = cluster_or_skip() else { return };
    for bug in ["R31", "R32"] {
        assert!(clients_see_a_violation(&squall, bug), "{bug}");
    }
}

/// Runs `squall zoo` with `args` and returns its score.
fn outside_score(squall: &Squall, args: &str) -> Value {
    let args = format!("zoo --outside --seed 7 --json {args}");
    let output = squall.run(&args.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    serde_json::from_str(&output.stdout).expect("the score is JSON")
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn the_outside_zoo_describes_every_bug() {
    let squall = Squall::new();
    let described = |args: &str| {
        let score = outside_score(&squall, args);
        let cases = score["cases"].as_array().expect("cases");
        cases.iter().filter(|case| case["about"].is_string()).count()
    };
    if std::process::Command::new("python3").arg("--version").output().is_err() {
        assert_eq!(exit_code(&squall.run(&["zoo", "minikv"])), 254);
        return;
    }
    assert_eq!(described("minikv --runs 0 --out plain"), 24);
    assert_eq!(described("minikv --runs 0 --out revealed --reveal"), 24);
}

#[test]
#[ignore = "nightly: runs real clusters"]
fn default_runs_through_cluster_files_find_a_bug_and_report_no_control() {
    let Some(squall) = disks_or_skip() else { return };
    let score =
        outside_score(&squall, "--bugs R09,Q11 --runs-per-bug 4 --until-found --controls 1");
    assert_eq!((&score["found"], &score["control_runs"]), (&2.into(), &2.into()), "{score}");
    let share = score["times"][0]["fault_share"].as_f64();
    assert!(share.is_some_and(|share| 0.0 < share && share < 1.0), "{score}");
}

#[test]
#[ignore = "nightly: runs real clusters"]
fn a_campaign_through_a_cluster_file_stops_at_its_first_violation() {
    let Some(squall) = disks_or_skip() else { return };
    let score = outside_score(&squall, "--bugs Q11 --fuzz 10m --controls 0");
    assert_eq!(score["found"], 1, "{score}");
    assert!(score["cases"][1]["runs"][0]["seconds"].as_f64().is_some_and(|it| it < 600.0));
}
