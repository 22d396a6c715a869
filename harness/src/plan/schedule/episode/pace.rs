//! Derives from a store's declared times how long its failovers take.

use std::cell::LazyCell;

use squall_nemeses::Topology;

use crate::plan::RunPlan;
use crate::stores::roles::NodeRole;

/// Failover time that is assumed if the system declares none, as a fraction of its settle time.
const SETTLE_TIMES_PER_FAILOVER: u64 = 3;

/// The times that a store needs, from which the episodes' times are derived.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StorePace {
    /// Typical time from the loss of the leader until the store serves again.
    pub(crate) failover_ms: u64,
    /// Time after which a failover is no longer awaited.
    pub(crate) patience_ms: u64,
}

impl StorePace {
    /// Returns the pace of the slowest role.
    pub(crate) fn from_plan(plan: &RunPlan) -> StorePace {
        StorePace::for_role(plan, &plan.system.all_nodes_as_one_role())
    }

    pub(crate) fn for_role(plan: &RunPlan, role: &NodeRole) -> StorePace {
        let latency_ms = plan.topology.as_ref().map_or(0, Topology::max_latency_us).div_ceil(1_000);
        let spec = LazyCell::new(|| plan.system.spec());
        match role.times.filter(|it| it.failover_ms > 0).or_else(|| spec.recovery_times) {
            Some(times) if times.failover_ms > 0 => StorePace {
                failover_ms: times.failover_ms,
                patience_ms: times.fault_duration_ms().end() + 25 * latency_ms,
            },
            times => {
                let restart_ms = times.map_or(0, |times| times.restart_ms);
                let patience_ms = spec.settle_time_ms(latency_ms) - restart_ms;
                StorePace { failover_ms: patience_ms / SETTLE_TIMES_PER_FAILOVER, patience_ms }
            }
        }
    }
}
