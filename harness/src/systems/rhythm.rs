//! How long a store needs until it is itself again: faults that are shorter than a takeover hit a
//! cluster in which nothing has happened yet, and faults that follow each other faster than nodes come
//! back hit dead ones.

use std::ops::RangeInclusive;

/// How long another leader serves before the old one comes back, at the least.
const SERVES_MS: u64 = 1_000;

/// The shortest fault: what is usual where nothing is known of a store.
const LASTS_MS_MIN: u64 = 1_400;

/// Between a node's return and the next fault.
const PAUSE_MS: u64 = 500;

/// Full cycles of fault and takeover in a usual run, at the least.
const CYCLES: u64 = 3;

/// How many times its usual time a node may need to return before that is a violation. MongoDB needs 4 s
/// after a kill, and a minute while other programs keep the disk busy.
const RETURNS_SLOWER: u64 = 15;

/// Shortest default run.
const TOTAL_MS_MIN: u64 = 15_000;

/// What is known of a store's own times, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rhythm {
    /// From the start of a node that was killed until it serves.
    pub(crate) returns_ms: u64,
    /// From the loss of a leader until another one serves.
    pub(crate) takes_over_ms: u64,
}

impl Rhythm {
    /// How long faults last: another node leads and serves before they end.
    pub(crate) fn lasts_ms(self) -> RangeInclusive<u64> {
        let least = (self.takes_over_ms + SERVES_MS).max(LASTS_MS_MIN);
        least..=least + least / 4
    }

    /// From the beginning of a fault to that of the next.
    pub(crate) fn cycle_ms(self) -> u64 {
        self.lasts_ms().end() + self.returns_ms + PAUSE_MS
    }

    /// How much longer than others the store may take to serve again after the last heal.
    pub(crate) fn patience_ms(self) -> u64 {
        self.returns_ms * RETURNS_SLOWER + 2 * self.takes_over_ms
    }

    /// How much longer than others the store may take for any other step, such as its start or its
    /// `setup`.
    pub(crate) fn allowance_ms(self) -> u64 {
        3 * self.returns_ms + 2 * self.takes_over_ms
    }

    /// How long a run is in which so many kinds of faults appear, and three at the least. `storm_ms` is
    /// the length of the storm in a run of some length.
    pub(crate) fn total_ms(self, n_kinds: usize, storm_ms: impl Fn(u64) -> u64) -> u64 {
        let needed_ms = self.cycle_ms().saturating_mul(CYCLES.max(n_kinds as u64));
        let mut total_ms = TOTAL_MS_MIN;
        while storm_ms(total_ms) < needed_ms {
            total_ms += 1_000;
        }
        total_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_has_three_full_cycles_however_slow_the_store_is() {
        let storm_ms = |total_ms: u64| total_ms - total_ms / 7 - total_ms / 6;
        let of = |returns_ms, takes_over_ms| Rhythm { returns_ms, takes_over_ms };
        assert_eq!(of(0, 300).total_ms(3, storm_ms), 15_000, "a fast store needs no more");
        let slow = of(2_000, 6_000);
        assert!(*slow.lasts_ms().start() >= 7_000 && slow.cycle_ms() >= 9_000 + 2_000);
        let total_ms = slow.total_ms(1, storm_ms);
        assert!((3 * slow.cycle_ms()..60_000).contains(&total_ms), "{total_ms}");
        assert!(slow.total_ms(4, storm_ms) > total_ms, "each kind that is named has its turn");
        let slowest = of(30_000, 60_000);
        assert!(storm_ms(slowest.total_ms(1, storm_ms)) >= 3 * slowest.cycle_ms());
    }
}
