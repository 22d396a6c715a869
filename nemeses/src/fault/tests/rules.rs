//! Tests of the serialisation, validation and target resolution of faults.

use std::collections::BTreeSet;

use super::nodes;
use crate::capability::Capability;
use crate::fault::member::ShrinkFault;
use crate::fault::partition::{PartitionFault, PartitionShape};
use crate::fault::process::{KillFault, PauseFault};
use crate::fault::{DutyCycle, FAULTS, Fault, NodeRoleQuery};
use crate::partition;
use crate::target::{KeyPlacement, ObservedRoles, TargetChoice};
use crate::world::DesiredState;

fn roles_with_key(coordinator: Option<&str>) -> ObservedRoles {
    let key = KeyPlacement {
        key: "k3".into(),
        coordinator: coordinator.map(Into::into),
        replicas: nodes(3),
    };
    ObservedRoles { leader: Some("n2".into()), key: Some(key), ..ObservedRoles::default() }
}

fn pause_any() -> Fault {
    Fault::Pause(PauseFault { target: TargetChoice::Any { order: nodes(3) } })
}

#[test]
fn only_undetectable_faults_exceed_what_systems_guarantee() {
    let beyond = FAULTS.iter().filter(|info| info.is_outside_fault_model()).map(|info| info.name);
    assert_eq!(
        beyond.collect::<Vec<_>>(),
        ["lying-fsync", "corrupt-past-checksum", "bit-rot", "misdirected-write"]
    );
}

#[test]
fn a_fault_is_serialised_with_its_kind_as_the_external_tag() {
    let fault = Fault::Partition(PartitionFault {
        shape: PartitionShape::OneWay { muted: vec!["n3".into()] },
    });
    let text = serde_json::to_string(&fault).unwrap();
    assert_eq!(text, r#"{"partition":{"shape":{"one-way":{"muted":["n3"]}}}}"#);
    assert_eq!(serde_json::from_str::<Fault>(&text).unwrap(), fault);
    assert_eq!(
        serde_json::to_string(&Fault::Kill(KillFault { target: TargetChoice::Leader })).unwrap(),
        r#"{"kill":{"target":"leader"}}"#
    );
    let typo = r#"{"kill":{"target":{"any":{"ordre":["n1"]}}}}"#;
    assert!(serde_json::from_str::<Fault>(typo).unwrap_err().to_string().contains("ordre"));
}

#[test]
fn any_targets_the_first_eligible_node() {
    let current = DesiredState {
        down: BTreeSet::from(["n1".into()]),
        paused: BTreeSet::from(["n2".into()]),
        ..DesiredState::default()
    };
    let resolved = pause_any().resolve(&nodes(3), &current, &ObservedRoles::default()).unwrap();
    assert_eq!(
        serde_json::to_string(&resolved).unwrap(),
        r#"{"nodes":["n3"],"state":{"paused":["n3"]}}"#
    );
    let kill = Fault::Kill(KillFault { target: TargetChoice::Any { order: nodes(3) } });
    assert_eq!(
        kill.resolve(&nodes(3), &current, &ObservedRoles::default()).unwrap().nodes,
        ["n2"],
        "a paused node can be killed"
    );
}

#[test]
fn a_skipped_fault_explains_why_no_node_was_targeted() {
    let all_down = DesiredState { down: nodes(3).into_iter().collect(), ..DesiredState::default() };
    let skipped = |fault: Fault, roles: &ObservedRoles| {
        fault.resolve(&nodes(3), &all_down, roles).unwrap_err().to_string()
    };
    assert_eq!(
        skipped(pause_any(), &ObservedRoles::default()),
        "no node can be targeted: n1 is already down"
    );
    assert_eq!(
        skipped(
            Fault::Kill(KillFault { target: TargetChoice::Node("n2".into()) }),
            &ObservedRoles::default()
        ),
        "node n2 is already down"
    );
    assert_eq!(
        skipped(Fault::Kill(KillFault { target: TargetChoice::Leader }), &ObservedRoles::default()),
        "no node reports itself as the leader"
    );
    let coordinator = TargetChoice::Coordinator { key_pick: 1, order: nodes(3) };
    assert_eq!(
        skipped(Fault::Kill(KillFault { target: coordinator }), &ObservedRoles::default()),
        "the fault targets the coordinator or replicas of a key, but no key is in use yet"
    );
    assert_eq!(
        skipped(Fault::Kill(KillFault { target: TargetChoice::Leader }), &roles_with_key(None)),
        "leader n2 is already down"
    );
}

#[test]
fn the_order_decides_the_coordinator_and_which_replicas_are_cut() {
    let order = ["n5", "n3", "n1", "n2", "n4"].map(String::from).to_vec();
    let fault = Fault::Partition(PartitionFault {
        shape: PartitionShape::CutCoordinator { key_pick: 9, order },
    });
    assert_eq!(fault.role_query(), NodeRoleQuery::for_key(9));
    let free = fault.resolve(&nodes(5), &DesiredState::default(), &roles_with_key(None)).unwrap();
    assert_eq!(
        (&free.nodes[..], &free.state.cuts),
        (
            &["n5".to_owned()][..],
            &partition::cut_coordinator("n5", &["n3", "n1", "n2"].map(String::from))
        )
    );
    let fixed =
        fault.resolve(&nodes(5), &DesiredState::default(), &roles_with_key(Some("n1"))).unwrap();
    assert_eq!(
        fixed.state.cuts,
        partition::cut_coordinator("n1", &["n3", "n1", "n2"].map(String::from))
    );
    assert_eq!(fixed.key.unwrap().key, "k3");
}

#[test]
fn validation_errors_name_the_invalid_field() {
    let check = |fault: &str, expected: &str| {
        let fault: Fault = serde_json::from_str(fault).unwrap();
        assert_eq!(fault.validate(&nodes(3)).unwrap_err(), expected);
    };
    check(r#"{"kill":{"target":{"node":"n9"}}}"#, "unknown node `n9`; the nodes are n1, n2, n3");
    check(
        r#"{"pause":{"target":{"any":{"order":["n1","n1"]}}}}"#,
        "the list n1, n1 contains the same node twice",
    );
    check(
        r#"{"partition":{"shape":{"halves":{"order":["n1","n2"]}}}}"#,
        "`order` must list every node, but it lists 2 of 3 nodes",
    );
    check(r#"{"partition":{"shape":{"one-way":{"muted":[]}}}}"#, "`muted` is empty");
    check(
        r#"{"stutter":{"target":"leader","stop_ms":0,"run_ms":5}}"#,
        "`stop_ms` is 0; it must be at least 1 ms",
    );
    check(r#"{"cpu":{"target":"leader","percent":0}}"#, "`percent` is 0; it must be from 1 to 100");
    check(
        r#"{"fd":{"target":"leader","spare":4294967295}}"#,
        "`spare` is 4294967295; it must be at most 100000",
    );
}

#[test]
fn an_oom_killed_node_stays_down_until_the_heal() {
    let fault: Fault =
        serde_json::from_str(r#"{"memory":{"target":{"node":"n2"},"spare_kib":64}}"#).unwrap();
    let resolved =
        fault.resolve(&nodes(3), &DesiredState::default(), &ObservedRoles::default()).unwrap();
    assert_eq!(
        serde_json::to_string(&resolved).unwrap(),
        r#"{"nodes":["n2"],"state":{"down":["n2"],"limits":{"n2":{"spare_memory_kib":64}}}}"#
    );
}

#[test]
fn an_active_limit_is_not_set_twice() {
    let fault: Fault =
        serde_json::from_str(r#"{"cpu":{"target":{"node":"n2"},"percent":5}}"#).unwrap();
    let current = fault
        .resolve(&nodes(3), &DesiredState::default(), &ObservedRoles::default())
        .unwrap()
        .state;
    let skipped = fault.resolve(&nodes(3), &current, &ObservedRoles::default()).unwrap_err();
    assert_eq!(skipped.to_string(), "node n2 is already under a resource limit");
}

#[test]
fn a_restart_storm_has_a_duty_cycle_and_a_kill_does_not() {
    let storm: Fault =
        serde_json::from_str(r#"{"restart-storm":{"target":"leader","up_ms":50,"down_ms":5}}"#)
            .unwrap();
    assert_eq!(storm.duty_cycle(), Some(DutyCycle { on_ms: 5, off_ms: 50 }));
    let kill: Fault = serde_json::from_str(r#"{"kill":{"target":"leader"}}"#).unwrap();
    assert_eq!(kill.duty_cycle(), None);
}

#[test]
fn a_clock_fault_is_serialised_by_shape_and_resolves_to_a_skew() {
    let text = r#"{"clock":{"target":{"node":"n2"},"shape":{"jump":{"offset_ms":-2500}}}}"#;
    let fault: Fault = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&fault).unwrap(), text);
    let resolved =
        fault.resolve(&nodes(3), &DesiredState::default(), &ObservedRoles::default()).unwrap();
    assert_eq!(
        serde_json::to_string(&resolved).unwrap(),
        r#"{"nodes":["n2"],"state":{"clocks":{"n2":{"offset_ms":-2500}}}}"#
    );
    for shape in
        [r#""freeze""#, r#"{"drift":{"ppm":-200}}"#, r#"{"strobe":{"offset_ms":5,"period_ms":7}}"#]
    {
        let text = format!(r#"{{"clock":{{"target":"leader","shape":{shape}}}}}"#);
        let fault: Fault = serde_json::from_str(&text).unwrap();
        assert_eq!(
            (fault.validate(&nodes(3)), serde_json::to_string(&fault).unwrap()),
            (Ok(()), text)
        );
    }
    let no_effect: Fault =
        serde_json::from_str(r#"{"clock":{"target":"leader","shape":{"drift":{"ppm":0}}}}"#)
            .unwrap();
    assert_eq!(no_effect.validate(&nodes(3)).unwrap_err(), "these clock settings have no effect");
    let unknown_node: Fault =
        serde_json::from_str(r#"{"clock":{"target":{"node":"n9"},"shape":"freeze"}}"#).unwrap();
    assert!(unknown_node.validate(&nodes(3)).unwrap_err().contains("`n9`"));
}

#[test]
fn a_follower_is_any_running_node_other_than_the_leader() {
    let fault: Fault =
        serde_json::from_str(r#"{"kill":{"target":{"follower":{"order":["n2","n1","n3"]}}}}"#)
            .unwrap();
    assert!(fault.role_query().leader);
    let mut current = DesiredState::default();
    let targets = |current: &DesiredState| {
        fault.resolve(&nodes(3), current, &roles_with_key(None)).unwrap().nodes
    };
    assert_eq!(targets(&current), ["n1"], "n2 leads");
    current.down.insert("n1".into());
    assert_eq!(targets(&current), ["n3"]);
    assert!(
        fault.resolve(&nodes(3), &current, &ObservedRoles::default()).is_err(),
        "without a leader nobody follows"
    );
}

#[test]
fn source_targets_the_triggering_node_if_there_is_one() {
    let fault: Fault = serde_json::from_str(r#"{"kill":{"target":"source"}}"#).unwrap();
    let source = ObservedRoles { source: Some("n3".into()), ..ObservedRoles::default() };
    let resolved = fault.resolve(&nodes(3), &DesiredState::default(), &source).unwrap();
    assert_eq!(resolved.nodes, ["n3"]);
    let skipped =
        fault.resolve(&nodes(3), &DesiredState::default(), &ObservedRoles::default()).unwrap_err();
    assert_eq!(
        skipped.to_string(),
        "the fault's target is `source` (the node that triggered the fault), but no node \
         triggered this fault"
    );
}

#[test]
fn candidate_targets_an_election_candidate_if_there_is_one() {
    let fault = Fault::Pause(PauseFault { target: TargetChoice::Candidate });
    assert!(
        fault.role_query().candidate
            && fault.role_query().required_capabilities() == [Capability::Candidates]
    );
    let roles = |candidate: Option<&str>| ObservedRoles {
        candidate: candidate.map(str::to_owned),
        ..ObservedRoles::default()
    };
    let resolved = fault.resolve(&nodes(3), &DesiredState::default(), &roles(Some("n2"))).unwrap();
    assert_eq!(
        (&resolved.nodes[..], resolved.state.paused.contains("n2")),
        (&["n2".to_owned()][..], true)
    );
    let no_candidate =
        fault.resolve(&nodes(3), &DesiredState::default(), &roles(None)).unwrap_err();
    assert_eq!(no_candidate.to_string(), "no node is an election candidate");
    let paused = resolved.state;
    let again = fault.resolve(&nodes(3), &paused, &roles(Some("n2"))).unwrap_err();
    assert_eq!(again.to_string(), "candidate n2 is already paused");
}

#[test]
fn newest_compares_logs_by_term_and_then_by_index() {
    let fault = Fault::Kill(KillFault {
        target: TargetChoice::Newest { order: ["n3", "n1", "n2"].map(String::from).to_vec() },
    });
    assert!(
        fault.role_query().logs && fault.role_query().required_capabilities() == [Capability::Logs]
    );
    let target = |logs: &[(&str, (u64, u64))], current: &DesiredState| {
        let roles = ObservedRoles {
            logs: logs.iter().map(|(node, log)| ((*node).to_owned(), *log)).collect(),
            ..ObservedRoles::default()
        };
        let resolved = fault.resolve(&nodes(3), current, &roles);
        resolved.map_or_else(|skipped| skipped.to_string(), |resolved| resolved.nodes.concat())
    };
    let healthy = DesiredState::default();
    assert_eq!(target(&[("n1", (2, 9)), ("n2", (3, 1)), ("n3", (2, 80))], &healthy), "n2");
    assert_eq!(
        target(&[("n1", (3, 9)), ("n2", (3, 9)), ("n3", (3, 8))], &healthy),
        "n1",
        "of two the first in the order"
    );
    assert_eq!(target(&[], &healthy), "no node reports the length of its log");
    let down = DesiredState { down: BTreeSet::from(["n2".into()]), ..DesiredState::default() };
    let only = [("n2", (3, 1)), ("n1", (2, 9)), ("n3", (2, 9))];
    assert_eq!(
        target(&only, &down),
        "no node can be targeted: n3 is not the node with the most recent log"
    );
}

#[test]
fn shrink_keeps_running_nodes_and_never_overlaps_another_shrink() {
    let shrink = |order: &[&str], to| {
        Fault::Shrink(ShrinkFault {
            order: order.iter().map(|node| (*node).to_owned()).collect(),
            to,
        })
    };
    let fault = shrink(&["n4", "n2", "n5", "n1", "n3"], 2);
    let removed = |current: &DesiredState| {
        fault
            .resolve(&nodes(5), current, &ObservedRoles::default())
            .map(|resolved| resolved.state.removed)
    };
    let names =
        |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
    assert_eq!(removed(&DesiredState::default()).unwrap(), names(&["n1", "n3", "n5"]));
    let unavailable =
        DesiredState { down: names(&["n4"]), paused: names(&["n2"]), ..DesiredState::default() };
    assert_eq!(removed(&unavailable).unwrap(), names(&["n2", "n3", "n4"]), "n5 and n1 stay");
    let only_one_runs =
        DesiredState { down: names(&["n1", "n2", "n3", "n4"]), ..DesiredState::default() };
    assert_eq!(
        removed(&only_one_runs).unwrap_err().to_string(),
        "the fault would shrink the cluster to 2 members, but only 1 of the members that could \
         remain are running"
    );
    let shrunk = DesiredState { removed: names(&["n3"]), ..DesiredState::default() };
    assert!(removed(&shrunk).unwrap_err().to_string().starts_with("another fault has removed n3"));
    let refused = |fault: Fault| fault.validate(&nodes(3)).unwrap_err();
    assert_eq!(refused(shrink(&["n1", "n2", "n3"], 3)), "`to` is 3; it must be from 1 to 2");
    assert_eq!(refused(shrink(&["n1", "n2", "n3"], 0)), "`to` is 0; it must be from 1 to 2");
    assert_eq!(
        refused(shrink(&["n1", "n2"], 1)),
        "`order` must list every node, but it lists 2 of 3 nodes"
    );
}
