//! Lets the load go on a little where a slow store has done too few operations to prove anything.
//!
//! A verdict needs some operations before the first fault, and some after the last heal. A store that is
//! still warming up or catching up misses that by a second or two, and a whole run would be vacuous.

use std::time::Duration;

use squall_checker::judge::OPERATIONS_MIN;
use tokio::time::{Instant, sleep};

use super::faults::activity::Activity;
use crate::plan::Plan;

/// Most by which a phase grows.
const BOUND: Duration = Duration::from_secs(10);

/// Between two looks.
const LOOK: Duration = Duration::from_millis(50);

/// Waits until enough operations have succeeded since there were `n_before`, in a phase that was planned
/// to take `planned_ms`. Where the plan's own rate gives too few, it does not wait: the verdict says so.
pub(super) async fn operations(plan: &Plan, activity: &Activity, n_before: u64, planned_ms: u64) {
    let rates = plan.workload.parts().into_iter().map(|part| u64::from(part.options().rate));
    // A rate of 0 has no limit.
    let per_second =
        rates.map(|rate| if rate == 0 { u64::from(u32::MAX) } else { rate }).sum::<u64>();
    let least = OPERATIONS_MIN as u64;
    if plan.schedule.is_empty() || per_second.saturating_mul(planned_ms) < least * 1_000 {
        return;
    }
    // What was under way when the phase began does not count.
    let wanted = n_before + least + u64::from(plan.workload.clients());
    let began = Instant::now();
    while activity.succeeded() < wanted && began.elapsed() < BOUND {
        sleep(LOOK).await;
    }
}

#[cfg(test)]
mod tests {
    use squall_workloads::{ErrorNote, Outcome, Seen};

    use super::*;
    use crate::plan::tests::plan_of;

    async fn waits(plan: &Plan, activity: &Activity, n_before: u64, planned_ms: u64) -> bool {
        tokio::select! {
            biased;
            () = operations(plan, activity, n_before, planned_ms) => false,
            () = std::future::ready(()) => true,
        }
    }

    #[tokio::test]
    async fn a_phase_goes_on_until_enough_of_its_own_operations_have_succeeded() {
        let (plan, activity) = (plan_of(&["kill"]), Activity::new(1));
        let wanted = OPERATIONS_MIN as u64 + u64::from(plan.workload.clients());
        for _ in 0..wanted {
            assert!(waits(&plan, &activity, 0, 2_000).await);
            activity.complete(&Outcome::Failed(ErrorNote::new("refused", "")));
            activity.complete(&Outcome::Ok(Seen::Nothing));
        }
        assert!(!waits(&plan, &activity, 0, 2_000).await);
        assert!(waits(&plan, &activity, 1, 2_000).await, "one was of the phase before");
    }

    #[tokio::test]
    async fn no_phase_grows_that_was_planned_too_short_or_in_a_run_without_faults() {
        let (plan, activity) = (plan_of(&["kill"]), Activity::new(1));
        assert!(!waits(&plan, &activity, 0, 1).await);
        assert!(!waits(&Plan { schedule: Vec::new(), ..plan }, &activity, 0, 2_000).await);
    }
}
