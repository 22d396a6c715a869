//! Simulated bank transactions on the Raft store: valid under faults, and invalid with a planted
//! bug that breaks atomicity.

use squall_node::bugs::Bug;

use super::*;
use crate::systems::raft::{Reads, Settings};

fn bank(bug: Option<Bug>, seed: u64) -> SimReport {
    let settings = Settings { nodes: 3, reads: Reads::ReadIndex, snapshot_every: 40, bug };
    let system = SystemPlan::Raft(settings);
    let mut plan = plan(system, Bind::Follow, Kind::Register, Retry::None, &STORM, seed);
    plan.workload = WorkloadPlan::Bank(plan.workload.options().clone());
    plan.validate().expect("the Raft store has transactions");
    run_in(&plan, slow())
}

#[test]
fn no_money_comes_or_goes_in_a_storm() {
    for seed in 0..seeds(40) {
        let report = bank(None, seed);
        assert_eq!(verdict(&report), Verdict::Valid, "seed {seed}:\n{}", said(&report));
        assert!(completed(&report) >= 300, "seed {seed}: {:?}", outcomes(&report));
    }
}

#[test]
fn a_transfer_in_two_steps_is_seen_half_done() {
    let is_found = |seed| verdict(&bank(Some(Bug::R42), seed)) == Verdict::Invalid;
    assert!((0..10).any(is_found));
}

#[test]
fn the_same_seed_gives_the_same_transactions() {
    let trace = |seed| bank(None, seed).trace_hash;
    assert_eq!(trace(3), trace(3));
    assert_ne!(trace(3), trace(4));
}
