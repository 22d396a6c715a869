//! Combines two faults on the same link as if a packet crossed two such links in series.
//!
//! Delays add up, independent probabilities combine, and the lower rate and MTU apply. A link can
//! have only one burst model and one gate of each kind, so the worse one applies. The operation is
//! commutative.

use super::quality::{
    BurstLoss, GateSchedule, LinkQuality, RateLimit, ReorderSettings, union_probability_ppm,
};
use crate::compose::Compose;
use crate::ordered::CollectByInsertion;

impl Compose for LinkQuality {
    fn and(&mut self, other: &LinkQuality) {
        *self = self.combined_with(other);
    }
}

impl LinkQuality {
    /// Returns the quality of a link that has the faults of both `self` and `other`.
    #[must_use]
    pub fn combined_with(&self, other: &LinkQuality) -> LinkQuality {
        LinkQuality {
            cut: self.cut || other.cut,
            cut_ports: self.cut_ports.union(&other.cut_ports).copied().collect_btree(),
            flap: more_severe(self.flap, other.flap, schedule_severity),
            resets: self.resets.saturating_add(other.resets),
            refuse: self.refuse || other.refuse,
            mtu: smaller_mtu(self.mtu, other.mtu),
            loss_ppm: union_probability_ppm(self.loss_ppm, other.loss_ppm),
            burst: more_severe(self.burst, other.burst, burst_severity),
            rate: lower_rate(self.rate, other.rate),
            delay_us: self.delay_us.saturating_add(other.delay_us),
            jitter_us: self.jitter_us.saturating_add(other.jitter_us),
            stall: more_severe(self.stall, other.stall, schedule_severity),
            reorder: combine_reorder(self.reorder, other.reorder),
            duplicate_ppm: union_probability_ppm(self.duplicate_ppm, other.duplicate_ppm),
            corrupt_ppm: union_probability_ppm(self.corrupt_ppm, other.corrupt_ppm),
            corrupt_past_checksum_ppm: union_probability_ppm(
                self.corrupt_past_checksum_ppm,
                other.corrupt_past_checksum_ppm,
            ),
        }
    }
}

/// Returns the value with the greater `severity`, or the only one present.
fn more_severe<T: Copy, B: Ord>(
    one: Option<T>,
    other: Option<T>,
    severity: fn(T) -> B,
) -> Option<T> {
    match (one, other) {
        (Some(one), Some(other)) => Some(if severity(other) > severity(one) { other } else { one }),
        _ => one.or(other),
    }
}

fn smaller_mtu(one: Option<u16>, other: Option<u16>) -> Option<u16> {
    one.into_iter().chain(other).min()
}

/// Returns a key that ranks on/off schedules by the fraction of time for which they block the link.
/// The other fields break ties, so that combining two faults gives the same result in either order.
fn schedule_severity(schedule: GateSchedule) -> (u64, u64, u64, u64) {
    (
        schedule.blocked_fraction_ppm(),
        schedule.closed_us,
        u64::MAX - schedule.open_us,
        u64::MAX - schedule.first_us,
    )
}

fn burst_severity(burst: BurstLoss) -> (u32, u32, u32, u32) {
    (burst.mean_loss_ppm(), burst.loss_ppm, burst.enter_ppm, burst.leave_ppm)
}

/// Returns the limit with the lower rate, including its queue size. If the rates are equal, returns
/// the one with the shorter queue.
fn lower_rate(one: Option<RateLimit>, other: Option<RateLimit>) -> Option<RateLimit> {
    one.into_iter().chain(other).min_by_key(|rate| (rate.kbit_per_s, rate.queue_us))
}

fn combine_reorder(
    one: Option<ReorderSettings>,
    other: Option<ReorderSettings>,
) -> Option<ReorderSettings> {
    match (one, other) {
        (Some(one), Some(other)) => Some(ReorderSettings {
            share_ppm: union_probability_ppm(one.share_ppm, other.share_ppm),
            by_us: one.by_us.max(other.by_us),
        }),
        _ => one.or(other),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn degraded_quality(number: u32) -> LinkQuality {
        let gate = GateSchedule {
            first_us: u64::from(number),
            closed_us: 1000 * u64::from(number),
            open_us: 500,
        };
        LinkQuality {
            cut: number == 9,
            cut_ports: BTreeSet::from([number as u16]),
            flap: Some(gate),
            resets: number,
            refuse: number == 8,
            mtu: Some(1000 + number as u16),
            loss_ppm: 100_000 * number,
            burst: Some(BurstLoss {
                enter_ppm: 1000 * number,
                leave_ppm: 100_000,
                loss_ppm: 1_000_000,
            }),
            rate: Some(RateLimit { kbit_per_s: 1000 * u64::from(number), queue_us: 50_000 }),
            delay_us: 10 * u64::from(number),
            jitter_us: u64::from(number),
            stall: Some(gate),
            reorder: Some(ReorderSettings {
                share_ppm: 100_000 * number,
                by_us: u64::from(number),
            }),
            duplicate_ppm: 100_000 * number,
            corrupt_ppm: 100_000 * number,
            corrupt_past_checksum_ppm: 100_000 * number,
        }
    }

    #[test]
    fn a_healthy_link_changes_nothing() {
        assert_eq!(degraded_quality(3).combined_with(&LinkQuality::default()), degraded_quality(3));
        assert_eq!(LinkQuality::default().combined_with(&degraded_quality(3)), degraded_quality(3));
    }

    #[test]
    fn the_order_of_two_faults_does_not_matter() {
        for (one, other) in [(1, 2), (2, 1), (3, 9), (5, 5)] {
            assert_eq!(
                degraded_quality(one).combined_with(&degraded_quality(other)),
                degraded_quality(other).combined_with(&degraded_quality(one))
            );
        }
    }

    #[test]
    fn two_are_worse_than_each() {
        let both = degraded_quality(1).combined_with(&degraded_quality(2));
        assert_eq!((both.delay_us, both.jitter_us, both.resets), (30, 3, 3));
        assert_eq!((both.loss_ppm, both.duplicate_ppm), (280_000, 280_000), "0.1 + 0.2 - 0.02");
        assert_eq!((both.mtu, both.rate.unwrap().kbit_per_s), (Some(1001), 1000));
        assert_eq!(
            (both.flap, both.stall, both.burst),
            (degraded_quality(2).flap, degraded_quality(2).stall, degraded_quality(2).burst)
        );
        assert_eq!((both.reorder.unwrap().by_us, both.cut_ports.len()), (2, 2));
        assert!(
            degraded_quality(8).combined_with(&degraded_quality(1)).refuse
                && degraded_quality(1).combined_with(&degraded_quality(9)).cut
        );
    }
}
