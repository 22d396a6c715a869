//! Tests of the faults that add spare nodes to the cluster.

use std::collections::BTreeSet;

use super::nodes;
use crate::fault::member::MembershipFault;
use crate::fault::partition::{PartitionFault, PartitionShape};
use crate::fault::spare::{GrowFault, ReplaceFault};
use crate::fault::{ClusterLayout, DeploymentFeatures, FAULTS, Fault, ResolvedFault};
use crate::target::{FaultSkipReason, ObservedRoles, TargetChoice};
use crate::world::DesiredState;

fn name_set(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn resolve(
    fault: &Fault,
    spares: &[&str],
    current: &DesiredState,
) -> Result<ResolvedFault, FaultSkipReason> {
    let spares: Vec<String> = spares.iter().map(|name| (*name).to_owned()).collect();
    let (mut nodes, roles) =
        (nodes(3), ObservedRoles { leader: Some("n4".into()), ..ObservedRoles::default() });
    nodes.extend(current.joined.iter().cloned());
    let layout = ClusterLayout { nodes: &nodes, spares: &spares, topology: None };
    fault.resolve(layout, current, &roles)
}

fn replace(target: TargetChoice) -> Fault {
    Fault::Replace(ReplaceFault { target })
}

fn any_target(order: &[&str]) -> TargetChoice {
    TargetChoice::Any { order: order.iter().map(|name| (*name).to_owned()).collect() }
}

#[test]
fn grow_adds_the_free_spare_nodes_in_order() {
    let grow = Fault::Grow(GrowFault { by: 2 });
    let joined = |spares: &[&str]| {
        resolve(&grow, spares, &DesiredState::default()).map(|resolved| resolved.state)
    };
    let expected =
        |joined: &[&str]| DesiredState { joined: name_set(joined), ..DesiredState::default() };
    assert_eq!(joined(&["n6", "n4", "n5"]), Ok(expected(&["n4", "n6"])));
    assert_eq!(joined(&["n5"]), Ok(expected(&["n5"])), "one that is free is better than none");
    assert_eq!(joined(&[]).unwrap_err().to_string(), "no spare node is available");
}

#[test]
fn replace_kills_and_removes_its_target_and_adds_a_spare_node() {
    let resolved =
        resolve(&replace(any_target(&["n2", "n1", "n3"])), &["n4"], &DesiredState::default())
            .unwrap();
    assert_eq!(resolved.nodes, ["n2"]);
    let expected = DesiredState {
        removed: name_set(&["n2"]),
        down: name_set(&["n2"]),
        joined: name_set(&["n4"]),
        ..DesiredState::default()
    };
    assert_eq!(resolved.state, expected);
    let down = DesiredState { down: name_set(&["n2"]), ..DesiredState::default() };
    let other = resolve(&replace(any_target(&["n2", "n1", "n3"])), &["n4"], &down).unwrap();
    assert_eq!(other.nodes, ["n1"], "who is already down proves nothing");
    assert!(resolve(&replace(any_target(&["n2"])), &[], &DesiredState::default()).is_err());
    let removed = DesiredState { removed: name_set(&["n3"]), ..DesiredState::default() };
    assert!(resolve(&replace(any_target(&["n2"])), &["n4"], &removed).is_err());
}

#[test]
fn a_joined_spare_is_neither_removed_nor_replaced_by_another_fault() {
    let current = DesiredState { joined: name_set(&["n4"]), ..DesiredState::default() };
    let leader = TargetChoice::Leader;
    for fault in [replace(leader.clone()), Fault::Membership(MembershipFault { target: leader })] {
        let why = resolve(&fault, &["n5"], &current).unwrap_err().to_string();
        assert_eq!(
            why,
            "leader n4 is a spare node, which is removed when the fault that added it is healed"
        );
    }
}

#[test]
fn a_partition_assigns_a_joined_spare_to_a_side() {
    let order = nodes(3);
    let halves = Fault::Partition(PartitionFault { shape: PartitionShape::Halves { order } });
    let current = DesiredState { joined: name_set(&["n4"]), ..DesiredState::default() };
    let cuts = resolve(&halves, &[], &current).unwrap().state.cuts;
    assert!(
        cuts.contains(&("n1".into(), "n4".into())) && !cuts.contains(&("n3".into(), "n4".into())),
        "{cuts:?}"
    );
    let isolation = Fault::Partition(PartitionFault {
        shape: PartitionShape::IsolateOne { target: TargetChoice::Leader },
    });
    let cuts = resolve(&isolation, &[], &current).unwrap().state.cuts;
    assert_eq!(cuts.len(), 6, "n4, which leads, and the three others: {cuts:?}");
}

#[test]
fn faults_that_need_spare_nodes_report_when_there_are_none() {
    for info in FAULTS.iter().filter(|info| info.needs_spares()) {
        let why = info.unsupported_reason(DeploymentFeatures::default()).unwrap();
        assert!(why.contains("`--spares 2`"), "{why}");
    }
    let layout = |spares| ClusterLayout { spares, ..ClusterLayout::from(&[][..]) };
    let (two, grow) = (["n4".to_owned(), "n5".to_owned()], |by| Fault::Grow(GrowFault { by }));
    assert_eq!(grow(2).validate(layout(&two)), Ok(()));
    for by in [0, 3] {
        let error = grow(by).validate(layout(&two)).unwrap_err();
        assert_eq!(
            error,
            format!("`by` is {by}; it must be from 1 to 2, the number of spare nodes")
        );
    }
}
