//! Defines an invocation or completion as parsed from an ordered file, before the two are paired.

use super::edn::EdnForm;
use crate::history::event::{EventProcess, EventType};

/// The fields of one map of an EDN history, or of one line of a Jepsen log.
#[derive(Debug, Clone)]
pub(super) struct JepsenEntry {
    pub(super) line: u64,
    /// Byte column at which the entry starts, counted from 1.
    pub(super) column: usize,
    /// Number of entries that precede this one in the file.
    pub(super) ordinal: u64,
    pub(super) index: Option<u64>,
    /// The timestamp, or `None` if the entry has none.
    pub(super) time_ns: Option<u64>,
    pub(super) kind: EventType,
    pub(super) process: EventProcess,
    pub(super) f: Box<str>,
    /// The key, if the file gives it in a field of its own.
    pub(super) key: Option<Box<str>>,
    pub(super) value: EdnForm,
    /// Whether the entry has a value field. An explicit nil counts as a value.
    pub(super) has_value: bool,
    pub(super) node: Option<Box<str>>,
    pub(super) error: Option<EdnForm>,
    /// Every other field, as names and values.
    pub(super) extra: Vec<(String, EdnForm)>,
}
