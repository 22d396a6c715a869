//! One object as a rule sees it: what happened to it or may have happened, and when.

use std::borrow::Cow;

use crate::escape::visible;
use crate::history::History;
use crate::history::interval::interval;
use crate::history::operation::{Operation, Outcome};
use crate::history::values::ValueId;
use crate::model::Value;

/// Longest name of a function in a reason, in characters.
const FUNCTION_CHARS_MAX: usize = 40;

/// The operations of one object.
pub(crate) struct Object<'a> {
    pub(crate) history: &'a History,
    /// Their places in [`History::operations`].
    pub(crate) places: &'a [u32],
}

/// An operation that happened or may have happened.
#[derive(Clone, Copy)]
pub(super) struct Act<'a> {
    history: &'a History,
    operation: &'a Operation,
    pub(super) place: usize,
    /// What it does: `enqueue`.
    pub(super) f: &'a str,
    /// It took effect at this moment or later.
    pub(super) began_ns: i64,
    /// It took effect at this moment or earlier; the end of time for an unknown outcome.
    pub(super) ended_ns: i64,
}

impl<'a> Object<'a> {
    /// Everything but definite failures, in the order of the invocations' lines.
    pub(super) fn acts(&self) -> impl Iterator<Item = Act<'a>> {
        self.all().filter(|act| act.operation.outcome != Outcome::Fail)
    }

    /// Everything, definite failures too.
    pub(super) fn with_failed(&self) -> impl Iterator<Item = Act<'a>> {
        self.all()
    }

    /// The first `f` of this value that was refused.
    pub(super) fn refused(&self, f: &str, value: &Value) -> Option<Act<'a>> {
        self.all().find(|act| {
            act.operation.outcome == Outcome::Fail && act.f == f && act.argument() == *value
        })
    }

    fn all(&self) -> impl Iterator<Item = Act<'a>> {
        let history = self.history;
        self.places.iter().map(move |&place| {
            let operation = &history.operations[place as usize];
            let (began_ns, ended_ns) = interval(history, operation);
            Act {
                history,
                operation,
                place: place as usize,
                f: history.function(operation),
                began_ns,
                ended_ns,
            }
        })
    }

    /// The successful reads that must be complete, each with the words that say so in a sentence:
    /// the last one, and those that are marked `final?`.
    pub(super) fn final_reads(&self) -> Vec<(Act<'a>, &'static str)> {
        let reads = || self.acts().filter(|act| act.f == "read" && act.is_ok());
        let Some(last) = reads().max_by_key(|read| (read.ended_ns, read.seen_line())) else {
            return Vec::new();
        };
        let marked = reads().filter(|read| read.place != last.place && read.has_flag("final"));
        [(last, "which is the last read")]
            .into_iter()
            .chain(marked.map(|it| (it, "which is marked as final")))
            .collect()
    }
}

impl<'a> Act<'a> {
    pub(super) fn is_ok(&self) -> bool {
        self.operation.outcome == Outcome::Ok
    }

    /// Whether it certainly did not happen.
    pub(super) fn is_failed(&self) -> bool {
        self.operation.outcome == Outcome::Fail
    }

    /// The error that it ended with.
    pub(super) fn error(&self) -> Option<&'a str> {
        self.history.error_kind(self.operation)
    }

    /// Who asked for it.
    pub(super) fn process(&self) -> u64 {
        self.operation.process
    }

    /// What it was invoked with.
    pub(super) fn argument(&self) -> Value {
        Value::of(self.history, self.operation.argument)
    }

    /// [`argument`](Act::argument) as JSON text.
    pub(super) fn argument_json(&self) -> Cow<'a, str> {
        self.history.value(self.operation.argument)
    }

    /// The number of what it saw; [`ValueId::NULL`] if it saw nothing.
    pub(super) fn seen_id(&self) -> ValueId {
        self.operation.observed().unwrap_or(ValueId::NULL)
    }

    /// What it saw; null if it saw nothing.
    pub(super) fn seen(&self) -> Value {
        Value::of(self.history, self.seen_id())
    }

    /// [`seen`](Act::seen) as JSON text.
    pub(super) fn seen_json(&self) -> Cow<'a, str> {
        self.history.value(self.seen_id())
    }

    /// Whether it has a field like Jepsen's `final?` that is true. `name` has lower-case letters
    /// only, and only the letters of a field's name count.
    pub(super) fn has_flag(&self, name: &str) -> bool {
        has_flag(self.history, self.operation, name)
    }

    /// The line of its invocation.
    pub(super) fn invoked_line(&self) -> u64 {
        self.operation.invoke_line()
    }

    /// The line that says what it saw.
    pub(super) fn seen_line(&self) -> u64 {
        self.operation.complete_line().unwrap_or(self.operation.invoke_line())
    }

    /// The reason why an object with this operation is not judged: its value is not one that the
    /// model knows.
    pub(super) fn doubt(&self) -> String {
        format!(
            "`{}` on line {} has a value that this model cannot interpret",
            self.f,
            self.seen_line()
        )
    }
}

/// See [`Act::has_flag`].
pub(crate) fn has_flag(history: &History, operation: &Operation, name: &str) -> bool {
    let is_named = |field: &str| {
        let letters = field.bytes().filter(u8::is_ascii_alphabetic);
        letters.map(|letter| letter.to_ascii_lowercase()).eq(name.bytes())
    };
    // A table has no booleans.
    let is_true = |json: &str| json == "1" || json.trim_matches('"').eq_ignore_ascii_case("true");
    history.extra_fields(operation).any(|(field, json)| is_named(field) && is_true(json))
}

/// The reason why an object with this operation is not judged: the model does not have it.
pub(crate) fn foreign(history: &History, operation: &Operation) -> String {
    let f = visible(history.function(operation), FUNCTION_CHARS_MAX);
    format!("`{f}` on line {} is not an operation of this model", operation.invoke_line())
}
