//! Explains a lost append: a read whose text lacks a string that had been appended.

use super::claims::{ViolationExplainer, format_value};
use super::{describe, model};
use crate::history::operation::Outcome;
use crate::model::ModelValue;

/// An append, and a later read that does not contain it.
pub(super) struct AppendMissedByRead {
    append: usize,
    read: usize,
}

impl ViolationExplainer<'_> {
    /// Checks whether the violation is a lost append: an append succeeded, but a later read lacks
    /// its text. This applies only if the witness's other operations all returned before the append
    /// began.
    pub(super) fn find_lost_append(&self) -> Option<AppendMissedByRead> {
        let read = self.refutation.stuck;
        let others = || self.refutation.window.iter().copied().filter(|&index| index != read);
        let before = |one: usize, other: usize| {
            self.latest_completion_ns(one) < self.operation(other).invoked_ns
        };
        let text = |value: ModelValue| value.text().unwrap_or_default();
        let seen = text(self.observed_value(read));
        if self.function_name(read) != "read" {
            return None;
        }
        // Only the last operation to begin can have begun after all the others returned.
        let append = others().max_by_key(|&index| self.operation(index).invoked_ns)?;
        let appended = text(ModelValue::from_id(self.history, self.operation(append).argument));
        let happened =
            self.operation(append).outcome == Outcome::Ok && self.function_name(append) == "append";
        let is_lost = happened
            && others().all(|other| other == append || before(other, append))
            && before(append, read)
            && !seen.contains(&appended);
        is_lost.then_some(AppendMissedByRead { append, read })
    }

    /// Describes the lost append in one sentence.
    pub(super) fn describe_lost_append(&self, lost: &AppendMissedByRead) -> String {
        let AppendMissedByRead { append, read } = *lost;
        format!(
            "process {} read {} at {}, which is missing {}, although process {} had finished \
             appending it at {}, before the read began at {}",
            self.process_name(read),
            format_value(&self.observed_value(read).to_string()),
            self.format_return_time(read),
            self.format_argument(append),
            self.process_name(append),
            self.format_return_time(append),
            self.format_invocation_time(read)
        )
    }

    /// Describes the earlier write that the read did observe. The string that was read starts with
    /// the text of that write.
    pub(super) fn describe_write_before_lost_append(
        &self,
        lost: &AppendMissedByRead,
    ) -> Option<String> {
        let is_base = |&&index: &&usize| {
            index != lost.append && index != lost.read && self.function_name(index) != "read"
        };
        let base = *self.refutation.window.iter().find(is_base)?;
        Some(format!(
            "the start of the value that was read can only have come from `{}` by process {}, \
             which returned at {}",
            describe::describe_operation(&model::build_witness_row(self.history, base, None)),
            self.process_name(base),
            self.format_return_time(base)
        ))
    }
}
