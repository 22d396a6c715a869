//! Explains a lost append: a read whose text lacks a string that had been appended.

use super::claims::{Words, shown};
use super::{described, model};
use crate::history::operation::Outcome;
use crate::model::Value;

/// An append, and a later read that does not contain it.
pub(super) struct Lost {
    append: usize,
    read: usize,
}

impl Words<'_> {
    /// Returns the lost append if the window shows one, which requires that all its other
    /// operations except the read returned before the append began.
    pub(super) fn lost(&self) -> Option<Lost> {
        let read = self.refusal.stuck;
        let others = || self.refusal.window.iter().copied().filter(|&place| place != read);
        let before =
            |one: usize, other: usize| self.ended_ns(one) < self.operation(other).invoked_ns;
        let text = |value: Value| value.text().unwrap_or_default();
        let seen = text(self.seen(read));
        if self.f(read) != "read" {
            return None;
        }
        // Only the last operation to begin can have begun after all the others returned.
        let append = others().max_by_key(|&place| self.operation(place).invoked_ns)?;
        let appended = text(Value::of(self.history, self.operation(append).argument));
        let happened = self.operation(append).outcome == Outcome::Ok && self.f(append) == "append";
        let is_lost = happened
            && others().all(|other| other == append || before(other, append))
            && before(append, read)
            && !seen.contains(&appended);
        is_lost.then_some(Lost { append, read })
    }

    /// Describes the lost append in one sentence.
    pub(super) fn of_lost(&self, lost: &Lost) -> String {
        let Lost { append, read } = *lost;
        format!(
            "process {} read {} at {}, which is missing {}, although process {} had finished \
             appending it at {}, before the read began at {}",
            self.process(read),
            shown(&self.seen(read).to_string()),
            self.returned(read),
            self.asked(append),
            self.process(append),
            self.returned(append),
            self.invoked(read)
        )
    }

    /// Describes the write from which the read's text derives.
    pub(super) fn because_of_lost(&self, lost: &Lost) -> Option<String> {
        let is_base = |&&place: &&usize| {
            place != lost.append && place != lost.read && self.f(place) != "read"
        };
        let base = *self.refusal.window.iter().find(is_base)?;
        Some(format!(
            "the start of the value that was read can only have come from `{}` by process {}, \
             which returned at {}",
            described::operation(&model::of_general(self.history, base, None)),
            self.process(base),
            self.returned(base)
        ))
    }
}
