//! Defines the history: all client operations and cluster events of a run, on one clock.
//!
//! [`event`] is one line of the file, and [`read`] parses a whole file into the [`History`] that
//! the checkers take. [`mod@write`] writes the lines, `squall-import` imports other tools' files, and
//! [`binary`] stores the same history in a form that needs no parsing.
//!
//! Intervals are closed: an operation that completes at time t is concurrent with one invoked at t,
//! because many threads read one monotonic clock and two readings may be equal. Suppose client A
//! writes 1 and its reply is stamped 5. Client B's read, sent just before that reply arrived, is
//! also stamped 5 and returns the old value. With half-open intervals A would precede B, a false
//! positive. Invocations therefore sort before completions at equal times (Porcupine's `model.go`
//! gives the same example). One client's own operations keep their order; see `ties.rs`.
//!
//! No item of this crate is stable, except through the first page of `squall-checker`.
#![forbid(unsafe_code)]

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use squall_record::{
    checkpoints, crashes, driver_events, fault_remarks, mark, responses, rounds, steps,
};

use self::feeds::ChangeFeeds;
use self::mark::HistoryHeader;
pub use self::marks::{Marks, NonClientEvent};
use self::micro_operations::{SQL_FUNCTION, lists_statements};
use self::names::NameTable;
use self::operation::{OpFunction, Operation};
use self::time_mapping::TimeMapping;
use self::values::{ValueId, ValueTable};

pub mod annotations;
pub mod binary;
pub mod build;
pub mod by_key;
pub mod chunks;
pub mod edn;
pub mod error;
pub mod escape;
pub mod event;
pub mod extra_fields;
mod fast_line;
pub mod feeds;
pub mod final_reads;
pub mod interval;
pub mod line;
pub mod list_items;
mod marks;
pub mod micro_operations;
pub mod models;
pub mod names;
pub mod operation;
pub mod pairing;
pub mod parallel;
pub mod parts;
mod plain_json;
pub mod read;
pub mod register_effect;
pub mod scanner;
pub mod seconds;
pub mod sessions;
pub mod sorting;
pub mod testing;
#[cfg(test)]
mod tests;
pub mod tie_order;
pub mod ties;
pub mod time_mapping;
pub mod timeline;
pub mod value_map;
pub mod value_text;
pub mod values;
pub mod vocabulary;
pub mod write;

/// A complete history. Operations hold interned IDs, which the methods resolve to names and values.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The header line, if the file has one.
    pub header: Option<HistoryHeader>,
    /// The client operations, in the line order of their invocations.
    pub operations: Vec<Operation>,
    /// The events that are not client operations, such as nemesis actions, in file order.
    pub marks: Marks,
    /// The recorded change feeds.
    pub feeds: ChangeFeeds,
    /// Interned names of the keys that operations use.
    pub keys: NameTable,
    /// Names of functions other than read, write and cas.
    pub functions: NameTable,
    /// Interned names of the nodes that operations were sent to.
    pub nodes: NameTable,
    /// Interned error kinds of completions, such as `timeout`.
    pub error_kinds: NameTable,
    /// Interned values, other than small integers.
    pub values: ValueTable,
    /// Number of lines in the file, including a truncated last line.
    pub lines: u64,
    /// The file's last line, if it was cut off. That line is otherwise ignored.
    pub cut_line: Option<TruncatedLine>,
    /// Maps a process number to the process's original name. Used for files that name their
    /// processes instead of numbering them.
    pub process_names: BTreeMap<u64, Arc<str>>,
    /// Converts the operations' times back to the file's timestamps. They differ if the file has no
    /// timestamps or its events had to be reordered.
    pub moments: TimeMapping,
    /// Operations whose effect is unknown, because their line in the file can be interpreted in two
    /// ways.
    pub doubts: Vec<AmbiguousOperation>,
    /// The value that registers hold before the first write, as JSON text; `None` if that value is
    /// null. If it is set, operations store this value as null, so that checkers can always start
    /// from null.
    pub initial: Option<Arc<str>>,
    /// The line and the time of each completion with an unknown outcome, in order, if the file has them.
    pub unknown_completions: Vec<(u64, u64)>,
    /// The non-standard fields of the history's lines.
    pub extra_fields: Option<Arc<extra_fields::ExtraFields>>,
    /// Properties of the file that the reader noted, such as missing timestamps.
    pub annotations: Option<Arc<annotations::HistoryAnnotations>>,
}

/// An operation whose line in the history file can be interpreted in two ways, so that its effect
/// is unknown. The keys that it accesses are never reported as valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AmbiguousOperation {
    /// Index of the ambiguous operation in [`History::operations`].
    pub place: usize,
    /// Message that explains the ambiguity and gives the line number. It is in lower case and has
    /// no full stop.
    pub reason: String,
}

/// A last line whose JSON is incomplete, because the recording was cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TruncatedLine {
    /// Line number, counted from 1.
    pub line: u64,
    /// Number of bytes of the line that are present.
    pub bytes: usize,
}

impl History {
    /// Returns whether Squall recorded this history, as opposed to another tool. Other tools'
    /// histories are normalised when they are read, even if they have a header.
    pub fn is_recorded_by_squall(&self) -> bool {
        self.header.as_ref().is_some_and(HistoryHeader::is_recorded_by_squall)
    }

    /// Returns whether the history has SQL transactions. Another tool may also call a function
    /// `sql`, so the value must look like a list of statements.
    pub fn has_sql_transactions(&self) -> bool {
        let is_sql = |operation: &Operation| {
            let values = [Some(operation.argument), operation.observed()];
            self.function(operation) == SQL_FUNCTION
                && values.into_iter().flatten().any(|it| lists_statements(&self.value(it)))
        };
        self.functions.find(SQL_FUNCTION).is_some() && self.operations.iter().any(is_sql)
    }

    /// Returns the operation that `process` invoked on `line`.
    pub fn operation_on_line(&self, line: u64, process: u64) -> Option<&Operation> {
        let from = self.operations.partition_point(|it| it.invoke_line() < line);
        let is_it = |it: &&Operation| (it.invoke_line(), it.process) == (line, process);
        let mut on_line = self.operations[from..].iter().take_while(|it| it.invoke_line() == line);
        // A reader of records puts them in the order of their times.
        on_line.find(is_it).or_else(|| self.operations.iter().find(is_it))
    }

    /// Returns the key that `operation` acts on, if it has one.
    #[inline]
    pub fn key(&self, operation: &Operation) -> Option<&str> {
        operation.key.and_then(|key| self.keys.get(key.index()))
    }

    /// Returns the name of the operation's function, such as `read`.
    #[inline]
    pub fn function(&self, operation: &Operation) -> &str {
        match operation.f {
            OpFunction::Read => "read",
            OpFunction::Write => "write",
            OpFunction::Cas => "cas",
            OpFunction::Other(name) => self.functions.get(name.index()).unwrap_or_default(),
        }
    }

    /// Returns the node that `operation` was sent to, if known.
    pub fn node(&self, operation: &Operation) -> Option<&str> {
        operation.node.and_then(|node| self.nodes.get(node.index()))
    }

    /// Returns why `operation` failed or is indeterminate, such as `timeout`.
    #[inline]
    pub fn error_kind(&self, operation: &Operation) -> Option<&str> {
        operation.error_kind.and_then(|kind| self.error_kinds.get(kind.index()))
    }

    /// Returns the JSON text of an interned value.
    #[inline]
    pub fn value(&self, value: ValueId) -> Cow<'_, str> {
        self.values.text(value)
    }

    /// Formats a value for display, undoing the internal encoding of the initial value and of null.
    pub fn display_value(&self, value: ValueId) -> Cow<'_, str> {
        match self.value(value) {
            Cow::Borrowed(text) => self.display_json(text),
            Cow::Owned(text) => Cow::Owned(self.display_json(&text).into_owned()),
        }
    }

    /// Formats the JSON text of a value for display, undoing the internal encodings.
    pub fn display_json<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let text = decode_float_wrappers(text);
        match &self.initial {
            Some(initial) if text.contains("null") => {
                Cow::Owned(expand_initial_value_placeholders(&text, initial))
            }
            _ => text,
        }
    }

    /// Returns the largest possible difference between two simultaneous readings of the history's
    /// clock. It is 0 on a single machine.
    pub fn clock_error_ns(&self) -> u64 {
        self.header.as_ref().map_or(0, |header| header.clock.error_ns)
    }
}

/// Replaces each `{"float":"1.0"}` in `text` with `1.0`. Floats are stored in that wrapper to keep
/// them distinct from integers.
fn decode_float_wrappers(text: &str) -> Cow<'_, str> {
    const PREFIX: &str = "{\"float\":\"";
    if !text.contains(PREFIX) {
        return Cow::Borrowed(text);
    }
    let mut pieces = text.split(PREFIX);
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.split_once("\"}") {
            Some((number, rest)) if number.parse::<f64>().is_ok() => {
                plain.push_str(number);
                plain.push_str(rest);
            }
            _ => {
                plain.push_str(PREFIX);
                plain.push_str(piece);
            }
        }
    }
    Cow::Owned(plain)
}

/// Converts a value's JSON text from its internal form back to the original. Internally, the
/// register's initial value `initial` is stored as null, and a real null as `REAL_NULL`.
fn expand_initial_value_placeholders(json: &str, initial: &str) -> String {
    let pieces = json.split(value_text::REAL_NULL).map(|it| replace_nulls(it, initial));
    pieces.collect::<Vec<_>>().join("null")
}

/// Replaces each null in `json` with `replacement`, except inside strings.
pub fn replace_nulls<'a>(json: &'a str, replacement: &str) -> Cow<'a, str> {
    if !json.contains("null") {
        return Cow::Borrowed(json);
    }
    let (mut replaced, mut copied) = (String::new(), 0);
    let (mut in_string, mut is_escaped) = (false, false);
    for (index, byte) in json.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            b'n' if !in_string && json[index..].starts_with("null") => {
                replaced.extend([&json[copied..index], replacement]);
                copied = index + "null".len();
            }
            _ => {}
        }
    }
    Cow::Owned(replaced + &json[copied..])
}

#[cfg(test)]
mod value_display_tests {
    use super::History;

    #[test]
    fn whole_floats_are_displayed_as_in_the_file() {
        let shown = |text| History::default().display_json(text).into_owned();
        assert_eq!(shown(r#"[{"float":"1.0"},1,{"float":"-2.0"}]"#), "[1.0,1,-2.0]");
        for other in [r#"{"float":"x"}"#, r#"{"float":1}"#, r#""a""#] {
            assert_eq!(shown(other), other);
        }
    }
}
