//! Tests of the VXLAN overlay: static peers reach each other, a cut in the underlay also cuts the
//! overlay, and the MTU leaves room for the VXLAN header.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "part of tests, though outside a #[test]"
)]

mod support;

use std::net::Ipv4Addr;
use std::time::Duration;

use squall_nemeses::link_control::{BlockedAddressPairs, LinkController};
use squall_nemeses::netlink::NetlinkSocket;
use squall_nemeses::netlink::overlay::{OverlayEndpoint, VXLAN_MTU};
use squall_nemeses::netlink::wire::NetlinkMessage;
use squall_nemeses::partition::NodeCuts;
use squall_nemeses::probe::PartitionProber;
use squall_nemeses::{TargetNode, netns, program_directories};
use support::{StarNetwork, run_isolated, skip};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Builds a VXLAN overlay on `star` and returns the nodes with their overlay addresses.
/// Skips the test and returns `None` if the kernel has no VXLAN.
fn build_overlay(test: &str, star: &StarNetwork) -> Option<Vec<TargetNode>> {
    let ends: Vec<OverlayEndpoint> = (1..)
        .zip(&star.targets)
        .map(|(number, target)| OverlayEndpoint {
            address: Ipv4Addr::new(100, 64, 0, number),
            underlay: target.address,
        })
        .collect();
    for (end, target) in ends.iter().zip(&star.targets) {
        let peers: Vec<OverlayEndpoint> =
            ends.iter().filter(|peer| *peer != end).copied().collect();
        let made = star.on_node(&target.id, || {
            let mut netlink = NetlinkSocket::open()?;
            let underlay = netlink.interface_index("eth0")?;
            netlink.add_vxlan("vxlan0", underlay, 77, (*end, 16), &peers)
        });
        if let Err(error) = made {
            skip(test, &error.to_string());
            return None;
        }
    }
    let overlay = |(end, target): (&OverlayEndpoint, &TargetNode)| TargetNode {
        address: end.address,
        ..target.clone()
    };
    Some(ends.iter().zip(&star.targets).map(overlay).collect())
}

#[test]
fn an_underlay_cut_cuts_exactly_the_same_overlay_link() {
    const TEST: &str = "an_underlay_cut_cuts_exactly_the_same_overlay_link";
    run_isolated(TEST, || {
        let star = StarNetwork::new(3);
        let Some(overlay) = build_overlay(TEST, &star) else { return };
        let links = LinkController::open(&star.router, None, &program_directories()).unwrap();
        let mut prober = PartitionProber::open(&overlay).unwrap();
        assert!(prober.verify_partition(&NodeCuts::new(), TIMEOUT).unwrap().ok);
        links
            .apply(&BlockedAddressPairs::from([(star.address("n1"), star.address("n3"))]))
            .unwrap();
        let report = prober
            .verify_partition(&NodeCuts::from([("n1".into(), "n3".into())]), TIMEOUT)
            .unwrap();
        assert!(report.ok, "{report:?}");
        links.apply(&BlockedAddressPairs::new()).unwrap();
        assert!(prober.verify_partition(&NodeCuts::new(), TIMEOUT).unwrap().ok);
    });
}

#[test]
fn the_overlay_mtu_leaves_room_for_the_vxlan_header() {
    const TEST: &str = "the_overlay_mtu_leaves_room_for_the_vxlan_header";
    run_isolated(TEST, || {
        let star = StarNetwork::new(2);
        let Some(overlay) = build_overlay(TEST, &star) else { return };
        let mtu = netns::in_namespace(netns::open(&overlay[0].namespace).unwrap(), || {
            let request = NetlinkMessage::new(libc::RTM_GETLINK, 0)
                .append_struct(&[0; 16])
                .text(libc::IFLA_IFNAME, "vxlan0");
            let replies =
                NetlinkSocket::open().unwrap().request("look at vxlan0", request).unwrap();
            let mtu = replies[0].attributes(16).find(libc::IFLA_MTU).unwrap().to_vec();
            u32::from_ne_bytes(mtu.try_into().unwrap())
        });
        assert_eq!((mtu.unwrap(), VXLAN_MTU), (1450, 1450));
    });
}
