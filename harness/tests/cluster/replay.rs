//! Tests that a replay targets the same nodes as the original run, whatever their current roles.

use std::fs;

use crate::common::{Squall, cluster_or_skip, exit_code, find_stage, run_schedule};
use serde_json::{Value, json};

/// Returns the target nodes of each of the faults `ids`.
fn fault_targets(stages: &[Value], ids: std::ops::Range<u64>) -> Vec<Value> {
    ids.map(|id| find_stage(stages, id, "applied")["resolved"]["resolved"]["nodes"].clone())
        .collect()
}

/// Runs a plan and returns the stages of its faults.
fn run_plan(squall: &Squall, plan: &str) -> Vec<Value> {
    let run = squall.run(&["run", "--plan", plan]);
    assert!(matches!(exit_code(&run), 0 | 2 | 3), "{}", run.text());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let events = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events
        .filter(|event| event["process"] == "nemesis")
        .map(|event| event["value"].clone())
        .collect()
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn majority_faults_probe_each_node_and_replay_on_the_same_nodes() {
    let Some(squall) = cluster_or_skip() else { return };
    let schedule = [
        json!({"id": 0, "at_ms": 2_000, "for_ms": 700, "fault": {"kill": {"target": "leader"}}}),
        json!({"id": 1, "at_ms": 5_000, "for_ms": 600, "fault": {"kill": {"target": "majority"}}}),
        json!({"id": 2, "at_ms": 8_000, "for_ms": 600, "fault": {"pause": {"target": {"majority": {"leader": true}}}}}),
    ];
    let first = run_schedule(&squall, "raft", &["--time", "14s"], &schedule);
    for id in [1, 2] {
        let nodes = find_stage(&first, id, "applied")["resolved"]["resolved"]["nodes"].clone();
        assert_eq!(nodes.as_array().map(Vec::len), Some(2), "two of three: {first:?}");
        for name in ["probed", "healed"] {
            let probe = find_stage(&first, id, name)["probe"].clone();
            let proofs = probe["proofs"].as_array().expect("a proof of each");
            let probed_nodes: Vec<&Value> = proofs.iter().map(|proof| &proof["node"]).collect();
            assert!(
                probe["ok"] == true && proofs.iter().all(|proof| proof["ok"] == true),
                "{probe}"
            );
            assert_eq!(json!(probed_nodes), nodes, "{probe}");
        }
    }
    let replay = squall.latest().join("replay.json").display().to_string();
    let again = run_plan(&squall, &replay);
    assert_eq!(fault_targets(&again, 0..3), fault_targets(&first, 0..3));
}

/// n2 cannot be leader and follower at once, so both targets must come from the plan's `struck`.
#[test]
#[ignore = "slow: runs a real cluster"]
fn recorded_targets_override_the_current_roles() {
    let Some(squall) = cluster_or_skip() else { return };
    let path = squall.dir().join("plan.toml");
    let plan = r#"
squall_plan = 1
seed = 4
timing = { warm_up_ms = 1000, storm_ms = 4000, recovery_ms = 1000 }
[system.raft]
[[schedule]]
id = 0
at_ms = 1500
for_ms = 900
fault = { clock = { target = "leader", shape = { jump = { offset_ms = 500 } } } }
struck = { nodes = ["n2"] }
[[schedule]]
id = 1
at_ms = 1600
for_ms = 900
fault = { clock = { target = "follower", shape = { jump = { offset_ms = 500 } } } }
struck = { nodes = ["n2"] }
"#;
    fs::write(&path, plan).expect("a plan");
    let stages = run_plan(&squall, &path.display().to_string());
    assert_eq!(fault_targets(&stages, 0..2), [json!(["n2"]), json!(["n2"])]);
    let resolved = squall.latest().join("resolved.json");
    let refused = squall.run(&["run", "--plan", &resolved.display().to_string()]);
    assert_eq!(exit_code(&refused), 254, "{}", refused.text());
    assert!(refused.stderr.contains("`replay.json` repeats these faults"), "{}", refused.stderr);
}
