//! Simulated runs of the mixed workload, which combines the workloads that a store supports.

use squall_node::bugs::Bug;

use super::quorum::SOUND;
use super::*;
use crate::plan::Mixed;
use crate::systems::raft;

fn mixed(system: SystemPlan, bind: Bind, seed: u64) -> SimReport {
    let mut plan = plan(system, bind, Kind::Register, Retry::None, &STORM, seed);
    plan.workload = Mixed::draw(&plan.system, plan.workload.options(), seed).into();
    plan.validate().expect("the store can do what it says");
    assert_eq!(Plan::from_json(&plan.to_json()), Ok(plan.clone()), "it can be stored");
    run_in(&plan, slow())
}

fn of_raft(bug: Option<Bug>, seed: u64) -> SimReport {
    let settings = raft::Settings { bug, ..raft::Settings::default() };
    mixed(SystemPlan::Raft(settings), Bind::Follow, seed)
}

#[test]
fn stores_that_keep_their_promises_keep_all_of_them_at_once() {
    for seed in 0..seeds(20) {
        let raft = of_raft(None, seed);
        assert_eq!(verdict(&raft), Verdict::Valid, "seed {seed}:\n{}", said(&raft));
        let quorum = mixed(SystemPlan::Quorum(SOUND), Bind::Node, seed);
        assert_eq!(verdict(&quorum), Verdict::Valid, "seed {seed}:\n{}", said(&quorum));
    }
    let said = said(&of_raft(None, 1));
    for name in ["register", "counter", "set", "list-append", "bank", "write-skew"] {
        assert!(said.contains(name), "the verdict does not say that {name} was tried:\n{said}");
    }
}

#[test]
fn a_bug_of_one_kind_of_work_is_found_beside_the_others_and_named() {
    let found = (0..10).map(|seed| of_raft(Some(Bug::R42), seed));
    let broken = found.filter(|report| verdict(report) == Verdict::Invalid).map(|it| said(&it));
    let names = ["bank: ", "list-append: ", "rw-register: "];
    assert!(broken.into_iter().any(|said| names.iter().any(|name| said.contains(name))));
}
