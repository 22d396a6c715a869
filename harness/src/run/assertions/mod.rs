//! Collects the assertions of nodes and drivers, and records them in the history (docs/drivers.md).
//!
//! ```text
//! channel      one program's directory and assertion file
//! fuse_file    a file that passes each write to Squall, so that nothing can erase a line
//! plain_file   an ordinary file, where FUSE is not available
//! lines        splits what was written into lines, in bounded memory
//! parse        reads one line
//! ```

mod channel;
mod fuse_file;
mod lines;
mod parse;
mod plain_file;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use squall_checker::check::Rule;
use squall_checker::check::assertions::{assertion_rule, quote_message};
use squall_checker::history::driver_events::{AssertionKind, AssertionReport};
use squall_checker::history::mark::HarnessEvent;
use tokio::sync::watch;

pub(super) use self::channel::{AssertionChannel, AssertionFileKind};
use super::alarm::ViolationAlarm;
use super::record::RecorderHandle;
use crate::host::sandbox::sdk::LIBRARY_PATH;

/// Maximum number of recorded reports that are no failure. A catalog takes one for each assertion.
const REPORTS_MAX: usize = 20_000;

/// Maximum number of recorded failures. The first one has already decided the verdict.
const FAILURES_MAX: usize = 100;

/// Maximum number of the nodes' assertions that are recorded again under the workload.
const NODE_CHECKS_MAX: usize = 1_000;

/// Records each distinct outcome of each assertion once.
pub(crate) struct AssertionLog {
    history: RecorderHandle,
    alarm: Option<ViolationAlarm>,
    state: Mutex<AssertionLogState>,
    is_setup_complete: watch::Sender<bool>,
}

#[derive(Default)]
struct AssertionLogState {
    recorded: HashSet<(String, AssertionKind, Option<bool>)>,
    n_failures: usize,
    has_omitted: bool,
    sources_with_losses: HashSet<String>,
    /// The `always` assertions that each node has evaluated since the drivers began, and whether its
    /// current process has.
    node_checks: Option<HashMap<(String, String), bool>>,
    ever: AssertionEvidence,
    /// The evidence since [`AssertionLog::expect_new_evidence`].
    recent: AssertionEvidence,
}

/// What the assertions of the drivers and test commands have shown in some period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct AssertionEvidence {
    pub(super) has_evaluated: bool,
    pub(super) has_progress: bool,
    pub(super) has_checked: bool,
}

impl AssertionEvidence {
    /// Returns whether `report` adds anything.
    fn add(&mut self, report: &AssertionReport) -> bool {
        let before = *self;
        self.has_evaluated |= report.is_evaluation_by_driver();
        self.has_progress |= report.shows_progress();
        self.has_checked |= report.is_check() && report.is_from_test();
        *self != before
    }
}

impl AssertionLog {
    pub(super) fn new(history: RecorderHandle, alarm: Option<ViolationAlarm>) -> Arc<AssertionLog> {
        let (state, is_setup_complete) = Default::default();
        Arc::new(AssertionLog { history, alarm, state, is_setup_complete })
    }

    fn state(&self) -> MutexGuard<'_, AssertionLogState> {
        self.state.lock().expect("no holder of this lock panics")
    }

    fn record(&self, report: AssertionReport) {
        let (mut state, is_failure) = (self.state(), report.is_failure());
        state.ever.add(&report);
        let is_node_check = report.is_check() && !report.is_from_test();
        let node_checks = state.node_checks.as_mut().filter(|_| is_node_check);
        let is_awaited = node_checks.is_some_and(|all| {
            let key = (report.source.clone(), report.message.clone());
            (all.len() < NODE_CHECKS_MAX || all.contains_key(&key))
                && all.insert(key, true) != Some(true)
        }) | state.recent.add(&report);
        let key = (report.message.clone(), report.kind, report.condition);
        if state.recorded.contains(&key) && !is_awaited {
            return;
        }
        if is_failure && state.n_failures >= FAILURES_MAX {
            return;
        }
        if !is_failure && !is_awaited && state.recorded.len() >= REPORTS_MAX {
            if !std::mem::replace(&mut state.has_omitted, true) {
                self.history.record(HarnessEvent::AssertionsOmitted { limit: REPORTS_MAX });
            }
            return;
        }
        state.recorded.insert(key);
        state.n_failures += usize::from(is_failure);
        let message = report.message.clone();
        self.history.record(HarnessEvent::Assertion(report));
        if is_failure {
            let what = format!("assertion failed: {}", quote_message(&message));
            self.raise_alarm(assertion_rule(&message), &what);
        }
    }

    /// Stops the run at a violation of `rule`, if the user asked for that.
    pub(super) fn raise_alarm(&self, rule: Rule, message: &str) {
        if let Some(alarm) = &self.alarm {
            alarm.raise(rule, message);
        }
    }

    /// Records that lines of `source` may be lost, which rules out `VALID`.
    pub(super) fn record_loss(&self, source: &str, reason: String) {
        if self.state().sources_with_losses.insert(source.to_owned()) {
            let source = source.to_owned();
            self.history.record(HarnessEvent::AssertionsLost { source, reason });
        }
    }

    /// Records a loss if the host has an SDK library. Call it if Squall could not mount its own.
    pub(super) fn record_loss_to_stub(&self) {
        if Path::new(LIBRARY_PATH).exists() {
            let reason =
                format!("the SDKs prefer {LIBRARY_PATH}, which Squall cannot replace here");
            self.record_loss("any program", reason);
        }
    }

    /// Waits until any program has sent `setup_complete`.
    pub(super) async fn wait_for_setup_complete(&self) {
        let _ = self.is_setup_complete.subscribe().wait_for(|is_complete| *is_complete).await;
    }

    /// Records that the drivers begin. What nodes evaluate from now on is recorded again.
    pub(super) fn begin_workload(&self) {
        let mut state = self.state();
        self.history.record(HarnessEvent::DriversBegin {});
        (state.node_checks, state.ever, state.recent) =
            (Some(HashMap::new()), Default::default(), Default::default());
    }

    /// Makes the next evidence count as new, even if it repeats an earlier report.
    pub(super) fn expect_new_evidence(&self) {
        self.state().recent = AssertionEvidence::default();
    }

    pub(super) fn recent_evidence(&self) -> AssertionEvidence {
        self.state().recent
    }

    pub(super) fn all_evidence(&self) -> AssertionEvidence {
        self.state().ever
    }

    /// Makes the checks of the next process of `source` count as new.
    fn end_process(&self, source: &str) {
        let mut state = self.state();
        let own = state.node_checks.iter_mut().flatten().filter(|(key, _)| key.0 == source);
        own.for_each(|(_, is_current)| *is_current = false);
    }

    /// Returns whether a node has evaluated an `always`: with `is_current`, since its last start.
    pub(super) fn has_node_check(&self, is_current: bool) -> bool {
        self.state().node_checks.iter().flatten().any(|(_, own)| *own || !is_current)
    }
}
