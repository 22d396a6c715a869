//! Tests membership changes in which spare nodes join a running cluster, through the cluster's own
//! reconfiguration protocol, and leave it again.

use std::fs;

use crate::common::{
    Squall, cluster_or_skip, exit_code, final_readers, find_stage, probe_messages, run_schedule,
};
use serde_json::{Value, json};

/// Runs three members and two spare nodes with only `schedule`, and returns the fault stages.
fn run_with_spares(squall: &Squall, system: &str, schedule: &[Value]) -> Vec<Value> {
    run_schedule(squall, system, &["--spares", "2", "--time", "10s"], schedule)
}

/// Returns the events of the given kind in a node's trace.
fn trace_events(squall: &Squall, node: &str, kind: &str) -> Vec<Value> {
    let trace = fs::read_to_string(squall.latest().join("nodes").join(node).join("trace.jsonl"))
        .unwrap_or_default();
    let lines = trace.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["kind"] == kind).collect()
}

/// Returns whether `node` ever saw a committed, non-joint configuration of exactly `voters`.
fn saw_committed_voters(squall: &Squall, node: &str, voters: &[&str]) -> bool {
    let is_committed =
        |config: &Value| config["stage"] == "committed" && config["voters_old"].is_null();
    let configs = trace_events(squall, node, "config");
    configs.iter().any(|config| is_committed(config) && config["voters"] == json!(voters))
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_raft_cluster_adds_new_nodes_and_removes_them_again() {
    let Some(squall) = cluster_or_skip() else { return };
    let schedule = [
        json!({"id": 0, "at_ms": 1_500, "for_ms": 1_500, "fault": {"grow": {"by": 2}}}),
        json!({"id": 1, "at_ms": 5_000, "for_ms": 1_500, "fault": {"grow": {"by": 1}}}),
    ];
    let stages = run_with_spares(&squall, "raft", &schedule);
    let joined =
        |id| find_stage(&stages, id, "applied")["resolved"]["resolved"]["state"]["joined"].clone();
    assert_eq!((joined(0), joined(1)), (json!(["n4", "n5"]), json!(["n4"])));
    let grown = probe_messages(&stages, 0, "probed");
    assert!(
        grown.contains("n4 joined for the first time, and is now a voter and serves")
            && grown.contains("n5 joined for the first time"),
        "{grown}"
    );
    assert!(
        probe_messages(&stages, 1, "probed")
            .contains("n4 rejoined with its old data, and is now a voter and serves")
    );
    for id in [0, 1] {
        let healed = find_stage(&stages, id, "healed");
        let killed = healed["probe"]["proofs"]
            .as_array()
            .expect("proofs")
            .iter()
            .filter(|proof| proof["killed"]["ok"] == true);
        assert_eq!(killed.count(), if id == 0 { 2 } else { 1 }, "who left was stopped: {healed}");
    }
    let first = &trace_events(&squall, "n4", "raft_start")[0];
    assert_eq!(
        (&first["voters"], &first["last"]),
        (&json!([]), &json!([0, 0])),
        "it began with nothing"
    );
    assert!(saw_committed_voters(&squall, "n4", &["n1", "n2", "n3", "n4", "n5"]));
    let leaders = ["n1", "n2", "n3"].into_iter();
    assert!(leaders.clone().any(|node| saw_committed_voters(
        &squall,
        node,
        &["n1", "n2", "n3", "n4"]
    )));
    let last = leaders
        .filter_map(|node| trace_events(&squall, node, "config").pop())
        .max_by_key(|config| config["index"].as_u64());
    assert_eq!(
        last.expect("a configuration")["voters"],
        json!(["n1", "n2", "n3"]),
        "all of them are out"
    );
    assert_eq!(final_readers(&squall), ["n1", "n2", "n3"]);
    assert_spare_trace_is_checked(&squall);
}

/// Alters a log entry in the trace of the spare node n4, and asserts that the trace checker reports
/// a Log Matching violation.
fn assert_spare_trace_is_checked(squall: &Squall) {
    let path = squall.latest().join("nodes/n4/trace.jsonl");
    let trace = fs::read_to_string(&path).expect("a trace");
    let append =
        trace.lines().find(|line| line.contains(r#""kind":"append""#)).expect("it appended");
    let mut other: Value = serde_json::from_str(append).expect("a line is JSON");
    other["digest"] = json!("0123456789abcdef");
    fs::write(&path, trace.replace(append, &other.to_string())).expect("the run is ours");
    let run = squall.latest().display().to_string();
    let checked = squall.run(&["check", &run]);
    assert_eq!(exit_code(&checked), 1, "{}", checked.text());
    assert!(
        checked.stdout.contains("log matching") && checked.stdout.contains("n4"),
        "{}",
        checked.text()
    );
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_raft_member_is_replaced_by_an_empty_node_and_comes_back() {
    let Some(squall) = cluster_or_skip() else { return };
    let replace = json!({"replace": {"target": {"node": "n2"}}});
    let stages = run_with_spares(
        &squall,
        "raft",
        &[json!({"id": 0, "at_ms": 1_500, "for_ms": 2_000, "fault": replace})],
    );
    let state = find_stage(&stages, 0, "applied")["resolved"]["resolved"]["state"].clone();
    assert_eq!(state, json!({"down": ["n2"], "removed": ["n2"], "joined": ["n4"]}));
    assert!(
        probe_messages(&stages, 0, "probed")
            .contains("n4 joined for the first time, and is now a voter and serves")
    );
    assert!(
        saw_committed_voters(&squall, "n4", &["n1", "n3", "n4"]),
        "in its place, and not beside it"
    );
    assert_eq!(find_stage(&stages, 0, "healed")["probe"]["ok"], true);
    assert!(saw_committed_voters(&squall, "n2", &["n1", "n2", "n3"]));
    assert_eq!(trace_events(&squall, "n2", "raft_start").len(), 2, "it was killed and came back");
    assert_eq!(final_readers(&squall), ["n1", "n2", "n3"]);
}

#[test]
fn grow_and_replace_are_refused_without_membership_support_or_spares() {
    let squall = Squall::new();
    for kind in ["grow", "replace"] {
        let refused = squall.run(&["plan", "quorum", "--faults", kind]);
        assert_eq!(exit_code(&refused), 254, "{}", refused.text());
        let expected = format!("--faults {kind}: quorum cannot add new nodes");
        assert!(refused.stderr.contains(&expected), "{}", refused.text());
    }
    let refused = squall.run(&["plan", "quorum", "--faults", "kill", "--spares", "2"]);
    assert!(
        refused.stderr.contains("`spares` is 2, but quorum cannot add new nodes"),
        "{}",
        refused.text()
    );
    let without = squall.run(&["plan", "raft", "--faults", "grow", "--spares", "0"]);
    assert!(without.stderr.contains("this fault needs spare nodes"), "{}", without.text());
}

#[test]
fn a_plan_has_as_many_spare_nodes_as_its_schedule_can_use() {
    let squall = Squall::new();
    let spares = |args: &[&str]| {
        let args: Vec<&str> = ["plan", "raft", "--seed", "7"].iter().chain(args).copied().collect();
        let plan = squall.run(&args);
        let plan: Value = serde_json::from_str(&plan.stdout)
            .unwrap_or_else(|error| panic!("{error}: {}", plan.text()));
        let topology = plan["topology"]["racks"].as_array().into_iter().flatten();
        let placed =
            topology.flat_map(|rack| rack["nodes"].as_array().expect("nodes").clone()).count();
        (plan["spares"].clone(), placed)
    };
    assert_eq!(spares(&["--faults", "kill"]), (Value::Null, 0));
    assert_eq!(spares(&["--faults", "grow", "--time", "1m"]), (json!(4), 0));
    assert_eq!(spares(&["--faults", "replace", "--spares", "1"]), (json!(1), 0));
    assert_eq!(spares(&["--faults", "grow", "--spares", "2", "--topology", "3x1"]), (json!(2), 5));
}

/// Two voters remain, and the spare is down when it is due to leave. Its removal cannot be
/// committed without its own vote.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_spare_node_that_still_votes_is_started_again_after_a_kill() {
    let Some(squall) = cluster_or_skip() else { return };
    let shrink = json!({"shrink": {"order": ["n1", "n2", "n3"], "to": 1}});
    let kill = json!({"kill": {"target": "any"}});
    let schedule = [
        json!({"id": 0, "at_ms": 1_500, "for_ms": 2_500, "fault": {"grow": {"by": 1}}}),
        json!({"id": 1, "at_ms": 2_500, "for_ms": 3_000, "fault": shrink}),
        json!({"id": 2, "at_ms": 3_500, "for_ms": 1_500, "fault": kill, "struck": {"nodes": ["n4"]}}),
    ];
    let stages = run_with_spares(&squall, "raft", &schedule);
    assert_eq!(find_stage(&stages, 0, "healed")["probe"]["ok"], true);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_seceding_leader_removes_no_member_and_leads_again() {
    let Some(squall) = cluster_or_skip() else { return };
    let secede = json!({"id": 0, "at_ms": 2_000, "for_ms": 1_500, "fault": {"secede": {}}});
    let stages = run_schedule(&squall, "raft", &["--time", "7s"], &[secede]);
    let leader = find_stage(&stages, 0, "applied")["resolved"]["resolved"]["nodes"][0].clone();
    let leader = leader.as_str().expect("a node");
    let healed = find_stage(&stages, 0, "healed");
    let request = healed["probe"]["request"].as_str().unwrap_or_default();
    assert!(request.starts_with(leader) && request.ends_with("it is the leader again"), "{healed}");
    assert!(!saw_committed_voters(&squall, leader, &[leader]), "it decided alone");
}
