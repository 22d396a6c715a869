//! Probes network namespaces, veth pairs, VXLAN, IP forwarding and TUN.

use std::fs::{self, OpenOptions};
use std::net::Ipv4Addr;

use nix::sched::CloneFlags;
use squall_nemeses::netlink::Netlink;
use squall_nemeses::netlink::overlay::OverlayEnd;
use squall_nemeses::{netns, switch};

use super::filesystem::device_failure;
use super::{Failure, Step, enter, fork, process};

pub(super) fn network_namespace() -> Result<String, Failure> {
    enter::sandbox(CloneFlags::CLONE_NEWNET)?;
    let mut netlink = Netlink::open()?;
    let loopback = netlink.index("lo")?;
    netlink.set_link(loopback, true)?;
    Ok(String::new())
}

pub(super) fn veth() -> Result<String, Failure> {
    enter::sandbox(CloneFlags::CLONE_NEWNET)?;
    let other = netns::new_namespace()?;
    Netlink::open()?.add_veth("v-doctor", "eth0", &other)?;
    netns::enter(&other)?;
    Netlink::open()?.index("eth0")?;
    Ok(String::new())
}

/// Creates a VXLAN device with one peer on top of a veth link.
pub(super) fn vxlan() -> Result<String, Failure> {
    enter::sandbox(CloneFlags::CLONE_NEWNET)?;
    let other = netns::new_namespace()?;
    let mut netlink = Netlink::open()?;
    netlink.add_veth("v-doctor", "eth0", &other)?;
    let below = netlink.index("v-doctor")?;
    let end = |number| OverlayEnd {
        address: Ipv4Addr::new(100, 64, 0, number),
        underlay: Ipv4Addr::new(192, 0, 2, number),
    };
    netlink.add_vxlan("vxlan0", below, 77, (end(1), 16), &[end(2)])?;
    Ok(String::new())
}

/// Enables IP forwarding through a new /proc mount, since a container's /proc/sys is read-only.
pub(super) fn forwarding() -> Result<String, Failure> {
    enter::sandbox(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWPID)?;
    fork::run(|| {
        process::mount_proc()?;
        fs::write("/proc/sys/net/ipv4/ip_forward", "1").step("cannot write net.ipv4.ip_forward")?;
        Ok(String::new())
    })
}

pub(super) fn tun() -> Result<String, Failure> {
    enter::sandbox(CloneFlags::CLONE_NEWNET)?;
    let path = "/dev/net/tun";
    let opened = OpenOptions::new().read(true).write(true).open(path);
    opened.map_err(|error| device_failure(path, &error))?;
    switch::can_open()?;
    Ok(String::new())
}
