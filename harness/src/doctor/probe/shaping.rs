//! Probes queueing disciplines by setting each on the loopback of a private network namespace.

use nix::sched::CloneFlags;
use squall_nemeses::netlink::Netlink;
use squall_nemeses::netlink::traffic::{Bucket, Handle, Netem, Qdisc};
use squall_nemeses::netlink::wire::Message;

use super::{Failure, enter};

/// `TC_H_CLSACT` (linux/pkt_sched.h).
const CLSACT: u32 = 0xffff_fff1;

pub(super) fn netem() -> Result<String, Failure> {
    set(&Qdisc::Netem(Netem { delay_ns: 1_000_000, ..Netem::default() }))
}

pub(super) fn tbf() -> Result<String, Failure> {
    set(&Qdisc::Tbf(Bucket { bytes_per_s: 125_000, queue_bytes: 10_000 }))
}

pub(super) fn htb() -> Result<String, Failure> {
    set(&Qdisc::Htb)
}

/// Sets `qdisc` on the loopback interface, using the same code as a run.
fn set(qdisc: &Qdisc) -> Result<String, Failure> {
    enter::sandbox(CloneFlags::CLONE_NEWNET)?;
    let mut netlink = Netlink::open()?;
    let loopback = netlink.index("lo")?;
    netlink.set_qdisc(loopback, Handle::ROOT, Handle::new(1, 0), qdisc)?;
    Ok(String::new())
}

pub(super) fn clsact() -> Result<String, Failure> {
    enter::sandbox(CloneFlags::CLONE_NEWNET)?;
    let mut netlink = Netlink::open()?;
    // struct tcmsg: family and padding, interface index, handle, parent, info.
    let fields = [0, netlink.index("lo")?, CLSACT & 0xffff_0000, CLSACT, 0];
    let header: Vec<u8> = fields.iter().flat_map(|value| value.to_ne_bytes()).collect();
    let new = (libc::NLM_F_CREATE | libc::NLM_F_EXCL) as u16;
    let request =
        Message::new(libc::RTM_NEWQDISC, new).fixed(&header).text(libc::TCA_KIND, "clsact");
    netlink.request("set qdisc clsact", request)?;
    Ok(String::new())
}
