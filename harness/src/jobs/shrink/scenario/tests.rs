//! Tests the drafts of a simulated run that lost writes.

use super::{READABLE_STEPS_MAX, candidates};
use crate::jobs::checking::simulate_and_check;
use crate::plan::RunPlan;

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
    assert_eq!(lines.iter().filter(is_isolation).count(), 5, "{lines:?}");
    assert!(lines.len() <= READABLE_STEPS_MAX, "{lines:?}");
    assert!(!lines.iter().any(|it| it.starts_with("pause")), "{lines:?}");
    assert!(!plans[0].aimed_clients, "the first draft has only requests");
}
