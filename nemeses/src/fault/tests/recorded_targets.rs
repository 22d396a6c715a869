//! Tests that a replayed fault targets the recorded nodes, whatever their current roles are.

use serde_json::json;

use super::nodes;
use crate::fault::{ClusterLayout, Fault, NodeRoleQuery};
use crate::target::{KeyPlacement, ObservedRoles, RecordedTargets};
use crate::world::DesiredState;

fn resolve_recorded(
    fault: serde_json::Value,
    recorded: RecordedTargets,
    current: &DesiredState,
) -> Result<crate::fault::ResolvedFault, String> {
    let fault: Fault = serde_json::from_value(fault).unwrap();
    let (nodes, spares) = (nodes(5), ["n6", "n7"].map(String::from));
    let layout = ClusterLayout { nodes: &nodes, spares: &spares, topology: None };
    let roles = ObservedRoles {
        leader: Some("n1".into()),
        key: recorded.key.clone(),
        struck: Some(recorded),
        ..ObservedRoles::default()
    };
    fault.resolve(layout, current, &roles).map_err(|skipped| skipped.to_string())
}

fn recorded_nodes(nodes: &[&str]) -> RecordedTargets {
    RecordedTargets {
        nodes: nodes.iter().map(ToString::to_string).collect(),
        ..RecordedTargets::default()
    }
}

#[test]
fn the_recorded_nodes_are_targeted_whichever_node_leads() {
    let healthy = DesiredState::default();
    for target in ["leader", "follower", "candidate", "newest", "source", "any", "coordinator"] {
        let resolved = resolve_recorded(
            json!({"kill": {"target": target}}),
            recorded_nodes(&["n3"]),
            &healthy,
        )
        .unwrap();
        assert_eq!(resolved.nodes, ["n3"], "{target}");
    }
    let resolved = resolve_recorded(
        json!({"pause": {"target": "majority"}}),
        recorded_nodes(&["n5", "n1", "n2"]),
        &healthy,
    )
    .unwrap();
    assert_eq!(resolved.nodes, ["n5", "n1", "n2"]);
    assert_eq!(resolved.state.paused.len(), 3);
    let shrunk = resolve_recorded(
        json!({"shrink": {"to": 3, "order": nodes(5)}}),
        recorded_nodes(&["n2", "n4"]),
        &healthy,
    )
    .unwrap();
    assert_eq!(shrunk.state.removed, ["n2", "n4"].map(String::from).into());
}

#[test]
fn an_ineligible_recorded_target_is_not_replaced_by_another_node() {
    let current = DesiredState { down: ["n3".to_owned()].into(), ..DesiredState::default() };
    let skipped =
        resolve_recorded(json!({"kill": {"target": "leader"}}), recorded_nodes(&["n3"]), &current)
            .unwrap_err();
    assert_eq!(skipped, "node n3 is already down");
    let skipped = resolve_recorded(
        json!({"kill": {"target": "majority"}}),
        recorded_nodes(&["n1", "n3", "n2"]),
        &current,
    )
    .unwrap_err();
    assert_eq!(skipped, "node n3 is already down");
}

#[test]
fn the_same_spare_nodes_join_and_the_same_key_loses_its_coordinator() {
    let healthy = DesiredState::default();
    let with_spare =
        |spare: &str| RecordedTargets { spares: vec![spare.into()], ..recorded_nodes(&["n2"]) };
    let replaced =
        resolve_recorded(json!({"replace": {"target": "leader"}}), with_spare("n7"), &healthy)
            .unwrap();
    assert_eq!(
        (replaced.nodes, replaced.state.joined),
        (vec!["n2".to_owned()], ["n7".to_owned()].into())
    );
    let gone =
        resolve_recorded(json!({"grow": {"by": 1}}), with_spare("n8"), &healthy).unwrap_err();
    assert_eq!(gone, "the spare node n8 is in use");
    let key = KeyPlacement {
        key: "k9".into(),
        coordinator: None,
        replicas: ["n4", "n5", "n1"].map(String::from).to_vec(),
    };
    let key = RecordedTargets { key: Some(key), ..recorded_nodes(&["n4"]) };
    let order = ["n1", "n2", "n3", "n4", "n5"];
    let cut = resolve_recorded(
        json!({"partition": {"shape": {"cut-coordinator": {"order": order}}}}),
        key,
        &healthy,
    )
    .unwrap();
    assert_eq!((&cut.nodes[..], cut.key.unwrap().key.as_str()), (&["n4".to_owned()][..], "k9"));
}

#[test]
fn a_replay_queries_no_roles_except_the_leader_for_a_transfer() {
    let query = |value: serde_json::Value| {
        serde_json::from_value::<Fault>(value).unwrap().role_query_for_replay()
    };
    assert_eq!(query(json!({"kill": {"target": "leader"}})), NodeRoleQuery::default());
    assert_eq!(query(json!({"transfer": {"target": "any"}})), NodeRoleQuery::LEADER);
    let skipped = resolve_recorded(
        json!({"transfer": {"target": "any"}}),
        recorded_nodes(&["n1"]),
        &DesiredState::default(),
    )
    .unwrap_err();
    assert_eq!(skipped, "node n1 is already the leader");
}
