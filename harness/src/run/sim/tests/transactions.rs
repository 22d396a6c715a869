//! Simulated bank transactions on the Raft store: valid under faults, and invalid with a planted
//! bug that breaks atomicity.

use squall_node::bugs::Bug;

use super::*;
use crate::stores::raft::{RaftSettings, ReadModeOption};

fn run_bank(bug: Option<Bug>, seed: u64) -> SimReport {
    let settings =
        RaftSettings { nodes: 3, reads: ReadModeOption::ReadIndex, snapshot_every: 40, bug };
    let system = SystemPlan::Raft(settings);
    let mut plan = generate_plan(
        system,
        NodeBinding::Follow,
        WorkloadKind::Register,
        RetryPolicy::None,
        &FAULT_KINDS,
        seed,
    );
    plan.workload = RunWorkload::Bank(plan.workload.options().clone());
    // On the slow network, the usual warm-up may have too few transactions for a verdict.
    let longer_ms = plan.timing.warm_up_ms;
    plan.timing.warm_up_ms += longer_ms;
    for injection in &mut plan.schedule {
        injection.at_ms += longer_ms;
    }
    plan.validate().expect("the Raft store has transactions");
    run_plan_in(&plan, slow_network())
}

#[test]
fn the_total_balance_is_conserved_under_faults() {
    for seed in 0..seed_count(40) {
        let report = run_bank(None, seed);
        assert_eq!(verdict(&report), Verdict::Valid, "seed {seed}:\n{}", findings_text(&report));
        assert!(count_completed(&report) >= 300, "seed {seed}: {:?}", count_outcomes(&report));
    }
}

#[test]
fn a_transfer_in_two_steps_is_seen_half_done() {
    let is_found = |seed| verdict(&run_bank(Some(Bug::R42), seed)) == Verdict::Invalid;
    assert!((0..10).any(is_found));
}

#[test]
fn the_same_seed_gives_the_same_transactions() {
    let trace = |seed| run_bank(None, seed).trace_hash;
    assert_eq!(trace(3), trace(3));
    assert_ne!(trace(3), trace(4));
}
