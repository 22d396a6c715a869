//! What a change of a link should show: the flow of datagrams that shows it, and the bounds that
//! judge what was seen.

use std::time::Duration;

use super::bound::{Bound, adds_losses, adds_waits, binomial, burst_variance, delay, flow_length};
use super::proof::Turn;
use super::seen::Seen;
use crate::link::{Gate, Quality};

/// The smallest datagram of a flow, as an IP packet.
pub(super) const SMALL: usize = 52;
/// Datagrams that show a size or a delay.
pub(super) const FEW: u32 = 41;
/// Below, a busy machine is as late by itself.
const JITTER_US_MIN: u64 = 2_000;
/// What a delay is judged by.
pub(super) const MEDIAN: &str = "median one-way latency in microseconds";
/// Between two datagrams of a flow, at least.
pub(super) const SPACING: Duration = Duration::from_micros(100);
/// How long datagrams on their way are waited for, beside their delay.
pub(super) const PATIENCE: Duration = Duration::from_millis(50);

/// Whether a change adds jitter that can be told from a busy machine.
pub(super) fn shows_jitter(Turn { before, now }: &Turn) -> bool {
    now.jitter_us.max(JITTER_US_MIN) > before.jitter_us.max(JITTER_US_MIN)
        && !now.cut
        && !adds_waits(now)
}

/// The flow of small datagrams that a change wants.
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
        // A flow that shows jitter shows the delay, too.
        let few = (before.delay_us != now.delay_us && !shows_jitter(turn)) || before.cut != now.cut;
        let n = flow_length(&shares).max(if few { FEW } else { 0 });
        let kept = now.reorder.map(|reorder| Duration::from_micros(reorder.by_us / 4));
        // Twice as slow as a bottleneck, which has other customers.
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
        // Where packets are missing for other reasons too, only so much can be said.
        add(
            "lost",
            seen.lost().into(),
            loss != was_loss,
            (least, most.filter(|_| !adds_waits(now))),
        );
        // Only what arrives can arrive twice, damaged or late.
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
        // Those of a slow sender are too far apart for all of them to be overtaken.
        add("overtaken", seen.overtaken().into(), kept != was_kept, (least / 2, most));
        let delayed = before.delay_us != now.delay_us;
        add(MEDIAN, seen.median_us().unwrap_or(0), delayed, delay(before, now));
        bounds
    }
}

/// What a flow shows of a gate.
pub(super) struct Silence {
    /// Whether what comes meanwhile is lost, and not only late.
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
        // Twice around, so that a whole closing is seen, whenever the flow begins.
        let around =
            if gate.open_us == 0 { gate.closed_us } else { 2 * (gate.closed_us + gate.open_us) };
        let expected = match (now, before) {
            (Some(now), _) => (now.closed_us * 7 / 10, None),
            // Another fault on the link may make silence and lose packets, too.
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

/// Where the pace of a flood must lie.
pub(super) fn paces(turn: &Turn) -> (u64, Option<u64>) {
    match (turn.now.rate, turn.before.rate) {
        // A fifth more: the first arrival is stamped late where the machine is.
        (Some(now), _) => (1, Some(now.kbit_per_s + now.kbit_per_s / 5)),
        (None, before) => (before.map_or(0, |before| before.kbit_per_s * 3 / 2), None),
    }
}

/// The shares of packets that chance hits, each with its variance factor.
fn shares(quality: &Quality) -> [(u32, f64); 4] {
    [
        (quality.mean_loss_ppm(), burst_variance(quality.burst)),
        (quality.duplicate_ppm, 1.0),
        (quality.corrupt_past_checksum_ppm, 1.0),
        (quality.reorder.map_or(0, |reorder| reorder.share_ppm), 1.0),
    ]
}

/// How long a packet may be on its way.
pub(super) fn longest(quality: &Quality) -> Duration {
    let queue_us = quality.rate.map_or(0, |rate| rate.queue_us);
    let kept_us = quality.reorder.map_or(0, |reorder| reorder.by_us);
    let held_us = quality.stall.map_or(0, |stall| stall.closed_us);
    PATIENCE
        + Duration::from_micros(
            quality.delay_us + 3 * quality.jitter_us + queue_us + kept_us + held_us,
        )
}
