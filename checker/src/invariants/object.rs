//! Gives invariant checks a view of one object's operations, each with the interval in which it may
//! have taken effect.

use std::borrow::Cow;

use crate::escape::printable;
use crate::history::History;
use crate::history::final_reads::{FINAL_FIELD, RunExtent};
use crate::history::interval::interval;
use crate::history::operation::{Operation, Outcome};
use crate::history::values::ValueId;
use crate::model::ModelValue;

/// Maximum length of a function name in a message, in characters.
const FUNCTION_CHARS_MAX: usize = 40;

/// The operations on one object (one key) of a history.
pub(crate) struct ObjectHistory<'a> {
    pub(crate) history: &'a History,
    /// Indices into [`History::operations`].
    pub(crate) indices: &'a [u32],
}

/// An operation with the interval in which it may have taken effect.
#[derive(Clone, Copy)]
pub(super) struct TimedOperation<'a> {
    history: &'a History,
    pub(super) operation: &'a Operation,
    pub(super) index: usize,
    /// The operation's function, such as `enqueue`.
    pub(super) f: &'a str,
    /// Earliest time at which the operation can have taken effect.
    pub(super) start_ns: i64,
    /// Latest time at which the operation can have taken effect; `i64::MAX` if it is indeterminate.
    pub(super) end_ns: i64,
}

impl<'a> ObjectHistory<'a> {
    /// Returns the successful and indeterminate operations, in the order of their invocation lines.
    pub(super) fn non_failed_ops(&self) -> impl Iterator<Item = TimedOperation<'a>> {
        self.timed_ops().filter(|op| op.operation.outcome != Outcome::Fail)
    }

    /// Returns all operations, including definite failures.
    pub(super) fn ops_including_failed(&self) -> impl Iterator<Item = TimedOperation<'a>> {
        self.timed_ops()
    }

    /// Returns the first failed operation with function `f` and argument `value`.
    pub(super) fn find_failed_op(&self, f: &str, value: &ModelValue) -> Option<TimedOperation<'a>> {
        self.timed_ops().find(|op| {
            op.operation.outcome == Outcome::Fail && op.f == f && op.argument() == *value
        })
    }

    fn timed_ops(&self) -> impl Iterator<Item = TimedOperation<'a>> {
        let history = self.history;
        self.indices.iter().map(move |&index| TimedOperation::new(history, index as usize))
    }

    /// Returns the successful reads that must show the final state: the last read, and any marked
    /// `final?`. Each comes with a phrase for violation messages, such as "which is the last read".
    pub(super) fn final_reads(&self) -> Vec<(TimedOperation<'a>, &'static str)> {
        let reads = || self.non_failed_ops().filter(|op| op.f == "read" && op.is_ok());
        let Some(last) = reads().max_by_key(|read| (read.end_ns, read.result_line_number())) else {
            return Vec::new();
        };
        let marked = reads().filter(|read| read.index != last.index && read.has_flag(FINAL_FIELD));
        [(last, "which is the last read")]
            .into_iter()
            .chain(marked.map(|it| (it, "which is marked as final")))
            .collect()
    }

    /// Returns whether operation `index` precedes the final reads of a run that Squall did not
    /// finish. It does not show the object's final state, even if it is the last one.
    pub(super) fn precedes_unfinished_final_reads(&self, index: usize) -> bool {
        RunExtent::from_history(self.history).is_some_and(|run| {
            !run.is_complete && self.history.operations[index].invoked_ns < run.final_reads_ns
        })
    }
}

impl<'a> TimedOperation<'a> {
    pub(super) fn new(history: &'a History, index: usize) -> TimedOperation<'a> {
        let operation = &history.operations[index];
        let ((start_ns, end_ns), f) = (interval(history, operation), history.function(operation));
        TimedOperation { history, operation, index, f, start_ns, end_ns }
    }

    pub(super) fn is_ok(&self) -> bool {
        self.operation.outcome == Outcome::Ok
    }

    /// Returns whether the operation definitely had no effect.
    pub(super) fn is_failed(&self) -> bool {
        self.operation.outcome == Outcome::Fail
    }

    /// Returns the kind of error in the completion, if any.
    pub(super) fn error(&self) -> Option<&'a str> {
        self.history.error_kind(self.operation)
    }

    pub(super) fn process(&self) -> u64 {
        self.operation.process
    }

    pub(super) fn argument(&self) -> ModelValue {
        ModelValue::from_id(self.history, self.operation.argument)
    }

    /// Returns [`argument`](TimedOperation::argument) as JSON text.
    pub(super) fn argument_json(&self) -> Cow<'a, str> {
        self.history.value(self.operation.argument)
    }

    /// Returns the id of the observed value, or [`ValueId::NULL`] if there is none.
    pub(super) fn result_id(&self) -> ValueId {
        self.operation.observed().unwrap_or(ValueId::NULL)
    }

    /// Returns the observed value, or null if there is none.
    pub(super) fn result(&self) -> ModelValue {
        ModelValue::from_id(self.history, self.result_id())
    }

    /// Returns [`result`](TimedOperation::result) as JSON text.
    pub(super) fn result_json(&self) -> Cow<'a, str> {
        self.history.value(self.result_id())
    }

    pub(super) fn has_flag(&self, name: &str) -> bool {
        self.history.has_flag(self.operation, name)
    }

    pub(super) fn invoke_line_number(&self) -> u64 {
        self.operation.invoke_line()
    }

    /// Returns the line of the completion, or of the invocation if there is no completion.
    pub(super) fn result_line_number(&self) -> u64 {
        self.operation.complete_line().unwrap_or(self.operation.invoke_line())
    }

    /// Returns the reason for an unknown verdict when the model cannot interpret this operation's
    /// value.
    pub(super) fn describe_invalid_value(&self) -> String {
        format!(
            "`{}` on line {} has a value that this model cannot interpret",
            self.f,
            self.result_line_number()
        )
    }
}

/// Returns the reason for an unknown verdict when the model does not support this operation.
pub(crate) fn unsupported_reason(history: &History, operation: &Operation) -> String {
    let f = printable(history.function(operation), FUNCTION_CHARS_MAX);
    format!("`{f}` on line {} is not an operation of this model", operation.invoke_line())
}
