//! Creates a VXLAN overlay with statically configured peers (RFC 7348; linux/if_link.h,
//! linux/neighbour.h).
//!
//! There is no learning or flooding: each peer's MAC is derived from its address and installed as a
//! permanent neighbour and forwarding entry. No broadcast therefore has to cross a partition before
//! a packet can, and cutting two underlay addresses cuts exactly those two nodes.

use std::net::Ipv4Addr;

use super::links::{check_interface_name, encode_ifinfomsg};
use super::socket::{CREATE, EXCLUSIVE, NetlinkSocket};
use super::wire::NetlinkMessage;
use crate::Result;

/// UDP port of VXLAN (RFC 7348, section 8).
pub const VXLAN_PORT: u16 = 4789;
/// MTU of the overlay: 1500 minus outer IP (20), UDP (8), VXLAN (8) and inner Ethernet (14).
pub const VXLAN_MTU: u32 = 1450;

const INFO_KIND: u16 = 1;
const INFO_DATA: u16 = 2;
const VXLAN_ID: u16 = 1;
const VXLAN_LINK: u16 = 3;
const VXLAN_LOCAL: u16 = 4;
const VXLAN_LEARNING: u16 = 7;
const VXLAN_DESTINATION_PORT: u16 = 15;
const PERMANENT: u16 = 0x80;
const FLAG_SELF: u8 = 2;
const NEIGHBOUR_DESTINATION: u16 = 1;
const NEIGHBOUR_MAC: u16 = 2;

/// The addresses of one VXLAN tunnel endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OverlayEndpoint {
    /// The endpoint's address in the overlay network.
    pub address: Ipv4Addr,
    /// The endpoint's address in the underlay network.
    pub underlay: Ipv4Addr,
}

impl OverlayEndpoint {
    /// Returns a locally administered MAC address derived from the overlay address.
    fn mac(self) -> [u8; 6] {
        let [a, b, c, d] = self.address.octets();
        [2, 0, a, b, c, d]
    }
}

impl NetlinkSocket {
    /// Creates a VXLAN device on the interface `underlay_index`, brings it up, assigns its address
    /// with the prefix length `bits` and adds the peers.
    ///
    /// # Errors
    /// If the name is in use, or the kernel lacks VXLAN support.
    pub fn add_vxlan(
        &mut self,
        name: &str,
        underlay_index: u32,
        id: u32,
        (local, bits): (OverlayEndpoint, u8),
        peers: &[OverlayEndpoint],
    ) -> Result<()> {
        check_interface_name(name)?;
        let request = NetlinkMessage::new(libc::RTM_NEWLINK, CREATE | EXCLUSIVE)
            .append_struct(&encode_ifinfomsg(0, 0, 0))
            .text(libc::IFLA_IFNAME, name)
            .attribute(libc::IFLA_ADDRESS, &local.mac())
            .u32(libc::IFLA_MTU, VXLAN_MTU)
            .nest(libc::IFLA_LINKINFO, |info| {
                info.text(INFO_KIND, "vxlan").nest(INFO_DATA, |data| {
                    data.u32(VXLAN_ID, id)
                        .u32(VXLAN_LINK, underlay_index)
                        .address(VXLAN_LOCAL, local.underlay)
                        .attribute(VXLAN_LEARNING, &[0])
                        .attribute(VXLAN_DESTINATION_PORT, &VXLAN_PORT.to_be_bytes())
                })
            });
        self.request(&format!("create the VXLAN device `{name}`"), request)?;
        let index = self.interface_index(name)?;
        self.set_link(index, true)?;
        self.add_address(index, local.address, bits)?;
        peers.iter().try_for_each(|peer| self.add_peer(index, *peer))
    }

    /// Adds a peer's neighbour entry (address to MAC) and forwarding entry (MAC to underlay
    /// address).
    fn add_peer(&mut self, index: u32, peer: OverlayEndpoint) -> Result<()> {
        let neighbour = |family: i32, flags: u8| -> [u8; 12] {
            let [i0, i1, i2, i3] = index.to_ne_bytes();
            let [s0, s1] = PERMANENT.to_ne_bytes();
            [family as u8, 0, 0, 0, i0, i1, i2, i3, s0, s1, flags, 0]
        };
        let address = NetlinkMessage::new(libc::RTM_NEWNEIGH, CREATE | EXCLUSIVE)
            .append_struct(&neighbour(libc::AF_INET, 0))
            .address(NEIGHBOUR_DESTINATION, peer.address)
            .attribute(NEIGHBOUR_MAC, &peer.mac());
        self.request(&format!("add a neighbour entry for {}", peer.address), address)?;
        let forwarding = NetlinkMessage::new(libc::RTM_NEWNEIGH, CREATE | EXCLUSIVE)
            .append_struct(&neighbour(libc::AF_BRIDGE, FLAG_SELF))
            .address(NEIGHBOUR_DESTINATION, peer.underlay)
            .attribute(NEIGHBOUR_MAC, &peer.mac());
        self.request(
            &format!("add a VXLAN forwarding entry for {} via {}", peer.address, peer.underlay),
            forwarding,
        )?;
        Ok(())
    }
}
