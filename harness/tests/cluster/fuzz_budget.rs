//! Tests what a fuzzing campaign makes of the runs that its deadline cuts off. Every run is planned
//! to last an hour, so a campaign that waits for one does not end.

use std::fs;

use serde_json::Value;

use crate::common::{Squall, cluster_or_skip, exit_code};
use crate::quirky_store::{STORE_COMMAND, expect_exit_code, run_subcommand, write_cluster_file};

/// Runs a campaign, asserts its exit code, and returns its output and summary.
fn fuzz(squall: &Squall, budget: &str, code: i32) -> (String, Value) {
    let options = format!(
        "--seed 7 --jobs 2 --budget {budget} --out night -- --time 1h --faults none --rate 100"
    );
    let output = expect_exit_code(&run_subcommand(squall, "fuzz", &options), code);
    assert!(!squall.dir().join("night/running").exists());
    squall.wait_for("the end of all processes", || squall.processes().is_empty());
    let summary = fs::read(squall.dir().join("night/summary.json")).expect("a summary");
    (output, serde_json::from_slice(&summary).expect("it is JSON"))
}

fn assert_nothing_was_proved(squall: &Squall, budget: &str) {
    let (output, summary) = fuzz(squall, budget, 2);
    let reason = format!("no new run of store.toml finished within the budget of {budget}");
    assert!(output.contains(&reason), "{output}");
    assert_eq!(summary["systems"], Value::Array(Vec::new()), "no run counts");
    assert_eq!(summary["undecided"].as_object().map(|runs| runs.len()), Some(0), "{summary}");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_violation_in_a_run_that_the_deadline_cuts_off_is_a_failure() {
    let Some(squall) = cluster_or_skip() else { return };
    // Each node keeps its own data.
    write_cluster_file(&squall, STORE_COMMAND, "");
    let (output, summary) = fuzz(&squall, "60s", 1);
    assert!(output.contains("is not linearizable"), "{output}");
    let run = summary["groups"][0]["folder"].as_str().expect("a run directory");
    assert!(squall.dir().join(run).join("witness.jsonl").is_file());
    assert_eq!(exit_code(&squall.run(&["check", run])), 1);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_run_that_the_deadline_cuts_off_without_a_violation_is_not_counted() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} shards"), "");
    assert_nothing_was_proved(&squall, "8s");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_campaign_does_not_wait_for_a_store_that_never_starts() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, "exec sleep 3600", "");
    assert_nothing_was_proved(&squall, "1ms");
    assert_nothing_was_proved(&squall, "2s");
}

#[test]
#[ignore = "slow: runs two campaigns"]
fn a_shard_that_only_replays_the_corpus_has_done_its_work() {
    let Some(squall) = cluster_or_skip() else { return };
    // Each node keeps its own data.
    write_cluster_file(&squall, STORE_COMMAND, "");
    let shard = |options: &str| {
        let options =
            format!("--shard 0/1 --corpus corpus --jobs 2 {options} --faults none --rate 100");
        expect_exit_code(&run_subcommand(&squall, "fuzz", &options), 0)
    };
    shard("--seed 1 --runs 1 -- --nodes 2 --time 1s");
    // New runs have one node, which is correct, and do not end.
    let output = shard("--seed 2 --budget 25s -- --nodes 1 --time 1h");
    assert!(
        output.contains("0 runs and ") && output.contains("of the corpus, 1 group"),
        "{output}"
    );
}
