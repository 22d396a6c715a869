//! Operations that may have failed, as a field of an unknown name may say.

use rustc_hash::FxHashSet;

use crate::history::History;
use crate::history::operation::{NEVER_NS, Outcome};
use crate::history::values::ValueId;

/// A field of an unknown name, and what it may say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MayHaveFailed {
    /// What a user types if the field says so.
    pub(crate) option: String,
    /// What a user types if it means nothing.
    pub(crate) otherwise: String,
    /// The lines on which these operations ended.
    pub(crate) lines: FxHashSet<u64>,
}

impl MayHaveFailed {
    /// The history with these operations as unknown outcomes. `None` if it has none of them.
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
