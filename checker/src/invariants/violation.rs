//! Describes an invariant violation: the few operations that prove it, and the text of the report.

use crate::escape::printable;
use crate::history::History;
use crate::history::operation::Operation;
use crate::seconds::digits_to_distinguish;

/// Maximum length of a value in an explanation, in characters.
const VALUE_CHARS_MAX: usize = 40;

/// A violation of a model's invariant by one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InvariantViolation {
    /// Short phrase that follows the object's name, such as `lost an element`.
    pub(crate) summary: &'static str,
    /// Why the violation is certain: lower case, no full stop, untrusted text escaped.
    pub(crate) explanation: String,
    /// Assumptions and hints that accompany the explanation, one per line.
    pub(crate) notes: Vec<String>,
    /// The operations that suffice to prove the violation.
    pub(crate) witnesses: Vec<WitnessOperation>,
    /// Index of the operation that diagrams highlight, and a short label for it.
    pub(crate) failing_operation: (usize, String),
}

/// An operation that is part of the proof of a violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WitnessOperation {
    /// Index into [`History::operations`].
    pub(crate) index: usize,
    /// The relevant part of the operation's result as JSON text, or `None` to show all of it.
    pub(crate) result_excerpt: Option<String>,
    /// For a counter: indices of other additions that the report merges with this operation and
    /// shows as one total.
    pub(crate) summed_indices: Vec<usize>,
}

impl WitnessOperation {
    /// Cites the operation at `index`, to be shown with its full result.
    pub(crate) fn new(index: usize) -> WitnessOperation {
        WitnessOperation { index, result_excerpt: None, summed_indices: Vec::new() }
    }

    /// Creates a witness operation for the read at `index`. Of the list that the read returned, the
    /// report shows only `items`.
    pub(crate) fn with_result_excerpt(index: usize, items: &[String]) -> WitnessOperation {
        WitnessOperation {
            result_excerpt: Some(format!("[{}]", items.join(","))),
            ..WitnessOperation::new(index)
        }
    }

    /// Creates one witness operation that shows the total of the counter additions at `indices`.
    /// Returns `None` if `indices` is empty.
    pub(super) fn from_counter_additions(mut indices: Vec<usize>) -> Option<WitnessOperation> {
        let last = indices.pop()?;
        Some(WitnessOperation { summed_indices: indices, ..WitnessOperation::new(last) })
    }
}

impl InvariantViolation {
    /// Returns the time at which the last operation of the proof completed. From then on the
    /// violation is certain.
    pub(crate) fn certain_at_ns(&self, history: &History) -> u64 {
        let completed_ns = |witness: &WitnessOperation| {
            let operation = &history.operations[witness.index];
            operation.returned_ns().unwrap_or(operation.invoked_ns)
        };
        self.witnesses.iter().map(completed_ns).max().unwrap_or_default()
    }
}

/// Formats the processes and times of operations for a violation's explanation.
pub(crate) struct OperationFormatter<'a> {
    history: &'a History,
    digits: usize,
}

impl<'a> OperationFormatter<'a> {
    /// Creates a formatter that prints times with just enough decimal places to tell apart the
    /// operations at `indices`.
    pub(crate) fn new(history: &'a History, indices: &[usize]) -> OperationFormatter<'a> {
        let operations = indices.iter().map(|&index| &history.operations[index]);
        let times_ns: Vec<u64> = operations
            .flat_map(|operation| [Some(operation.invoked_ns), operation.returned_ns()])
            .flatten()
            .collect();
        OperationFormatter { history, digits: digits_to_distinguish(&times_ns) }
    }

    /// Names the operation's process, such as `process 3`.
    pub(crate) fn format_process(&self, op_index: usize) -> String {
        format!("process {}", self.history.process_name(self.operation(op_index).process))
    }

    /// Formats the operation's invocation time, such as `1.203 s`.
    pub(super) fn format_invocation_time(&self, op_index: usize) -> String {
        self.history.format_time(self.operation(op_index).invoked_ns, self.digits)
    }

    /// Formats the operation's completion time, such as `1.207 s`.
    pub(crate) fn completed_at(&self, index: usize) -> String {
        let returned_ns = self.operation(index).returned_ns();
        returned_ns.map_or_else(
            || "an unknown time".to_owned(),
            |time_ns| self.history.format_time(time_ns, self.digits),
        )
    }

    /// Describes a read, such as `the read by process 3 (1.203 s to 1.207 s)`.
    pub(crate) fn describe_read(&self, index: usize) -> String {
        format!(
            "the read by {} ({} to {})",
            self.format_process(index),
            self.format_invocation_time(index),
            self.completed_at(index)
        )
    }

    fn operation(&self, index: usize) -> &'a Operation {
        &self.history.operations[index]
    }
}

/// Escapes and truncates a value for use in an explanation.
pub(super) fn display_value(value: &impl ToString) -> String {
    printable(&value.to_string(), VALUE_CHARS_MAX)
}

/// Formats a count with its noun, such as `1 element` or `3 elements`.
pub(super) fn pluralise(count: usize, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    }
}
