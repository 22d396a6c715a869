//! Extends the load, up to a limit, while a run has too little evidence for a verdict.
//!
//! A verdict needs some operations before the first fault, and some operations and a write after
//! the last heal. A store that is still warming up or catching up would otherwise make the run
//! vacuous.

use std::time::Duration;

use squall_checker::check::OPERATIONS_MIN;
use tokio::time::{Instant, sleep};

use super::faults::activity::ClientActivity;
use crate::plan::RunPlan;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until enough operations have succeeded before the first fault.
pub(super) async fn wait_for_warm_up(plan: &RunPlan, activity: &ClientActivity) {
    if plan.has_faults() {
        let deadline = Instant::now() + Duration::from_millis(plan.timing.extra_warm_up_max_ms());
        wait_while(deadline, || needs_more_operations(plan, activity, 0)).await;
    }
}

/// The time and the operation count at the start of the recovery phase, when all faults have been
/// healed.
#[derive(Clone, Copy)]
pub(super) struct RecoveryBaseline {
    pub(super) began: Instant,
    /// Number of operations that had succeeded when the recovery began.
    n_before: u64,
}

impl RecoveryBaseline {
    pub(super) fn now(activity: &ClientActivity) -> RecoveryBaseline {
        RecoveryBaseline { began: Instant::now(), n_before: activity.n_succeeded() }
    }

    /// Waits until enough operations, including a write, have succeeded since the faults were
    /// healed. Gives up at the plan's recovery time limit.
    pub(super) async fn wait_for_enough_operations(
        self,
        plan: &RunPlan,
        activity: &ClientActivity,
    ) {
        let deadline = self.began + Duration::from_millis(plan.timing.recovery_bound_ms);
        if plan.repeats_history && !plan.script.is_empty() {
            // This store may be slower than the recorded one.
            let deadline = deadline + Duration::from_millis(plan.timing.total_ms());
            return wait_while(deadline, || activity.has_busy_clients()).await;
        }
        if !plan.has_faults() {
            return wait_while(deadline, || needs_more_operations(plan, activity, 0)).await;
        }
        let lacks_write =
            || plan.script.is_empty() && activity.has_no_successful_write_since(self.began);
        let lacks = || lacks_write() || needs_more_operations(plan, activity, self.n_before);
        wait_while(deadline, lacks).await;
    }
}

/// Returns whether the phase should be extended: too few operations have succeeded since it began,
/// and the request rate is high enough for waiting to help.
fn needs_more_operations(
    plan: &RunPlan,
    activity: &ClientActivity,
    n_succeeded_at_phase_start: u64,
) -> bool {
    let rates =
        plan.workload.component_workloads().into_iter().map(|part| u64::from(part.options().rate));
    // A rate of 0 means unlimited.
    let per_second: u64 =
        rates.map(|rate| if rate == 0 { u64::from(u32::MAX) } else { rate }).sum();
    // Each client may have one operation in flight from before the phase, which does not count.
    let n_required = OPERATIONS_MIN as u64 + u64::from(plan.workload.clients());
    let is_reachable =
        per_second.saturating_mul(plan.timing.extra_warm_up_max_ms()) >= n_required * 1_000;
    // A script has a fixed number of operations.
    plan.script.is_empty()
        && plan.system.has_client()
        && is_reachable
        && activity.n_succeeded() < n_succeeded_at_phase_start + n_required
}

pub(super) async fn wait_while(deadline: Instant, condition: impl Fn() -> bool) {
    while condition() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use squall_workloads::{ClientOutcome, ObservedValue, OperationError};

    use super::*;
    use crate::plan::tests::plan_with_faults;

    const OK: ClientOutcome = ClientOutcome::Ok(ObservedValue::Nothing);

    async fn is_pending(phase: impl Future<Output = ()>) -> bool {
        tokio::select! {
            biased;
            () = phase => false,
            () = std::future::ready(()) => true,
        }
    }

    fn refused() -> ClientOutcome {
        ClientOutcome::Failed(OperationError::new("refused", ""))
    }

    #[tokio::test]
    async fn a_phase_goes_on_until_enough_of_its_own_operations_have_succeeded() {
        let (plan, activity) = (plan_with_faults(&["kill"]), ClientActivity::new(1));
        for _ in 0..OPERATIONS_MIN as u32 + plan.workload.clients() {
            assert!(is_pending(wait_for_warm_up(&plan, &activity)).await);
            activity.record_completion(&refused());
            activity.record_completion(&OK);
        }
        assert!(!is_pending(wait_for_warm_up(&plan, &activity)).await);
        assert!(
            is_pending(
                RecoveryBaseline::now(&activity).wait_for_enough_operations(&plan, &activity)
            )
            .await
        );
    }

    #[tokio::test]
    async fn the_recovery_waits_for_a_write_that_began_after_the_last_heal() {
        let (plan, activity) = (plan_with_faults(&["kill"]), ClientActivity::new(1));
        let recovery = RecoveryBaseline::now(&activity);
        (0..1_000).for_each(|_| activity.record_completion(&OK));
        assert!(
            !is_pending(recovery.wait_for_enough_operations(&plan, &activity)).await,
            "nobody writes"
        );
        activity.record_write(recovery.began - Duration::from_millis(1), &OK);
        activity.record_write(recovery.began, &refused());
        assert!(is_pending(recovery.wait_for_enough_operations(&plan, &activity)).await);
        activity.record_write(recovery.began, &OK);
        assert!(!is_pending(recovery.wait_for_enough_operations(&plan, &activity)).await);
    }

    #[tokio::test]
    async fn no_phase_grows_at_a_rate_that_cannot_give_enough_operations() {
        let (mut plan, activity) = (plan_with_faults(&["kill"]), ClientActivity::new(1));
        plan.workload.set_rate(1);
        assert!(!is_pending(wait_for_warm_up(&plan, &activity)).await);
    }
}
