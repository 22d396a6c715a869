//! Defines the durations and time limits of a run's phases.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Durations in milliseconds. The defaults correspond to `--time 15s`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Timing")]
pub struct RunTiming {
    /// Duration of the warm-up, in which the workload runs without faults.
    pub warm_up_ms: u64,
    /// Duration of the fault phase. Every fault is healed by the end of this phase.
    pub storm_ms: u64,
    /// Duration of the recovery phase, in which the workload runs without faults again.
    pub recovery_ms: u64,
    /// Timeout for a single operation.
    pub operation_timeout_ms: u64,
    /// How long the cluster may take to become ready after it is started.
    pub start_bound_ms: u64,
    /// How long the cluster may take to become ready after all faults are healed. This is also the
    /// time limit for the final reads.
    pub recovery_bound_ms: u64,
}

/// Returns the default of `--operation-timeout`.
pub(super) fn default_operation_timeout_ms() -> u64 {
    1_000
}

fn default_start_bound_ms() -> u64 {
    15_000
}

/// Returns the default time that the store is given to recover after the faults are healed. It is
/// long enough for TCP's retransmission backoff and a busy host.
fn default_recovery_bound_ms() -> u64 {
    20_000
}

impl RunTiming {
    /// Divides `total_ms` into a warm-up (a seventh), a recovery phase (a sixth), both within
    /// bounds, and the fault phase (the rest).
    pub(crate) fn from_total(total_ms: u64, operation_timeout_ms: u64) -> RunTiming {
        let warm_up_ms = (total_ms / 7).clamp(500, 5_000);
        let recovery_ms = (total_ms / 6).clamp(700, 6_000);
        RunTiming {
            warm_up_ms,
            storm_ms: total_ms.saturating_sub(warm_up_ms + recovery_ms).max(500),
            recovery_ms,
            operation_timeout_ms,
            start_bound_ms: default_start_bound_ms(),
            recovery_bound_ms: default_recovery_bound_ms(),
        }
    }

    /// Returns how much longer than planned the warm-up may last if the store has completed too few
    /// operations.
    pub(crate) fn extra_warm_up_max_ms(&self) -> u64 {
        self.recovery_bound_ms / 2
    }

    /// Returns the run's duration if it reaches every time limit: start-up, `setup`, extended
    /// warm-up, recovery, final reads and their repetition.
    pub(super) fn worst_case_ms(&self) -> u64 {
        let bounds = [
            self.start_bound_ms.saturating_mul(2),
            self.extra_warm_up_max_ms(),
            self.recovery_bound_ms.saturating_mul(3),
            self.operation_timeout_ms.saturating_mul(4),
        ];
        bounds.into_iter().fold(self.total_ms(), u64::saturating_add)
    }

    /// Returns the planned duration of the warm-up, fault and recovery phases together.
    pub(crate) fn total_ms(&self) -> u64 {
        self.warm_up_ms.saturating_add(self.storm_ms).saturating_add(self.recovery_ms)
    }
}
