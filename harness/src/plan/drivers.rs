//! What a plan says about the drivers of its cluster file.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::driver_events::DriverCommand;
use squall_workloads::Options;

use super::{RunPlan, RunWorkload};

/// The workload of a cluster file that has drivers but no client. It has no settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DriverWorkloadPlan {
    /// A load without clients.
    #[serde(skip)]
    pub(super) load: Options,
}

impl Default for DriverWorkloadPlan {
    fn default() -> DriverWorkloadPlan {
        DriverWorkloadPlan { load: Options { clients: 0, keys_at_once: 0, ..Options::default() } }
    }
}

impl RunPlan {
    /// Returns the run's duration if it reaches every time limit.
    pub(crate) fn worst_case_ms(&self) -> u64 {
        let limits = self.system.driver().into_iter().flat_map(|driver| {
            driver.commands().map(|(command, _)| match command {
                // The waits for a report after the heal, and for the drivers to end.
                DriverCommand::Run => self.timing.recovery_bound_ms.saturating_mul(2),
                _ => u64::try_from(driver.timeout().as_millis()).unwrap_or(u64::MAX),
            })
        });
        // The limits of `first_`, of the drivers' end and of the last test command.
        let tests = self.system.driver().filter(|it| it.tests.is_some()).map(|it| 3 * it.timeout());
        let more = tests.unwrap_or_default() + self.system.service_setup_time_max();
        let limits = limits.chain([u64::try_from(more.as_millis()).unwrap_or(u64::MAX)]);
        // After the last restart come another recovery, the final reads and their repetition.
        let restart = self.last_restart().map(|_| self.timing.recovery_bound_ms.saturating_mul(3));
        // The failovers end with the first that uses up a limit.
        let failovers = self.last_failover().map(|it| {
            let each_ms = it.for_ms.saturating_mul(2).saturating_add(self.timing.recovery_bound_ms);
            each_ms
                .saturating_mul(super::LAST_FAILOVERS_MAX)
                .saturating_add(self.timing.recovery_bound_ms.saturating_mul(2))
        });
        limits
            .chain(restart)
            .chain(failovers)
            .chain([self.upgrade_worst_case_ms(), self.scenario_worst_case_ms()])
            .fold(self.timing.worst_case_ms(), u64::saturating_add)
    }

    pub(super) fn validate_drivers(&self) -> Result<(), String> {
        let parts = self.workload.component_workloads();
        let is_mixed_in = parts.iter().any(|part| matches!(part, RunWorkload::Driver(_)));
        match (&self.workload, self.system.has_client()) {
            (RunWorkload::Driver(_), false) => Ok(()),
            (workload, false) => Err(format!(
                "the workload `{}` needs `client`, `[http]` or `protocol`, but the cluster file has \
                 only `[driver]`",
                workload.name()
            )),
            (_, true) if is_mixed_in => {
                Err("the workload `driver` is for a cluster file without a client".into())
            }
            (_, true) => Ok(()),
        }
    }
}
