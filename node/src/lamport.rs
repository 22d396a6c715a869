//! The Lamport clock (Lamport 1978), whose timestamps appear on every frame and trace event.
//!
//! A restarted node must not issue timestamps below its earlier ones, yet the clock is not
//! persisted. Each incarnation therefore begins at `start * 2^32`. No incarnation issues 2^32
//! timestamps, and for two million starts the value stays below 2^53, which every JSON reader
//! represents exactly.
//!
//! `start` counts the starts of all nodes together and is supplied by whatever launches them. The
//! node's own incarnation number is not enough: through messages, a node adopts the timestamps of a
//! peer that has restarted more often, and would fall below them at its own next restart. The
//! incarnation number is only the fallback when no count is supplied. Timestamps can then go
//! backwards if all nodes that held the higher ones lose power at once.

/// Received timestamps above this are ignored, so that a hostile client cannot exhaust the
/// cluster's clocks.
const STAMP_MAX: u64 = 1 << 53;

/// A node's Lamport clock.
#[derive(Clone, Debug)]
pub struct LamportClock {
    now: u64,
}

impl LamportClock {
    /// Creates the clock of a node that is starting. `start` is 1 for the first node process
    /// started in the cluster, 2 for the second, and so on.
    ///
    /// The clock begins at `start * 2^32`, so a restarted node's timestamps exceed its earlier
    /// ones.
    pub fn from_start_count(start: u64) -> LamportClock {
        LamportClock { now: start.saturating_mul(1 << 32).min(STAMP_MAX) }
    }

    /// Advances the clock and returns the timestamp for the next frame or trace event.
    pub fn tick(&mut self) -> u64 {
        self.now = self.now.saturating_add(1);
        self.now
    }

    /// Advances the clock to a received timestamp, so that all later timestamps exceed it.
    pub fn observe(&mut self, stamp: u64) {
        if stamp <= STAMP_MAX {
            self.now = self.now.max(stamp);
        }
    }

    /// Returns the highest timestamp issued or observed.
    pub fn now(&self) -> u64 {
        self.now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_exceed_observed_ones_and_those_of_earlier_incarnations() {
        let mut clock = LamportClock::from_start_count(1);
        let first = clock.tick();
        clock.observe(first + 1000);
        assert!(clock.tick() > first + 1000);
        assert!(LamportClock::from_start_count(2).tick() > clock.now());
    }

    #[test]
    fn ignores_an_implausibly_high_timestamp() {
        let mut clock = LamportClock::from_start_count(1);
        clock.observe(u64::MAX);
        assert_eq!(clock.tick(), (1 << 32) + 1);
    }
}
