//! Shapes links with the kernel's queueing disciplines (qdiscs), using one tree on each of the
//! router's interfaces.
//!
//! ```text
//!  v-n2 ── htb 1: ─┬─ whatever no filter names: passes at once
//!                  ├─ class 1:1  from n1 ── netem (late, lost, damaged) ── netem (kept back) ── tbf (pace)
//!                  └─ class 1:2  from n3 ── tbf (pace)
//! ```
//!
//! A source-address filter sends the packets of a directed link to its class, which has only the
//! stages that its quality needs. A heal removes the filter and lets the queued packets leave when
//! due. Changing parameters keeps the queued packets.
//!
//! **Jitter** is netem's: sampled per packet from a uniform distribution with the requested
//! standard deviation. Netem is given a rate so that it preserves order, which raises the mean
//! delay at high packet rates. **Reordering** uses a second netem with a two-valued delay, because
//! netem's `reorder` option reverses batches.
//!
//! **Corruption** is netem's too, and flips a bit anywhere in the frame. If the bit is in the
//! unchecked Ethernet source address, the packet still arrives: 1 in 20 small packets, 1 in 250
//! full-size ones.
//!
//! **Duplication** is unsupported: netem re-enqueues the copy at the root of the tree, past the
//! other stages, and kernels since 2025 reject it alongside other netems (`check_netem_in_tree`).

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use crate::link_quality::{CERTAIN_PPM, LinkQuality, ReorderSettings};
use crate::netlink::NetlinkSocket;
use crate::netlink::traffic::{
    Netem, NetemLoss, ONE_SPREAD, Qdisc, SPREAD_NS_MAX, TcHandle, TokenBucket,
};
use crate::{Error, Result, netns};

const ROOT_HTB: TcHandle = TcHandle::new(1, 0);
/// Maximum number of chained qdiscs per class.
const STAGES_MAX: u16 = 3;
/// Name of the interface in a node's namespace.
const NODE_INTERFACE: &str = "eth0";
/// Number of entries in a delay distribution table (at most `NETEM_DIST_MAX`, 16384), which gives a
/// resolution of 0.01%.
const DELAY_TABLE_LENGTH: u32 = 10_000;
/// A uniform distribution on ±s has a standard deviation of s / √3.
const SQUARE_ROOT_OF_3: f64 = 1.732_050_807_568_877_2;

/// A directed link, as its source and destination addresses.
pub type AddressPair = (Ipv4Addr, Ipv4Addr);

/// A veth link between the router and one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouterPort {
    /// The endpoint's address.
    pub address: Ipv4Addr,
    /// Name of the interface on the router's side.
    pub interface: String,
    /// Path of the endpoint's network namespace.
    pub namespace: PathBuf,
}

/// Manages the qdisc trees on all of the router's interfaces.
pub(super) struct QdiscShaper {
    netlink: NetlinkSocket,
    netem: bool,
    ports: BTreeMap<Ipv4Addr, ShapedPort>,
    classes: BTreeMap<AddressPair, HtbClass>,
}

/// Traffic shaping state of the router interface that leads to one node.
struct ShapedPort {
    router_index: u32,
    n_classes: u16,
    sender: NetlinkSocket,
    node_index: u32,
    offload_enabled: bool,
}

/// The HTB class of a directed link that is or was degraded.
struct HtbClass {
    number: u16,
    stages: Vec<Qdisc>,
    has_filter: bool,
}

impl QdiscShaper {
    /// Installs an HTB root qdisc on each port. The calling thread must be in the router's
    /// namespace.
    pub(super) fn open(ports: &[RouterPort], use_netem: bool) -> Result<QdiscShaper> {
        netns::in_namespace(netns::new_namespace()?, || check_kernel_support(use_netem))??;
        let mut netlink = NetlinkSocket::open()?;
        let mut opened = BTreeMap::new();
        for port in ports {
            let link = netlink.interface_index(&port.interface)?;
            // Delete any leftover qdisc; usually there is none, so ignore errors.
            let _ = netlink.delete_qdisc(link, TcHandle::ROOT);
            netlink.set_qdisc(link, TcHandle::ROOT, ROOT_HTB, &Qdisc::Htb)?;
            let (sender, node_index) = netns::in_namespace(
                netns::open(&port.namespace)?,
                || -> Result<(NetlinkSocket, u32)> {
                    let mut sender = NetlinkSocket::open()?;
                    let node_index = sender.interface_index(NODE_INTERFACE)?;
                    Ok((sender, node_index))
                },
            )??;
            let shaped = ShapedPort {
                router_index: link,
                n_classes: 0,
                sender,
                node_index,
                offload_enabled: true,
            };
            opened.insert(port.address, shaped);
        }
        Ok(QdiscShaper { netlink, netem: use_netem, ports: opened, classes: BTreeMap::new() })
    }

    /// Configures the qdiscs for `links`, ignoring faults that are implemented elsewhere, such as
    /// cuts. After an error, some links may have been changed and others not.
    pub(super) fn apply(&mut self, links: &BTreeMap<AddressPair, LinkQuality>) -> Result<()> {
        self.update_segmentation_offload(links)?;
        for (pair, class) in &mut self.classes {
            let is_bad = links
                .get(pair)
                .is_some_and(|quality| !qdisc_stages(quality, self.netem).is_empty());
            if class.has_filter && !is_bad {
                let link = port_mut(&mut self.ports, pair.1)?.router_index;
                self.netlink.delete_filter(link, ROOT_HTB, class.number)?;
                class.has_filter = false;
            }
        }
        for (pair, quality) in links {
            let stages = qdisc_stages(quality, self.netem);
            if !stages.is_empty() {
                self.shape_link(*pair, stages)?;
            }
        }
        Ok(())
    }

    fn shape_link(&mut self, pair: AddressPair, stages: Vec<Qdisc>) -> Result<()> {
        let port = port_mut(&mut self.ports, pair.1)?;
        let link = port.router_index;
        if let std::collections::btree_map::Entry::Vacant(index) = self.classes.entry(pair) {
            let number = port.n_classes + 1;
            self.netlink.add_class(link, ROOT_HTB, TcHandle::new(1, number))?;
            port.n_classes = number;
            index.insert(HtbClass { number, stages: Vec::new(), has_filter: false });
        }
        let Some(class) = self.classes.get_mut(&pair) else {
            return Ok(());
        };
        if class.stages != stages {
            let alike = class.stages.iter().map(Qdisc::kind).eq(stages.iter().map(Qdisc::kind));
            if !alike && !class.stages.is_empty() {
                self.netlink.delete_qdisc(link, TcHandle::new(1, class.number))?;
                class.stages.clear();
            }
            for (index, qdisc) in (0..).zip(&stages) {
                let (parent, handle) = qdisc_parent_and_handle(class.number, index);
                self.netlink.set_qdisc(link, parent, handle, qdisc)?;
            }
            class.stages = stages;
        }
        if !class.has_filter {
            let (number, source) = (class.number, pair.0);
            self.netlink.add_source_filter(
                link,
                ROOT_HTB,
                number,
                source,
                TcHandle::new(1, number),
            )?;
            class.has_filter = true;
        }
        Ok(())
    }

    /// Disables segmentation offload on senders whose links have per-packet faults, and enables it
    /// on the others.
    fn update_segmentation_offload(
        &mut self,
        links: &BTreeMap<AddressPair, LinkQuality>,
    ) -> Result<()> {
        for (address, port) in &mut self.ports {
            let from_it = links.iter().filter(|((from, _), _)| from == address);
            let offload_enabled =
                !from_it.into_iter().any(|(_, quality)| quality.acts_on_single_packets());
            if port.offload_enabled != offload_enabled {
                port.sender.set_segmentation_offload(port.node_index, offload_enabled)?;
                port.offload_enabled = offload_enabled;
            }
        }
        Ok(())
    }
}

fn port_mut(
    ports: &mut BTreeMap<Ipv4Addr, ShapedPort>,
    address: Ipv4Addr,
) -> Result<&mut ShapedPort> {
    ports
        .get_mut(&address)
        .ok_or_else(|| Error::Unusable(format!("the router has no link to {address}")))
}

/// Returns the `tc` parent and handle of a qdisc in the chain below an HTB class. The first qdisc
/// attaches to the HTB class, and each later one to class 1 of the qdisc before it.
fn qdisc_parent_and_handle(htb_class: u16, chain_index: u16) -> (TcHandle, TcHandle) {
    let major = |chain_index: u16| 2 + (htb_class - 1) * STAGES_MAX + chain_index;
    let parent = match chain_index.checked_sub(1) {
        None => TcHandle::new(1, htb_class),
        Some(before) => TcHandle::new(major(before), 1),
    };
    (parent, TcHandle::new(major(chain_index), 0))
}

/// Returns the qdiscs that implement `quality`, in the order in which packets traverse them.
fn qdisc_stages(quality: &LinkQuality, use_netem: bool) -> Vec<Qdisc> {
    let first = Netem {
        delay_ns: us_to_ns(quality.delay_us),
        spread_ns: uniform_jitter_half_width_ns(quality.jitter_us),
        table: Vec::new(),
        in_order: quality.jitter_us > 0,
        loss: loss_model(quality),
        corrupt: netem_probability(quality.corrupt_ppm),
    };
    let bucket = quality.rate.map(|rate| TokenBucket {
        bytes_per_s: (rate.kbit_per_s * 1000 / 8).max(1),
        queue_bytes: u32::try_from(u128::from(rate.kbit_per_s) * u128::from(rate.queue_us) / 8000)
            .unwrap_or(u32::MAX),
    });
    let first = (use_netem && first != Netem::default()).then_some(Qdisc::Netem(first));
    let second = quality
        .reorder
        .filter(|_| use_netem)
        .map(|reorder| Qdisc::Netem(reordering_netem(reorder)));
    first.into_iter().chain(second).chain(bucket.map(Qdisc::Tbf)).collect()
}

/// Returns the half-width of the uniform distribution whose standard deviation is `jitter_us`.
fn uniform_jitter_half_width_ns(jitter_us: u64) -> i64 {
    (jitter_us as f64 * 1000.0 * SQUARE_ROOT_OF_3) as i64
}

/// Returns whether the jitter or reordering delay exceeds the maximum that netem supports.
pub(super) fn exceeds_netem_range(quality: &LinkQuality) -> bool {
    let held_ns = quality.reorder.map_or(0, |reorder| us_to_ns(reorder.by_us));
    uniform_jitter_half_width_ns(quality.jitter_us).max(held_ns) > SPREAD_NS_MAX
}

/// Returns a netem qdisc that reorders packets: it delays a fraction of them by a fixed time, so
/// that the rest overtake them.
fn reordering_netem(reorder: ReorderSettings) -> Netem {
    let n_late =
        u64::from(reorder.share_ppm) * u64::from(DELAY_TABLE_LENGTH) / u64::from(CERTAIN_PPM);
    let late = |entry: u32| if u64::from(entry) < n_late { ONE_SPREAD } else { 0 };
    Netem {
        spread_ns: us_to_ns(reorder.by_us),
        table: (0..DELAY_TABLE_LENGTH).map(late).collect(),
        ..Netem::default()
    }
}

/// Returns the netem loss model for a link. Burst loss uses the two-state Gilbert-Elliott model.
/// The link's independent random loss applies in both states, and the burst loss is added in the
/// bad state.
fn loss_model(quality: &LinkQuality) -> NetemLoss {
    let Some(burst) = quality.burst else {
        return NetemLoss::Random(netem_probability(quality.loss_ppm));
    };
    let passes = |ppm: u32| u64::from(CERTAIN_PPM - ppm.min(CERTAIN_PPM));
    let bad_passes = passes(burst.loss_ppm) * passes(quality.loss_ppm) / u64::from(CERTAIN_PPM);
    NetemLoss::Bursts {
        enter: netem_probability(burst.enter_ppm),
        leave: netem_probability(burst.leave_ppm),
        bad_passes: netem_probability(u32::try_from(bad_passes).unwrap_or(CERTAIN_PPM)),
        good_loses: netem_probability(quality.loss_ppm),
    }
}

/// Converts parts per million to netem's probability scale of 2^32.
fn netem_probability(ppm: u32) -> u32 {
    u32::try_from((u64::from(ppm) << 32) / u64::from(CERTAIN_PPM)).unwrap_or(u32::MAX)
}

fn us_to_ns(us: u64) -> i64 {
    i64::try_from(us.saturating_mul(1000)).unwrap_or(i64::MAX)
}

/// Checks kernel support by installing each kind of qdisc, class and filter on the loopback of a
/// scratch namespace.
fn check_kernel_support(use_netem: bool) -> Result<()> {
    let mut netlink = NetlinkSocket::open()?;
    let link = netlink.interface_index("lo")?;
    let everything = LinkQuality {
        delay_us: 1000,
        reorder: Some(ReorderSettings { share_ppm: 100_000, by_us: 1000 }),
        rate: Some(crate::link_quality::RateLimit { kbit_per_s: 1000, queue_us: 100_000 }),
        ..LinkQuality::default()
    };
    netlink.set_qdisc(link, TcHandle::ROOT, ROOT_HTB, &Qdisc::Htb)?;
    netlink.add_class(link, ROOT_HTB, TcHandle::new(1, 1))?;
    for (stage, qdisc) in (0..).zip(qdisc_stages(&everything, use_netem)) {
        let (parent, handle) = qdisc_parent_and_handle(1, stage);
        netlink.set_qdisc(link, parent, handle, &qdisc)?;
    }
    netlink.add_source_filter(link, ROOT_HTB, 1, Ipv4Addr::LOCALHOST, TcHandle::new(1, 1))?;
    netlink.delete_filter(link, ROOT_HTB, 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link_quality::{BurstLoss, RateLimit};

    fn kinds(quality: &LinkQuality, use_netem: bool) -> Vec<&'static str> {
        qdisc_stages(quality, use_netem).iter().map(Qdisc::kind).collect()
    }

    #[test]
    fn only_needed_stages_are_built() {
        let rate = Some(RateLimit { kbit_per_s: 8000, queue_us: 100_000 });
        let narrow = LinkQuality { rate, ..LinkQuality::default() };
        let reorder = Some(ReorderSettings { share_ppm: 100_000, by_us: 2000 });
        let all = LinkQuality { delay_us: 5, reorder, ..narrow.clone() };
        assert!(kinds(&LinkQuality::cut(), true).is_empty());
        assert_eq!(kinds(&narrow, true), ["tbf"]);
        assert_eq!(
            (kinds(&all, true), kinds(&all, false)),
            (vec!["netem", "netem", "tbf"], vec!["tbf"])
        );
        let bucket = TokenBucket { bytes_per_s: 1_000_000, queue_bytes: 100_000 };
        assert_eq!(qdisc_stages(&narrow, false), [Qdisc::Tbf(bucket)]);
    }

    #[test]
    fn reordering_table_delays_the_requested_fraction() {
        let use_netem = reordering_netem(ReorderSettings { share_ppm: 123_400, by_us: 7 });
        let late = use_netem.table.iter().filter(|entry| **entry == ONE_SPREAD).count();
        assert_eq!((late, use_netem.table.len(), use_netem.spread_ns), (1234, 10_000, 7000));
        assert!(use_netem.table.iter().all(|entry| [0, ONE_SPREAD].contains(entry)));
    }

    #[test]
    fn netem_ends_at_a_spread_of_two_seconds() {
        let jitter =
            |jitter_us| LinkQuality { delay_us: 9_000_000, jitter_us, ..LinkQuality::default() };
        assert!(
            !exceeds_netem_range(&jitter(1_239_000)) && exceeds_netem_range(&jitter(1_240_000))
        );
        let held = |by_us| LinkQuality {
            reorder: Some(ReorderSettings { share_ppm: 5, by_us }),
            ..LinkQuality::default()
        };
        assert!(!exceeds_netem_range(&held(2_147_000)) && exceeds_netem_range(&held(2_148_000)));
    }

    #[test]
    fn independent_loss_also_applies_during_bursts() {
        let burst = BurstLoss { enter_ppm: 250_000, leave_ppm: 500_000, loss_ppm: 500_000 };
        let quality =
            LinkQuality { loss_ppm: 500_000, burst: Some(burst), ..LinkQuality::default() };
        let expected = NetemLoss::Bursts {
            enter: 1 << 30,
            leave: 1 << 31,
            bad_passes: 1 << 30,
            good_loses: 1 << 31,
        };
        assert_eq!(loss_model(&quality), expected);
        assert_eq!((netem_probability(CERTAIN_PPM), netem_probability(0)), (u32::MAX, 0));
    }

    #[test]
    fn each_stage_hangs_below_the_one_before() {
        assert_eq!(qdisc_parent_and_handle(1, 0), (TcHandle::new(1, 1), TcHandle::new(2, 0)));
        assert_eq!(qdisc_parent_and_handle(1, 1), (TcHandle::new(2, 1), TcHandle::new(3, 0)));
        assert_eq!(qdisc_parent_and_handle(2, 0), (TcHandle::new(1, 2), TcHandle::new(5, 0)));
    }
}
