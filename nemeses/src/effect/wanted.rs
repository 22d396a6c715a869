//! Derives from a change of link quality the probe flow that detects it and the bounds that the
//! measurements must meet.

use std::time::Duration;

use super::bound::{Bound, adds_losses, adds_waits, binomial, burst_variance, delay, flow_length};
use super::proof::Turn;
use super::seen::Seen;
use crate::link::{Gate, Quality};

/// Size of the smallest probe datagram, as an IP packet.
pub(super) const SMALL: usize = 52;
/// Number of datagrams in a probe of MTU, latency or reachability.
pub(super) const FEW: u32 = 41;
/// Smallest jitter that can be distinguished from the noise of a busy machine.
const JITTER_US_MIN: u64 = 2_000;
/// Name of the latency measurement in reports.
pub(super) const MEDIAN: &str = "median one-way latency in microseconds";
/// Default interval between the datagrams of a flow.
pub(super) const SPACING: Duration = Duration::from_micros(100);
/// Time to wait for in-flight datagrams, on top of the link's configured delay.
pub(super) const PATIENCE: Duration = Duration::from_millis(50);

/// Returns whether the change adds jitter that stands out from the noise of a busy machine.
pub(super) fn shows_jitter(Turn { before, now }: &Turn) -> bool {
    now.jitter_us.max(JITTER_US_MIN) > before.jitter_us.max(JITTER_US_MIN)
        && !now.cut
        && !adds_waits(now)
}

/// Parameters of the flow of small datagrams needed to verify a change.
pub(super) struct Small {
    pub(super) n: u32,
    pub(super) spacing: Duration,
    pub(super) patience: Duration,
}

impl Small {
    pub(super) fn of(turn: &Turn) -> Option<Small> {
        let Turn { before, now } = turn;
        let changed = shares(before).into_iter().zip(shares(now)).filter(|(was, is)| was != is);
        let shares: Vec<(u32, f64)> = changed.flat_map(|(was, is)| [was, is]).collect();
        // The jitter probe also measures latency.
        let few = (before.delay_us != now.delay_us && !shows_jitter(turn)) || before.cut != now.cut;
        let n = flow_length(&shares).max(if few { FEW } else { 0 });
        let kept = now.reorder.map(|reorder| Duration::from_micros(reorder.by_us / 4));
        // Send at half the rate limit, because other traffic shares the link.
        let paced = now.rate.map(|rate| {
            Duration::from_micros(2 * SMALL as u64 * 8 * 1000 / rate.kbit_per_s.max(1))
        });
        let spacing = SPACING.min(kept.unwrap_or(SPACING)).max(paced.unwrap_or_default());
        (n > 0).then(|| Small { n, spacing, patience: longest(now) })
    }

    pub(super) fn judge(turn: &Turn, seen: &Seen) -> Vec<Bound> {
        let Turn { before, now } = turn;
        let n = seen.sent();
        if now.cut || before.cut {
            let expected = if now.cut { (0, Some(0)) } else { (1, None) };
            return vec![Bound::new("datagrams that arrived", seen.arrived().into(), expected)];
        }
        let mut bounds = Vec::new();
        let mut add = |what: &str, seen: u64, changed: bool, expected| {
            bounds.extend(
                changed
                    .then(|| Bound::new(&format!("{what}, out of {n} datagrams"), seen, expected)),
            );
        };
        let [loss, twice, forged, kept] = shares(now);
        let [was_loss, was_twice, was_forged, was_kept] = shares(before);
        let (least, most) = binomial(n, loss.0, loss.1);
        // If other faults can drop packets too, only the lower bound applies.
        add(
            "lost",
            seen.lost().into(),
            loss != was_loss,
            (least, most.filter(|_| !adds_waits(now))),
        );
        // Only datagrams that arrive can be duplicated, corrupted or reordered.
        let arrived = seen.arrived() + seen.n_damaged;
        add(
            "duplicated",
            seen.duplicated().into(),
            twice != was_twice,
            binomial(arrived, twice.0, 1.0),
        );
        add(
            "damaged",
            seen.n_damaged.into(),
            forged != was_forged,
            binomial(arrived, forged.0, 1.0),
        );
        let (least, most) = binomial(arrived, kept.0, 1.0);
        // Halve the lower bound: with a slow sender, not every delayed datagram is overtaken.
        add("overtaken", seen.overtaken().into(), kept != was_kept, (least / 2, most));
        let delayed = before.delay_us != now.delay_us;
        add(MEDIAN, seen.median_us().unwrap_or(0), delayed, delay(before, now));
        bounds
    }
}

/// Parameters and expected result of the flow that probes a flap or stall.
pub(super) struct Silence {
    /// Whether packets sent during the outage are dropped rather than delayed.
    pub(super) loses: bool,
    pub(super) closed: Duration,
    pub(super) length: Duration,
    pub(super) expected: (u64, Option<u64>),
}

impl Silence {
    pub(super) fn of(turn: &Turn) -> Option<Silence> {
        let changed = |of: fn(&Quality) -> Option<Gate>| {
            let (before, now) = (of(&turn.before), of(&turn.now));
            (before != now).then_some((before, now))
        };
        let flaps = changed(|quality| quality.flap);
        let loses = flaps.is_some();
        let (before, now) = flaps.or_else(|| changed(|quality| quality.stall))?;
        let gate = now.or(before)?;
        let us = Duration::from_micros;
        // Two periods contain a complete outage, whenever the flow starts.
        let around =
            if gate.open_us == 0 { gate.closed_us } else { 2 * (gate.closed_us + gate.open_us) };
        let expected = match (now, before) {
            (Some(now), _) => (now.closed_us * 7 / 10, None),
            // Another fault on the link can cause gaps and losses too.
            (None, Some(_)) if adds_waits(&turn.now) || adds_losses(&turn.now) => (0, None),
            (None, Some(before)) => {
                (0, Some(turn.now.delay_us + 4 * turn.now.jitter_us + before.closed_us / 2))
            }
            (None, None) => (0, None),
        };
        Some(Silence {
            loses,
            closed: us(gate.closed_us),
            length: us(if now.is_some() { gate.first_us + around } else { around }),
            expected,
        })
    }
}

/// Returns the expected range of the throughput of a flood, in kbit/s.
pub(super) fn paces(turn: &Turn) -> (u64, Option<u64>) {
    match (turn.now.rate, turn.before.rate) {
        // Allow 20% more: a slow machine timestamps the first arrival late.
        (Some(now), _) => (1, Some(now.kbit_per_s + now.kbit_per_s / 5)),
        (None, before) => (before.map_or(0, |before| before.kbit_per_s * 3 / 2), None),
    }
}

/// Returns the probabilities (ppm) of loss, duplication, corruption and reordering, each with its
/// variance factor.
fn shares(quality: &Quality) -> [(u32, f64); 4] {
    [
        (quality.mean_loss_ppm(), burst_variance(quality.burst)),
        (quality.duplicate_ppm, 1.0),
        (quality.corrupt_past_checksum_ppm, 1.0),
        (quality.reorder.map_or(0, |reorder| reorder.share_ppm), 1.0),
    ]
}

/// Returns the maximum time to wait for a packet on a link of this quality.
pub(super) fn longest(quality: &Quality) -> Duration {
    let queue_us = quality.rate.map_or(0, |rate| rate.queue_us);
    let kept_us = quality.reorder.map_or(0, |reorder| reorder.by_us);
    let held_us = quality.stall.map_or(0, |stall| stall.closed_us);
    PATIENCE
        + Duration::from_micros(
            quality.delay_us + 3 * quality.jitter_us + queue_us + kept_us + held_us,
        )
}
