//! Tests faults that target a failure domain: the links they affect, and invalid domains.

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::nodes;
use crate::fault::domain::{RackDownFault, RegionSlowFault, SpineCutFault};
use crate::fault::{ClusterLayout, DeploymentFeatures, FAULTS, Fault, FaultRng};
use crate::link_quality::{CLIENTS, DirectedLink, LinkQuality};
use crate::target::{FaultSkipReason, ObservedRoles};
use crate::topology::{Topology, TopologyShape};
use crate::world::DesiredState;
use crate::{FaultInfo, ResolvedFault};

fn parse_topology(shape: &str) -> Topology {
    shape.parse::<TopologyShape>().unwrap().into()
}

fn resolve(
    fault: &Fault,
    topology: &Topology,
    active: &DesiredState,
) -> Result<ResolvedFault, FaultSkipReason> {
    let nodes = nodes(topology.n_nodes());
    let layout = ClusterLayout { nodes: &nodes, spares: &[], topology: Some(topology) };
    fault.resolve(layout, active, &ObservedRoles::default())
}

fn rack_down(domain: &str) -> Fault {
    Fault::RackDown(RackDownFault { domain: domain.into() })
}

fn region_slow(domain: &str, delay_us: u64) -> Fault {
    let quality = LinkQuality { delay_us, ..LinkQuality::default() };
    Fault::RegionSlow(RegionSlowFault { domain: domain.into(), quality })
}

#[test]
fn a_lost_rack_isolates_its_nodes_and_leaves_the_others_connected() {
    let state = resolve(&rack_down("rack2"), &parse_topology("3x2"), &DesiredState::default())
        .unwrap()
        .state;
    let lost = ["n3", "n4"];
    for from in nodes(6) {
        for to in nodes(6).into_iter().filter(|to| *to != from) {
            let touched = lost.contains(&from.as_str()) || lost.contains(&to.as_str());
            assert_eq!(state.cuts.contains(&(from.clone(), to.clone())), touched, "{from}>{to}");
        }
    }
    let clients: BTreeSet<DirectedLink> = state.links.keys().cloned().collect();
    let expected = lost
        .into_iter()
        .flat_map(|node| [DirectedLink::new(CLIENTS, node), DirectedLink::new(node, CLIENTS)]);
    assert_eq!(clients, expected.collect());
    assert!(state.links.values().all(LinkQuality::is_plain_cut));
}

#[test]
fn a_lost_zone_is_all_of_its_racks() {
    let state = resolve(&rack_down("zone1"), &parse_topology("2x2x1"), &DesiredState::default())
        .unwrap()
        .state;
    assert!(
        state.cuts.contains(&("n1".into(), "n2".into()))
            && state.cuts.contains(&("n4".into(), "n2".into()))
    );
    assert!(!state.cuts.contains(&("n3".into(), "n4".into())));
}

#[test]
fn a_lost_spine_leaves_the_routes_through_the_other_spine_intact() {
    let topology = parse_topology("3x1");
    let both: Vec<DesiredState> = [1, 2]
        .map(|spine| {
            resolve(&Fault::SpineCut(SpineCutFault { spine }), &topology, &DesiredState::default())
                .unwrap()
                .state
        })
        .to_vec();
    assert!(both.iter().all(|state| !state.cuts.is_empty()));
    assert!(both[0].cuts.is_disjoint(&both[1].cuts));
    assert_eq!(
        both[0].cuts.len() + both[1].cuts.len(),
        6,
        "every way between three racks goes by one of them"
    );
}

#[test]
fn a_slow_region_is_slow_to_all_others_and_not_within() {
    let state =
        resolve(&region_slow("zone1", 50_000), &parse_topology("2x2x1"), &DesiredState::default())
            .unwrap()
            .state;
    let pairs: Vec<String> = state.links.keys().map(DirectedLink::to_string).collect();
    assert_eq!(pairs, ["n1>n3", "n1>n4", "n2>n3", "n2>n4", "n3>n1", "n3>n2", "n4>n1", "n4>n2"]);
    assert!(
        state.links.values().all(|quality| quality.delay_us == 50_000) && state.cuts.is_empty()
    );
}

#[test]
fn a_rack_fault_is_skipped_if_all_its_links_are_already_cut() {
    let topology = parse_topology("3x1");
    let all = resolve(&rack_down("rack1"), &topology, &DesiredState::default()).unwrap().state;
    assert_eq!(
        resolve(&rack_down("rack1"), &topology, &all).unwrap_err().to_string(),
        "other faults have already cut all of these links"
    );
    let nodes_only = DesiredState { cuts: all.cuts, ..DesiredState::default() };
    assert!(
        resolve(&rack_down("rack1"), &topology, &nodes_only).is_ok(),
        "the clients are still to be cut off"
    );
}

#[test]
fn unknown_domains_and_unobservable_delays_are_refused() {
    let check = |fault: &Fault, shape: &str, expected: &str| {
        let (topology, nodes) = (parse_topology(shape), nodes(4));
        let layout = ClusterLayout { nodes: &nodes, spares: &[], topology: Some(&topology) };
        let error = fault.validate(layout).unwrap_err();
        assert!(error.contains(expected), "{error}");
    };
    check(
        &rack_down("rack9"),
        "2x2",
        "unknown failure domain `rack9`; the domains are rack1, rack2, zone1, region1",
    );
    check(
        &Fault::SpineCut(SpineCutFault { spine: 0 }),
        "2x2",
        "unknown spine 0; the spines are numbered 1 to 2",
    );
    check(
        &Fault::SpineCut(SpineCutFault { spine: 3 }),
        "2x2",
        "unknown spine 3; the spines are numbered 1 to 2",
    );
    check(&region_slow("rack1", 4_999), "2x2", "it must be at least 5000");
    check(&region_slow("rack1", 0), "2x2", "must set `delay_us`");
    check(
        &region_slow("zone1", 50_000),
        "2x2",
        "all nodes are in `zone1`, so there is no link to another domain",
    );
    let lossy = Fault::RegionSlow(RegionSlowFault {
        domain: "rack1".into(),
        quality: LinkQuality { delay_us: 50_000, loss_ppm: 100_000, ..LinkQuality::default() },
    });
    check(&lossy, "2x2", "must set `delay_us`");
}

#[test]
fn domain_faults_are_refused_without_a_topology() {
    let by_domain: Vec<&FaultInfo> =
        FAULTS.iter().filter(|info| info.targets_failure_domain()).collect();
    assert_eq!(
        by_domain.iter().map(|info| info.name).collect::<Vec<_>>(),
        ["rack-down", "spine-cut", "region-slow"]
    );
    let (three, one) = (parse_topology("3x1"), parse_topology("1x3"));
    let site = |topology, balancer| DeploymentFeatures { topology, balancer, spares: true };
    for info in FAULTS {
        let needs = |site| info.unsupported_reason(site).is_some();
        assert_eq!(
            needs(DeploymentFeatures::default()),
            info.targets_failure_domain() || info.targets_balancer() || info.needs_spares(),
            "{}",
            info.name
        );
        assert_eq!(needs(site(None, true)), info.targets_failure_domain(), "{}", info.name);
        assert_eq!(needs(site(Some(&three), false)), info.targets_balancer(), "{}", info.name);
        assert!(!needs(site(Some(&three), true)), "{}", info.name);
        assert_eq!(needs(site(Some(&one), true)), info.name == "region-slow");
    }
    for fault in [
        rack_down("rack1"),
        region_slow("rack1", 50_000),
        Fault::SpineCut(SpineCutFault { spine: 1 }),
    ] {
        assert!(fault.validate(&nodes(3)).unwrap_err().contains("`--topology 3x2`"));
        assert!(
            fault.resolve(&nodes(3), &DesiredState::default(), &ObservedRoles::default()).is_err()
        );
    }
}

#[test]
fn a_slow_region_is_chosen_from_the_highest_tier_with_several_domains() {
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    for (shape, tier) in [("3x1", "rack"), ("2x2x1", "zone"), ("2x2x1x1", "region")] {
        let topology = parse_topology(shape);
        let nodes = nodes(topology.n_nodes());
        let mut fault_rng = FaultRng::new(&nodes, &[], &mut rng);
        fault_rng.topology = Some(&topology);
        let generated: BTreeSet<String> = (0..50)
            .map(|_| match Fault::generate("region-slow", &mut fault_rng) {
                Fault::RegionSlow(fault) => fault.domain,
                other => panic!("{other:?}"),
            })
            .collect();
        assert!(
            generated.len() > 1 && generated.iter().all(|domain| domain.starts_with(tier)),
            "{generated:?}"
        );
    }
}
