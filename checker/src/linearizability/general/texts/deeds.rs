//! Extracts one key's reads, writes and appends, each with its text and real-time interval.

use std::borrow::Cow;

use crate::history::History;
use crate::history::interval::{NEVER, interval};
use crate::history::operation::{Function, Operation, Outcome};
use crate::history::values::ValueId;

/// A read, write or append of a string. The text stays JSON-escaped; each character is escaped
/// independently, so prefixes and suffixes are preserved.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deed<'a> {
    pub(super) place: u32,
    /// The text read, written or appended, or `None` for null.
    pub(super) text: Option<&'a str>,
    pub(super) invoked_ns: i64,
    /// [`NEVER`] if the operation need not have taken effect.
    pub(super) returned_ns: i64,
}

impl Deed<'_> {
    /// Returns the text's length plus one, or 0 for null, so that null sorts before the empty text.
    pub(super) fn length(&self) -> usize {
        self.text.map_or(0, |text| text.len() + 1)
    }

    pub(super) fn is_required(&self) -> bool {
        self.returned_ns != NEVER
    }
}

/// The string operations of one key, each list in invocation order.
#[derive(Debug, Default)]
pub(super) struct Deeds<'a> {
    pub(super) reads: Vec<Deed<'a>>,
    /// Writes and compare-and-sets, which replace the whole text. The first entry is the initial
    /// null.
    pub(super) resets: Vec<Deed<'a>>,
    pub(super) appends: Vec<Deed<'a>>,
    /// Whether the key has compare-and-sets, whose expected values this algorithm ignores.
    pub(super) has_cas: bool,
}

impl<'a> Deeds<'a> {
    /// Collects the operations at `indices`. Returns `None` unless all are string operations on one
    /// key.
    pub(super) fn of(history: &'a History, places: &[u32]) -> Option<Deeds<'a>> {
        let mut deeds = Deeds::default();
        deeds.resets.push(Deed {
            place: u32::MAX,
            text: None,
            invoked_ns: i64::MIN,
            returned_ns: i64::MIN,
        });
        let key = history.operations.get(*places.first()? as usize)?.key;
        for &place in places {
            let operation =
                history.operations.get(place as usize).filter(|operation| operation.key == key)?;
            deeds.take(history, place, operation)?;
        }
        for kind in [&mut deeds.reads, &mut deeds.resets, &mut deeds.appends] {
            kind.sort_by_key(|deed| (deed.invoked_ns, deed.place));
        }
        Some(deeds)
    }

    fn take(&mut self, history: &'a History, place: u32, operation: &Operation) -> Option<()> {
        self.has_cas |= operation.f == Function::Cas;
        let (kind, value) = match (operation.f, operation.outcome) {
            (Function::Read, Outcome::Ok) => {
                (&mut self.reads, operation.observed().unwrap_or(ValueId::NULL))
            }
            (Function::Read, _) | (Function::Write | Function::Cas, Outcome::Fail) => {
                return Some(());
            }
            (Function::Write, _) => (&mut self.resets, operation.argument),
            (Function::Cas, _) => (&mut self.resets, history.values.pair(operation.argument)?.1),
            (Function::Other(_), _) if history.function(operation) != "append" => return None,
            (Function::Other(_), Outcome::Fail) => return Some(()),
            (Function::Other(_), _) => (&mut self.appends, operation.argument),
        };
        let text = match history.value(value) {
            // Null cannot be appended.
            _ if value == ValueId::NULL && matches!(operation.f, Function::Other(_)) => {
                return None;
            }
            _ if value == ValueId::NULL => None,
            Cow::Borrowed(json) => Some(json.strip_prefix('"')?.strip_suffix('"')?),
            // A string is always borrowed from the history, so this is another kind of value.
            Cow::Owned(_) => return None,
        };
        let (invoked_ns, returned_ns) = interval(history, operation);
        kind.push(Deed { place, text, invoked_ns, returned_ns });
        Some(())
    }
}

/// Returns whether appends alone can turn `from` into `to`.
pub(super) fn grows(from: Option<&str>, to: Option<&str>) -> bool {
    match (from, to) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(from), Some(to)) => to.starts_with(from),
    }
}
