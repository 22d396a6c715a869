//! Derives fault durations and spacing from a store's recovery times. A fault shorter than a
//! failover ends before the cluster reacts, and faults that come faster than nodes restart only
//! reach nodes that are already down.

use std::ops::RangeInclusive;

/// How long a fault must outlast the failover, so that the new leader serves requests before the
/// old one returns.
const NEW_LEADER_SERVES_MS: u64 = 1_000;

/// Minimum fault duration, which is the default for stores with unknown recovery times.
const FAULT_MS_MIN: u64 = 1_400;

/// Delay between a node's recovery and the next fault.
const PAUSE_MS: u64 = 500;

/// Minimum number of complete fault and recovery cycles in a run of default length.
const CYCLES_MIN: u64 = 3;

/// A restart that takes more than this many times its normal duration is a violation. The factor is
/// large because restart times vary: MongoDB normally needs 4 s after a kill, but a minute on a
/// busy disk.
const RESTART_SLOWDOWN_MAX: u64 = 15;

/// Minimum default duration of a run.
const TOTAL_MS_MIN: u64 = 15_000;

/// A store's typical restart and failover times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoreRecoveryTimes {
    /// Time from restarting a killed node until it serves requests.
    pub(crate) restart_ms: u64,
    /// Time from the loss of a leader until a new one serves requests.
    pub(crate) failover_ms: u64,
}

impl StoreRecoveryTimes {
    /// Returns the range of fault durations: long enough for a new leader to take over and serve.
    pub(crate) fn fault_duration_ms(self) -> RangeInclusive<u64> {
        let least = (self.failover_ms + NEW_LEADER_SERVES_MS).max(FAULT_MS_MIN);
        least..=least + least / 4
    }

    /// Returns the time from the start of one fault to the start of the next.
    pub(crate) fn time_between_fault_starts_ms(self) -> u64 {
        self.fault_duration_ms().end() + self.restart_ms + PAUSE_MS
    }

    /// Returns the extra time that this store gets to recover after the last fault is healed.
    pub(crate) fn final_recovery_allowance_ms(self) -> u64 {
        self.restart_ms * RESTART_SLOWDOWN_MAX + 2 * self.failover_ms
    }

    /// Returns the time added to the timeouts of steps such as node startup or the `setup` command,
    /// to allow for this store's slow restarts and failovers.
    pub(crate) fn timeout_extension_ms(self) -> u64 {
        3 * self.restart_ms + 2 * self.failover_ms
    }

    /// Returns how long a run must be to inject and heal one fault of each of `n_kinds` kinds, and
    /// at least three faults in total. `fault_phase_ms` maps a run's duration to the part of it in
    /// which faults are injected.
    pub(crate) fn min_run_duration_ms(
        self,
        n_kinds: usize,
        fault_phase_ms: impl Fn(u64) -> u64,
    ) -> u64 {
        let needed_ms =
            self.time_between_fault_starts_ms().saturating_mul(CYCLES_MIN.max(n_kinds as u64));
        let mut total_ms = TOTAL_MS_MIN;
        while fault_phase_ms(total_ms) < needed_ms {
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
        let fault_phase_ms = |total_ms: u64| total_ms - total_ms / 7 - total_ms / 6;
        let times = |restart_ms, failover_ms| StoreRecoveryTimes { restart_ms, failover_ms };
        assert_eq!(
            times(0, 300).min_run_duration_ms(3, fault_phase_ms),
            15_000,
            "a fast store needs no more"
        );
        let slow = times(2_000, 6_000);
        assert!(
            *slow.fault_duration_ms().start() >= 7_000
                && slow.time_between_fault_starts_ms() >= 9_000 + 2_000
        );
        let total_ms = slow.min_run_duration_ms(1, fault_phase_ms);
        assert!(
            (3 * slow.time_between_fault_starts_ms()..60_000).contains(&total_ms),
            "{total_ms}"
        );
        assert!(
            slow.min_run_duration_ms(4, fault_phase_ms) > total_ms,
            "each kind that is named has its turn"
        );
        let slowest = times(30_000, 60_000);
        assert!(
            fault_phase_ms(slowest.min_run_duration_ms(1, fault_phase_ms))
                >= 3 * slowest.time_between_fault_starts_ms()
        );
    }
}
