//! End-to-end tests of episodes and aimed clients, with the independent store of the zoo.

use std::fs;

use serde_json::Value;

use crate::common::{cluster_or_skip, exit_code};
use crate::quirky_store::read_verdict;

const MINIKV: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/zoo/minikv/squall.toml");

#[test]
#[ignore = "slow: runs a real cluster"]
fn overlapping_faults_are_recorded_and_replay_as_episodes_or_at_fixed_times() {
    let Some(squall) = cluster_or_skip() else { return };
    let options = "--seed 1 --time 5s --rate 200 --overlap partition+pause";
    let args: Vec<&str> = ["run", MINIKV].into_iter().chain(options.split(' ')).collect();
    let run = squall.run(&args);
    assert_eq!(read_verdict(&squall)["verdict"], "valid", "{}", run.text());

    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    let events: Vec<Value> = history.lines().map(|it| serde_json::from_str(it).unwrap()).collect();
    let position = |id: u64, stage: &str| {
        let is_stage = |it: &Value| it["value"]["id"] == id && it["value"]["stage"] == stage;
        events.iter().position(is_stage).unwrap_or_else(|| panic!("no `{stage}` of fault {id}"))
    };
    assert!(position(0, "applied") < position(1, "applied"));
    assert!(position(1, "applied") < position(0, "heal-asked"));
    assert!(history.contains(r#""a0-0""#), "the first node writer has written");
    let is_chained = |it: &Value| {
        it["f"] == "cas" && it["type"] == "ok" && it["key"].as_str().unwrap().starts_with('a')
    };
    assert!(events.iter().any(is_chained), "a node writer uses the declared compare-and-set");

    for (level, has_episodes) in [("events", true), ("recorded", false)] {
        let plan = squall.run(&["replay", "latest", "--level", level, "--print-plan"]);
        assert_eq!(exit_code(&plan), 0, "{}", plan.text());
        assert!(plan.stdout.contains("partition") && plan.stdout.contains("pause"));
        assert_eq!(plan.stdout.contains("episode"), has_episodes, "{level}");
    }
}

#[test]
#[ignore = "nightly: runs a real cluster several times"]
fn default_runs_find_reads_before_a_no_op_a_late_lease_and_an_ignored_fsync() {
    let Some(squall) = cluster_or_skip() else { return };
    let options =
        "zoo minikv --bugs M10,M05,M11 --runs-per-bug 8 --until-found --controls 0 --expect 3";
    let zoo = squall.run(&options.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&zoo), 0, "{}", zoo.text());
}
