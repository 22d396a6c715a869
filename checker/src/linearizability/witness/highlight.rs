//! Determines what a witness diagram highlights: the failing operation, a short reason, and the
//! time gap that proves the violation.

use super::claims::ViolationExplainer;
use crate::escape::printable;
use crate::history::operation::Outcome;
use crate::linearizability::general::ViolationClaim;
use crate::model::ModelValue;

/// The operation that cannot be linearized, which the witness diagram highlights. This is not used
/// for single-key registers, where the diagram finds the operation itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailingOperation {
    /// Invocation line of the operation that cannot be linearized.
    pub line: u64,
    /// Short label that says why the operation is wrong, such as `5 was added` for a read that
    /// lacks 5.
    pub words: String,
    /// The real-time gap between two operations that proves the violation, if there is one.
    ///
    /// The tuple holds the earlier operation's completion time in ns, the later one's invocation
    /// time in ns, and the word `before` or `later`. The diagram appends the gap's length and that
    /// word to the label, as in "5 was added 3 ms before".
    pub gap: Option<(u64, u64, &'static str)>,
}

/// Maximum characters of a value in a diagram label.
const VALUE_CHARS_MAX: usize = 14;

fn short_value(json: &str) -> String {
    printable(json, VALUE_CHARS_MAX)
}

impl ViolationExplainer<'_> {
    /// Returns the operation to highlight for this refutation.
    pub(super) fn failing_operation(&self) -> FailingOperation {
        let (index, label, gap) = match self.claim {
            Some(claim) => self.locate_failing_operation(claim),
            None => (self.refutation.stuck, "no linearization point".to_owned(), None),
        };
        FailingOperation {
            line: self.operation(index).invoke_line(),
            words: label,
            gap: gap.filter(|(from_ns, to_ns, _)| from_ns < to_ns),
        }
    }

    fn locate_failing_operation(
        &self,
        violation: &ViolationClaim,
    ) -> (usize, String, Option<(u64, u64, &'static str)>) {
        let before = |first: usize, then: usize| {
            Some((self.operation(first).returned_ns()?, self.operation(then).invoked_ns, "before"))
        };
        let later = |first: usize, then: usize| {
            Some((self.operation(first).returned_ns()?, self.operation(then).invoked_ns, "later"))
        };
        let argument =
            |index: usize| short_value(&self.history.value(self.operation(index).argument));
        match *violation {
            ViolationClaim::DequeuedTooOften { ref dequeues } => {
                let last = *dequeues.last().unwrap_or(&self.refutation.stuck);
                let value = self.observed_value(last);
                let shown = short_value(&value.to_string());
                match (dequeues.len(), self.find_operations("enqueue", &value).first()) {
                    (1, Some(&enqueue)) if self.operation(enqueue).outcome == Outcome::Fail => {
                        (last, format!("enqueue {shown} had failed"), None)
                    }
                    (1, Some(&enqueue)) => (last, "enqueued only".to_owned(), later(last, enqueue)),
                    (1, None) => (last, format!("{shown} was never enqueued"), None),
                    _ => (last, format!("{shown} already dequeued"), None),
                }
            }
            ViolationClaim::OutOfOrder { first, second, taken } => (
                taken,
                format!("{} was enqueued before {}", argument(first), argument(second)),
                None,
            ),
            ViolationClaim::NotEmpty { empty, ref there } => match there[..] {
                [enqueue] => {
                    (empty, format!("{} was enqueued", argument(enqueue)), before(enqueue, empty))
                }
                _ => (empty, "the queue was never empty".to_owned(), None),
            },
            ViolationClaim::NeverAdded { read, ref value } => {
                match self.find_operations("add", &ModelValue::from_json(value)).first() {
                    Some(&add) if self.operation(add).outcome == Outcome::Fail => {
                        (read, format!("add {} had failed", short_value(value)), None)
                    }
                    Some(&add) => (read, "added only".to_owned(), later(read, add)),
                    None => (read, format!("{} was never added", short_value(value)), None),
                }
            }
            ViolationClaim::Missing { read, known, ref value } => {
                let how = if self.function_name(known) == "add" { "added" } else { "read" };
                (read, format!("{} was {how}", short_value(value)), before(known, read))
            }
            ViolationClaim::Overtaken { read, ref lacks, ref saw, .. } => (
                read,
                format!("{} was added before {}", short_value(lacks), short_value(saw)),
                None,
            ),
            ViolationClaim::Forked { other, ref only_one, .. } => {
                (other, format!("lacks {}, which another read saw", short_value(only_one)), None)
            }
            ViolationClaim::ListedTwice { read, ref value } => {
                (read, format!("{} appears twice", short_value(value)), None)
            }
            ViolationClaim::OutOfBounds { read } => {
                (read, self.describe_violated_counter_bound(read), None)
            }
            ViolationClaim::Unbalanced { first, last } => {
                let (same_kind, others) = self.split_lock_ops_between(first, last);
                match same_kind[..] {
                    [holder, _] if others.is_empty() && self.function_name(last) == "acquire" => (
                        last,
                        format!("process {} took the lock", self.process_name(holder)),
                        before(holder, last),
                    ),
                    _ if self.function_name(last) == "acquire" => {
                        (last, "the lock was held".to_owned(), None)
                    }
                    _ => (last, "the lock was free".to_owned(), None),
                }
            }
        }
    }
}
