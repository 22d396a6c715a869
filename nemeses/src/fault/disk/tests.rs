//! Tests how disk faults are resolved, and which of their parameters are rejected.

use super::damage::{BitRotFault, MisdirectedWriteFault};
use super::power::{PowerLossFault, PowerLossScope, TornWriteFault};
use super::resources::{DiskFullFault, DiskRateFault, ReadOnlyFault};
use super::*;
use crate::disk::PowerCut;
use crate::target::{ObservedRoles, TargetNodeSelection};

fn nodes() -> Vec<String> {
    ["n1", "n2", "n3"].map(String::from).to_vec()
}

fn majority() -> TargetNodeSelection {
    TargetNodeSelection { order: nodes(), leader: None }
}

fn any_node() -> TargetChoice {
    TargetChoice::Any { order: nodes() }
}

fn resolve(
    fault: &dyn FaultBehaviour,
    active: &DesiredState,
) -> Result<ResolvedFault, FaultSkipReason> {
    let (nodes, roles) = (nodes(), ObservedRoles::default());
    fault.resolve(&FaultContext {
        nodes: &nodes,
        spares: &[],
        topology: None,
        now: active,
        roles: &roles,
    })
}

#[test]
fn a_power_cut_stops_one_node_a_majority_or_all_each_with_its_own_seed() {
    let healthy = DesiredState::default();
    let down =
        |hits: PowerLossScope| resolve(&TornWriteFault { hits, seed: 7 }, &healthy).unwrap().state;
    assert_eq!(down(PowerLossScope::One(any_node())).down.len(), 1);
    assert_eq!(down(PowerLossScope::Majority(majority())).down.len(), 2);
    let all = down(PowerLossScope::All);
    assert_eq!(all.down.len(), 3);
    let cuts: Vec<Option<PowerCut>> = all.disks.values().map(|disk| disk.power).collect();
    assert_eq!(cuts, [7, 8, 9].map(|seed| Some(PowerCut::Torn(seed))));
    let nobody = resolve(&PowerLossFault { hits: PowerLossScope::All }, &all).unwrap_err();
    assert_eq!(nobody.to_string(), "all nodes are already down");
}

#[test]
fn a_disk_has_one_failure_at_a_time_but_may_also_be_slow() {
    let slow = SlowDiskFault { target: any_node(), delay_ms: 5 };
    let full = EnospcFault { target: any_node() };
    let active = resolve(&slow, &DesiredState::default()).unwrap().state;
    assert_eq!(resolve(&full, &active).unwrap().nodes, ["n1"]);
    let active = resolve(&full, &DesiredState::default()).unwrap().state;
    assert_eq!(resolve(&FsyncFault { target: any_node() }, &active).unwrap().nodes, ["n2"]);
    assert_eq!(resolve(&slow, &active).unwrap().nodes, ["n1"]);
}

/// Returns one state for each fault that stops the disk of n1 from storing data.
fn failing_disk_states() -> Vec<DesiredState> {
    let misdirected = MisdirectedWriteFault { target: any_node(), every: 4, seed: 9 };
    let broken =
        EioFault { target: any_node(), operations: BTreeSet::from([DiskOperation::Write]) };
    let faults: [&dyn FaultBehaviour; 6] = [
        &EnospcFault { target: any_node() },
        &DiskFullFault { target: any_node() },
        &ReadOnlyFault { target: any_node() },
        &broken,
        &FsyncFault { target: any_node() },
        &misdirected,
    ];
    faults.map(|fault| resolve(fault, &DesiredState::default()).unwrap().state).to_vec()
}

/// The probe data that verifies a power cut could not be stored on such a disk.
#[test]
fn a_power_cut_is_skipped_while_a_disk_cannot_store_data() {
    for failing in failing_disk_states() {
        for hits in [PowerLossScope::All, PowerLossScope::Majority(majority())] {
            let skipped = resolve(&PowerLossFault { hits }, &failing).unwrap_err();
            assert_eq!(
                skipped.to_string(),
                "another fault prevents the disk of n1 from storing data, so this fault cannot be \
                 verified"
            );
        }
    }
    let slow = SlowDiskFault { target: any_node(), delay_ms: 5 };
    let slow = resolve(&slow, &DesiredState::default()).unwrap().state;
    assert_eq!(
        resolve(&PowerLossFault { hits: PowerLossScope::All }, &slow).unwrap().state.down.len(),
        3
    );
}

#[test]
fn lying_fsync_is_skipped_if_it_is_already_active() {
    let lie = LyingFsyncFault { order: nodes() };
    let active = resolve(&lie, &DesiredState::default()).unwrap().state;
    assert_eq!(
        resolve(&lie, &active).unwrap_err().to_string(),
        "this fault is already active on all nodes"
    );
}

/// A lying fsync ends with a power cut, whose probe data a failing disk would not store.
#[test]
fn lying_fsync_and_disk_failures_exclude_each_other() {
    let lie = LyingFsyncFault { order: nodes() };
    let lying = resolve(&lie, &DesiredState::default()).unwrap().state;
    let rot = BitRotFault { target: any_node(), flips: 3, seed: 9, file: None };
    let broken = EioFault { target: any_node(), operations: BTreeSet::from([DiskOperation::Read]) };
    let misdirected = MisdirectedWriteFault { target: any_node(), every: 4, seed: 9 };
    let faults: [&dyn FaultBehaviour; 7] = [
        &EnospcFault { target: any_node() },
        &DiskFullFault { target: any_node() },
        &ReadOnlyFault { target: any_node() },
        &broken,
        &FsyncFault { target: any_node() },
        &misdirected,
        &rot,
    ];
    for fault in faults {
        assert_eq!(
            resolve(fault, &lying).unwrap_err().to_string(),
            "no node can be targeted: n1 is using a disk that ignores fsync, which prevents \
             Squall from verifying another disk fault"
        );
        let failing = resolve(fault, &DesiredState::default()).unwrap().state;
        assert_eq!(
            resolve(&lie, &failing).unwrap_err().to_string(),
            "another fault makes the disk of n1 fail, so this fault cannot be verified"
        );
    }
    let slow = SlowDiskFault { target: any_node(), delay_ms: 5 };
    assert_eq!(resolve(&slow, &lying).unwrap().nodes, ["n1"], "slowness hides nothing");
    let slow = resolve(&slow, &DesiredState::default()).unwrap().state;
    assert_eq!(resolve(&lie, &slow).unwrap().state.disks.len(), 3);
}

/// The milder limit would have no effect, so it could not be verified.
#[test]
fn a_disk_that_is_slower_already_is_not_slowed_by_a_milder_rate() {
    let rate = |kib_per_s| DiskRateFault { target: TargetChoice::Node("n1".into()), kib_per_s };
    let active = resolve(&rate(64), &DesiredState::default()).unwrap().state;
    assert_eq!(
        resolve(&rate(64), &active).unwrap_err().to_string(),
        "node n1 is already affected by an equal or more severe disk fault"
    );
    assert!(resolve(&rate(65), &active).is_err() && resolve(&rate(63), &active).is_ok());
}

#[test]
fn permanent_damage_may_crash_a_node_but_a_rate_limit_may_not() {
    let disk_state = |fault: &dyn FaultBehaviour| {
        resolve(fault, &DesiredState::default()).unwrap().state.disks["n1"].clone()
    };
    let rot = BitRotFault { target: any_node(), flips: 3, seed: 9, file: Some("wal".into()) };
    let misdirected = MisdirectedWriteFault { target: any_node(), every: 4, seed: 9 };
    let rate = DiskRateFault { target: any_node(), kib_per_s: 64 };
    assert!(disk_state(&rot).corrupts_data() && disk_state(&rot).may_crash_node());
    assert!(disk_state(&misdirected).corrupts_data() && disk_state(&misdirected).may_crash_node());
    assert!(!disk_state(&rate).may_crash_node());
    assert_eq!(disk_state(&rate).bytes_per_s.map(std::num::NonZeroU64::get), Some(65_536));
    assert!(
        disk_state(&DiskFullFault { target: any_node() }).may_crash_node()
            && disk_state(&ReadOnlyFault { target: any_node() }).may_crash_node()
    );
    let active = resolve(&rot, &DesiredState::default()).unwrap().state;
    assert_eq!(
        resolve(&misdirected, &active).unwrap().nodes,
        ["n2"],
        "two damages would hide each other"
    );
}

#[test]
fn validation_names_the_invalid_field() {
    let check = |fault: &dyn FaultBehaviour, expected: &str| {
        assert_eq!(fault.validate(&nodes()).unwrap_err(), expected)
    };
    let order = vec!["n1".to_owned()];
    check(
        &PowerLossFault {
            hits: PowerLossScope::Majority(TargetNodeSelection { order, leader: None }),
        },
        "`order` must list every node, but it lists 1 of 3 nodes",
    );
    check(&LyingFsyncFault { order: vec![] }, "`order` is empty");
    let nothing = EioFault { target: any_node(), operations: BTreeSet::new() };
    check(&nothing, "`operations` is empty");
    let target = TargetChoice::Node("n1".into());
    let rot = |flips, file: Option<&str>| BitRotFault {
        target: any_node(),
        flips,
        seed: 1,
        file: file.map(str::to_owned),
    };
    check(&rot(0, None), "`flips` is 0; it must be from 1 to 10000");
    for outside in ["", "/etc/passwd", "../n2/data/wal", "./wal"] {
        check(
            &rot(1, Some(outside)),
            &format!("`file` is `{outside}`; it must be a path inside the node's data directory"),
        );
    }
    let misdirected = MisdirectedWriteFault { target: any_node(), every: 0, seed: 1 };
    check(
        &misdirected,
        "`every` is 0; it must be at least 1 (a value of N misdirects every Nth write)",
    );
    for kib_per_s in [0, u64::MAX] {
        let rate = DiskRateFault { target: any_node(), kib_per_s };
        check(&rate, &format!("`kib_per_s` is {kib_per_s}; it must be from 1 to 16777216"));
    }
    check(
        &SlowDiskFault { target, delay_ms: 0 },
        "`delay_ms` is 0; it must be from 1 to 2000 (Squall waits for a delayed disk operation to \
         verify this fault, so a longer delay would hold up other faults)",
    );
}
