//! Repeats the commands that run during the faults, and tracks what they have shown.

use std::sync::Arc;
use std::time::Duration;

use squall_checker::check::drivers::exit_rule;
use squall_checker::history::driver_events::{DriverCommand, DriverEnding, DriverExit};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::execution::{DriverProgram, DriverSlot};
use super::test_runner::TestRunner;
use crate::run::assertions::AssertionLog;
use crate::run::lifeline::{RunStopReason, StopSignal};

/// Least time between two starts of one copy, which bounds the size of the history.
const START_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// An order to the copies. Each order follows the earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DriverOrder {
    #[default]
    Repeat,
    /// No copy is started again.
    Finish,
    Stop,
}

/// The current order to the copies, and their results so far.
#[derive(Debug, Default)]
pub(super) struct DriverProgress {
    pub(super) order: DriverOrder,
    /// Each renewal stops one copy of `run` and starts it again. Test commands get a copy for that.
    pub(super) n_renewals: u32,
    /// The longest execution that exited with 0.
    pub(super) longest_success: Option<Duration>,
    /// Whether an execution has exited with 0 in this phase.
    pub(super) has_finished: bool,
    /// Whether an `anytime_` command has passed in this phase.
    pub(super) has_passed_check: bool,
    pub(super) has_failed: bool,
}

/// The state that the tasks of all copies share.
#[derive(Clone)]
pub(super) struct DriverCopies {
    pub(super) progress: Arc<watch::Sender<DriverProgress>>,
    pub(super) tests: Option<Arc<TestRunner>>,
    pub(super) stop_signal: StopSignal,
    pub(super) assertions: Arc<AssertionLog>,
}

impl DriverCopies {
    /// Waits for an order that `is_it` accepts.
    pub(super) async fn wait_for_order(&self, is_it: impl Fn(DriverOrder) -> bool) {
        _ = self.progress.subscribe().wait_for(|progress| is_it(progress.order)).await;
    }

    /// Records an execution that began at `began`. Returns false if it failed.
    pub(super) fn record_exit(&self, exit: &DriverExit, began: Instant) -> bool {
        let has_drivers = self.tests.as_ref().is_none_or(|it| !it.selection.drivers.is_empty());
        if exit.is_success() && (exit.command == DriverCommand::Run || !has_drivers) {
            self.progress.send_modify(|it| {
                it.has_finished = true;
                it.longest_success = it.longest_success.max(Some(began.elapsed()));
            });
        }
        if exit.is_success() && exit.command == DriverCommand::Anytime {
            self.progress.send_modify(|it| it.has_passed_check = true);
        }
        let was_stopped = exit.ending == DriverEnding::Stopped && !exit.has_failed_assertion();
        if exit.is_success() || was_stopped {
            return true;
        }
        self.progress.send_modify(|it| it.has_failed = true);
        match exit.ending {
            DriverEnding::NotStarted | DriverEnding::FailedEarly => {
                self.stop_signal.stop(RunStopReason::HarnessError("a driver cannot start".into()));
            }
            DriverEnding::Exited | DriverEnding::Stopped => {
                self.assertions.raise_alarm(exit_rule(exit), "a driver failed")
            }
            _ => {}
        }
        false
    }

    /// Executes one copy again and again, until it fails or is told to end.
    pub(super) async fn repeat(self, slot: DriverSlot, is_renewable: bool) {
        loop {
            let (began, n_renewals) = (Instant::now(), self.progress.borrow().n_renewals);
            let stop = async {
                let is_over = |now: &DriverProgress| {
                    now.order == DriverOrder::Stop || (is_renewable && now.n_renewals > n_renewals)
                };
                _ = self.progress.subscribe().wait_for(is_over).await;
                DriverEnding::Stopped
            };
            let exit = match &self.tests {
                Some(tests) => {
                    let closed = self.wait_for_order(|now| now >= DriverOrder::Finish);
                    tests.execute_next(&slot, closed, stop).await
                }
                None => slot.execute(DriverProgram::Field(None), stop).await.map(Some),
            };
            match exit {
                Ok(Some(exit)) if !self.record_exit(&exit, began) => return,
                Ok(_) => sleep_until(began + START_INTERVAL_MIN).await,
                Err(error) => return self.stop_signal.stop(error.into()),
            }
            if self.progress.borrow().order >= DriverOrder::Finish {
                return;
            }
        }
    }
}
