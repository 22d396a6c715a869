//! Computes the range in which a probe measurement must lie for a given link quality. The ranges
//! are narrow enough to detect a fault and wide enough for random variation.
//!
//! A random count must lie within five standard deviations of its mean, which gives about one false
//! alarm in two million probes. If another fault on the link adds loss or delay, only the lower
//! bound applies.

use serde::{Deserialize, Serialize};

use crate::link_quality::{BurstLoss, CERTAIN_PPM, LinkQuality};

const TOLERANCE_STD_DEVS: f64 = 5.0;

/// One run of losses in three million is this many times as long as the mean run.
const LOSS_RUN_MEANS_MAX: f64 = 15.0;
/// Minimum number of datagrams sent to measure a probability, such as a link's loss rate. More are
/// sent for a low probability, so that about sixty of them are affected.
const FLOW_LENGTH_MIN: u32 = 1000;
const FLOW_LENGTH_MAX: u32 = 10_000;
const EXPECTED_HITS: u32 = 60;

/// A measured value and the inclusive range in which it is expected to lie.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BoundedMeasurement {
    /// Name of the measured quantity, with its unit.
    pub what: String,
    /// The measured value.
    pub seen: u64,
    /// Inclusive lower bound.
    pub least: u64,
    /// Inclusive upper bound, or `None` if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub most: Option<u64>,
}

impl BoundedMeasurement {
    pub(crate) fn new(
        quantity: &str,
        measured: u64,
        (least, most): (u64, Option<u64>),
    ) -> BoundedMeasurement {
        BoundedMeasurement { what: quantity.into(), seen: measured, least, most }
    }

    /// Returns whether the measured value lies within the expected range.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.seen >= self.least && self.most.is_none_or(|most| self.seen <= most)
    }
}

/// Returns how many datagrams to send in order to measure a link's fault probabilities, such as its
/// loss rate; 0 if they are all 0.
///
/// Each entry is a probability in parts per million, and the factor by which bursts increase its
/// variance.
pub(super) fn required_datagram_count(probabilities: &[(u32, f64)]) -> u32 {
    let nonzero = probabilities.iter().filter(|(share_ppm, _)| *share_ppm > 0);
    let lengths = nonzero.map(|(share_ppm, variance)| {
        f64::from(EXPECTED_HITS) * variance * f64::from(CERTAIN_PPM) / f64::from(*share_ppm)
    });
    let most = lengths.fold(0.0, f64::max);
    if most > 0.0 { (most as u32).clamp(FLOW_LENGTH_MIN, FLOW_LENGTH_MAX) } else { 0 }
}

/// Returns the expected range of the number of affected datagrams out of `n`. A probability of 0
/// still allows a few, because buffers can overflow on a loaded machine.
pub(super) fn binomial_range(
    n: u32,
    probability_ppm: u32,
    variance_factor: f64,
) -> (u64, Option<u64>) {
    if probability_ppm == 0 {
        return (0, Some(u64::from(n / 1000 + 5)));
    }
    let (trials, share) = (f64::from(n), f64::from(probability_ppm) / f64::from(CERTAIN_PPM));
    let (mean, deviation) =
        (trials * share, (trials * share * (1.0 - share) * variance_factor).sqrt());
    let tolerance = TOLERANCE_STD_DEVS * deviation;
    ((mean - tolerance).max(0.0).floor() as u64, Some((mean + tolerance).ceil() as u64))
}

/// Returns the most datagrams in a row that a link with this loss can be expected to drop.
pub(super) fn longest_plausible_loss(probability_ppm: u32, variance_factor: f64) -> u64 {
    let passing_share = 1.0 - f64::from(probability_ppm) / f64::from(CERTAIN_PPM);
    (LOSS_RUN_MEANS_MAX * variance_factor / passing_share) as u64
}

/// Returns the factor by which burst loss raises the variance over independent trials. With
/// correlation r between consecutive packets, the factor tends to (1 + r) / (1 - r).
pub(super) fn burst_variance_factor(burst: Option<BurstLoss>) -> f64 {
    let Some(burst) = burst else { return 1.0 };
    let transition_sum = f64::from(burst.enter_ppm + burst.leave_ppm) / f64::from(CERTAIN_PPM);
    // A negatively correlated Markov chain has a factor below 1; treat it as independent trials.
    ((2.0 - transition_sum) / transition_sum.max(f64::EPSILON)).max(1.0)
}

/// Returns the range, in microseconds, in which a link's median one-way latency must lie after its
/// settings change from `before` to `after`.
///
/// If the delay was reduced, at least half of the reduction must show. Otherwise there is no upper
/// bound, because a slow machine adds delay of its own.
pub(super) fn latency_range(before: &LinkQuality, after: &LinkQuality) -> (u64, Option<u64>) {
    let spread = 3 * after.jitter_us;
    let least = after.delay_us.saturating_sub(spread);
    let most = (before.delay_us > after.delay_us).then(|| {
        let removed_us = before.delay_us - after.delay_us;
        after.delay_us + spread + removed_us.div_ceil(2)
    });
    (least, most.filter(|_| !has_unpredictable_delay(after)))
}

/// Returns whether the link is rate-limited, goes up and down, or stalls. Each of these drops or
/// delays packets by an unknown amount.
pub(super) fn has_unpredictable_delay(quality: &LinkQuality) -> bool {
    quality.rate.is_some() || quality.flap.is_some() || quality.stall.is_some()
}

/// Returns whether the link randomly drops or corrupts packets.
pub(super) fn has_random_loss(quality: &LinkQuality) -> bool {
    quality.mean_loss_ppm() > 0 || quality.corrupt_ppm > 0 || quality.corrupt_past_checksum_ppm > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_range_does_not_overlap_no_loss_range() {
        for share in [10_000, 20_000, 100_000, 500_000, 990_000] {
            let n = required_datagram_count(&[(share, 1.0), (0, 9.0)]);
            let (least, _) = binomial_range(n, share, 1.0);
            let (_, none) = binomial_range(n, 0, 1.0);
            assert!(n >= 1000 && least > none.unwrap(), "{share}: {n}, {least}");
        }
        assert_eq!(required_datagram_count(&[(0, 1.0)]), 0);
        let n = required_datagram_count(&[(100_000, 9.0)]);
        assert!(binomial_range(n, 100_000, 9.0).0 > binomial_range(n, 0, 1.0).1.unwrap(), "{n}");
    }

    #[test]
    fn the_interval_is_that_of_the_binomial() {
        // Mean 100, standard deviation 9.49.
        assert_eq!(binomial_range(1000, 100_000, 1.0), (52, Some(148)));
        assert_eq!(binomial_range(1000, 0, 1.0), (0, Some(6)));
        let burst = BurstLoss { enter_ppm: 20_000, leave_ppm: 180_000, loss_ppm: 1_000_000 };
        assert!((burst_variance_factor(Some(burst)) - 9.0).abs() < 1e-9);
        assert_eq!(binomial_range(1000, 100_000, 9.0), (0, Some(243)));
    }

    #[test]
    fn latency_has_an_upper_bound_only_after_a_heal() {
        let slow = |delay_us| LinkQuality { delay_us, ..LinkQuality::default() };
        assert_eq!(latency_range(&slow(0), &slow(50_000)), (50_000, None));
        assert_eq!(latency_range(&slow(50_000), &slow(0)), (0, Some(25_000)));
        assert_eq!(latency_range(&slow(80_000), &slow(50_000)), (50_000, Some(65_000)));
    }

    #[test]
    fn bounds_are_inclusive() {
        let holds = |seen| BoundedMeasurement::new("x", seen, (2, Some(4))).holds();
        assert_eq!([1, 2, 4, 5].map(holds), [false, true, true, false]);
        assert!(BoundedMeasurement::new("x", u64::MAX, (2, None)).holds());
    }
}
