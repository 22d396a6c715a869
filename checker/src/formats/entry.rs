//! Defines an invocation or completion as parsed from an ordered file, before the two are paired.

use super::edn::Form;
use crate::history::event::{EventType, Process};

/// The fields of one map of an EDN history, or of one line of a Jepsen log.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) line: u64,
    /// Byte column at which the entry starts, counted from 1.
    pub(super) column: usize,
    /// Number of entries that precede this one in the file.
    pub(super) place: u64,
    pub(super) index: Option<u64>,
    /// The timestamp, or `None` if the entry has none.
    pub(super) time_ns: Option<u64>,
    pub(super) kind: EventType,
    pub(super) process: Process,
    pub(super) f: Box<str>,
    /// The key, if the file gives it in a field of its own.
    pub(super) key: Option<Box<str>>,
    pub(super) value: Form,
    /// Whether the entry has a value field. An explicit nil counts as a value.
    pub(super) has_value: bool,
    pub(super) node: Option<Box<str>>,
    pub(super) error: Option<Form>,
    /// Every other field, as names and values.
    pub(super) extra: Vec<(String, Form)>,
}
