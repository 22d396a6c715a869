//! Probes network namespaces, veth pairs, VXLAN, IP forwarding and TUN.

use std::fs::{self, OpenOptions};
use std::net::Ipv4Addr;

use nix::sched::CloneFlags;
use squall_nemeses::netlink::NetlinkSocket;
use squall_nemeses::netlink::overlay::OverlayEndpoint;
use squall_nemeses::{netns, switch};

use super::filesystem::device_open_failure;
use super::{ProbeFailure, ProbeResultExt, fork, namespaces, process};

pub(super) fn probe_network_namespace() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWNET)?;
    let mut netlink = NetlinkSocket::open()?;
    let loopback = netlink.interface_index("lo")?;
    netlink.set_link(loopback, true)?;
    Ok(String::new())
}

pub(super) fn probe_veth() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWNET)?;
    let other = netns::new_namespace()?;
    // The socket keeps the first namespace alive. The kernel would delete the pair along with it.
    let mut netlink = NetlinkSocket::open()?;
    netlink.add_veth("v-doctor", "eth0", &other)?;
    netns::enter(&other)?;
    NetlinkSocket::open()?.interface_index("eth0")?;
    Ok(String::new())
}

/// Creates a VXLAN device with one peer on top of a veth link.
pub(super) fn probe_vxlan() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWNET)?;
    let other = netns::new_namespace()?;
    let mut netlink = NetlinkSocket::open()?;
    netlink.add_veth("v-doctor", "eth0", &other)?;
    let underlay_index = netlink.interface_index("v-doctor")?;
    let end = |number| OverlayEndpoint {
        address: Ipv4Addr::new(100, 64, 0, number),
        underlay: Ipv4Addr::new(192, 0, 2, number),
    };
    netlink.add_vxlan("vxlan0", underlay_index, 77, (end(1), 16), &[end(2)])?;
    Ok(String::new())
}

/// Enables IP forwarding through a new /proc mount, since a container's /proc/sys is read-only.
pub(super) fn probe_forwarding() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWPID)?;
    fork::run_in_child(|| {
        process::mount_proc()?;
        fs::write("/proc/sys/net/ipv4/ip_forward", "1")
            .step_context("cannot write net.ipv4.ip_forward")?;
        Ok(String::new())
    })
}

pub(super) fn probe_tun() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWNET)?;
    let path = "/dev/net/tun";
    let opened = OpenOptions::new().read(true).write(true).open(path);
    opened.map_err(|error| device_open_failure(path, &error))?;
    switch::check_support()?;
    Ok(String::new())
}
