//! A hybrid logical clock (Kulkarni et al., OPODIS 2014), whose timestamps follow the wall clock
//! and also respect causality.
//!
//! A timestamp is the larger of the wall clock in ns and the highest timestamp issued or observed
//! plus one. The logical part thus occupies the lowest digits of a 64-bit value, and a synchronised
//! clock never runs ahead of the others.
//!
//! **Timestamps must not go backwards across a restart**, even if the wall clock does. A timestamp
//! is issued only below a durable ceiling, and the next incarnation starts at that ceiling. Issuing
//! from there immediately would put the node up to [`LEASE_NS`] ahead of all others, which is the
//! very error that these clocks are criticised for. The node therefore waits until the wall clock
//! reaches the ceiling, for at most one lease (as CockroachDB does with its persisted upper bound).
//! If the wall clock is further behind, it was set back, and timestamps continue from the ceiling.

use crate::bugs::{Bug, Planted};

/// How far a new ceiling lies ahead of the current timestamp. 200 ms means one log record per 100
/// ms under load, and a wait after a restart that is no longer than the restart itself.
const LEASE_NS: u64 = 200_000_000;

/// The hybrid logical clock of one incarnation of a node.
#[derive(Debug, Default)]
pub(super) struct HybridClock {
    /// The highest timestamp issued or observed.
    last: u64,
    /// The durable upper bound on the timestamps that can be issued.
    ceiling: u64,
    /// The highest ceiling requested so far, durable or not.
    asked: u64,
    /// A new ceiling that the core has yet to append to the log.
    wanted: Option<u64>,
    /// The ceiling of earlier incarnations. No timestamp is issued until the wall clock reaches it
    /// or the monotonic clock reaches `startup_wait_end_ns`.
    former: u64,
    rest_ends_ns: u64,
    planted: Planted,
}

impl HybridClock {
    pub(super) fn new(planted: Planted) -> HybridClock {
        HybridClock { planted, ..HybridClock::default() }
    }

    /// Advances the clock to a received timestamp, so that all later timestamps exceed it.
    pub(super) fn observe(&mut self, stamp: u64) {
        if !self.planted.has(Bug::Q17) {
            self.last = self.last.max(stamp);
        }
    }

    /// Restores an earlier incarnation's ceiling during log replay.
    pub(super) fn load(&mut self, ceiling: u64) {
        self.former = self.former.max(ceiling);
        self.ceiling = self.former;
        self.asked = self.former;
    }

    /// Starts the wait after a restart, which lasts at most one lease.
    pub(super) fn start(&mut self, mono_ns: u64) {
        self.rest_ends_ns = mono_ns.saturating_add(LEASE_NS);
    }

    /// Returns the next timestamp, which exceeds `seen`. Returns `None` while the clock waits after
    /// a restart or for a higher ceiling to become durable.
    pub(super) fn next(&mut self, wall_ns: u64, mono_ns: u64, seen: u64) -> Option<u64> {
        if self.is_resting(wall_ns, mono_ns) {
            return None;
        }
        let seen = if self.planted.has(Bug::Q17) { 0 } else { seen };
        let stamp = wall_ns.max(self.last.max(seen).max(self.former).saturating_add(1));
        if self.asked.saturating_sub(stamp) < LEASE_NS / 2 {
            self.asked = stamp.saturating_add(LEASE_NS);
            self.wanted = Some(self.asked);
        }
        if stamp > self.ceiling {
            return None;
        }
        self.last = stamp;
        Some(stamp)
    }

    /// Takes the new ceiling, if any, that the caller must append to the log.
    pub(super) fn take_wanted(&mut self) -> Option<u64> {
        self.wanted.take()
    }

    /// Raises the ceiling once its log record is durable.
    pub(super) fn settle(&mut self, ceiling: u64) {
        self.ceiling = self.ceiling.max(ceiling);
    }

    /// Returns the monotonic time by which the wait after a restart ends; `None` if the clock is
    /// not waiting.
    pub(super) fn rest_ends_ns(&self, wall_ns: u64, mono_ns: u64) -> Option<u64> {
        let until_wall_ns = mono_ns.saturating_add(self.former.saturating_sub(wall_ns));
        self.is_resting(wall_ns, mono_ns)
            .then(|| self.rest_ends_ns.min(until_wall_ns).max(mono_ns + 1))
    }

    fn is_resting(&self, wall_ns: u64, mono_ns: u64) -> bool {
        self.former > wall_ns && mono_ns < self.rest_ends_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL: u64 = 1 << 60;

    /// Returns a clock whose first ceiling is durable.
    fn running() -> HybridClock {
        let mut clock = HybridClock::default();
        clock.start(0);
        assert_eq!(clock.next(WALL, 0, 0), None, "nothing is durable yet");
        let ceiling = clock.take_wanted().unwrap();
        clock.settle(ceiling);
        clock
    }

    #[test]
    fn follows_the_wall_clock_and_grows_where_that_stands_still() {
        let mut clock = running();
        assert_eq!(clock.next(WALL, 0, 0), Some(WALL));
        assert_eq!(clock.next(WALL, 0, 0), Some(WALL + 1));
        assert_eq!(clock.next(WALL - 500, 0, 0), Some(WALL + 2));
        assert_eq!(clock.next(WALL + 9, 0, 0), Some(WALL + 9));
    }

    #[test]
    fn moves_past_every_stamp_seen() {
        let mut clock = running();
        clock.observe(WALL + 100);
        assert_eq!(clock.next(WALL, 0, 0), Some(WALL + 101));
        assert_eq!(clock.next(WALL, 0, WALL + 200), Some(WALL + 201));
    }

    #[test]
    fn gives_nothing_above_a_durable_ceiling_and_asks_for_the_next_in_time() {
        let mut clock = running();
        assert_eq!(clock.next(WALL + LEASE_NS * 3 / 4, 0, 0), Some(WALL + LEASE_NS * 3 / 4));
        let next = clock.take_wanted().unwrap();
        assert_eq!(next, WALL + LEASE_NS * 7 / 4);
        assert_eq!(clock.next(WALL + LEASE_NS + 1, 0, 0), None);
        clock.settle(next);
        assert!(clock.next(WALL + LEASE_NS + 1, 0, 0).is_some());
    }

    #[test]
    fn a_restart_neither_goes_back_nor_runs_ahead() {
        let mut clock = HybridClock::default();
        clock.load(WALL + 50);
        clock.start(1000);
        assert_eq!(clock.next(WALL, 1000, 0), None, "the wall clock has not reached the ceiling");
        assert_eq!(clock.rest_ends_ns(WALL, 1000), Some(1050));
        assert_eq!(clock.next(WALL + 60, 1060, 0), None, "the disk");
        let ceiling = clock.take_wanted().unwrap();
        clock.settle(ceiling);
        assert_eq!(clock.next(WALL + 60, 1060, 0), Some(WALL + 60));
    }

    #[test]
    fn a_wall_clock_that_was_set_back_does_not_take_stamps_back() {
        let mut clock = HybridClock::default();
        clock.load(WALL);
        clock.start(0);
        let back = WALL - 3_600_000_000_000;
        assert_eq!(clock.rest_ends_ns(back, 5), Some(LEASE_NS));
        clock.next(back, LEASE_NS, 0);
        let ceiling = clock.take_wanted().unwrap();
        clock.settle(ceiling);
        assert_eq!(clock.next(back, LEASE_NS, 0), Some(WALL + 1));
    }
}
