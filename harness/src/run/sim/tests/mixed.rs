//! Simulated runs of the mixed workload, which combines the workloads that a store supports.

use squall_node::bugs::Bug;

use super::quorum::SOUND;
use super::*;
use crate::plan::MixedWorkload;
use crate::stores::raft;

fn run_mixed(system: SystemPlan, bind: NodeBinding, seed: u64) -> SimReport {
    let mut plan =
        generate_plan(system, bind, WorkloadKind::Register, RetryPolicy::None, &FAULT_KINDS, seed);
    plan.workload = MixedWorkload::generate(&plan.system, plan.workload.options(), seed).into();
    plan.validate().expect("the store can do what it says");
    assert_eq!(RunPlan::from_json(&plan.to_json()), Ok(plan.clone()), "it can be stored");
    run_plan_in(&plan, slow_network())
}

fn run_mixed_raft(bug: Option<Bug>, seed: u64) -> SimReport {
    let settings = raft::RaftSettings { bug, ..raft::RaftSettings::default() };
    run_mixed(SystemPlan::Raft(settings), NodeBinding::Follow, seed)
}

#[test]
fn sound_stores_keep_all_their_guarantees_at_once() {
    for seed in 0..seed_count(20) {
        let raft = run_mixed_raft(None, seed);
        assert_eq!(verdict(&raft), Verdict::Valid, "seed {seed}:\n{}", findings_text(&raft));
        let quorum = run_mixed(SystemPlan::Quorum(SOUND), NodeBinding::Node, seed);
        assert_eq!(verdict(&quorum), Verdict::Valid, "seed {seed}:\n{}", findings_text(&quorum));
    }
    let findings = findings_text(&run_mixed_raft(None, 1));
    for name in ["register", "counter", "set", "list-append", "bank", "write-skew"] {
        assert!(
            findings.contains(name),
            "the verdict does not say that {name} was tried:\n{findings}"
        );
    }
}

#[test]
fn a_bug_in_one_workload_is_found_and_attributed_to_it() {
    let found = (0..10).map(|seed| run_mixed_raft(Some(Bug::R42), seed));
    let broken =
        found.filter(|report| verdict(report) == Verdict::Invalid).map(|it| findings_text(&it));
    let names = ["bank: ", "list-append: ", "rw-register: "];
    assert!(broken.into_iter().any(|findings| names.iter().any(|name| findings.contains(name))));
}
