//! Tests of the leaf–spine fabric of network namespaces: reachability, routing over spines, and the
//! links cut by the loss of a rack or a spine.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "part of tests, though outside a #[test]"
)]

mod support;

use std::collections::{BTreeMap, BTreeSet};
use std::net::UdpSocket;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::Duration;

use squall_nemeses::fabric::{FabricLayout, build};
use squall_nemeses::fault::domain::{RackDownFault, SpineCutFault};
use squall_nemeses::link_quality::{CLIENTS, DirectedLink, LinkQuality};
use squall_nemeses::partition::NodeCuts;
use squall_nemeses::probe::PartitionProber;
use squall_nemeses::topology::{Topology, TopologyShape};
use squall_nemeses::{
    ClusterLayout, DesiredState, Fabric, Fault, Network, ObservedRoles, TargetNode, netns,
    program_directories,
};
use support::run_isolated;

/// Timeout that is generous enough for a loaded host.
const TIMEOUT: Duration = Duration::from_secs(10);

struct FabricFixture {
    topology: Topology,
    targets: Vec<TargetNode>,
    spines: Vec<OwnedFd>,
    fabric: Fabric,
}

impl FabricFixture {
    fn new(shape: &str) -> FabricFixture {
        let topology: Topology = shape.parse::<TopologyShape>().unwrap().into();
        let FabricLayout { leaves, spines, ends, .. } = build(&topology).unwrap();
        std::fs::create_dir_all("/run/netns").unwrap();
        let target = |end: &squall_nemeses::fabric::FabricEndpoint| {
            let path = PathBuf::from(format!("/run/netns/{}", end.id));
            netns::bind(&end.namespace, &path).unwrap();
            TargetNode {
                id: end.id.clone(),
                address: end.address,
                namespace: path,
                interface: end.interface.clone(),
                init_pid: None,
                data: PathBuf::from("/run"),
            }
        };
        let targets: Vec<TargetNode> = ends.iter().map(target).collect();
        let addresses = targets.iter().map(|target| (target.id.clone(), target.address)).collect();
        FabricFixture {
            topology,
            targets,
            spines,
            fabric: Fabric::open(leaves, addresses, &program_directories()).unwrap(),
        }
    }

    fn nodes(&self) -> Vec<String> {
        let ids = self.targets.iter().map(|target| target.id.clone());
        ids.filter(|id| id != CLIENTS).collect()
    }

    fn resolve_state(&self, fault: &Fault) -> DesiredState {
        let nodes = self.nodes();
        let layout = ClusterLayout { nodes: &nodes, spares: &[], topology: Some(&self.topology) };
        fault.resolve(layout, &DesiredState::default(), &ObservedRoles::default()).unwrap().state
    }

    /// Returns the number of packets that each spine has received from the leaves.
    fn spine_rx_packets(&self) -> Vec<u64> {
        let count = |spine: &OwnedFd| -> u64 {
            let table = netns::in_namespace(spine, || {
                std::fs::read_to_string("/proc/thread-self/net/dev").unwrap()
            })
            .unwrap();
            let links = table
                .lines()
                .filter_map(|line| line.trim().split_once(':'))
                .filter(|(name, _)| name.starts_with("down"));
            links
                .map(|(_, counters)| {
                    counters.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
                })
                .sum()
        };
        self.spines.iter().map(count).collect()
    }

    fn target(&self, id: &str) -> &TargetNode {
        self.targets.iter().find(|target| target.id == id).unwrap()
    }
}

#[test]
fn every_packet_between_racks_goes_by_the_spine_that_the_topology_names() {
    run_isolated("every_packet_between_racks_goes_by_the_spine_that_the_topology_names", || {
        const N: u64 = 500;
        let fixture = FabricFixture::new("3x2");
        let mut prober = PartitionProber::open(&fixture.targets).unwrap();
        assert!(
            prober.verify_partition(&NodeCuts::new(), TIMEOUT).unwrap().ok,
            "everybody reaches everybody"
        );
        for (from, to) in [
            ("n1", "n3"),
            ("n3", "n1"),
            ("n2", "n6"),
            ("n1", "n2"),
            (CLIENTS, "n4"),
            ("n5", CLIENTS),
        ] {
            let before = fixture.spine_rx_packets();
            let (source, target) = (fixture.target(from), fixture.target(to));
            let socket = netns::in_namespace(netns::open(&source.namespace).unwrap(), || {
                UdpSocket::bind((source.address, 0)).unwrap()
            })
            .unwrap();
            for _ in 0..N {
                // The port is closed, so ICMP errors come back: at most one per millisecond and
                // destination.
                let _ = socket.send_to(b"x", (target.address, 9));
            }
            let n_packets: Vec<u64> = fixture
                .spine_rx_packets()
                .iter()
                .zip(before)
                .map(|(now, before)| now - before)
                .collect();
            let expected_spine = fixture.topology.spine_of(&DirectedLink::new(from, to));
            for (spine, n_packets) in (0..).zip(&n_packets) {
                let expected = expected_spine == Some(spine);
                assert_eq!(
                    *n_packets >= N,
                    expected,
                    "{from}>{to} by {expected_spine:?}: {n_packets} packets at spine {spine}"
                );
            }
        }
    });
}

#[test]
fn a_lost_rack_or_spine_cuts_exactly_its_links_until_the_heal() {
    run_isolated("a_lost_rack_or_spine_cuts_exactly_its_links_until_the_heal", || {
        let fixture = FabricFixture::new("3x2");
        let mut prober = PartitionProber::open(&fixture.targets).unwrap();
        let rack = Fault::RackDown(RackDownFault { domain: "rack2".into() });
        for fault in [
            rack,
            Fault::SpineCut(SpineCutFault { spine: 1 }),
            Fault::SpineCut(SpineCutFault { spine: 2 }),
        ] {
            let links = fixture.resolve_state(&fault).link_qualities();
            let applied = fixture.fabric.apply(&links).unwrap();
            assert_eq!(
                (applied.back_end, applied.n_cuts),
                (fixture.fabric.back_end(), links.len())
            );
            let cuts: NodeCuts =
                links.keys().map(|pair| (pair.from.clone(), pair.to.clone())).collect();
            let report = prober.verify_partition(&cuts, TIMEOUT).unwrap();
            assert!(report.ok, "{fault:?}: {report:?}");
            let dropped = fixture.fabric.dropped().unwrap();
            let dropped: Option<BTreeSet<DirectedLink>> = dropped.map(|dropped| {
                dropped.into_iter().filter(|(_, n)| *n > 0).map(|(pair, _)| pair).collect()
            });
            assert!(
                dropped.is_none_or(|dropped| dropped == links.keys().cloned().collect()),
                "{fault:?}"
            );
            fixture.fabric.apply(&BTreeMap::new()).unwrap();
            assert!(
                prober.verify_partition(&NodeCuts::new(), TIMEOUT).unwrap().ok,
                "healed of {fault:?}"
            );
        }
    });
}

#[test]
fn an_unsupported_quality_is_rejected_and_leaves_the_links_unchanged() {
    run_isolated("an_unsupported_quality_is_rejected_and_leaves_the_links_unchanged", || {
        let fixture = FabricFixture::new("2x1");
        let mut prober = PartitionProber::open(&fixture.targets).unwrap();
        let cut = BTreeMap::from([(DirectedLink::new("n1", "n2"), LinkQuality::cut())]);
        fixture.fabric.apply(&cut).unwrap();
        let slow = LinkQuality { delay_us: 50_000, ..LinkQuality::default() };
        let error = fixture
            .fabric
            .apply(&BTreeMap::from([(DirectedLink::new("n2", "n1"), slow)]))
            .unwrap_err();
        assert!(error.to_string().contains("n2>n1"), "{error}");
        assert!(
            fixture
                .fabric
                .apply(&BTreeMap::from([(DirectedLink::new("n1", "n9"), LinkQuality::cut())]))
                .is_err()
        );
        assert!(
            prober
                .verify_partition(&NodeCuts::from([("n1".into(), "n2".into())]), TIMEOUT)
                .unwrap()
                .ok
        );
    });
}
