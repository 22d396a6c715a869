//! Tests that fault generation is deterministic, covers every variant and yields valid faults.

use std::collections::BTreeMap;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::nodes;
use crate::capability::Capability;
use crate::fault::partition::PartitionFault;
use crate::fault::{ClusterLayout, FAULTS, Fault, FaultRng, NodeRoleQuery};
use crate::target::{KeyPlacement, ObservedRoles};
use crate::topology::{Topology, TopologyShape};
use crate::world::DesiredState;

fn generate_fault(
    kind: &str,
    n: usize,
    capabilities: &[Capability],
    rng: &mut ChaCha8Rng,
) -> Fault {
    let (nodes, topology) = (nodes(n), one_node_per_rack(n));
    let mut fault_rng = FaultRng::new(&nodes, capabilities, rng);
    fault_rng.topology = Some(&topology);
    Fault::generate(kind, &mut fault_rng)
}

fn one_node_per_rack(n: usize) -> Topology {
    format!("{n}x1").parse::<TopologyShape>().unwrap().into()
}

fn all_capabilities() -> Vec<Capability> {
    vec![
        Capability::Kill,
        Capability::Pause,
        Capability::Restart,
        Capability::Leader,
        Capability::Replicas,
        Capability::Transfer,
        Capability::Membership,
    ]
}

fn known_roles() -> ObservedRoles {
    let key = KeyPlacement { key: "k3".into(), coordinator: None, replicas: nodes(3) };
    ObservedRoles { leader: Some("n2".into()), key: Some(key), ..ObservedRoles::default() }
}

#[test]
fn the_same_seed_generates_the_same_faults() {
    let generate_many = || -> Vec<Fault> {
        let mut rng = ChaCha8Rng::seed_from_u64(7);
        FAULTS
            .iter()
            .cycle()
            .take(120)
            .map(|info| generate_fault(info.name, 5, &all_capabilities(), &mut rng))
            .collect()
    };
    assert_eq!(generate_many(), generate_many());
}

#[test]
fn every_partition_shape_is_generated_and_isolate_one_most_often() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut n_by_shape = BTreeMap::new();
    for _ in 0..700 {
        let Fault::Partition(PartitionFault { shape }) =
            generate_fault("partition", 5, &all_capabilities(), &mut rng)
        else {
            unreachable!()
        };
        let name = serde_json::to_value(&shape)
            .unwrap()
            .as_object()
            .unwrap()
            .keys()
            .next()
            .unwrap()
            .clone();
        *n_by_shape.entry(name).or_insert(0) += 1;
    }
    assert_eq!(n_by_shape.len(), 6, "{n_by_shape:?}");
    assert!(n_by_shape.values().all(|&n| n > 60), "{n_by_shape:?}");
    assert_eq!(n_by_shape.iter().max_by_key(|(_, n)| **n).unwrap().0, "isolate-one");
}

#[test]
fn every_generated_fault_is_valid_and_has_an_effect() {
    let mut rng = ChaCha8Rng::seed_from_u64(2);
    for (n, info) in (3..=9).flat_map(|n| FAULTS.iter().map(move |info| (n, info))) {
        for capabilities in [vec![], all_capabilities()] {
            for _ in 0..50 {
                let fault = generate_fault(info.name, n, &capabilities, &mut rng);
                let (nodes, topology) = (nodes(n), one_node_per_rack(n));
                let spares = ["n10".to_owned(), "n11".to_owned()];
                let layout =
                    ClusterLayout { nodes: &nodes, spares: &spares, topology: Some(&topology) };
                fault.validate(layout).unwrap();
                assert_eq!(fault.kind(), info.name);
                let query = fault.role_query();
                assert!(
                    !capabilities.is_empty()
                        || query == NodeRoleQuery::default()
                        || info.needs.contains(&Capability::Leader),
                    "a role that the system cannot name: {fault:?}"
                );
                let resolved =
                    fault.resolve(layout, &DesiredState::default(), &known_roles()).unwrap();
                assert_ne!(resolved.state, DesiredState::default(), "{fault:?}");
            }
        }
    }
}

#[test]
fn a_lone_node_cannot_be_partitioned() {
    let mut rng = ChaCha8Rng::seed_from_u64(3);
    for _ in 0..50 {
        let fault = generate_fault("partition", 1, &[], &mut rng);
        let skipped = fault
            .resolve(&nodes(1), &DesiredState::default(), &ObservedRoles::default())
            .unwrap_err();
        assert_eq!(
            skipped.to_string(),
            "this partition shape cuts no link in a cluster of 1 nodes"
        );
    }
}

#[test]
fn intensity_interpolates_between_the_mildest_and_harshest_value() {
    let mut rng = ChaCha8Rng::seed_from_u64(4);
    let nodes = nodes(3);
    let mut fault_rng = FaultRng::new(&nodes, &[], &mut rng);
    let samples: Vec<u32> = (0..200).map(|_| fault_rng.sample_fault_parameter(20, 10)).collect();
    assert!(
        samples.iter().all(|sample| (10..=20).contains(sample))
            && samples.contains(&20)
            && samples.contains(&10)
    );
    fault_rng.intensity = 50..=50;
    assert_eq!(
        (fault_rng.sample_fault_parameter(20, 10), fault_rng.sample_fault_parameter(0, 400)),
        (15, 200)
    );
    fault_rng.intensity = 100..=100;
    assert_eq!(
        (fault_rng.sample_fault_parameter(20, 1), fault_rng.sample_fault_parameter(1, 20)),
        (1, 20)
    );
}
