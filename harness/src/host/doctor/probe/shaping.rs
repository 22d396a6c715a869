//! Probes queueing disciplines by setting each on the loopback of a private network namespace.

use nix::sched::CloneFlags;
use squall_nemeses::netlink::NetlinkSocket;
use squall_nemeses::netlink::traffic::{Netem, Qdisc, TcHandle, TokenBucket};
use squall_nemeses::netlink::wire::NetlinkMessage;

use super::{ProbeFailure, namespaces};

/// `TC_H_CLSACT` (linux/pkt_sched.h).
const CLSACT: u32 = 0xffff_fff1;

pub(super) fn probe_netem() -> Result<String, ProbeFailure> {
    probe_qdisc(&Qdisc::Netem(Netem { delay_ns: 1_000_000, ..Netem::default() }))
}

pub(super) fn probe_tbf() -> Result<String, ProbeFailure> {
    probe_qdisc(&Qdisc::Tbf(TokenBucket { bytes_per_s: 125_000, queue_bytes: 10_000 }))
}

pub(super) fn probe_htb() -> Result<String, ProbeFailure> {
    probe_qdisc(&Qdisc::Htb)
}

/// Sets `qdisc` on the loopback interface, using the same code as a run.
fn probe_qdisc(qdisc: &Qdisc) -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWNET)?;
    let mut netlink = NetlinkSocket::open()?;
    let loopback = netlink.interface_index("lo")?;
    netlink.set_qdisc(loopback, TcHandle::ROOT, TcHandle::new(1, 0), qdisc)?;
    Ok(String::new())
}

pub(super) fn probe_clsact() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWNET)?;
    let mut netlink = NetlinkSocket::open()?;
    // struct tcmsg: family and padding, interface index, handle, parent, info.
    let fields = [0, netlink.interface_index("lo")?, CLSACT & 0xffff_0000, CLSACT, 0];
    let header: Vec<u8> = fields.iter().flat_map(|value| value.to_ne_bytes()).collect();
    let create_flags = (libc::NLM_F_CREATE | libc::NLM_F_EXCL) as u16;
    let request = NetlinkMessage::new(libc::RTM_NEWQDISC, create_flags)
        .append_struct(&header)
        .text(libc::TCA_KIND, "clsact");
    netlink.request("set qdisc clsact", request)?;
    Ok(String::new())
}
