//! Handles unrecognised fields that may mark operations as failed.

use rustc_hash::FxHashSet;

use crate::history::History;
use crate::history::operation::{NEVER_NS, Outcome};
use crate::history::values::ValueId;

/// An unrecognised field in a history file that may mean that an operation failed, although the
/// operation is recorded as `ok`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PossibleErrorField {
    /// The option to pass if the field does indicate failure.
    pub(crate) failure_option: String,
    /// The option to pass if the field should be ignored.
    pub(crate) ignore_option: String,
    /// Line numbers of the completions that this field may mark as failed.
    pub(crate) lines: FxHashSet<u64>,
}

impl PossibleErrorField {
    /// Returns a copy of `history` in which the `ok` operations that this field may mark as failed
    /// are indeterminate. Returns `None` if there are no such operations.
    pub(crate) fn make_flagged_ops_indeterminate(&self, history: &History) -> Option<History> {
        let is_affected = |line: Option<u64>| line.is_some_and(|line| self.lines.contains(&line));
        let mut found = false;
        let mut history = history.clone();
        for operation in &mut history.operations {
            if operation.outcome == Outcome::Ok && is_affected(operation.complete_line()) {
                operation.outcome = Outcome::Unknown;
                operation.returned_ns = NEVER_NS;
                operation.observed = ValueId::NONE;
                found = true;
            }
        }
        found.then_some(history)
    }
}
