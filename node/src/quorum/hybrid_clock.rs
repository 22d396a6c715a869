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

/// How far ahead of the current timestamp the clock reserves timestamps in its log. A busy node
/// logs a new reservation every half lease (100 ms). A restarted node waits for at most one lease,
/// which is no longer than the restart itself takes.
const LEASE_NS: u64 = 200_000_000;

/// The hybrid logical clock of one incarnation of a node.
#[derive(Debug, Default)]
pub(super) struct HybridClock {
    /// The highest timestamp issued or observed.
    last: u64,
    /// The durable upper bound on the timestamps that can be issued.
    ceiling: u64,
    /// The highest upper bound on timestamps that the clock has asked to have logged. It may not be
    /// durable yet.
    requested_ceiling: u64,
    /// A new upper bound on timestamps that has yet to be appended to the log.
    unlogged_ceiling: Option<u64>,
    /// Upper bound on the timestamps that the node issued before its restart. After a restart, the
    /// clock waits for the wall clock to pass it, but only until `startup_wait_end_ns`.
    previous_ceiling: u64,
    startup_wait_end_ns: u64,
    planted: PlantedBug,
}

impl HybridClock {
    pub(super) fn new(planted: PlantedBug) -> HybridClock {
        HybridClock { planted, ..HybridClock::default() }
    }

    /// Advances the clock to a received timestamp, so that all later timestamps exceed it.
    pub(super) fn observe_timestamp(&mut self, timestamp: u64) {
        if !self.planted.has(Bug::Q17) {
            self.last = self.last.max(timestamp);
        }
    }

    /// During log replay, restores the upper bound on the timestamps that were issued before the
    /// restart.
    pub(super) fn restore_timestamp_bound(&mut self, bound: u64) {
        self.previous_ceiling = self.previous_ceiling.max(bound);
        self.ceiling = self.previous_ceiling;
        self.requested_ceiling = self.previous_ceiling;
    }

    /// Starts the period after a restart in which no timestamps are issued. It lasts at most
    /// `LEASE_NS`.
    pub(super) fn start(&mut self, mono_ns: u64) {
        self.startup_wait_end_ns = mono_ns.saturating_add(LEASE_NS);
    }

    /// Returns the next timestamp, or `None` if the caller must wait: just after a restart, or
    /// until a higher upper bound on timestamps is durable in the log.
    pub(super) fn next_timestamp(
        &mut self,
        wall_ns: u64,
        mono_ns: u64,
        must_exceed: u64,
    ) -> Option<u64> {
        if self.is_in_startup_wait(wall_ns, mono_ns) {
            return None;
        }
        let must_exceed = if self.planted.has(Bug::Q17) { 0 } else { must_exceed };
        let stamp =
            wall_ns.max(self.last.max(must_exceed).max(self.previous_ceiling).saturating_add(1));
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

    /// Returns the new upper bound on timestamps, if there is one. The caller must append it to the
    /// log.
    pub(super) fn take_unlogged_timestamp_bound(&mut self) -> Option<u64> {
        self.unlogged_ceiling.take()
    }

    /// Allows timestamps up to `bound` to be issued, once the log record with that bound is
    /// durable.
    pub(super) fn on_timestamp_bound_durable(&mut self, bound: u64) {
        self.ceiling = self.ceiling.max(bound);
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
        let ceiling = clock.take_unlogged_timestamp_bound().unwrap();
        clock.on_timestamp_bound_durable(ceiling);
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
        clock.observe_timestamp(WALL + 100);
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
        let next = clock.take_unlogged_timestamp_bound().unwrap();
        assert_eq!(next, WALL + LEASE_NS * 7 / 4);
        assert_eq!(clock.next_timestamp(WALL + LEASE_NS + 1, 0, 0), None);
        clock.on_timestamp_bound_durable(next);
        assert!(clock.next_timestamp(WALL + LEASE_NS + 1, 0, 0).is_some());
    }

    #[test]
    fn a_restart_neither_goes_back_nor_runs_ahead() {
        let mut clock = HybridClock::default();
        clock.restore_timestamp_bound(WALL + 50);
        clock.start(1000);
        assert_eq!(
            clock.next_timestamp(WALL, 1000, 0),
            None,
            "the wall clock has not reached the ceiling"
        );
        assert_eq!(clock.startup_wait_deadline_ns(WALL, 1000), Some(1050));
        assert_eq!(clock.next_timestamp(WALL + 60, 1060, 0), None, "the disk");
        let ceiling = clock.take_unlogged_timestamp_bound().unwrap();
        clock.on_timestamp_bound_durable(ceiling);
        assert_eq!(clock.next_timestamp(WALL + 60, 1060, 0), Some(WALL + 60));
    }

    #[test]
    fn a_wall_clock_that_was_set_back_does_not_take_stamps_back() {
        let mut clock = HybridClock::default();
        clock.restore_timestamp_bound(WALL);
        clock.start(0);
        let back = WALL - 3_600_000_000_000;
        assert_eq!(clock.startup_wait_deadline_ns(back, 5), Some(LEASE_NS));
        clock.next_timestamp(back, LEASE_NS, 0);
        let ceiling = clock.take_unlogged_timestamp_bound().unwrap();
        clock.on_timestamp_bound_durable(ceiling);
        assert_eq!(clock.next_timestamp(back, LEASE_NS, 0), Some(WALL + 1));
    }
}
