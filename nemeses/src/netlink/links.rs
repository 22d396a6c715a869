//! Creates interfaces, addresses and routes with rtnetlink (`man 7 rtnetlink`).
//!
//! A veth pair is created with its peer already in the other namespace, because moving an interface
//! later costs an RCU grace period (measured at 38 ms).

use std::net::Ipv4Addr;
use std::os::fd::{AsFd, AsRawFd};

use super::socket::{CREATE, EXCLUSIVE, NetlinkSocket};
use super::wire::NetlinkMessage;
use crate::{Error, Result, netns};

/// Size of `struct ifinfomsg`.
const IFINFOMSG_BYTES: usize = 16;
const UP: u32 = libc::IFF_UP as u32;
const INFO_KIND: u16 = 1;
const INFO_DATA: u16 = 2;
const VETH_PEER: u16 = 1;
const ON_LINK: u32 = 4;
const ANY_INDEX: u32 = 0;
/// `IFLA_GSO_MAX_SEGS` from linux/if_link.h; the kernel's default value is `GSO_MAX_SEGS`.
const IFLA_GSO_MAX_SEGS: u16 = 40;
const GSO_MAX_SEGS: u32 = 65_535;
/// `IFNAMSIZ` without the terminating NUL.
const NAME_BYTES_MAX: usize = 15;

impl NetlinkSocket {
    /// Returns the index of the network interface called `name`.
    ///
    /// # Errors
    /// If this namespace has no such interface.
    pub fn interface_index(&mut self, name: &str) -> Result<u32> {
        check_interface_name(name)?;
        let request = NetlinkMessage::new(libc::RTM_GETLINK, 0)
            .append_struct(&encode_ifinfomsg(ANY_INDEX, 0, 0))
            .text(libc::IFLA_IFNAME, name);
        let replies = self.request(&format!("find the network interface `{name}`"), request)?;
        let index = replies
            .iter()
            .find(|reply| reply.kind == libc::RTM_NEWLINK)
            .and_then(|reply| reply.body.get(4..8));
        match index {
            Some(&[a, b, c, d]) => Ok(u32::from_ne_bytes([a, b, c, d])),
            _ => Err(Error::Unusable(format!(
                "the kernel's response for the network interface `{name}` has no interface index"
            ))),
        }
    }

    /// Creates a veth pair with `name` in this namespace and `peer` in `namespace`. `name` is up;
    /// `peer` is down, because it cannot be up before the pair is complete.
    ///
    /// # Errors
    /// If a name is in use or too long, or the kernel lacks veth support.
    pub fn add_veth(&mut self, name: &str, peer: &str, namespace: impl AsFd) -> Result<()> {
        check_interface_name(name)?;
        check_interface_name(peer)?;
        let namespace = namespace.as_fd().as_raw_fd().cast_unsigned();
        let request = NetlinkMessage::new(libc::RTM_NEWLINK, CREATE | EXCLUSIVE)
            .append_struct(&encode_ifinfomsg(ANY_INDEX, UP, UP))
            .text(libc::IFLA_IFNAME, name)
            .nest(libc::IFLA_LINKINFO, |info| {
                info.text(INFO_KIND, "veth").nest(INFO_DATA, |data| {
                    data.nest(VETH_PEER, |end| {
                        end.append_struct(&encode_ifinfomsg(ANY_INDEX, 0, 0))
                            .text(libc::IFLA_IFNAME, peer)
                            .u32(libc::IFLA_NET_NS_FD, namespace)
                    })
                })
            });
        self.request(&format!("create the veth pair `{name}` - `{peer}`"), request)?;
        Ok(())
    }

    /// Sets a network interface up or down.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn set_link(&mut self, index: u32, up: bool) -> Result<()> {
        let request = NetlinkMessage::new(libc::RTM_NEWLINK, 0).append_struct(&encode_ifinfomsg(
            index,
            if up { UP } else { 0 },
            UP,
        ));
        self.request(
            &format!("set network interface {index} {}", if up { "up" } else { "down" }),
            request,
        )?;
        Ok(())
    }

    /// Sets the transmit queue length of an interface, in packets.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn set_queue_length(&mut self, index: u32, n_packets: u32) -> Result<()> {
        let request = NetlinkMessage::new(libc::RTM_NEWLINK, 0)
            .append_struct(&encode_ifinfomsg(index, 0, 0))
            .u32(libc::IFLA_TXQLEN, n_packets);
        self.request(
            &format!("set the queue length of network interface {index} to {n_packets} packets"),
            request,
        )?;
        Ok(())
    }

    /// Enables or disables segmentation offload (GSO) on an interface. Without it, the kernel
    /// splits large frames into packets before they reach the driver.
    ///
    /// # Errors
    /// If the kernel refuses; this needs Linux 4.16 or later.
    pub fn set_segmentation_offload(&mut self, index: u32, enabled: bool) -> Result<()> {
        let packets = if enabled { GSO_MAX_SEGS } else { 1 };
        let request = NetlinkMessage::new(libc::RTM_NEWLINK, 0)
            .append_struct(&encode_ifinfomsg(index, 0, 0))
            .u32(IFLA_GSO_MAX_SEGS, packets);
        self.request(&format!("set the segmentation offload limit of network interface {index} to {packets} packets"), request)?;
        Ok(())
    }

    /// Adds an IPv4 address with a prefix length of `prefix_bits` to an interface.
    ///
    /// # Errors
    /// If the interface does not exist or already has the address.
    pub fn add_address(&mut self, index: u32, address: Ipv4Addr, prefix_bits: u8) -> Result<()> {
        let [i0, i1, i2, i3] = index.to_ne_bytes();
        let request = NetlinkMessage::new(libc::RTM_NEWADDR, CREATE | EXCLUSIVE)
            .append_struct(&[
                libc::AF_INET as u8,
                prefix_bits,
                0,
                libc::RT_SCOPE_UNIVERSE,
                i0,
                i1,
                i2,
                i3,
            ])
            .address(libc::IFA_LOCAL, address)
            .address(libc::IFA_ADDRESS, address);
        self.request(
            &format!("add the address {address}/{prefix_bits} to network interface {index}"),
            request,
        )?;
        Ok(())
    }

    /// Adds a direct route to `host` through an interface, without a gateway.
    ///
    /// # Errors
    /// If the route already exists, or the interface is down.
    pub fn add_host_route(&mut self, host: Ipv4Addr, index: u32) -> Result<()> {
        let request = NetlinkMessage::new(libc::RTM_NEWROUTE, CREATE | EXCLUSIVE)
            .append_struct(&encode_rtmsg(32, libc::RT_SCOPE_LINK, 0))
            .address(libc::RTA_DST, host)
            .u32(libc::RTA_OIF, index);
        self.request(&format!("add a route to {host} on network interface {index}"), request)?;
        Ok(())
    }

    /// Adds a route to a network via `gateway`, which is assumed to be on-link.
    ///
    /// # Errors
    /// If the route already exists, or the interface is down.
    pub fn add_route(
        &mut self,
        (network, bits): (Ipv4Addr, u8),
        gateway: Ipv4Addr,
        index: u32,
    ) -> Result<()> {
        let request = NetlinkMessage::new(libc::RTM_NEWROUTE, CREATE | EXCLUSIVE)
            .append_struct(&encode_rtmsg(bits, libc::RT_SCOPE_UNIVERSE, ON_LINK))
            .address(libc::RTA_DST, network)
            .address(libc::RTA_GATEWAY, gateway)
            .u32(libc::RTA_OIF, index);
        self.request(
            &format!("add a route to {network}/{bits} via {gateway} on network interface {index}"),
            request,
        )?;
        Ok(())
    }

    /// Connects `namespace` to this router with a veth pair. The far end, `eth0`, gets `address`
    /// and a default route via `gateway`. The local end, `interface`, gets the address `gateway`
    /// and a host route to `address`.
    ///
    /// # Errors
    /// If creating the pair, an address or a route fails.
    pub fn attach_namespace(
        &mut self,
        interface: &str,
        namespace: impl AsFd,
        address: Ipv4Addr,
        gateway: Ipv4Addr,
    ) -> Result<()> {
        self.add_veth(interface, "eth0", &namespace)?;
        let index = self.interface_index(interface)?;
        self.add_address(index, gateway, 32)?;
        self.add_host_route(address, index)?;
        netns::in_namespace(namespace, || -> Result<()> {
            let mut inside = NetlinkSocket::open()?;
            let (loopback, eth0) = (inside.interface_index("lo")?, inside.interface_index("eth0")?);
            inside.set_link(loopback, true)?;
            inside.set_link(eth0, true)?;
            inside.add_address(eth0, address, 32)?;
            inside.add_default_route(gateway, eth0)
        })?
    }

    /// Adds a default route via `gateway`, which is assumed to be on-link.
    ///
    /// # Errors
    /// If a default route already exists, or the interface is down.
    pub fn add_default_route(&mut self, gateway: Ipv4Addr, index: u32) -> Result<()> {
        let request = NetlinkMessage::new(libc::RTM_NEWROUTE, CREATE | EXCLUSIVE)
            .append_struct(&encode_rtmsg(0, libc::RT_SCOPE_UNIVERSE, ON_LINK))
            .address(libc::RTA_GATEWAY, gateway)
            .u32(libc::RTA_OIF, index);
        self.request(
            &format!("add a default route via {gateway} on network interface {index}"),
            request,
        )?;
        Ok(())
    }
}

/// Encodes a `struct ifinfomsg`: family, padding, type, index, flags and change mask.
pub(super) fn encode_ifinfomsg(index: u32, flags: u32, change: u32) -> [u8; IFINFOMSG_BYTES] {
    let mut part = [0; IFINFOMSG_BYTES];
    part[4..8].copy_from_slice(&index.to_ne_bytes());
    part[8..12].copy_from_slice(&flags.to_ne_bytes());
    part[12..16].copy_from_slice(&change.to_ne_bytes());
    part
}

/// Encodes a `struct rtmsg`: family, destination and source prefix lengths, TOS, table, protocol,
/// scope, type and flags.
fn encode_rtmsg(destination_bits: u8, scope: u8, flags: u32) -> [u8; 12] {
    let [f0, f1, f2, f3] = flags.to_ne_bytes();
    let inet = libc::AF_INET as u8;
    [
        inet,
        destination_bits,
        0,
        0,
        libc::RT_TABLE_MAIN,
        libc::RTPROT_STATIC,
        scope,
        libc::RTN_UNICAST,
        f0,
        f1,
        f2,
        f3,
    ]
}

pub(super) fn check_interface_name(name: &str) -> Result<()> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains('\0') {
        return Err(Error::Unusable(format!(
            "the network interface name {name:?} must be 1 to {NAME_BYTES_MAX} bytes long"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_a_link_name_that_the_kernel_would_cut() {
        assert!(check_interface_name("v-n1").is_ok());
        for name in ["", "a-name-of-16-byte", "a\0b"] {
            assert!(check_interface_name(name).is_err(), "{name:?}");
        }
    }
}
