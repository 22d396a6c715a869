//! Stops a run at a violation that a node or a driver reports itself, for `--stop-on-violation`.

use squall_checker::check::Rule;
use squall_checker::history::mark::HarnessEvent;

use super::lifeline::{RunStopReason, StopSignal};
use super::record::RecorderHandle;

/// Records a violation and stops the run.
#[derive(Clone)]
pub(crate) struct ViolationAlarm {
    pub(super) history: RecorderHandle,
    pub(super) stop_signal: StopSignal,
}

impl ViolationAlarm {
    pub(super) fn raise(&self, rule: Rule, message: &str) {
        if self.stop_signal.reason().is_some() {
            return;
        }
        self.history.record(HarnessEvent::Violation {
            key: None,
            operations: Vec::new(),
            completed_ns: self.history.clock().now_ns(),
            rule: Some(rule),
        });
        self.stop_signal.stop(RunStopReason::Violation(message.to_owned()));
    }
}
