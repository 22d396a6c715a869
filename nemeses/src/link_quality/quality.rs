//! Defines the quality of one directed link. The default is a healthy link.
//!
//! Faults apply to a packet in this order: cut, flap, reset, MTU, loss, rate limit, delay, stall,
//! and finally duplication, reordering and corruption. Probabilities are per packet on the wire:
//! where it matters, a segmentation offload (GSO) frame is first split into its packets.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A probability of 1, in parts per million.
pub const CERTAIN_PPM: u32 = 1_000_000;

/// The faults of one directed link; none by default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Quality")]
pub struct LinkQuality {
    /// Drop all packets silently, without a TCP reset or an ICMP error.
    #[serde(skip_serializing_if = "is_default")]
    pub cut: bool,
    /// Drop TCP and UDP packets from or to these ports. Of a fragmented datagram only the first
    /// fragment is dropped, which makes the others useless.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub cut_ports: BTreeSet<u16>,
    /// Drop all packets while this gate is closed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flap: Option<GateSchedule>,
    /// Number of resets requested so far. Each time the number increases, both sides of every TCP
    /// connection between the two endpoints receive an RST. New connections still work.
    #[serde(skip_serializing_if = "is_default")]
    pub resets: u32,
    /// Replace every TCP segment with an RST to both endpoints, so that existing connections are
    /// reset and new ones are refused.
    #[serde(skip_serializing_if = "is_default")]
    pub refuse: bool,
    /// Size of the largest IP packet that is delivered, in bytes. Larger packets are dropped
    /// without an ICMP error: a path MTU black hole (RFC 2923, section 2.1).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u16>,
    /// Share of packets that are dropped independently, in parts per million.
    #[serde(skip_serializing_if = "is_default")]
    pub loss_ppm: u32,
    /// Packet loss in bursts, in addition to `loss_ppm`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub burst: Option<BurstLoss>,
    /// A bandwidth limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<RateLimit>,
    /// One-way delay, in microseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub delay_us: u64,
    /// Standard deviation of the delay, in microseconds. Packet order is preserved, because the
    /// link's delay varies slowly (see `jitter` in [`crate::switch`]) instead of being sampled for
    /// each packet.
    #[serde(skip_serializing_if = "is_default")]
    pub jitter_us: u64,
    /// Buffer packets while this gate is closed, and deliver them in order when it opens, as if the
    /// receiver read them in bursts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stall: Option<GateSchedule>,
    /// Packet reordering.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reorder: Option<ReorderSettings>,
    /// Share of packets that are delivered twice, in parts per million.
    #[serde(skip_serializing_if = "is_default")]
    pub duplicate_ppm: u32,
    /// Share of packets in which a bit is flipped after the checksums are computed, in parts per
    /// million. The receiver's kernel detects and drops them, as it would on a faulty cable.
    #[serde(skip_serializing_if = "is_default")]
    pub corrupt_ppm: u32,
    /// Share of packets (TCP, UDP or ICMP echo) in which a payload bit is flipped before the
    /// checksums are computed, in parts per million. Only the application can detect this
    /// corruption.
    #[serde(skip_serializing_if = "is_default")]
    pub corrupt_past_checksum_ppm: u32,
}

/// Packet loss in bursts: the link is in a good or a bad state, which may change with every packet
/// (Gilbert 1960, Elliott 1963). The mean loss is `enter / (enter + leave) * loss`, and the bad
/// state lasts `1 / leave` packets on average.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Burst")]
pub struct BurstLoss {
    /// Probability per packet of entering the bad state, in parts per million.
    pub enter_ppm: u32,
    /// Probability per packet of leaving the bad state, in parts per million.
    pub leave_ppm: u32,
    /// Share of packets dropped in the bad state, in parts per million.
    pub loss_ppm: u32,
}

/// Packet reordering: some packets are delayed so that later ones overtake them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Reorder")]
pub struct ReorderSettings {
    /// Share of packets that are delayed, in parts per million.
    pub share_ppm: u32,
    /// Delay of those packets, in microseconds.
    pub by_us: u64,
}

/// A bandwidth limit: a token bucket that holds one full packet (1500 bytes), behind a tail-drop
/// queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Rate")]
pub struct RateLimit {
    /// Bandwidth for IP packets, in kbit/s.
    pub kbit_per_s: u64,
    /// Maximum queueing delay, in microseconds. A packet that would wait longer is dropped.
    pub queue_us: u64,
}

/// A gate that closes and opens on a fixed schedule, starting when the fault is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Gate")]
pub struct GateSchedule {
    /// Time until the gate first closes, in microseconds.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first_us: u64,
    /// Time that the gate stays closed, in microseconds.
    pub closed_us: u64,
    /// Time that the gate stays open before it closes again, in microseconds; 0 keeps it open.
    pub open_us: u64,
}

impl LinkQuality {
    /// Returns the quality of a link that drops all packets.
    #[must_use]
    pub fn cut() -> LinkQuality {
        LinkQuality { cut: true, ..LinkQuality::default() }
    }

    /// Returns whether the link has no fault.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        *self == LinkQuality::default()
    }

    /// Returns whether the only fault is a complete cut, which every back end supports.
    #[must_use]
    pub fn is_plain_cut(&self) -> bool {
        *self == LinkQuality::cut()
    }

    /// Returns whether the link has a fault that acts on each packet separately, such as loss or
    /// corruption. Segmentation offload must then be off, because it merges many packets into one
    /// frame.
    #[must_use]
    pub fn acts_on_single_packets(&self) -> bool {
        let LinkQuality {
            mtu,
            loss_ppm,
            burst,
            rate,
            reorder,
            duplicate_ppm,
            corrupt_ppm,
            corrupt_past_checksum_ppm,
            ..
        } = self;
        mtu.is_some()
            || burst.is_some()
            || rate.is_some()
            || reorder.is_some()
            || [*loss_ppm, *duplicate_ppm, *corrupt_ppm, *corrupt_past_checksum_ppm] != [0; 4]
    }

    /// Returns the mean fraction of packets lost to random loss, burst loss or detected corruption,
    /// in parts per million.
    #[must_use]
    pub fn mean_loss_ppm(&self) -> u32 {
        let bursts = self.burst.map_or(0, |burst| burst.mean_loss_ppm());
        [bursts, self.corrupt_ppm].into_iter().fold(self.loss_ppm, union_probability_ppm)
    }
}

impl BurstLoss {
    /// Returns the long-run fraction of packets lost, in parts per million.
    #[must_use]
    pub fn mean_loss_ppm(self) -> u32 {
        let (enter, leave) = (u64::from(self.enter_ppm), u64::from(self.leave_ppm));
        let bad_ppm = (enter * u64::from(CERTAIN_PPM)).checked_div(enter + leave).unwrap_or(0);
        u32::try_from(bad_ppm * u64::from(self.loss_ppm) / u64::from(CERTAIN_PPM))
            .unwrap_or(CERTAIN_PPM)
    }
}

impl GateSchedule {
    /// Returns when the link next passes packets, if this schedule blocks it at the time
    /// `since_us`. Returns `None` if the link is open at that time. Both times are measured from
    /// the injection of the fault.
    #[must_use]
    pub fn opens_at_us(self, since_us: u64) -> Option<u64> {
        let into = since_us.checked_sub(self.first_us)?;
        let into = if self.open_us == 0 {
            into
        } else {
            into % (self.closed_us.saturating_add(self.open_us))
        };
        (into < self.closed_us).then(|| since_us - into + self.closed_us)
    }

    /// Returns the long-run fraction of time for which this schedule blocks the link, in parts per
    /// million. A schedule that blocks it only once counts as 100 %.
    pub(crate) fn blocked_fraction_ppm(self) -> u64 {
        let cycle = u128::from(self.closed_us) + u128::from(self.open_us);
        let closed = u128::from(self.closed_us) * u128::from(CERTAIN_PPM);
        u64::try_from(closed.checked_div(cycle).unwrap_or(0)).unwrap_or(u64::from(CERTAIN_PPM))
    }
}

/// Returns the probability that at least one of two independent events occurs, in parts per
/// million.
pub(super) fn union_probability_ppm(one: u32, other: u32) -> u32 {
    let (one, other, certain) = (u64::from(one), u64::from(other), u64::from(CERTAIN_PPM));
    // Both probabilities are at most 1, so the subtraction cannot underflow.
    u32::try_from(one + other - one * other / certain).unwrap_or(CERTAIN_PPM)
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_healthy_link_is_written_as_nothing() {
        assert_eq!(serde_json::to_string(&LinkQuality::default()).unwrap(), "{}");
        let bad = LinkQuality {
            loss_ppm: 100_000,
            flap: Some(GateSchedule { first_us: 0, closed_us: 5, open_us: 6 }),
            ..LinkQuality::default()
        };
        let text = serde_json::to_string(&bad).unwrap();
        assert_eq!(text, r#"{"flap":{"closed_us":5,"open_us":6},"loss_ppm":100000}"#);
        assert_eq!(serde_json::from_str::<LinkQuality>(&text).unwrap(), bad);
        assert!(serde_json::from_str::<LinkQuality>(r#"{"los_ppm":1}"#).is_err());
    }

    #[test]
    fn gate_computes_its_next_opening() {
        let check = |gate: GateSchedule, expected: &[(u64, Option<u64>)]| {
            for &(since_us, opens_at) in expected {
                assert_eq!(gate.opens_at_us(since_us), opens_at, "{gate:?} at {since_us}");
            }
        };
        let again = GateSchedule { first_us: 10, closed_us: 5, open_us: 3 };
        check(
            again,
            &[
                (0, None),
                (9, None),
                (10, Some(15)),
                (14, Some(15)),
                (15, None),
                (17, None),
                (18, Some(23)),
                (23, None),
            ],
        );
        let once = GateSchedule { open_us: 0, ..again };
        check(once, &[(9, None), (10, Some(15)), (15, None), (18, None), (u64::MAX, None)]);
        let never = GateSchedule { closed_us: 0, ..again };
        check(never, &[(0, None), (10, None), (13, None)]);
    }

    #[test]
    fn bursts_have_the_mean_of_the_chain() {
        let burst = BurstLoss { enter_ppm: 10_000, leave_ppm: 90_000, loss_ppm: 500_000 };
        assert_eq!(burst.mean_loss_ppm(), 50_000);
        let quality =
            LinkQuality { loss_ppm: 500_000, burst: Some(burst), ..LinkQuality::default() };
        assert_eq!(quality.mean_loss_ppm(), 525_000);
    }
}
