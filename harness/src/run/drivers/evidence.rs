//! Waits for what the drivers must show before the faults and after them. The checker decides
//! whether that was enough (`checker/src/check/evidence/drivers.rs`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use squall_checker::history::driver_events::DriverCommand;
use squall_checker::history::mark::HarnessEvent;
use tokio::time::{Instant, sleep};

use super::RunDrivers;
use super::execution::DriverContext;
use super::responses::{NodeReaction, ResponseWatch};
use crate::run::recovery::wait_while;

/// How long Squall holds back its own requests, to see whether a node responds to the drivers.
const LISTENING_TIME_MAX: Duration = Duration::from_secs(5);

const LISTENING_INTERVAL: Duration = Duration::from_millis(10);

/// Time for the responses to Squall's own last requests to arrive.
const QUIET_DELAY: Duration = Duration::from_millis(300);

/// How long a driver may be silent at the end of an upgrade's stage before it is started again.
const RENEWAL_DELAY: Duration = Duration::from_secs(2);

impl RunDrivers<'_> {
    pub(super) fn watch_responses(&self, context: &DriverContext) {
        let Some(cluster) = self.cluster.as_ref().filter(|_| self.has(DriverCommand::Run)) else {
            return;
        };
        match ResponseWatch::open(cluster.nodes_and_services().map(|it| it.address).collect()) {
            Ok(watch) => _ = context.responses.set(watch),
            Err(error) => tracing::info!(%error, "cannot watch the responses to the drivers"),
        }
    }

    fn has(&self, command: DriverCommand) -> bool {
        self.context.as_ref().is_some_and(|it| it.table.line(command).is_some())
    }

    fn responses(&self) -> Option<&ResponseWatch> {
        self.context.as_ref()?.responses.get()
    }

    /// Returns whether a driver has evaluated an assertion or has ended in this phase.
    fn has_sign_of_life(&self) -> bool {
        let progress = self.copies.progress.borrow();
        progress.has_finished
            || progress.has_failed
            || self.pool.assertions.recent_evidence().has_evaluated
    }

    async fn listen_while(&self, condition: impl Fn() -> bool) -> NodeReaction {
        let (deadline, mut most) = (Instant::now() + LISTENING_TIME_MAX, NodeReaction::Nothing);
        while let Some(responses) = self.responses() {
            let goes_on = condition() && self.pool.switch.reason().is_none();
            most = most.max(responses.take_new());
            if !goes_on || most == NodeReaction::Data || Instant::now() >= deadline {
                break;
            }
            sleep(LISTENING_INTERVAL).await;
        }
        most
    }

    /// Waits until a node responds to a copy of `run`. Call it before Squall sends any request.
    pub(in crate::run) async fn wait_for_first_response(&self) {
        let _ = self.first_reaction.set(self.listen_while(|| !self.has_sign_of_life()).await);
    }

    /// Listens once more if the verdict may depend on it. Call it after Squall's last request.
    pub(super) async fn listen_again(&self) -> NodeReaction {
        let matters = match self.first_reaction.get() {
            Some(NodeReaction::Nothing) => !self.pool.assertions.all_evidence().has_checked,
            first => first == Some(&NodeReaction::Refusal),
        };
        let Some(responses) = self.responses().filter(|_| matters && self.needs_evidence()) else {
            return NodeReaction::Nothing;
        };
        sleep(QUIET_DELAY).await;
        responses.take_new();
        self.listen_while(|| true).await
    }

    pub(super) fn record_activity(&self, last: NodeReaction) {
        if let Some(context) = self.context.as_ref().filter(|_| self.responses().is_some()) {
            let reactions = [self.first_reaction.get().copied().unwrap_or_default(), last];
            context.history.record(HarnessEvent::DriverActivity {
                has_printed: context.has_printed.load(Ordering::Relaxed),
                has_heard: reactions.contains(&NodeReaction::Data),
                is_refused: reactions == [NodeReaction::Refusal; 2],
            });
        }
    }

    /// Returns whether the verdict depends on what the drivers do from now on.
    fn needs_evidence(&self) -> bool {
        // A singleton driver may report only at its end, for which `stop` waits.
        let has_singleton = self.tests().is_some_and(|tests| tests.selection.has_singleton());
        self.context.as_ref().is_some_and(|it| it.table.has_workload())
            && !has_singleton
            && !self.pool.plan.system.has_client()
            && !self.copies.progress.borrow().has_failed
    }

    /// Waits a limited time until a driver is at work, so that the faults do not hit its set-up.
    pub(in crate::run) async fn wait_for_warm_up(&self) {
        if self.pool.plan.has_faults() {
            let limit = Duration::from_millis(self.pool.plan.timing.extra_warm_up_max_ms() / 2);
            let is_idle = || self.needs_evidence() && !self.has_sign_of_life();
            wait_while(Instant::now() + limit, is_idle).await;
        }
    }

    /// Call it when all faults are healed. The returned future completes when the drivers have
    /// shown enough since then, or at the recovery bound.
    pub(in crate::run) fn start_recovery(&self) -> impl Future<Output = ()> {
        let (assertions, progress) = (&self.pool.assertions, &self.copies.progress);
        if self.pool.plan.has_faults() {
            assertions.expect_new_evidence();
            progress.send_modify(|it| (it.has_finished, it.has_passed_check) = (false, false));
        }
        let has_final_check = self.has(DriverCommand::Finally)
            || self.tests().is_some_and(|it| it.selection.last.is_some());
        let has_other_check = move |is_current| {
            self.has(DriverCommand::Check)
                || progress.borrow().has_passed_check
                || (assertions.has_node_check(is_current) && !assertions.all_evidence().has_checked)
        };
        let lacks_evidence = move || {
            let recent = assertions.recent_evidence();
            let has_progress = recent.has_progress || progress.borrow().has_finished;
            let is_enough = has_progress && (recent.has_checked || has_other_check(true));
            !has_final_check && !is_enough && self.needs_evidence()
        };
        async move {
            let ever = assertions.all_evidence();
            if lacks_evidence()
                && (ever.has_checked || (ever.has_progress && has_other_check(false)))
            {
                self.renew_slow_driver();
            }
            wait_while(Instant::now() + self.pool.recovery_bound(), lacks_evidence).await;
        }
    }

    /// Returns whether a driver evaluates an `always` assertion within the recovery bound.
    pub(in crate::run) async fn wait_for_check(&self) -> bool {
        let (assertions, began) = (&self.pool.assertions, Instant::now());
        let lacks_check = || !assertions.recent_evidence().has_checked;
        assertions.expect_new_evidence();
        wait_while(began + RENEWAL_DELAY, lacks_check).await;
        if lacks_check() && assertions.all_evidence().has_checked {
            self.renew_slow_driver();
        }
        wait_while(began + self.pool.recovery_bound(), lacks_check).await;
        !lacks_check()
    }

    /// An SDK is silent after its first pass, so only a fresh process can report. Do not call this
    /// for a driver that has never reported, as it may be saving its checks for its end.
    fn renew_slow_driver(&self) {
        let is_slow = |took: Duration| took > self.pool.recovery_bound() / 2;
        self.copies
            .progress
            .send_modify(|it| it.n_renewals += u32::from(it.longest_success.is_none_or(is_slow)));
    }
}
