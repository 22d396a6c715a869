//! Defines an invocation or completion as parsed from an ordered file, before the two are paired.

use squall_history::event::{EventProcess, EventType};

use super::edn::EdnForm;

/// The fields of one map of an EDN history, or of one line of a Jepsen log.
#[derive(Debug, Clone)]
pub(crate) struct JepsenEntry {
    pub(crate) line: u64,
    /// Byte column at which the entry starts, counted from 1.
    pub(crate) column: usize,
    /// Number of entries that precede this one in the file.
    pub(crate) ordinal: u64,
    pub(crate) index: Option<u64>,
    /// The timestamp, or `None` if the entry has none.
    pub(crate) time_ns: Option<u64>,
    pub(crate) kind: EventType,
    pub(crate) process: EventProcess,
    pub(crate) f: Box<str>,
    /// The key, if the file gives it in a field of its own.
    pub(crate) key: Option<Box<str>>,
    pub(crate) value: EdnForm,
    /// Whether the entry has a value field. An explicit nil counts as a value.
    pub(crate) has_value: bool,
    pub(crate) node: Option<Box<str>>,
    pub(crate) error: Option<EdnForm>,
    /// Every other field, as names and values.
    pub(crate) extra: Vec<(String, EdnForm)>,
}
