//! Tests the drafts of simulated runs.

use std::fs::File;

use squall_checker::history::History;

use super::events::CitedRequest;
use super::{DraftStyle, READABLE_STEPS_MAX, RunRecords, candidates};
use crate::jobs::checking::simulate_and_check;
use crate::plan::RunPlan;
use crate::plan::replay::NS_PER_MS;

/// The leader of this store commits alone, so its isolation loses writes. The pause is harmless.
const PLAN: &str = r#"{
    "squall_plan": 1, "seed": 1, "bind": "follow",
    "system": {"raft": {"bug": "R09"}},
    "workload": {"register": {"rate": 100}},
    "timing": {"warm_up_ms": 1300, "storm_ms": 5000, "recovery_ms": 1500},
    "schedule": [
        {"id": 0, "at_ms": 1500, "for_ms": 300, "fault": {"pause": {"target": "follower"}}},
        {"id": 1, "at_ms": 4000, "for_ms": 1200,
         "fault": {"partition": {"shape": {"isolate-one": {"target": "leader"}}}}}
    ]
}"#;

#[test]
fn a_draft_repeats_only_the_suspected_fault_under_a_workload_with_aimed_clients() {
    let out = tempfile::tempdir().unwrap();
    let plan = RunPlan::from_json(PLAN).unwrap();
    let run = simulate_and_check(out.path(), &plan).unwrap();
    let plans = Vec::from_iter(candidates(&plan, &run).into_iter().map(|it| it.plan));
    let repeating = plans.iter().find(|it| it.aimed_clients).unwrap();
    let lines = &repeating.scenario.as_ref().unwrap().lines;
    let is_isolation = |line: &&String| line.starts_with("isolate") && line.ends_with("for 1200ms");
    assert_eq!(lines.iter().filter(is_isolation).count(), 1, "{lines:?}");
    assert_eq!(lines[..2], ["start workload", "repeat 9 times"], "{lines:?}");
    assert!(lines.len() <= READABLE_STEPS_MAX, "{lines:?}");
    assert!(!lines.iter().any(|it| it.starts_with("pause")), "{lines:?}");
    assert!(!plans[0].aimed_clients, "the first draft has only requests");
}

#[test]
fn a_draft_does_not_wait_for_a_last_read_that_a_fixed_store_would_refuse() {
    let out = tempfile::tempdir().unwrap();
    let plan = RunPlan::from_json(PLAN).unwrap();
    let run = simulate_and_check(out.path(), &plan).unwrap();
    let history = History::read(File::open(run.history()).unwrap()).unwrap();
    let mut records = RunRecords::read(&plan, &history, "").unwrap();
    records.faults.retain(|it| it.fault.kind() == "partition");
    let isolated = &records.faults[0].resolved.nodes[0];
    let mut others = records.nodes.iter().filter(|it| *it != isolated).cloned();
    let mut request = |function: &str, began_ms: u64| CitedRequest {
        function: function.into(),
        key: Some("k".into()),
        argument: 7.into(),
        node: others.next(),
        began_ns: records.faults[0].began_ns + began_ms * NS_PER_MS,
        ended_ns: Some(records.faults[0].began_ns + (began_ms + 10) * NS_PER_MS),
        has_succeeded: true,
    };
    let requests = vec![request("write", 500), request("read", 600)];
    records.requests = requests;
    let style = DraftStyle {
        has_requests: true,
        has_pauses: false,
        has_workload: false,
        has_fixed_nodes: true,
        repeats: false,
    };
    let lines = records.draft(style).unwrap();
    assert!(lines[1].starts_with("wait for write x 1 at "), "{lines:?}");
    assert!(lines[2].starts_with("read x at "), "{lines:?}");
}
