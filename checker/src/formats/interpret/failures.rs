//! Handles unrecognised fields that may mark operations as failed.

use rustc_hash::FxHashSet;

use crate::history::History;
use crate::history::operation::{NEVER_NS, Outcome};
use crate::history::values::ValueId;

/// An unrecognised field that may mark some `ok` operations as failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MayHaveFailed {
    /// The option to pass if the field does indicate failure.
    pub(crate) option: String,
    /// The option to pass if the field should be ignored.
    pub(crate) otherwise: String,
    /// Completion lines of the affected operations.
    pub(crate) lines: FxHashSet<u64>,
}

impl MayHaveFailed {
    /// Returns the history with the affected operations indeterminate, or `None` if it has none.
    pub(crate) fn understood(&self, history: &History) -> Option<History> {
        let is_doubted = |line: Option<u64>| line.is_some_and(|line| self.lines.contains(&line));
        let mut found = false;
        let mut history = history.clone();
        for operation in &mut history.operations {
            if operation.outcome == Outcome::Ok && is_doubted(operation.complete_line()) {
                operation.outcome = Outcome::Unknown;
                operation.returned_ns = NEVER_NS;
                operation.observed = ValueId::NONE;
                found = true;
            }
        }
        found.then_some(history)
    }
}
