//! Configures traffic control: queueing disciplines, classes and filters (`man 8 tc`,
//! linux/pkt_sched.h).
//!
//! Times are encoded in ticks of 64 ns (`PSCHED_SHIFT`), or in nanoseconds where a 64-bit attribute
//! exists. Probabilities are scaled to 2^32.

use std::net::Ipv4Addr;

use super::socket::{CREATE, EXCLUSIVE, NetlinkSocket, REPLACE};
use super::wire::NetlinkMessage;
use crate::Result;

/// The `major:minor` handle of a qdisc or class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TcHandle(u32);

impl TcHandle {
    /// Creates the handle of a qdisc (`minor` 0) or of one of its classes.
    #[must_use]
    pub const fn new(major: u16, minor: u16) -> TcHandle {
        TcHandle((major as u32) << 16 | minor as u32)
    }

    /// The parent of an interface's root qdisc.
    pub const ROOT: TcHandle = TcHandle(u32::MAX);
    /// The unspecified handle, which lets the kernel choose.
    pub const ANY: TcHandle = TcHandle(0);
}

/// A queueing discipline with its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Qdisc {
    /// Hierarchical token bucket. It is configured to pass unclassified packets at once, and to
    /// count packet sizes without the Ethernet header.
    Htb,
    /// Token bucket filter, which limits the rate.
    Tbf(TokenBucket),
    /// Network emulator, for delay, loss and corruption.
    Netem(Netem),
}

/// The parameters of a token bucket filter whose burst is one full-size packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenBucket {
    /// The rate limit, in bytes per second.
    pub bytes_per_s: u64,
    /// Capacity of the queue, in bytes.
    pub queue_bytes: u32,
}

/// The parameters of a netem qdisc. Probabilities are scaled to 2^32.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Netem {
    /// Base delay of each packet, in nanoseconds.
    pub delay_ns: i64,
    /// Jitter in nanoseconds. By default, each packet's delay differs from `delay_ns` by at most
    /// this much. With a custom `table`, it is the factor that scales the table's entries.
    pub spread_ns: i64,
    /// Delay distribution, in units of 1/8192 of the spread; each packet samples one entry.
    pub table: Vec<i16>,
    /// Whether packet order is preserved despite varying delays.
    pub in_order: bool,
    /// The packet loss model.
    pub loss: NetemLoss,
    /// Probability that a bit of a packet is flipped.
    pub corrupt: u32,
}

/// A netem packet loss model. Probabilities are scaled to 2^32.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetemLoss {
    /// Independent loss with this probability.
    Random(u32),
    /// The Gilbert–Elliott model, with a good and a bad state.
    Bursts {
        /// Probability per packet of moving from the good to the bad state.
        enter: u32,
        /// Probability per packet of moving from the bad to the good state.
        leave: u32,
        /// Probability that a packet is delivered while the Gilbert–Elliott model is in its bad
        /// (lossy) state.
        bad_passes: u32,
        /// Probability that a packet is lost in the good state.
        good_loses: u32,
    },
}

impl Default for NetemLoss {
    fn default() -> NetemLoss {
        NetemLoss::Random(0)
    }
}

/// The scale of netem's delay table (`NETEM_DIST_SCALE`). An entry with this value adds exactly the
/// configured jitter, `spread_ns`, to the delay.
pub const ONE_SPREAD: i16 = 8192;
/// Maximum jitter in nanoseconds. The kernel's `netem_change` clamps larger values.
pub const SPREAD_NS_MAX: i64 = i32::MAX as i64;

// Constants from linux/rtnetlink.h.
const ATTRIBUTE_KIND: u16 = 1;
const ATTRIBUTE_OPTIONS: u16 = 2;
const ATTRIBUTE_SIZE_TABLE: u16 = 8;
// Constants from linux/pkt_sched.h.
const SIZE_TABLE_BASE: u16 = 1;
const HTB_CLASS: u16 = 1;
const HTB_INIT: u16 = 2;
const HTB_RATE64: u16 = 6;
const HTB_CEIL64: u16 = 7;
const HTB_VERSION: u32 = 3;
const HTB_RATE_TO_QUANTUM: u32 = 10;
const TBF_PARAMETERS: u16 = 1;
const TBF_RATE64: u16 = 4;
const TBF_BURST: u16 = 6;
const NETEM_DELAY_TABLE: u16 = 2;
const NETEM_CORRUPT: u16 = 4;
const NETEM_LOSS: u16 = 5;
const NETEM_RATE: u16 = 6;
const NETEM_DELAY64: u16 = 10;
const NETEM_SPREAD64: u16 = 11;
const NETEM_LOSS_BURSTS: u16 = 2;
const LINK_LAYER_ETHERNET: u8 = 1;
// Constants from linux/pkt_cls.h.
const U32_CLASS: u16 = 1;
const U32_SELECTOR: u16 = 5;
const U32_TERMINAL: u8 = 1;
const ETHERTYPE_IPV4: u16 = 0x0800;

/// Offset of the source address in the IPv4 header (RFC 791, section 3.1).
const SOURCE_OFFSET: u32 = 12;
const ETHERNET_HEADER: i32 = 14;
/// Size of a full-MTU packet.
const PACKET_BYTES: u32 = 1500;
/// A rate of 80 Gbit/s, faster than any veth pair, so that an HTB class never throttles.
const UNLIMITED_BYTES_PER_S: u64 = 10_000_000_000;
/// Burst size for an HTB class without a rate limit: 10 ms, in the kernel's 64 ns scheduler ticks.
const UNLIMITED_BURST_TICKS: u32 = 10_000_000 / 64;
/// Difference between consecutive entries of netem's uniform delay distribution table. It gives the
/// table about a thousand entries.
const UNIFORM_TABLE_STEP: usize = 16;
/// Maximum number of packets that netem queues before it drops new ones. This allows a delay of one
/// second at 100,000 packets per second.
const NETEM_QUEUE_LIMIT: u32 = 100_000;

impl NetlinkSocket {
    /// Creates a qdisc below `parent`, or updates the existing one and keeps its queued packets.
    ///
    /// # Errors
    /// If the kernel lacks this kind of qdisc, or `handle` belongs to another kind.
    pub fn set_qdisc(
        &mut self,
        link: u32,
        parent: TcHandle,
        handle: TcHandle,
        qdisc: &Qdisc,
    ) -> Result<()> {
        let request = NetlinkMessage::new(libc::RTM_NEWQDISC, CREATE | REPLACE)
            .append_struct(&encode_tcmsg(link, handle, parent, 0));
        let request = qdisc.encode(request);
        self.request(&format!("set qdisc {} on network interface {link}", qdisc.kind()), request)?;
        Ok(())
    }

    /// Deletes the qdisc below `parent`, dropping its queued packets.
    ///
    /// # Errors
    /// If there is no such qdisc.
    pub fn delete_qdisc(&mut self, link: u32, parent: TcHandle) -> Result<()> {
        let request = NetlinkMessage::new(libc::RTM_DELQDISC, 0).append_struct(&encode_tcmsg(
            link,
            TcHandle::ANY,
            parent,
            0,
        ));
        self.request(&format!("delete a qdisc from network interface {link}"), request)?;
        Ok(())
    }

    /// Adds a class without an effective rate limit to the HTB qdisc `parent`.
    ///
    /// # Errors
    /// If `parent` is not an HTB qdisc, or the class already exists.
    pub fn add_class(&mut self, link: u32, parent: TcHandle, class: TcHandle) -> Result<()> {
        let request = NetlinkMessage::new(libc::RTM_NEWTCLASS, CREATE | EXCLUSIVE)
            .append_struct(&encode_tcmsg(link, class, parent, 0))
            .text(ATTRIBUTE_KIND, "htb")
            .nest(ATTRIBUTE_OPTIONS, |options| {
                options
                    .attribute(HTB_CLASS, &encode_htb_class())
                    .attribute(HTB_RATE64, &UNLIMITED_BYTES_PER_S.to_ne_bytes())
                    .attribute(HTB_CEIL64, &UNLIMITED_BYTES_PER_S.to_ne_bytes())
            });
        self.request(&format!("add a traffic class to network interface {link}"), request)?;
        Ok(())
    }

    /// Adds a filter that sends packets from `source` to `class`. `preference` identifies the
    /// filter.
    ///
    /// # Errors
    /// If the kernel lacks the u32 classifier, or `preference` is in use.
    pub fn add_source_filter(
        &mut self,
        link: u32,
        parent: TcHandle,
        preference: u16,
        source: Ipv4Addr,
        class: TcHandle,
    ) -> Result<()> {
        let request = NetlinkMessage::new(libc::RTM_NEWTFILTER, CREATE | EXCLUSIVE)
            .append_struct(&encode_tcmsg(
                link,
                TcHandle::ANY,
                parent,
                encode_filter_tcm_info(preference),
            ))
            .text(ATTRIBUTE_KIND, "u32")
            .nest(ATTRIBUTE_OPTIONS, |options| {
                options
                    .attribute(U32_CLASS, &class.0.to_ne_bytes())
                    .attribute(U32_SELECTOR, &encode_source_selector(source))
            });
        self.request(
            &format!("add a traffic filter to network interface {link} for {source}"),
            request,
        )?;
        Ok(())
    }

    /// Deletes the filter identified by `preference`.
    ///
    /// # Errors
    /// If there is no such filter.
    pub fn delete_filter(&mut self, link: u32, parent: TcHandle, preference: u16) -> Result<()> {
        let request = NetlinkMessage::new(libc::RTM_DELTFILTER, 0).append_struct(&encode_tcmsg(
            link,
            TcHandle::ANY,
            parent,
            encode_filter_tcm_info(preference),
        ));
        self.request(&format!("delete a traffic filter from network interface {link}"), request)?;
        Ok(())
    }
}

impl Qdisc {
    /// Returns the kernel's name for this kind of qdisc.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Qdisc::Htb => "htb",
            Qdisc::Tbf(_) => "tbf",
            Qdisc::Netem(_) => "netem",
        }
    }

    fn encode(&self, request: NetlinkMessage) -> NetlinkMessage {
        let request = request.text(ATTRIBUTE_KIND, self.kind());
        match self {
            Qdisc::Htb => {
                let global = [HTB_VERSION, HTB_RATE_TO_QUANTUM, 0, 0, 0];
                request
                    .nest(ATTRIBUTE_OPTIONS, |options| {
                        options.attribute(HTB_INIT, &encode_u32s(&global))
                    })
                    .nest(ATTRIBUTE_SIZE_TABLE, |table| {
                        table.attribute(SIZE_TABLE_BASE, &encode_tc_sizespec())
                    })
            }
            Qdisc::Tbf(bucket) => request.nest(ATTRIBUTE_OPTIONS, |options| bucket.encode(options)),
            Qdisc::Netem(netem) => request.nest(ATTRIBUTE_OPTIONS, |options| netem.encode(options)),
        }
    }
}

impl TokenBucket {
    /// Appends the token bucket's settings to a netlink message. Of `struct tc_tbf_qopt`, only the
    /// rate and the queue limit are set; the burst size is sent as an attribute.
    fn encode(&self, options: NetlinkMessage) -> NetlinkMessage {
        let parameters =
            [&encode_rate(self.bytes_per_s)[..], &[0; 12], &encode_u32s(&[self.queue_bytes, 0, 0])]
                .concat();
        options
            .attribute(TBF_PARAMETERS, &parameters)
            .attribute(TBF_RATE64, &self.bytes_per_s.to_ne_bytes())
            .u32(TBF_BURST, PACKET_BYTES)
    }
}

impl Netem {
    /// Appends a `struct tc_netem_qopt` (delay, limit, loss, gap, duplication, jitter) and
    /// attributes. Every setting is sent each time, because omitted ones keep their old value.
    fn encode(&self, options: NetlinkMessage) -> NetlinkMessage {
        let random = match self.loss {
            NetemLoss::Random(share) => share,
            NetemLoss::Bursts { .. } => 0,
        };
        // Setting a rate (here 4 GB/s) preserves order: netem then schedules each packet after the
        // previous one.
        let rate = if self.in_order { u32::MAX } else { 0 };
        let options = options
            .append_struct(&encode_u32s(&[0, NETEM_QUEUE_LIMIT, random, 0, 0, 0]))
            .attribute(NETEM_DELAY64, &self.delay_ns.to_ne_bytes())
            .attribute(NETEM_SPREAD64, &self.spread_ns.to_ne_bytes())
            .attribute(NETEM_CORRUPT, &encode_u32s(&[self.corrupt, 0]))
            .attribute(NETEM_RATE, &encode_u32s(&[rate, 0, 0, 0]));
        let options = match self.loss {
            NetemLoss::Random(_) => options,
            NetemLoss::Bursts { enter, leave, bad_passes, good_loses } => {
                options.nest(NETEM_LOSS, |model| {
                    model.attribute(
                        NETEM_LOSS_BURSTS,
                        &encode_u32s(&[enter, leave, bad_passes, good_loses]),
                    )
                })
            }
        };
        let uniform = uniform_delay_table();
        let table = if self.table.is_empty() { &uniform } else { &self.table };
        let table: Vec<u8> = table.iter().flat_map(|entry| entry.to_ne_bytes()).collect();
        options.attribute(NETEM_DELAY_TABLE, &table)
    }
}

/// Returns a uniform delay table. It must be sent explicitly, or netem would keep its previous
/// table.
fn uniform_delay_table() -> Vec<i16> {
    (-ONE_SPREAD..=ONE_SPREAD).step_by(UNIFORM_TABLE_STEP).collect()
}

/// Encodes a `struct tcmsg`: family, padding, interface, handle, parent and, for a filter, its
/// preference and protocol.
fn encode_tcmsg(link: u32, handle: TcHandle, parent: TcHandle, info: u32) -> [u8; 20] {
    let mut part = [0; 20];
    part[4..].copy_from_slice(&encode_u32s(&[link, handle.0, parent.0, info]));
    part
}

fn encode_filter_tcm_info(preference: u16) -> u32 {
    u32::from(preference) << 16 | u32::from(ETHERTYPE_IPV4.to_be())
}

/// Encodes a `struct tc_htb_opt`: rate, ceiling, their burst sizes, quantum, level and priority.
fn encode_htb_class() -> Vec<u8> {
    let unlimited = encode_rate(UNLIMITED_BYTES_PER_S);
    let rest = [UNLIMITED_BURST_TICKS, UNLIMITED_BURST_TICKS, 4 * PACKET_BYTES, 0, 0];
    [&unlimited[..], &unlimited[..], &encode_u32s(&rest)].concat()
}

/// Encodes a `struct tc_ratespec`: cell size, link layer, overhead, alignment, minimum packet size
/// and the rate, saturated to 32 bits.
fn encode_rate(bytes_per_s: u64) -> [u8; 12] {
    let mut part = [0; 12];
    part[1] = LINK_LAYER_ETHERNET;
    part[8..].copy_from_slice(&u32::try_from(bytes_per_s).unwrap_or(u32::MAX).to_ne_bytes());
    part
}

/// Encodes a `struct tc_sizespec` whose negative overhead makes all child qdiscs count packet sizes
/// without the Ethernet header.
fn encode_tc_sizespec() -> [u8; 24] {
    let mut part = [0; 24];
    part[4..8].copy_from_slice(&(-ETHERNET_HEADER).to_ne_bytes());
    part[8..12].copy_from_slice(&u32::from(LINK_LAYER_ETHERNET).to_ne_bytes());
    part
}

/// Encodes a `struct tc_u32_sel` with one `struct tc_u32_key` that matches the full source address.
fn encode_source_selector(source: Ipv4Addr) -> [u8; 32] {
    let mut part = [0; 32];
    (part[0], part[2]) = (U32_TERMINAL, 1);
    part[16..20].fill(0xff);
    part[20..24].copy_from_slice(&source.octets());
    part[24..28].copy_from_slice(&SOURCE_OFFSET.to_ne_bytes());
    part
}

fn encode_u32s(values: &[u32]) -> Vec<u8> {
    values.iter().flat_map(|value| value.to_ne_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::super::wire::{HEADER_BYTES, attributes};
    use super::*;

    /// Returns the delay table in the encoded form of `netem`.
    fn encoded_delay_table(netem: &Netem) -> Vec<i16> {
        let encoded = netem.encode(NetlinkMessage::new(0, 0)).finish(0, 0);
        let options = attributes(&encoded[HEADER_BYTES + 24..]);
        let table = options.find(NETEM_DELAY_TABLE).unwrap_or_default();
        table.as_chunks().0.iter().map(|entry| i16::from_ne_bytes(*entry)).collect()
    }

    #[test]
    fn netem_without_a_table_sends_a_uniform_one() {
        let even = encoded_delay_table(&Netem::default());
        assert_eq!((even[0], even[512], even[1024], even.len()), (-8192, 0, 8192, 1025));
        let own = Netem { table: vec![0, ONE_SPREAD], ..Netem::default() };
        assert_eq!(encoded_delay_table(&own), own.table);
    }
}
