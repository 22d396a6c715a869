//! Describes an invariant violation: the few operations that prove it, and the text of the report.

use crate::escape::visible;
use crate::history::History;
use crate::history::operation::Operation;
use crate::seconds::digits_of;

/// Maximum length of a value in an explanation, in characters.
const VALUE_CHARS_MAX: usize = 40;

/// A violation of a model's invariant by one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Breach {
    /// Short phrase that follows the object's name, such as `lost an element`.
    pub(crate) what: &'static str,
    /// Why the violation is certain: lower case, no full stop, untrusted text escaped.
    pub(crate) sentence: String,
    /// Assumptions and hints that accompany the explanation, one per line.
    pub(crate) because: Vec<String>,
    /// The operations that suffice to prove the violation.
    pub(crate) exhibits: Vec<Exhibit>,
    /// Index of the operation that diagrams highlight, and a short label for it.
    pub(crate) heart: (usize, String),
}

/// An operation that is part of the proof of a violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Exhibit {
    /// Index into [`History::operations`].
    pub(crate) place: usize,
    /// The relevant part of the operation's result as JSON text, or `None` to show all of it.
    pub(crate) seen: Option<String>,
    /// Indices of further counter additions that are shown with this one as a single sum.
    pub(crate) more: Vec<usize>,
}

impl Exhibit {
    /// Creates a witness that shows the operation's full result.
    pub(super) fn whole(place: usize) -> Exhibit {
        Exhibit { place, seen: None, more: Vec::new() }
    }

    /// Creates a witness for a list read that shows only `items`.
    pub(super) fn with_items(place: usize, items: &[String]) -> Exhibit {
        Exhibit { seen: Some(format!("[{}]", items.join(","))), ..Exhibit::whole(place) }
    }

    /// Merges counter additions into one witness. Returns `None` if `indices` is empty.
    pub(super) fn sum(mut places: Vec<usize>) -> Option<Exhibit> {
        let last = places.pop()?;
        Some(Exhibit { more: places, ..Exhibit::whole(last) })
    }
}

impl Breach {
    /// Returns the time at which the violation became certain: when its last witness completed.
    pub(crate) fn certain_ns(&self, history: &History) -> u64 {
        let ended_ns = |exhibit: &Exhibit| {
            let operation = &history.operations[exhibit.place];
            operation.returned_ns().unwrap_or(operation.invoked_ns)
        };
        self.exhibits.iter().map(ended_ns).max().unwrap_or_default()
    }
}

/// Formats the processes and times of operations for a violation's explanation.
pub(super) struct Words<'a> {
    history: &'a History,
    digits: usize,
}

impl<'a> Words<'a> {
    /// Chooses enough decimal digits to distinguish the times of the operations at `indices`.
    pub(super) fn about(history: &'a History, places: &[usize]) -> Words<'a> {
        let operations = places.iter().map(|&place| &history.operations[place]);
        let times_ns: Vec<u64> = operations
            .flat_map(|operation| [Some(operation.invoked_ns), operation.returned_ns()])
            .flatten()
            .collect();
        Words { history, digits: digits_of(&times_ns) }
    }

    /// Names the operation's process, such as `process 3`.
    pub(super) fn process(&self, place: usize) -> String {
        format!("process {}", self.history.process_name(self.operation(place).process))
    }

    /// Formats the operation's invocation time, such as `1.203 s`.
    pub(super) fn began(&self, place: usize) -> String {
        self.history.moment(self.operation(place).invoked_ns, self.digits)
    }

    /// Formats the operation's completion time, such as `1.207 s`.
    pub(super) fn ended(&self, place: usize) -> String {
        let returned_ns = self.operation(place).returned_ns();
        returned_ns.map_or_else(
            || "an unknown time".to_owned(),
            |time_ns| self.history.moment(time_ns, self.digits),
        )
    }

    /// Describes a read, such as `the read by process 3 (1.203 s to 1.207 s)`.
    pub(super) fn reader(&self, place: usize) -> String {
        format!(
            "the read by {} ({} to {})",
            self.process(place),
            self.began(place),
            self.ended(place)
        )
    }

    fn operation(&self, place: usize) -> &'a Operation {
        &self.history.operations[place]
    }
}

/// Escapes and truncates a value for use in an explanation.
pub(super) fn shown(value: &impl ToString) -> String {
    visible(&value.to_string(), VALUE_CHARS_MAX)
}

/// Formats a count with its noun, such as `1 element` or `3 elements`.
pub(super) fn counted(count: usize, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    }
}
