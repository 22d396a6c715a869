//! Determines what a witness diagram highlights: the failing operation, a short reason, and the
//! time gap that proves the violation.

use super::claims::Words;
use crate::escape::visible;
use crate::history::operation::Outcome;
use crate::linearizability::general::Claim;
use crate::model::Value;

/// The operation to highlight in a witness, for objects other than a single-key register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heart {
    /// Invocation line of the operation that cannot be linearized.
    pub line: u64,
    /// Short label with the reason, such as `5 was added`.
    pub words: String,
    /// The gap that proves the violation, if any: one operation's return and another's invocation
    /// in nanoseconds, and whether the label's event came `before` or `later`.
    pub gap: Option<(u64, u64, &'static str)>,
}

/// Maximum characters of a value in a diagram label.
const VALUE_CHARS_MAX: usize = 14;

fn short(json: &str) -> String {
    visible(json, VALUE_CHARS_MAX)
}

impl Words<'_> {
    /// Returns the operation to highlight for this refutation.
    pub(super) fn heart(&self) -> Heart {
        let (place, words, gap) = match self.claim {
            Some(claim) => self.heart_of(claim),
            None => (self.refusal.stuck, "no linearization point".to_owned(), None),
        };
        Heart {
            line: self.operation(place).invoke_line(),
            words,
            gap: gap.filter(|(from_ns, to_ns, _)| from_ns < to_ns),
        }
    }

    fn heart_of(&self, claim: &Claim) -> (usize, String, Option<(u64, u64, &'static str)>) {
        let before = |first: usize, then: usize| {
            Some((self.operation(first).returned_ns()?, self.operation(then).invoked_ns, "before"))
        };
        let later = |first: usize, then: usize| {
            Some((self.operation(first).returned_ns()?, self.operation(then).invoked_ns, "later"))
        };
        let argument = |place: usize| short(&self.history.value(self.operation(place).argument));
        match *claim {
            Claim::DequeuedTooOften { ref dequeues } => {
                let last = *dequeues.last().unwrap_or(&self.refusal.stuck);
                let value = self.seen(last);
                let shown = short(&value.to_string());
                match (dequeues.len(), self.with("enqueue", &value).first()) {
                    (1, Some(&enqueue)) if self.operation(enqueue).outcome == Outcome::Fail => {
                        (last, format!("enqueue {shown} had failed"), None)
                    }
                    (1, Some(&enqueue)) => (last, "enqueued only".to_owned(), later(last, enqueue)),
                    (1, None) => (last, format!("{shown} was never enqueued"), None),
                    _ => (last, format!("{shown} already dequeued"), None),
                }
            }
            Claim::OutOfOrder { first, second, taken } => (
                taken,
                format!("{} was enqueued before {}", argument(first), argument(second)),
                None,
            ),
            Claim::NotEmpty { empty, ref there } => match there[..] {
                [enqueue] => {
                    (empty, format!("{} was enqueued", argument(enqueue)), before(enqueue, empty))
                }
                _ => (empty, "the queue was never empty".to_owned(), None),
            },
            Claim::NeverAdded { read, ref value } => {
                match self.with("add", &Value::of_json(value)).first() {
                    Some(&add) if self.operation(add).outcome == Outcome::Fail => {
                        (read, format!("add {} had failed", short(value)), None)
                    }
                    Some(&add) => (read, "added only".to_owned(), later(read, add)),
                    None => (read, format!("{} was never added", short(value)), None),
                }
            }
            Claim::Missing { read, known, ref value } => {
                let how = if self.f(known) == "add" { "added" } else { "read" };
                (read, format!("{} was {how}", short(value)), before(known, read))
            }
            Claim::Overtaken { read, ref lacks, ref saw, .. } => {
                (read, format!("{} was added before {}", short(lacks), short(saw)), None)
            }
            Claim::Forked { other, ref only_one, .. } => {
                (other, format!("lacks {}, which another read saw", short(only_one)), None)
            }
            Claim::ListedTwice { read, ref value } => {
                (read, format!("{} appears twice", short(value)), None)
            }
            Claim::OutOfBounds { read } => (read, self.bound(read), None),
            Claim::Unbalanced { first, last } => {
                let (many, others) = self.sides(first, last);
                match many[..] {
                    [holder, _] if others.is_empty() && self.f(last) == "acquire" => (
                        last,
                        format!("process {} took the lock", self.process(holder)),
                        before(holder, last),
                    ),
                    _ if self.f(last) == "acquire" => (last, "the lock was held".to_owned(), None),
                    _ => (last, "the lock was free".to_owned(), None),
                }
            }
        }
    }
}
