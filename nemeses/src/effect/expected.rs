//! Derives from a change of link quality the probe flow that detects it and the bounds that the
//! measurements must meet.

use std::time::Duration;

use super::bound::{
    BoundedMeasurement, binomial_range, burst_variance_factor, has_random_loss,
    has_unpredictable_delay, latency_range, longest_plausible_loss, required_datagram_count,
};
use super::measurement::FlowMeasurement;
use super::prober::LinkQualityChange;
use crate::link_quality::{GateSchedule, LinkQuality};

/// Size of the smallest probe datagram, as an IP packet.
pub(super) const SMALL_PACKET_BYTES: usize = 52;
/// Number of datagrams in a probe of MTU, latency or reachability.
pub(super) const SHORT_FLOW_LENGTH: u32 = 41;
/// Smallest jitter that can be distinguished from the noise of a busy machine.
const JITTER_US_MIN: u64 = 2_000;
/// Name of the latency measurement in reports.
pub(super) const MEDIAN_LATENCY_LABEL: &str = "median one-way latency in microseconds";
const LOWEST_LATENCY_LABEL: &str = "lowest one-way latency in microseconds";
/// Default interval between the datagrams of a flow.
pub(super) const DEFAULT_SPACING: Duration = Duration::from_micros(100);
/// Time to wait for in-flight datagrams, on top of the link's configured delay.
pub(super) const ARRIVAL_GRACE: Duration = Duration::from_millis(50);

/// Returns whether the change adds jitter that stands out from the noise of a busy machine.
pub(super) fn adds_measurable_jitter(
    LinkQualityChange { before, now }: &LinkQualityChange,
) -> bool {
    now.jitter_us.max(JITTER_US_MIN) > before.jitter_us.max(JITTER_US_MIN)
        && !now.cut
        && !has_unpredictable_delay(now)
}

/// Parameters for probing a link with small UDP datagrams: how many to send, how far apart, and how
/// long to wait.
pub(super) struct SmallPacketProbe {
    pub(super) n: u32,
    pub(super) spacing: Duration,
    pub(super) timeout: Duration,
}

impl SmallPacketProbe {
    pub(super) fn from_change(change: &LinkQualityChange) -> Option<SmallPacketProbe> {
        let LinkQualityChange { before, now } = change;
        let changed = fault_probabilities(before)
            .into_iter()
            .zip(fault_probabilities(now))
            .filter(|(was, is)| was != is);
        let shares: Vec<(u32, f64)> = changed.flat_map(|(was, is)| [was, is]).collect();
        // The jitter probe also measures latency.
        let needs_short_flow = (before.delay_us != now.delay_us && !adds_measurable_jitter(change))
            || before.cut != now.cut;
        let n = required_datagram_count(&shares).max(if needs_short_flow {
            SHORT_FLOW_LENGTH
        } else {
            0
        });
        let reorder_spacing = now.reorder.map(|reorder| Duration::from_micros(reorder.by_us / 4));
        // Send at half the rate limit, because other traffic shares the link.
        let rate_spacing = now.rate.map(|rate| {
            Duration::from_micros(2 * SMALL_PACKET_BYTES as u64 * 8 * 1000 / rate.kbit_per_s.max(1))
        });
        let spacing = DEFAULT_SPACING
            .min(reorder_spacing.unwrap_or(DEFAULT_SPACING))
            .max(rate_spacing.unwrap_or_default());
        (n > 0).then(|| SmallPacketProbe { n, spacing, timeout: max_transit_time(now) })
    }

    /// `idle_us` is the link's lowest latency before it was delayed.
    pub(super) fn compute_bounds(
        change: &LinkQualityChange,
        measured: &FlowMeasurement,
        idle_us: u64,
    ) -> Vec<BoundedMeasurement> {
        let LinkQualityChange { before, now } = change;
        let n = measured.n_sent();
        if now.cut || before.cut {
            let expected = if now.cut { (0, Some(0)) } else { (1, None) };
            return vec![BoundedMeasurement::new(
                "datagrams that arrived",
                measured.n_arrived().into(),
                expected,
            )];
        }
        let mut bounds = Vec::new();
        let mut add = |what: &str, measured: u64, changed: bool, expected| {
            bounds.extend(changed.then(|| {
                BoundedMeasurement::new(
                    &format!("{what}, out of {n} datagrams"),
                    measured,
                    expected,
                )
            }));
        };
        let [loss, duplicate, corrupt, reorder] = fault_probabilities(now);
        let [was_loss, was_duplicate, was_corrupt, was_reorder] = fault_probabilities(before);
        let (least, most) = binomial_range(n, loss.0, loss.1);
        // If other faults can drop packets too, only the lower bound applies.
        add(
            "lost",
            measured.n_lost().into(),
            loss != was_loss,
            (least, most.filter(|_| !has_unpredictable_delay(now))),
        );
        // Only datagrams that arrive can be duplicated, corrupted or reordered.
        let arrived = measured.n_arrived() + measured.n_damaged;
        add(
            "duplicated",
            measured.n_duplicated().into(),
            duplicate != was_duplicate,
            binomial_range(arrived, duplicate.0, 1.0),
        );
        add(
            "damaged",
            measured.n_damaged.into(),
            corrupt != was_corrupt,
            binomial_range(arrived, corrupt.0, 1.0),
        );
        let (least, most) = binomial_range(arrived, reorder.0, 1.0);
        // Halve the lower bound: with a slow sender, not every delayed datagram is overtaken.
        add("overtaken", measured.n_reordered().into(), reorder != was_reorder, (least / 2, most));
        let delayed = before.delay_us != now.delay_us;
        let (least, most) = latency_range(before, now);
        // A busy machine delays most datagrams, but a delay holds back all of them. One datagram that
        // is faster than the delay allowed therefore proves the heal.
        let was_least = before.delay_us.saturating_sub(3 * before.jitter_us);
        match most.filter(|most| *most < was_least && before.reorder.is_none()) {
            Some(most) => {
                let fastest_us = measured.fastest_us().unwrap_or(0);
                add(LOWEST_LATENCY_LABEL, fastest_us, delayed, (least, Some(most + idle_us)));
            }
            None => {
                let range = (least, most.map(|most| most + idle_us));
                add(MEDIAN_LATENCY_LABEL, measured.median_us().unwrap_or(0), delayed, range);
            }
        }
        if loss != was_loss {
            bounds.extend(unfinished_flow(now, measured));
        }
        bounds
    }
}

/// Returns a failed bound if more datagrams are missing at the end of a flow than the link's random
/// loss explains. A stalled host still has them in its queues, so they are no proof of loss.
fn unfinished_flow(
    quality: &LinkQuality,
    measured: &FlowMeasurement,
) -> Option<BoundedMeasurement> {
    let loss_ppm = quality.mean_loss_ppm();
    if loss_ppm == 0 || has_unpredictable_delay(quality) {
        return None;
    }
    let most = longest_plausible_loss(loss_ppm, burst_variance_factor(quality.burst));
    let missing = measured.n_missing_at_end().saturating_sub(measured.n_damaged);
    let bound = BoundedMeasurement::new("missing at the end", missing.into(), (0, Some(most)));
    if bound.holds() { None } else { Some(bound) }
}

/// How to detect that a link periodically drops packets (a flap) or holds them back (a stall): how
/// long to send datagrams, and what outage to expect.
pub(super) struct OutageProbe {
    /// Whether packets sent during the outage are dropped rather than delayed.
    pub(super) drops_packets: bool,
    pub(super) outage: Duration,
    pub(super) flow_duration: Duration,
    pub(super) expected: (u64, Option<u64>),
}

impl OutageProbe {
    pub(super) fn from_change(change: &LinkQualityChange) -> Option<OutageProbe> {
        let changed = |of: fn(&LinkQuality) -> Option<GateSchedule>| {
            let (before, now) = (of(&change.before), of(&change.now));
            (before != now).then_some((before, now))
        };
        let flaps = changed(|quality| quality.flap);
        let loses = flaps.is_some();
        let (before, now) = flaps.or_else(|| changed(|quality| quality.stall))?;
        let gate = now.or(before)?;
        let us = Duration::from_micros;
        // Two periods contain a complete outage, whenever the flow starts.
        let span_us =
            if gate.open_us == 0 { gate.closed_us } else { 2 * (gate.closed_us + gate.open_us) };
        let expected = match (now, before) {
            (Some(now), _) => (now.closed_us * 7 / 10, None),
            // Another fault on the link can cause gaps and losses too.
            (None, Some(_))
                if has_unpredictable_delay(&change.now) || has_random_loss(&change.now) =>
            {
                (0, None)
            }
            (None, Some(before)) => {
                (0, Some(change.now.delay_us + 4 * change.now.jitter_us + before.closed_us / 2))
            }
            (None, None) => (0, None),
        };
        Some(OutageProbe {
            drops_packets: loses,
            outage: us(gate.closed_us),
            flow_duration: us(if now.is_some() { gate.first_us + span_us } else { span_us }),
            expected,
        })
    }
}

/// Returns the throughput expected when the link is flooded, as `(minimum, maximum if any)` in
/// kbit/s.
pub(super) fn throughput_range(change: &LinkQualityChange) -> (u64, Option<u64>) {
    match (change.now.rate, change.before.rate) {
        // Allow 20% more: a slow machine timestamps the first arrival late.
        (Some(now), _) => (1, Some(now.kbit_per_s + now.kbit_per_s / 5)),
        (None, before) => (before.map_or(0, |before| before.kbit_per_s * 3 / 2), None),
    }
}

/// Returns the probabilities of loss, duplication, corruption and reordering, in parts per million.
/// Each comes with the factor by which bursts raise its variance, which is 1 for independent
/// events.
fn fault_probabilities(quality: &LinkQuality) -> [(u32, f64); 4] {
    [
        (quality.mean_loss_ppm(), burst_variance_factor(quality.burst)),
        (quality.duplicate_ppm, 1.0),
        (quality.corrupt_past_checksum_ppm, 1.0),
        (quality.reorder.map_or(0, |reorder| reorder.share_ppm), 1.0),
    ]
}

/// Returns the maximum time to wait for a packet on a link of this quality.
pub(super) fn max_transit_time(quality: &LinkQuality) -> Duration {
    let queue_us = quality.rate.map_or(0, |rate| rate.queue_us);
    let reorder_us = quality.reorder.map_or(0, |reorder| reorder.by_us);
    let stall_us = quality.stall.map_or(0, |stall| stall.closed_us);
    ARRIVAL_GRACE
        + Duration::from_micros(
            quality.delay_us + 3 * quality.jitter_us + queue_us + reorder_us + stall_us,
        )
}

#[cfg(test)]
mod tests {
    use super::super::measurement::DatagramArrival;
    use super::*;
    use crate::link_quality::{BurstLoss, CERTAIN_PPM};

    fn confirms(now: LinkQuality, is_lost: impl Fn(u32) -> bool) -> bool {
        let change = LinkQualityChange { before: LinkQuality::default(), now };
        let n = SmallPacketProbe::from_change(&change).unwrap().n;
        let arrived = (0..n).filter(|number| !is_lost(*number));
        let measured = FlowMeasurement {
            sent_ns: vec![0; n as usize],
            arrivals: arrived.map(|number| DatagramArrival { number, arrived_ns: 1 }).collect(),
            n_damaged: 0,
        };
        let bounds = SmallPacketProbe::compute_bounds(&change, &measured, 0);
        bounds.iter().all(BoundedMeasurement::holds)
    }

    #[test]
    fn datagrams_that_a_stalled_host_still_holds_confirm_no_loss() {
        let burst = BurstLoss { enter_ppm: 50_000, leave_ppm: 250_000, loss_ppm: CERTAIN_PPM };
        let bursts = LinkQuality { burst: Some(burst), ..LinkQuality::default() };
        assert!(!confirms(bursts.clone(), |number| number >= 1810));
        assert!(confirms(bursts, |number| number % 24 >= 20));
        let half = LinkQuality { loss_ppm: 500_000, ..LinkQuality::default() };
        assert!(!confirms(half.clone(), |number| number >= 500));
        assert!(confirms(half, |number| number % 2 == 1));
        assert!(confirms(LinkQuality { loss_ppm: CERTAIN_PPM, ..LinkQuality::default() }, |_| {
            true
        }));
    }
}
