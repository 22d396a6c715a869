//! Tests how disk faults are resolved, and which of their parameters are rejected.

use super::damage::{BitRot, MisdirectedWrite};
use super::power::{Hits, Power, Torn};
use super::resources::{DiskFull, DiskRate, ReadOnly};
use super::*;
use crate::disk::Cut;
use crate::target::{Roles, Several};

fn nodes() -> Vec<String> {
    ["n1", "n2", "n3"].map(String::from).to_vec()
}

fn majority() -> Several {
    Several { order: nodes(), leader: None }
}

fn any() -> TargetChoice {
    TargetChoice::Any { order: nodes() }
}

fn resolved(fault: &dyn Family, now: &State) -> Result<Resolved, Skipped> {
    let (nodes, roles) = (nodes(), Roles::default());
    fault.resolve(&Scene { nodes: &nodes, spares: &[], topology: None, now, roles: &roles })
}

#[test]
fn a_cut_of_power_takes_one_a_majority_or_all_down_each_torn_in_its_own_way() {
    let well = State::default();
    let down = |hits: Hits| resolved(&Torn { hits, seed: 7 }, &well).unwrap().state;
    assert_eq!(down(Hits::One(any())).down.len(), 1);
    assert_eq!(down(Hits::Majority(majority())).down.len(), 2);
    let all = down(Hits::All);
    assert_eq!(all.down.len(), 3);
    let cuts: Vec<Option<Cut>> = all.disks.values().map(|trouble| trouble.power).collect();
    assert_eq!(cuts, [7, 8, 9].map(|seed| Some(Cut::Torn(seed))));
    let nobody = resolved(&Power { hits: Hits::All }, &all).unwrap_err();
    assert_eq!(nobody.to_string(), "all nodes are already down");
}

#[test]
fn a_disk_fails_in_one_way_at_a_time_but_may_be_slow_beside() {
    let slow = SlowDisk { target: any(), delay_ms: 5 };
    let full = Enospc { target: any() };
    let now = resolved(&slow, &State::default()).unwrap().state;
    assert_eq!(resolved(&full, &now).unwrap().nodes, ["n1"]);
    let now = resolved(&full, &State::default()).unwrap().state;
    assert_eq!(resolved(&Fsync { target: any() }, &now).unwrap().nodes, ["n2"]);
    assert_eq!(resolved(&slow, &now).unwrap().nodes, ["n1"]);
}

/// Returns one state for each fault that stops the disk of n1 from storing data.
fn failures() -> Vec<State> {
    let astray = MisdirectedWrite { target: any(), every: 4, seed: 9 };
    let broken = Eio { target: any(), operations: BTreeSet::from([Operation::Write]) };
    let faults: [&dyn Family; 6] = [
        &Enospc { target: any() },
        &DiskFull { target: any() },
        &ReadOnly { target: any() },
        &broken,
        &Fsync { target: any() },
        &astray,
    ];
    faults.map(|fault| resolved(fault, &State::default()).unwrap().state).to_vec()
}

/// The probe data that verifies a power cut could not be stored on such a disk.
#[test]
fn no_power_is_cut_from_a_disk_that_keeps_no_bytes() {
    for failing in failures() {
        for hits in [Hits::All, Hits::Majority(majority())] {
            let skipped = resolved(&Power { hits }, &failing).unwrap_err();
            assert_eq!(
                skipped.to_string(),
                "another fault prevents the disk of n1 from storing data, so this fault cannot be \
                 verified"
            );
        }
    }
    let slow = SlowDisk { target: any(), delay_ms: 5 };
    let slow = resolved(&slow, &State::default()).unwrap().state;
    assert_eq!(resolved(&Power { hits: Hits::All }, &slow).unwrap().state.down.len(), 3);
}

#[test]
fn disks_that_lie_are_not_told_to_lie() {
    let lie = LyingFsync { order: nodes() };
    let now = resolved(&lie, &State::default()).unwrap().state;
    assert_eq!(
        resolved(&lie, &now).unwrap_err().to_string(),
        "this fault is already active on all nodes"
    );
}

/// A lying fsync ends with a power cut, whose probe data a failing disk would not store.
#[test]
fn a_disk_that_lies_fails_in_no_other_way_and_one_that_fails_does_not_lie() {
    let lie = LyingFsync { order: nodes() };
    let lying = resolved(&lie, &State::default()).unwrap().state;
    let rot = BitRot { target: any(), flips: 3, seed: 9, file: None };
    let broken = Eio { target: any(), operations: BTreeSet::from([Operation::Read]) };
    let astray = MisdirectedWrite { target: any(), every: 4, seed: 9 };
    let faults: [&dyn Family; 7] = [
        &Enospc { target: any() },
        &DiskFull { target: any() },
        &ReadOnly { target: any() },
        &broken,
        &Fsync { target: any() },
        &astray,
        &rot,
    ];
    for fault in faults {
        assert_eq!(
            resolved(fault, &lying).unwrap_err().to_string(),
            "no node can be targeted: n1 is using a disk that ignores fsync, which prevents \
             Squall from verifying another disk fault"
        );
        let failing = resolved(fault, &State::default()).unwrap().state;
        assert_eq!(
            resolved(&lie, &failing).unwrap_err().to_string(),
            "another fault makes the disk of n1 fail, so this fault cannot be verified"
        );
    }
    let slow = SlowDisk { target: any(), delay_ms: 5 };
    assert_eq!(resolved(&slow, &lying).unwrap().nodes, ["n1"], "slowness hides nothing");
    let slow = resolved(&slow, &State::default()).unwrap().state;
    assert_eq!(resolved(&lie, &slow).unwrap().state.disks.len(), 3);
}

/// The milder limit would have no effect, so it could not be verified.
#[test]
fn a_disk_that_is_slower_already_is_not_slowed_by_a_milder_rate() {
    let rate = |kib_per_s| DiskRate { target: TargetChoice::Node("n1".into()), kib_per_s };
    let now = resolved(&rate(64), &State::default()).unwrap().state;
    assert_eq!(
        resolved(&rate(64), &now).unwrap_err().to_string(),
        "node n1 is already affected by an equal or more severe disk fault"
    );
    assert!(resolved(&rate(65), &now).is_err() && resolved(&rate(63), &now).is_ok());
}

#[test]
fn what_damages_for_good_may_end_a_node_and_what_slows_does_not() {
    let trouble =
        |fault: &dyn Family| resolved(fault, &State::default()).unwrap().state.disks["n1"].clone();
    let rot = BitRot { target: any(), flips: 3, seed: 9, file: Some("wal".into()) };
    let astray = MisdirectedWrite { target: any(), every: 4, seed: 9 };
    let rate = DiskRate { target: any(), kib_per_s: 64 };
    assert!(trouble(&rot).damages() && trouble(&rot).may_end_a_node());
    assert!(trouble(&astray).damages() && trouble(&astray).may_end_a_node());
    assert!(!trouble(&rate).may_end_a_node());
    assert_eq!(trouble(&rate).bytes_per_s.map(std::num::NonZeroU64::get), Some(65_536));
    assert!(
        trouble(&DiskFull { target: any() }).may_end_a_node()
            && trouble(&ReadOnly { target: any() }).may_end_a_node()
    );
    let now = resolved(&rot, &State::default()).unwrap().state;
    assert_eq!(resolved(&astray, &now).unwrap().nodes, ["n2"], "two damages would hide each other");
}

#[test]
fn names_the_word_that_is_wrong() {
    let check = |fault: &dyn Family, expected: &str| {
        assert_eq!(fault.validate(&nodes()).unwrap_err(), expected)
    };
    let order = vec!["n1".to_owned()];
    check(
        &Power { hits: Hits::Majority(Several { order, leader: None }) },
        "`order` must list every node, but it lists 1 of 3 nodes",
    );
    check(&LyingFsync { order: vec![] }, "`order` is empty");
    let nothing = Eio { target: any(), operations: BTreeSet::new() };
    check(&nothing, "`operations` is empty");
    let target = TargetChoice::Node("n1".into());
    let rot = |flips, file: Option<&str>| BitRot {
        target: any(),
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
    let astray = MisdirectedWrite { target: any(), every: 0, seed: 1 };
    check(&astray, "`every` is 0; it must be at least 1 (a value of N misdirects every Nth write)");
    for kib_per_s in [0, u64::MAX] {
        let rate = DiskRate { target: any(), kib_per_s };
        check(&rate, &format!("`kib_per_s` is {kib_per_s}; it must be from 1 to 16777216"));
    }
    check(
        &SlowDisk { target, delay_ms: 0 },
        "`delay_ms` is 0; it must be from 1 to 2000 (Squall waits for a delayed disk operation to \
         verify this fault, so a longer delay would hold up other faults)",
    );
}
