//! Tests of link faults: their validation, and the links that they resolve to.

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::nodes;
use crate::compose::Compose;
use crate::fault::{Fault, FaultRng, ResolvedFault};
use crate::link_quality::{DirectedLink, LinkQuality};
use crate::partition;
use crate::target::{FaultSkipReason, ObservedRoles};
use crate::world::DesiredState;

fn parse_round_trip(text: &str) -> Fault {
    let fault: Fault = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&fault).unwrap(), text);
    fault
}

fn resolve(fault: &Fault, current: &DesiredState) -> Result<ResolvedFault, FaultSkipReason> {
    let roles = ObservedRoles { leader: Some("n2".into()), ..ObservedRoles::default() };
    fault.resolve(&nodes(3), current, &roles)
}

fn affected_links(fault: &Fault) -> String {
    let resolved = resolve(fault, &DesiredState::default()).unwrap();
    let names: Vec<String> = resolved.state.links.keys().map(ToString::to_string).collect();
    names.join(" ")
}

#[test]
fn degrades_exactly_the_selected_links() {
    let slow = r#""quality":{"delay_us":50000}"#;
    let check = |on: &str, expected: &str| {
        assert_eq!(
            affected_links(&parse_round_trip(&format!(r#"{{"delay":{{"on":{on},{slow}}}}}"#))),
            expected
        )
    };
    check(r#""everywhere""#, "n1>n2 n1>n3 n2>n1 n2>n3 n3>n1 n3>n2");
    check(r#"{"links":["n1>n2","clients>n3"]}"#, "clients>n3 n1>n2");
    check(r#"{"around":"leader"}"#, "n1>n2 n2>n1 n2>n3 n3>n2");
    check(r#"{"from":{"node":"n1"}}"#, "n1>n2 n1>n3");
    check(r#"{"to":{"any":{"order":["n3","n1","n2"]}}}"#, "n1>n3 n2>n3");
    check(r#"{"clients":"leader"}"#, "clients>n2 n2>clients");
}

#[test]
fn validation_errors_name_the_invalid_field() {
    let check = |text: &str, expected: &str| {
        let error = serde_json::from_str::<Fault>(text).unwrap().validate(&nodes(3)).unwrap_err();
        assert_eq!(error, expected, "{text}");
    };
    check(
        r#"{"delay":{"on":"everywhere","quality":{}}}"#,
        "`quality` is empty; a `delay` fault must set at least one of its fields",
    );
    check(
        r#"{"delay":{"on":"everywhere","quality":{"delay_us":50000,"loss_ppm":20000}}}"#,
        "`quality` has a field that a `delay` fault does not support; set that field in a \
         separate fault that supports it",
    );
    check(
        r#"{"delay":{"on":{"links":["n1>n9"]},"quality":{"delay_us":50000}}}"#,
        "link `n1>n9`: unknown node `n9`; the nodes are n1, n2, n3, clients",
    );
    check(r#"{"delay":{"on":{"links":[]},"quality":{"delay_us":50000}}}"#, "`links` is empty");
    check(
        r#"{"loss":{"on":"everywhere","quality":{"loss_ppm":1000}}}"#,
        "`loss_ppm` is 1000; it must be at least 10000, otherwise Squall cannot verify that the \
         fault took effect",
    );
    check(
        r#"{"loss":{"on":"everywhere","quality":{"loss_ppm":1000000}}}"#,
        "`loss_ppm` is 1000000; it must be at most 990000, otherwise Squall cannot verify that \
         the fault took effect",
    );
    check(
        r#"{"mtu":{"on":"everywhere","quality":{"mtu":1500}}}"#,
        "`mtu` is 1500; it must be at most 1499, otherwise Squall cannot verify that the fault \
         took effect",
    );
    check(
        r#"{"client-cut":{"on":{"clients":{"node":"n7"}},"quality":{"cut":true}}}"#,
        "unknown node `n7`; the nodes are n1, n2, n3",
    );
    check(r#"{"swizzle":{"links":{}}}"#, "`links` is empty");
}

#[test]
fn a_link_fault_is_skipped_if_it_would_have_no_observable_effect() {
    let lossy = parse_round_trip(
        r#"{"loss":{"on":{"around":{"node":"n1"}},"quality":{"loss_ppm":100000}}}"#,
    );
    let cut = DesiredState { cuts: partition::isolate("n1", &nodes(3)), ..DesiredState::default() };
    assert_eq!(
        resolve(&lossy, &cut).unwrap_err().0,
        "another fault has already cut all of these links"
    );
    let half_cut = DesiredState {
        cuts: partition::one_way(&["n1".into()], &nodes(3)),
        ..DesiredState::default()
    };
    assert!(resolve(&lossy, &half_cut).is_ok(), "the way back can be seen");
    let reset =
        parse_round_trip(r#"{"reset":{"on":{"around":{"node":"n1"}},"quality":{"resets":1}}}"#);
    assert_eq!(
        resolve(&reset, &half_cut).unwrap_err().0,
        "another fault has already cut all of these links"
    );

    let narrow =
        parse_round_trip(r#"{"mtu":{"on":{"from":{"node":"n1"}},"quality":{"mtu":1000}}}"#);
    let current = resolve(&narrow, &DesiredState::default()).unwrap().state;
    assert_eq!(
        resolve(&narrow, &current).unwrap_err().0,
        "other faults already degrade these links at least as much"
    );
    let more = resolve(&lossy, &resolve(&lossy, &DesiredState::default()).unwrap().state);
    assert!(more.is_ok(), "two that lose a tenth each lose more than one");
}

#[test]
fn a_second_reset_increments_the_reset_count() {
    let reset = parse_round_trip(r#"{"reset":{"on":"everywhere","quality":{"resets":1}}}"#);
    let mut current = resolve(&reset, &DesiredState::default()).unwrap().state;
    current.and(&resolve(&reset, &current).unwrap().state);
    assert_eq!(current.links[&DirectedLink::new("n1", "n2")].resets, 2);
}

#[test]
fn a_swizzle_cuts_one_by_one_then_all_and_heals_in_another_order() {
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    let mut reordered = 0;
    for _ in 0..50 {
        let fault = Fault::generate("swizzle", &mut FaultRng::new(&nodes(5), &[], &mut rng));
        let state = fault
            .resolve(&nodes(5), &DesiredState::default(), &ObservedRoles::default())
            .unwrap()
            .state;
        let gates = state.links.iter().map(|(pair, quality)| (pair, quality.flap.unwrap()));
        let both_ways = |pair: &DirectedLink| state.links[pair] == state.links[&pair.reversed()];
        let one_way: Vec<_> = gates
            .filter(|(pair, _)| both_ways(pair) && pair.from < pair.to)
            .map(|(_, gate)| gate)
            .collect();
        assert_eq!(one_way.len() * 2, state.links.len(), "both ways at once");
        let cut: BTreeSet<u64> = one_way.iter().map(|gate| gate.first_us).collect();
        let healed: BTreeSet<u64> =
            one_way.iter().map(|gate| gate.first_us + gate.closed_us).collect();
        assert_eq!((cut.len(), healed.len()), (one_way.len(), one_way.len()), "one by one");
        assert!(cut.last() < healed.first(), "for a while all are cut");
        let mut order = one_way.clone();
        order.sort_by_key(|gate| gate.first_us);
        reordered += u32::from(!order.is_sorted_by_key(|gate| gate.first_us + gate.closed_us));
    }
    assert!(reordered > 40, "{reordered} of 50");
}

#[test]
fn a_link_fault_rejects_quality_fields_of_other_kinds() {
    let mixed = LinkQuality {
        delay_us: 50_000,
        loss_ppm: 100_000,
        mtu: Some(1000),
        refuse: true,
        ..LinkQuality::default()
    };
    for kind in ["delay", "loss", "mtu", "reset"] {
        let text = format!(
            r#"{{"{kind}":{{"on":"everywhere","quality":{}}}}}"#,
            serde_json::to_string(&mixed).unwrap()
        );
        assert!(
            serde_json::from_str::<Fault>(&text).unwrap().validate(&nodes(3)).is_err(),
            "{kind}"
        );
    }
}
