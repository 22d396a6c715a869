//! Tests of faults that target a group of nodes: a minority or a majority.

use std::collections::BTreeSet;

use serde_json::json;

use super::nodes;
use crate::capability::Capability;
use crate::fault::{Fault, NodeRoleQuery, ResolvedFault};
use crate::target::{FaultSkipReason, ObservedRoles};
use crate::world::DesiredState;

fn parse_fault(value: serde_json::Value) -> Fault {
    serde_json::from_value(value).unwrap()
}

/// Resolves `fault` in a cluster of `n` nodes whose leader is n1 and in which `down` are down.
fn resolve(fault: &Fault, n: usize, down: &[&str]) -> Result<ResolvedFault, FaultSkipReason> {
    let current = DesiredState {
        down: down.iter().map(ToString::to_string).collect(),
        ..DesiredState::default()
    };
    let roles = ObservedRoles { leader: Some("n1".into()), ..ObservedRoles::default() };
    fault.resolve(&nodes(n), &current, &roles)
}

fn kill_group(target: &str, order: &[&str], leader: Option<bool>) -> Fault {
    let mut group = json!({"order": order});
    if let Some(leader) = leader {
        group["leader"] = leader.into();
    }
    parse_fault(json!({"kill": {"target": {target: group}}}))
}

const ORDER_OF_FIVE: [&str; 5] = ["n4", "n2", "n5", "n1", "n3"];

#[test]
fn a_minority_leaves_a_majority_and_a_majority_does_not() {
    for (n, minority, majority) in [(3, 1, 2), (4, 1, 3), (5, 2, 3), (7, 3, 4)] {
        let names = nodes(n);
        let order: Vec<&str> = names.iter().map(String::as_str).collect();
        for (target, expected) in [("minority", minority), ("majority", majority)] {
            let fault = kill_group(target, &order, None);
            assert_eq!(
                (fault.validate(&names), fault.n_unavailable_members(n)),
                (Ok(()), expected),
                "{target} of {n}"
            );
            let resolved = resolve(&fault, n, &[]).unwrap();
            assert_eq!(resolved.nodes, names[..expected], "the first of the order");
            assert_eq!(resolved.state.down, resolved.nodes.into_iter().collect());
        }
    }
    for fault in [
        json!({"partition": {"shape": {"isolate-one": {"target": {"majority": {"order": ORDER_OF_FIVE}}}}}}),
        json!({"disk-full": {"target": {"majority": {"order": ORDER_OF_FIVE}}}}),
        json!({"read-only": {"target": {"majority": {"order": ORDER_OF_FIVE}}}}),
    ] {
        assert_eq!(self::parse_fault(fault.clone()).n_unavailable_members(5), 3, "{fault}");
    }
    for harmless in [
        json!({"partition": {"shape": {"halves": {"order": ORDER_OF_FIVE}}}}),
        json!({"slow-disk": {"target": {"majority": {"order": ORDER_OF_FIVE}}, "delay_ms": 5}}),
    ] {
        assert_eq!(self::parse_fault(harmless.clone()).n_unavailable_members(5), 0, "{harmless}");
    }
    for n in [1, 2] {
        let names = nodes(n);
        let order: Vec<&str> = names.iter().map(String::as_str).collect();
        let error = kill_group("minority", &order, None).validate(&names).unwrap_err();
        assert_eq!(
            error,
            format!(
                "a cluster of {n} nodes is too small for the target `minority`, which needs at least 3"
            )
        );
    }
}

#[test]
fn every_fault_with_a_node_target_also_accepts_a_group() {
    let majority = json!({"majority": {"order": ORDER_OF_FIVE}});
    let node_faults = [
        json!({"kill": {"target": majority}}),
        json!({"pause": {"target": majority}}),
        json!({"restart-storm": {"target": majority, "up_ms": 50, "down_ms": 50}}),
        json!({"stutter": {"target": majority, "stop_ms": 50, "run_ms": 50}}),
        json!({"clock": {"target": majority, "shape": "freeze"}}),
        json!({"cpu": {"target": majority, "percent": 5}}),
        json!({"memory": {"target": majority, "spare_kib": 64}}),
        json!({"fd": {"target": majority, "spare": 1}}),
        json!({"power": {"hits": {"majority": {"order": ORDER_OF_FIVE}}}}),
        json!({"torn": {"hits": {"majority": {"order": ORDER_OF_FIVE}}, "seed": 1}}),
        json!({"fsync": {"target": majority}}),
        json!({"eio": {"target": majority, "operations": ["write"]}}),
        json!({"enospc": {"target": majority}}),
        json!({"slow-disk": {"target": majority, "delay_ms": 5}}),
        json!({"disk-full": {"target": majority}}),
        json!({"read-only": {"target": majority}}),
        json!({"disk-rate": {"target": majority, "kib_per_s": 64}}),
        json!({"bit-rot": {"target": majority, "flips": 1, "seed": 1}}),
        json!({"misdirected-write": {"target": majority, "every": 1, "seed": 1}}),
    ];
    let expected = ["n4", "n2", "n5"];
    for value in node_faults {
        let fault = parse_fault(value);
        assert_eq!(fault.validate(&nodes(5)), Ok(()), "{fault:?}");
        let ResolvedFault { nodes, state, .. } = resolve(&fault, 5, &[]).unwrap();
        assert_eq!(nodes, expected, "{fault:?}");
        let named: BTreeSet<&String> = (state.down.iter().chain(&state.paused))
            .chain(state.clocks.keys().chain(state.limits.keys()).chain(state.disks.keys()))
            .collect();
        assert_eq!(named, nodes.iter().collect(), "{fault:?}");
    }
    let isolation = parse_fault(
        json!({"partition": {"shape": {"isolate-one": {"target": {"minority": {"order": ORDER_OF_FIVE}}}}}}),
    );
    let cuts = resolve(&isolation, 5, &[]).unwrap().state.cuts;
    assert_eq!(
        cuts.len(),
        2 * (4 + 4 - 1),
        "each of two is cut off from the four others, both ways"
    );
    let slow = parse_fault(
        json!({"delay": {"on": {"from": {"minority": {"order": ORDER_OF_FIVE}}}, "quality": {"delay_us": 9_000}}}),
    );
    assert_eq!(resolve(&slow, 5, &[]).unwrap().state.links.len(), 8);
}

#[test]
fn single_node_faults_reject_a_group_target() {
    let majority = json!({"majority": {"order": ORDER_OF_FIVE}});
    for kind in ["transfer", "membership", "replace"] {
        let refused =
            parse_fault(json!({kind: {"target": majority}})).validate(&nodes(5)).unwrap_err();
        assert_eq!(
            refused,
            format!(
                "the target `majority` selects several nodes, but a `{kind}` fault can target \
                only one"
            )
        );
    }
    let power =
        parse_fault(json!({"power": {"hits": {"one": majority}}})).validate(&nodes(5)).unwrap_err();
    assert_eq!(
        power,
        "`one` takes a single node, but the target `majority` selects several nodes; use `hits = \
         \"majority\"` instead"
    );
    let short = kill_group("majority", &["n1", "n2"], None).validate(&nodes(5)).unwrap_err();
    assert_eq!(short, "`order` must list every node, but it lists 2 of 5 nodes");
}

#[test]
fn ineligible_nodes_are_passed_over_and_too_few_nodes_skip_the_fault() {
    let majority = kill_group("majority", &ORDER_OF_FIVE, None);
    assert_eq!(resolve(&majority, 5, &["n2"]).unwrap().nodes, ["n4", "n5", "n1"]);
    assert_eq!(
        resolve(&majority, 5, &["n2", "n4", "n3"]).unwrap_err().to_string(),
        "the fault needs 3 nodes at once, but only 2 can be targeted: n4 is already down"
    );
}

#[test]
fn the_plan_decides_whether_a_group_includes_the_leader() {
    assert_eq!(kill_group("minority", &ORDER_OF_FIVE, None).role_query(), NodeRoleQuery::default());
    let with_leader = kill_group("minority", &ORDER_OF_FIVE, Some(true));
    assert_eq!(
        (with_leader.role_query(), with_leader.role_query().required_capabilities()),
        (NodeRoleQuery::LEADER, vec![Capability::Leader])
    );
    assert_eq!(resolve(&with_leader, 5, &[]).unwrap().nodes, ["n1", "n4"]);
    assert_eq!(
        resolve(&kill_group("majority", &ORDER_OF_FIVE, Some(false)), 5, &[]).unwrap().nodes,
        ["n4", "n2", "n5"]
    );
    let first = ["n1", "n2", "n3"];
    assert_eq!(
        resolve(&kill_group("majority", &first, Some(false)), 3, &[]).unwrap().nodes,
        ["n2", "n3"]
    );
    assert_eq!(
        resolve(&kill_group("majority", &first, Some(false)), 3, &["n3"]).unwrap_err().to_string(),
        "the fault needs 2 nodes at once, but only 1 can be targeted: n1 is the leader"
    );
    assert_eq!(
        resolve(&with_leader, 5, &["n1"]).unwrap_err().to_string(),
        "node n1 is already down"
    );
    let error = with_leader
        .resolve(&nodes(5), &DesiredState::default(), &ObservedRoles::default())
        .unwrap_err();
    assert_eq!(error.to_string(), "no node reports itself as the leader");
}

#[test]
fn a_majority_is_counted_among_the_current_members() {
    let majority = kill_group("majority", &["n1", "n2", "n3"], None);
    let grown = nodes(5);
    let roles = ObservedRoles::default();
    assert_eq!(
        majority.resolve(&grown, &DesiredState::default(), &roles).unwrap().nodes,
        ["n1", "n2", "n3"]
    );
    let shrunk = DesiredState { removed: BTreeSet::from(["n1".into()]), ..DesiredState::default() };
    assert_eq!(majority.resolve(&nodes(3), &shrunk, &roles).unwrap().nodes, ["n2", "n3"]);
}

#[test]
fn a_bare_target_name_is_shorthand_for_its_defaults() {
    let parse = |value: serde_json::Value| serde_json::from_value::<Fault>(value).unwrap();
    for target in ["any", "follower", "newest", "minority", "majority", "coordinator"] {
        let mut shorthand = parse(json!({"kill": {"target": target}}));
        assert_eq!(shorthand, parse(json!({"kill": {"target": {target: {}}}})));
        assert_eq!(
            shorthand.validate(&nodes(3)).unwrap_err(),
            "`order` is empty, so no node can be targeted"
        );
        shorthand.unset_target_order_mut().expect("it is to be drawn").extend(nodes(3));
        assert_eq!(
            (shorthand.validate(&nodes(3)), shorthand.unset_target_order_mut()),
            (Ok(()), None)
        );
    }
    let mut majority = parse(json!({"power": {"hits": "majority"}}));
    assert!(majority.unset_target_order_mut().is_some());
    assert_eq!(parse(json!({"power": {"hits": "all"}})).unset_target_order_mut(), None);
    let error =
        |value: serde_json::Value| serde_json::from_value::<Fault>(value).unwrap_err().to_string();
    assert!(
        error(json!({"kill": {"target": "most"}}))
            .starts_with("unknown variant `most`, expected one of `node`, `any`")
    );
    assert_eq!(
        error(json!({"kill": {"target": "node"}})),
        "invalid type: unit variant, expected newtype variant"
    );
    assert_eq!(
        error(json!({"kill": {"target": {"leader": null, "majority": {}}}})),
        "wanted exactly 1 element, more than 1 element"
    );
    assert!(error(json!({"kill": {"target": {"majority": {"ordre": []}}}})).contains("ordre"));
}

#[test]
fn the_legacy_single_node_field_is_still_deserialised() {
    let old: ResolvedFault =
        serde_json::from_value(json!({"node": "n3", "state": {"down": ["n3"]}})).unwrap();
    assert_eq!(old.nodes, ["n3"]);
    assert_eq!(
        serde_json::to_value(&old).unwrap(),
        json!({"nodes": ["n3"], "state": {"down": ["n3"]}})
    );
    let no_node: ResolvedFault =
        serde_json::from_value(json!({"node": null, "state": {}})).unwrap();
    assert_eq!(no_node.nodes, [""; 0]);
}
