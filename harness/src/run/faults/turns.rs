//! Keeps faults on a running cluster from overlapping where the plan keeps them apart. Commands on
//! other machines take time, and so do restarts.

use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;

use super::engine::{FaultEngine, FaultWindow};
use super::inject::InjectionOutcome;
use crate::plan::{FaultInjection, RunPlan};
use crate::run::recovery::RecoveryNeeds;

/// How long a fault waits for the nodes even if the fault phase ends sooner.
const READY_WAIT_MIN: Duration = Duration::from_secs(5);

/// Returns whether all faults of `plan` have fixed times, and no two overlap.
pub(super) fn has_only_separate_faults(plan: &RunPlan) -> bool {
    let mut periods: Vec<_> =
        plan.schedule.iter().map(|it| (it.at_ms, it.at_ms + it.for_ms)).collect();
    periods.sort_unstable();
    !plan.has_episodes() && periods.windows(2).all(|pair| pair[0].1 <= pair[1].0)
}

impl FaultEngine {
    /// Injects and heals a fault once no other is active and all nodes are ready, or else skips it.
    pub(super) async fn inject_in_turn(
        &self,
        injection: &FaultInjection,
        window: FaultWindow,
    ) -> Result<()> {
        let _turn = self.exclusive.write().await;
        let needs =
            RecoveryNeeds::new(&self.activity).ready(&self.cluster, self.cluster.member_names());
        // A fault that has waited long for its turn must still get to ask the nodes.
        let deadline = window.end.max(Instant::now() + READY_WAIT_MIN);
        if let Err(unmet) = needs.wait_until(deadline).await {
            let why = format!("{unmet}, so this fault would have added to an outage");
            self.record_skipped_fault(injection, why, InjectionOutcome::Skipped);
            return Ok(());
        }
        self.run_injection(injection, None, window).await
    }
}
