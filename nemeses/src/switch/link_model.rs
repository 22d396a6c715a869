//! Models one directed link: decides whether and when each packet is delivered. The caller supplies
//! the time, and each link has its own seeded RNG.
//!
//! The outcome for a packet depends only on the seed, the link and its earlier packets, never on
//! other links' traffic.

use std::net::Ipv4Addr;

use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use super::jitter::LinkJitter;
use crate::link_quality::{BurstLoss, CERTAIN_PPM, GateSchedule, LinkQuality};

/// Size of the rate limiter's token bucket, in bits: one 1500-byte packet.
const BUCKET_BITS: u64 = 1500 * 8;

/// The reason why a packet was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DropCause {
    /// A fault blocked the link or the destination port, or a flapping link was in its down period.
    Cut,
    /// Random or burst loss.
    Loss,
    /// The rate limiter's queue was full.
    Queue,
    /// The packet exceeded the link's MTU.
    TooLarge,
    /// The packet was dropped and a TCP reset (RST) was sent instead.
    Reset,
    /// The buffer for delayed or held packets was full.
    Overflow,
    /// The destination is unknown, or the packet is not IPv4.
    NoRoute,
    /// The receiver's TUN device rejected the packet.
    Device,
}

/// The link model's decision for one packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PacketFate {
    Dropped(DropCause),
    Delivered(DeliveryPlan),
}

/// When and in what condition a packet is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeliveryPlan {
    /// Delivery time, in nanoseconds on the switch's clock.
    pub(crate) due_ns: u64,
    /// Whether the packet is delivered twice.
    pub(crate) duplicate: bool,
    /// The bit to flip, modulo the packet's size in bits, without updating the checksum.
    pub(crate) corrupt_bit: Option<u32>,
    /// The payload bit to flip before the checksum is recomputed.
    pub(crate) payload_bit: Option<u32>,
    /// Whether later packets may overtake this one.
    pub(crate) reordered: bool,
}

/// The state that one directed link keeps between packets.
#[derive(Debug)]
pub(crate) struct LinkModel {
    rng: ChaCha8Rng,
    jitter: LinkJitter,
    /// Whether the link is in a burst of packet loss (the "bad" state of the two-state loss model).
    is_in_loss_burst: bool,
    /// Time at which the rate limiter will have sent every packet that is now in its queue.
    backlog_cleared_ns: u64,
    /// Delivery time of the latest in-order packet. Later packets are not delivered before this
    /// time.
    last_due_ns: u64,
    flap_since_ns: u64,
    stall_since_ns: u64,
}

impl LinkModel {
    /// Creates a link model whose RNG is derived from the run's seed and the two addresses.
    pub(crate) fn new(seed: u64, from: Ipv4Addr, to: Ipv4Addr) -> LinkModel {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(u64::from(u32::from(from)) << 32 | u64::from(u32::from(to)));
        LinkModel {
            rng,
            jitter: LinkJitter::new(),
            is_in_loss_burst: false,
            backlog_cleared_ns: 0,
            last_due_ns: 0,
            flap_since_ns: 0,
            stall_since_ns: 0,
        }
    }

    /// Updates the model when the link's fault settings change from `before` to `after`. A changed
    /// schedule of periodic outages or stalls starts at `now_ns`. New packets no longer wait behind
    /// a rate limit or delay that was removed.
    ///
    /// The caller must also reschedule packets in flight, so that none arrives after
    /// [`LinkModel::max_delivery_time_ns`].
    pub(crate) fn change_quality(
        &mut self,
        before: &LinkQuality,
        after: &LinkQuality,
        now_ns: u64,
    ) {
        if before.flap != after.flap {
            self.flap_since_ns = now_ns;
        }
        if before.stall != after.stall {
            self.stall_since_ns = now_ns;
        }
        if before.rate != after.rate {
            self.backlog_cleared_ns = now_ns;
        }
        if before.burst != after.burst {
            self.is_in_loss_burst = false;
        }
        self.last_due_ns = self.last_due_ns.min(self.max_delivery_time_ns(after, now_ns));
    }

    /// Returns an upper bound on the delivery time of packets already in flight, given the delays
    /// that `quality` can add.
    pub(crate) fn max_delivery_time_ns(&self, quality: &LinkQuality, now_ns: u64) -> u64 {
        let queue_us = quality.rate.map_or(0, |rate| rate.queue_us);
        let reorder_us = quality.reorder.map_or(0, |reorder| reorder.by_us);
        let delays_us =
            [quality.delay_us, quality.jitter_us.saturating_mul(3), queue_us, reorder_us];
        let total_ns = delays_us.into_iter().fold(0u64, u64::saturating_add).saturating_mul(1000);
        next_unblocked_time_ns(quality.stall, self.stall_since_ns, now_ns.saturating_add(total_ns))
    }

    /// Returns whether the link drops all packets at `now_ns`, because of a cut or a flap.
    pub(crate) fn is_down(&self, quality: &LinkQuality, now_ns: u64) -> bool {
        quality.cut || next_unblocked_time_ns(quality.flap, self.flap_since_ns, now_ns) != now_ns
    }

    /// Decides the fate of an IP packet of `bytes` bytes.
    pub(crate) fn decide_fate(
        &mut self,
        quality: &LinkQuality,
        bytes: u64,
        now_ns: u64,
    ) -> PacketFate {
        if self.is_down(quality, now_ns) {
            return PacketFate::Dropped(DropCause::Cut);
        }
        if quality.mtu.is_some_and(|mtu| bytes > u64::from(mtu)) {
            return PacketFate::Dropped(DropCause::TooLarge);
        }
        if self.sample_loss(quality.loss_ppm, quality.burst) {
            return PacketFate::Dropped(DropCause::Loss);
        }
        let Some(sent_ns) = self.departure_time_ns(quality, bytes, now_ns) else {
            return PacketFate::Dropped(DropCause::Queue);
        };
        let (due_ns, reordered) = self.choose_delivery_time_and_reordering(quality, sent_ns);
        PacketFate::Delivered(DeliveryPlan {
            due_ns,
            reordered,
            duplicate: self.sample_bernoulli(quality.duplicate_ppm),
            corrupt_bit: self.sample_bit_to_flip(quality.corrupt_ppm),
            payload_bit: self.sample_bit_to_flip(quality.corrupt_past_checksum_ppm),
        })
    }

    /// Samples whether a packet is lost. The burst model changes state first, and the new state
    /// applies to the packet.
    fn sample_loss(&mut self, loss_ppm: u32, burst: Option<BurstLoss>) -> bool {
        let in_burst = burst.is_some_and(|burst| {
            let changes_state = self.sample_bernoulli(if self.is_in_loss_burst {
                burst.leave_ppm
            } else {
                burst.enter_ppm
            });
            self.is_in_loss_burst ^= changes_state;
            self.is_in_loss_burst && self.sample_bernoulli(burst.loss_ppm)
        });
        in_burst || self.sample_bernoulli(loss_ppm)
    }

    /// Returns the time at which a packet of `bytes` bytes leaves the rate limiter, or `None` if
    /// the limiter's queue is full.
    ///
    /// The limiter is a token bucket that holds one packet. It is implemented with the virtual
    /// scheduling algorithm (ITU-T I.371, annex A).
    fn departure_time_ns(&mut self, quality: &LinkQuality, bytes: u64, now_ns: u64) -> Option<u64> {
        let Some(rate) = quality.rate else { return Some(now_ns) };
        let ns = |bits: u64| bits.saturating_mul(1_000_000) / rate.kbit_per_s.max(1);
        let full_ns = self.backlog_cleared_ns.max(now_ns.saturating_sub(ns(BUCKET_BITS)));
        let free_ns = full_ns.saturating_add(ns(bytes.saturating_mul(8)));
        if free_ns.saturating_sub(now_ns) > rate.queue_us.saturating_mul(1000).max(ns(bytes * 8)) {
            return None;
        }
        self.backlog_cleared_ns = free_ns;
        Some(free_ns.max(now_ns))
    }

    /// Returns `(delivery time, is_reordered)` for a packet. Later packets may overtake a reordered
    /// packet; otherwise packets arrive in order.
    fn choose_delivery_time_and_reordering(
        &mut self,
        quality: &LinkQuality,
        sent_ns: u64,
    ) -> (u64, bool) {
        let mut due_ns = sent_ns.saturating_add(quality.delay_us.saturating_mul(1000));
        if quality.jitter_us > 0 {
            let deviation_ns =
                self.jitter.sample(sent_ns, &mut self.rng) * quality.jitter_us as f64 * 1000.0;
            due_ns = due_ns.saturating_add_signed(deviation_ns as i64).max(sent_ns);
        }
        due_ns = next_unblocked_time_ns(quality.stall, self.stall_since_ns, due_ns)
            .max(self.last_due_ns);
        match quality.reorder {
            Some(reorder) if self.sample_bernoulli(reorder.share_ppm) => {
                (due_ns.saturating_add(reorder.by_us.saturating_mul(1000)), true)
            }
            _ => {
                self.last_due_ns = due_ns;
                (due_ns, false)
            }
        }
    }

    /// Returns `true` with a probability of `ppm` parts per million. A probability of 0 does not
    /// advance the RNG, so that disabled faults do not change the random choices of the others.
    fn sample_bernoulli(&mut self, ppm: u32) -> bool {
        ppm > 0 && self.rng.random_range(0..CERTAIN_PPM) < ppm
    }

    fn sample_bit_to_flip(&mut self, ppm: u32) -> Option<u32> {
        self.sample_bernoulli(ppm).then(|| self.rng.next_u32())
    }
}

/// Returns the first time from `now_ns` on at which the link lets packets pass. `schedule` blocks
/// the link periodically, starting at `schedule_start_ns`.
fn next_unblocked_time_ns(
    schedule: Option<GateSchedule>,
    schedule_start_ns: u64,
    now_ns: u64,
) -> u64 {
    let Some(schedule) = schedule else { return now_ns };
    let since_us = now_ns.saturating_sub(schedule_start_ns) / 1000;
    schedule.opens_at_us(since_us).map_or(now_ns, |opens_us| {
        schedule_start_ns.saturating_add(opens_us.saturating_mul(1000)).max(now_ns + 1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link_quality::{RateLimit, ReorderSettings};

    const MS: u64 = 1_000_000;

    fn link_model(seed: u64) -> LinkModel {
        LinkModel::new(seed, Ipv4Addr::new(10, 77, 0, 2), Ipv4Addr::new(10, 77, 0, 3))
    }

    /// Returns the fates of `n` packets of 1000 bytes, sent `spacing_ns` apart.
    fn fates(seed: u64, quality: &LinkQuality, n: u64, spacing_ns: u64) -> Vec<PacketFate> {
        let mut line = link_model(seed);
        line.change_quality(&LinkQuality::default(), quality, 0);
        (0..n).map(|number| line.decide_fate(quality, 1000, number * spacing_ns)).collect()
    }

    fn count_dropped(fates: &[PacketFate]) -> usize {
        fates.iter().filter(|fate| matches!(fate, PacketFate::Dropped(_))).count()
    }

    fn due_times(fates: &[PacketFate]) -> Vec<u64> {
        let due = |fate: &PacketFate| match fate {
            PacketFate::Delivered(passage) => Some(passage.due_ns),
            PacketFate::Dropped(_) => None,
        };
        fates.iter().filter_map(due).collect()
    }

    /// Returns whether `count` is within five standard deviations of the mean of `n` trials.
    fn is_binomial(count: usize, n: usize, share: f64) -> bool {
        let (n, count) = (n as f64, count as f64);
        (count - n * share).abs() < 5.0 * (n * share * (1.0 - share)).sqrt()
    }

    #[test]
    fn a_healthy_link_delivers_at_once() {
        assert_eq!(due_times(&fates(1, &LinkQuality::default(), 3, 7)), [0, 7, 14]);
    }

    #[test]
    fn loses_duplicates_and_damages_as_many_as_asked() {
        let quality = LinkQuality {
            loss_ppm: 100_000,
            duplicate_ppm: 50_000,
            corrupt_ppm: 20_000,
            corrupt_past_checksum_ppm: 30_000,
            ..LinkQuality::default()
        };
        let fates = fates(3, &quality, 100_000, MS);
        assert!(is_binomial(count_dropped(&fates), 100_000, 0.1));
        let passed: Vec<DeliveryPlan> = fates
            .iter()
            .filter_map(|fate| match fate {
                PacketFate::Delivered(passage) => Some(*passage),
                PacketFate::Dropped(_) => None,
            })
            .collect();
        let count = |wanted: fn(&DeliveryPlan) -> bool| {
            passed.iter().filter(|passage| wanted(passage)).count()
        };
        assert!(is_binomial(count(|passage| passage.duplicate), passed.len(), 0.05));
        assert!(is_binomial(count(|passage| passage.corrupt_bit.is_some()), passed.len(), 0.02));
        assert!(is_binomial(count(|passage| passage.payload_bit.is_some()), passed.len(), 0.03));
    }

    #[test]
    fn the_same_seed_and_link_meet_the_same_fate_and_others_do_not() {
        let quality = LinkQuality {
            loss_ppm: 500_000,
            jitter_us: 1000,
            delay_us: 5000,
            ..LinkQuality::default()
        };
        assert_eq!(fates(7, &quality, 1000, MS), fates(7, &quality, 1000, MS));
        assert_ne!(fates(7, &quality, 1000, MS), fates(8, &quality, 1000, MS));
        let mut there = link_model(7);
        let mut back = LinkModel::new(7, Ipv4Addr::new(10, 77, 0, 3), Ipv4Addr::new(10, 77, 0, 2));
        let pairs = (0..100).map(|n| {
            (there.decide_fate(&quality, 1000, n * MS), back.decide_fate(&quality, 1000, n * MS))
        });
        assert!(pairs.filter(|(one, other)| one != other).count() > 10);
    }

    #[test]
    fn bursts_lose_as_many_as_the_chain_says_and_in_bursts() {
        let burst = BurstLoss { enter_ppm: 10_000, leave_ppm: 200_000, loss_ppm: 1_000_000 };
        let quality = LinkQuality { burst: Some(burst), ..LinkQuality::default() };
        let fates = fates(5, &quality, 400_000, MS);
        let share = count_dropped(&fates) as f64 / 400_000.0;
        assert!((share - 0.0476).abs() < 0.005, "{share}");
        let runs = fates.chunk_by(|one, other| {
            matches!(one, PacketFate::Dropped(_)) == matches!(other, PacketFate::Dropped(_))
        });
        let lengths: Vec<usize> = runs
            .filter(|run| matches!(run[0], PacketFate::Dropped(_)))
            .map(<[PacketFate]>::len)
            .collect();
        let mean = lengths.iter().sum::<usize>() as f64 / lengths.len() as f64;
        assert!((mean - 5.0).abs() < 0.3, "{mean}");
    }

    #[test]
    fn delay_and_jitter_keep_the_order_and_the_mean() {
        let quality = LinkQuality { delay_us: 50_000, jitter_us: 5_000, ..LinkQuality::default() };
        let dues = due_times(&fates(2, &quality, 100_000, MS));
        assert!(dues.is_sorted());
        let delays: Vec<f64> =
            dues.iter().zip(0u64..).map(|(due, n)| (due - n * MS) as f64 / 1e6).collect();
        let mean = delays.iter().sum::<f64>() / 1e5;
        assert!((mean - 50.0).abs() < 1.0, "{mean}");
        let variance = delays.iter().map(|delay| (delay - mean).powi(2)).sum::<f64>() / 1e5;
        assert!((4.0..6.0).contains(&variance.sqrt()), "{variance}");
    }

    #[test]
    fn reordered_packets_are_overtaken_and_the_others_are_not() {
        let quality = LinkQuality {
            reorder: Some(ReorderSettings { share_ppm: 100_000, by_us: 2_500 }),
            ..LinkQuality::default()
        };
        let dues = due_times(&fates(4, &quality, 10_000, MS));
        let (mut late, mut in_order) = (0, Vec::new());
        for (due, sent) in dues.iter().zip((0..).map(|n| n * MS)) {
            if *due == sent {
                in_order.push(*due);
            } else {
                assert_eq!(*due, sent + 2_500_000);
                late += 1;
            }
        }
        assert!(is_binomial(late, 10_000, 0.1) && in_order.is_sorted());
    }

    #[test]
    fn a_bottleneck_passes_its_rate_and_drops_what_waits_too_long() {
        let quality = LinkQuality {
            rate: Some(RateLimit { kbit_per_s: 8_000, queue_us: 20_000 }),
            ..LinkQuality::default()
        };
        // A packet of 1000 bytes takes 1 ms; two come in a millisecond.
        let fates = fates(1, &quality, 2000, MS / 2);
        let dues = due_times(&fates);
        assert!(dues.is_sorted());
        assert!((1000..=1022).contains(&dues.len()), "{} passed in a second", dues.len());
        let waits =
            fates.iter().zip((0..).map(|n| n * MS / 2)).filter_map(|(fate, sent)| match fate {
                PacketFate::Delivered(passage) => Some(passage.due_ns - sent),
                PacketFate::Dropped(cause) => {
                    assert_eq!(*cause, DropCause::Queue);
                    None
                }
            });
        assert!(waits.max().unwrap() <= 20 * MS);
        assert_eq!(
            self::due_times(&[link_model(1).decide_fate(&quality, 1500, 9 * MS)]),
            [9 * MS],
            "an idle link has a full bucket"
        );
    }

    #[test]
    fn large_packets_vanish_and_small_ones_pass() {
        let quality = LinkQuality { mtu: Some(1000), ..LinkQuality::default() };
        assert_eq!(
            link_model(1).decide_fate(&quality, 1001, 5),
            PacketFate::Dropped(DropCause::TooLarge)
        );
        assert_eq!(due_times(&[link_model(1).decide_fate(&quality, 1000, 5)]), [5]);
    }

    #[test]
    fn flapping_link_drops_and_stalled_link_delivers_in_bursts() {
        let gate = GateSchedule { first_us: 1_000, closed_us: 2_000, open_us: 3_000 };
        let flapping = LinkQuality { flap: Some(gate), ..LinkQuality::default() };
        let shut: Vec<bool> = fates(1, &flapping, 10, MS)
            .iter()
            .map(|fate| *fate == PacketFate::Dropped(DropCause::Cut))
            .collect();
        assert_eq!(shut, [false, true, true, false, false, false, true, true, false, false]);
        let stalled = LinkQuality { stall: Some(gate), ..LinkQuality::default() };
        let dues: Vec<u64> =
            due_times(&fates(1, &stalled, 10, MS)).iter().map(|due| due / MS).collect();
        assert_eq!(dues, [0, 3, 3, 3, 4, 5, 8, 8, 8, 9]);
    }

    #[test]
    fn heal_discards_the_backlog() {
        let slow = LinkQuality {
            delay_us: 10_000_000,
            rate: Some(RateLimit { kbit_per_s: 8, queue_us: 60_000_000 }),
            ..LinkQuality::default()
        };
        let mut line = link_model(1);
        line.change_quality(&LinkQuality::default(), &slow, 0);
        for _ in 0..10 {
            line.decide_fate(&slow, 1000, 0);
        }
        line.change_quality(&slow, &LinkQuality::default(), MS);
        assert_eq!(line.max_delivery_time_ns(&LinkQuality::default(), MS), MS);
        assert_eq!(due_times(&[line.decide_fate(&LinkQuality::default(), 1000, 2 * MS)]), [2 * MS]);
    }
}
