//! Extracts one key's reads, writes and appends, each with its text and real-time interval.

use std::borrow::Cow;

use crate::history::History;
use crate::history::interval::{NEVER, interval};
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::values::ValueId;

/// A read, write or append of a string. The string is kept JSON-escaped, which is safe because
/// escaping works per character and so preserves prefixes and suffixes.
#[derive(Debug, Clone, Copy)]
pub(super) struct TextOp<'a> {
    pub(super) index: u32,
    /// The text read, written or appended, or `None` for null.
    pub(super) text: Option<&'a str>,
    pub(super) invoked_ns: i64,
    /// The operation's return time, or [`NEVER`] if it is indeterminate.
    pub(super) returned_ns: i64,
}

impl TextOp<'_> {
    /// Returns a key for sorting by length: 0 for null, otherwise the string's length plus one.
    /// Null thus sorts before the empty string.
    pub(super) fn length_sort_key(&self) -> usize {
        self.text.map_or(0, |text| text.len() + 1)
    }

    pub(super) fn has_returned(&self) -> bool {
        self.returned_ns != NEVER
    }
}

/// The string operations of one key, each list in invocation order.
#[derive(Debug, Default)]
pub(super) struct StringKeyOps<'a> {
    pub(super) reads: Vec<TextOp<'a>>,
    /// Writes and compare-and-sets, which replace the whole text. The first entry is the initial
    /// null.
    pub(super) resets: Vec<TextOp<'a>>,
    pub(super) appends: Vec<TextOp<'a>>,
    /// Whether any operation is a compare-and-set. These are treated as writes, and their expected
    /// values are ignored.
    pub(super) has_cas: bool,
}

impl<'a> StringKeyOps<'a> {
    /// Collects the operations at `indices`. Returns `None` unless all are string operations on one
    /// key.
    pub(super) fn new(history: &'a History, indices: &[u32]) -> Option<StringKeyOps<'a>> {
        let mut ops = StringKeyOps::default();
        ops.resets.push(TextOp {
            index: u32::MAX,
            text: None,
            invoked_ns: i64::MIN,
            returned_ns: i64::MIN,
        });
        let key = history.operations.get(*indices.first()? as usize)?.key;
        for &index in indices {
            let operation =
                history.operations.get(index as usize).filter(|operation| operation.key == key)?;
            ops.push_operation(history, index, operation)?;
        }
        for kind in [&mut ops.reads, &mut ops.resets, &mut ops.appends] {
            kind.sort_by_key(|op| (op.invoked_ns, op.index));
        }
        Some(ops)
    }

    fn push_operation(
        &mut self,
        history: &'a History,
        index: u32,
        operation: &Operation,
    ) -> Option<()> {
        self.has_cas |= operation.f == OpFunction::Cas;
        let (kind, value) = match (operation.f, operation.outcome) {
            (OpFunction::Read, Outcome::Ok) => {
                (&mut self.reads, operation.observed().unwrap_or(ValueId::NULL))
            }
            (OpFunction::Read, _) | (OpFunction::Write | OpFunction::Cas, Outcome::Fail) => {
                return Some(());
            }
            (OpFunction::Write, _) => (&mut self.resets, operation.argument),
            (OpFunction::Cas, _) => (&mut self.resets, history.values.pair(operation.argument)?.1),
            (OpFunction::Other(_), _) if history.function(operation) != "append" => return None,
            (OpFunction::Other(_), Outcome::Fail) => return Some(()),
            (OpFunction::Other(_), _) => (&mut self.appends, operation.argument),
        };
        let text = match history.value(value) {
            // Null cannot be appended.
            _ if value == ValueId::NULL && matches!(operation.f, OpFunction::Other(_)) => {
                return None;
            }
            _ if value == ValueId::NULL => None,
            Cow::Borrowed(json) => Some(json.strip_prefix('"')?.strip_suffix('"')?),
            // A string is always borrowed from the history, so this is another kind of value.
            Cow::Owned(_) => return None,
        };
        let (invoked_ns, returned_ns) = interval(history, operation);
        kind.push(TextOp { index, text, invoked_ns, returned_ns });
        Some(())
    }
}

/// Returns whether appends alone can turn `from` into `to`.
pub(super) fn is_reachable_by_appends(from: Option<&str>, to: Option<&str>) -> bool {
    match (from, to) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(from), Some(to)) => to.starts_with(from),
    }
}
