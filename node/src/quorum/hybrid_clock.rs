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

use crate::bugs::{Bug, PlantedBug};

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
    requested_ceiling: u64,
    /// A new ceiling that the core has yet to append to the log.
    unlogged_ceiling: Option<u64>,
    /// The ceiling of earlier incarnations. No timestamp is issued until the wall clock reaches it
    /// or the monotonic clock reaches `startup_wait_end_ns`.
    previous_ceiling: u64,
    startup_wait_end_ns: u64,
    planted: PlantedBug,
}

impl HybridClock {
    pub(super) fn new(planted: PlantedBug) -> HybridClock {
        HybridClock { planted, ..HybridClock::default() }
    }

    /// Advances the clock to a received timestamp, so that all later timestamps exceed it.
    pub(super) fn observe(&mut self, stamp: u64) {
        if !self.planted.has(Bug::Q17) {
            self.last = self.last.max(stamp);
        }
    }

    /// Restores an earlier incarnation's ceiling during log replay.
    pub(super) fn load_ceiling(&mut self, ceiling: u64) {
        self.previous_ceiling = self.previous_ceiling.max(ceiling);
        self.ceiling = self.previous_ceiling;
        self.requested_ceiling = self.previous_ceiling;
    }

    /// Starts the wait after a restart, which lasts at most one lease.
    pub(super) fn start(&mut self, mono_ns: u64) {
        self.startup_wait_end_ns = mono_ns.saturating_add(LEASE_NS);
    }

    /// Returns the next timestamp, which exceeds `seen`. Returns `None` while the clock waits after
    /// a restart or for a higher ceiling to become durable.
    pub(super) fn next_timestamp(&mut self, wall_ns: u64, mono_ns: u64, seen: u64) -> Option<u64> {
        if self.is_in_startup_wait(wall_ns, mono_ns) {
            return None;
        }
        let seen = if self.planted.has(Bug::Q17) { 0 } else { seen };
        let stamp = wall_ns.max(self.last.max(seen).max(self.previous_ceiling).saturating_add(1));
        if self.requested_ceiling.saturating_sub(stamp) < LEASE_NS / 2 {
            self.requested_ceiling = stamp.saturating_add(LEASE_NS);
            self.unlogged_ceiling = Some(self.requested_ceiling);
        }
        if stamp > self.ceiling {
            return None;
        }
        self.last = stamp;
        Some(stamp)
    }

    /// Takes the new ceiling, if any, that the caller must append to the log.
    pub(super) fn take_unlogged_ceiling(&mut self) -> Option<u64> {
        self.unlogged_ceiling.take()
    }

    /// Raises the ceiling once its log record is durable.
    pub(super) fn on_ceiling_durable(&mut self, ceiling: u64) {
        self.ceiling = self.ceiling.max(ceiling);
    }

    /// Returns the monotonic time by which the wait after a restart ends; `None` if the clock is
    /// not waiting.
    pub(super) fn startup_wait_deadline_ns(&self, wall_ns: u64, mono_ns: u64) -> Option<u64> {
        let until_wall_ns = mono_ns.saturating_add(self.previous_ceiling.saturating_sub(wall_ns));
        self.is_in_startup_wait(wall_ns, mono_ns)
            .then(|| self.startup_wait_end_ns.min(until_wall_ns).max(mono_ns + 1))
    }

    fn is_in_startup_wait(&self, wall_ns: u64, mono_ns: u64) -> bool {
        self.previous_ceiling > wall_ns && mono_ns < self.startup_wait_end_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL: u64 = 1 << 60;

    /// Returns a clock whose first ceiling is durable.
    fn started_clock() -> HybridClock {
        let mut clock = HybridClock::default();
        clock.start(0);
        assert_eq!(clock.next_timestamp(WALL, 0, 0), None, "nothing is durable yet");
        let ceiling = clock.take_unlogged_ceiling().unwrap();
        clock.on_ceiling_durable(ceiling);
        clock
    }

    #[test]
    fn follows_the_wall_clock_and_increases_when_it_stalls() {
        let mut clock = started_clock();
        assert_eq!(clock.next_timestamp(WALL, 0, 0), Some(WALL));
        assert_eq!(clock.next_timestamp(WALL, 0, 0), Some(WALL + 1));
        assert_eq!(clock.next_timestamp(WALL - 500, 0, 0), Some(WALL + 2));
        assert_eq!(clock.next_timestamp(WALL + 9, 0, 0), Some(WALL + 9));
    }

    #[test]
    fn moves_past_every_stamp_seen() {
        let mut clock = started_clock();
        clock.observe(WALL + 100);
        assert_eq!(clock.next_timestamp(WALL, 0, 0), Some(WALL + 101));
        assert_eq!(clock.next_timestamp(WALL, 0, WALL + 200), Some(WALL + 201));
    }

    #[test]
    fn stays_below_the_durable_ceiling_and_requests_the_next_early() {
        let mut clock = started_clock();
        assert_eq!(
            clock.next_timestamp(WALL + LEASE_NS * 3 / 4, 0, 0),
            Some(WALL + LEASE_NS * 3 / 4)
        );
        let next = clock.take_unlogged_ceiling().unwrap();
        assert_eq!(next, WALL + LEASE_NS * 7 / 4);
        assert_eq!(clock.next_timestamp(WALL + LEASE_NS + 1, 0, 0), None);
        clock.on_ceiling_durable(next);
        assert!(clock.next_timestamp(WALL + LEASE_NS + 1, 0, 0).is_some());
    }

    #[test]
    fn a_restart_neither_goes_back_nor_runs_ahead() {
        let mut clock = HybridClock::default();
        clock.load_ceiling(WALL + 50);
        clock.start(1000);
        assert_eq!(
            clock.next_timestamp(WALL, 1000, 0),
            None,
            "the wall clock has not reached the ceiling"
        );
        assert_eq!(clock.startup_wait_deadline_ns(WALL, 1000), Some(1050));
        assert_eq!(clock.next_timestamp(WALL + 60, 1060, 0), None, "the disk");
        let ceiling = clock.take_unlogged_ceiling().unwrap();
        clock.on_ceiling_durable(ceiling);
        assert_eq!(clock.next_timestamp(WALL + 60, 1060, 0), Some(WALL + 60));
    }

    #[test]
    fn a_wall_clock_that_was_set_back_does_not_take_stamps_back() {
        let mut clock = HybridClock::default();
        clock.load_ceiling(WALL);
        clock.start(0);
        let back = WALL - 3_600_000_000_000;
        assert_eq!(clock.startup_wait_deadline_ns(back, 5), Some(LEASE_NS));
        clock.next_timestamp(back, LEASE_NS, 0);
        let ceiling = clock.take_unlogged_ceiling().unwrap();
        clock.on_ceiling_durable(ceiling);
        assert_eq!(clock.next_timestamp(back, LEASE_NS, 0), Some(WALL + 1));
    }
}
