//! The operations of one key as far as its text goes.

use std::borrow::Cow;

use crate::history::History;
use crate::history::interval::{NEVER, interval};
use crate::history::operation::{Function, Operation, Outcome};
use crate::history::values::ValueId;

/// One operation. The text is as JSON has it between its quotes: each character is written by
/// itself, so texts begin and end alike exactly if what is written of them does.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deed<'a> {
    pub(super) place: u32,
    /// What was read, written or appended; `None` for null.
    pub(super) text: Option<&'a str>,
    pub(super) invoked_ns: i64,
    /// [`NEVER`] if it need not have happened.
    pub(super) returned_ns: i64,
}

impl Deed<'_> {
    /// How long the text is; null comes before the empty text.
    pub(super) fn length(&self) -> usize {
        self.text.map_or(0, |text| text.len() + 1)
    }

    pub(super) fn is_required(&self) -> bool {
        self.returned_ns != NEVER
    }
}

/// The operations of a key, each kind in the order of invocations.
#[derive(Debug, Default)]
pub(super) struct Deeds<'a> {
    pub(super) reads: Vec<Deed<'a>>,
    /// Writes, and compare-and-sets, which leave a text whatever they found. The first one stands
    /// for the null before all of them.
    pub(super) resets: Vec<Deed<'a>>,
    pub(super) appends: Vec<Deed<'a>>,
    /// Whether there are compare-and-sets: what they found is not looked at here.
    pub(super) has_cas: bool,
}

impl<'a> Deeds<'a> {
    /// `None` if some operation is not one of one text.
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
            // Null is no text to append.
            _ if value == ValueId::NULL && matches!(operation.f, Function::Other(_)) => {
                return None;
            }
            _ if value == ValueId::NULL => None,
            Cow::Borrowed(json) => Some(json.strip_prefix('"')?.strip_suffix('"')?),
            // No text is made of parts.
            Cow::Owned(_) => return None,
        };
        let (invoked_ns, returned_ns) = interval(history, operation);
        kind.push(Deed { place, text, invoked_ns, returned_ns });
        Some(())
    }
}

/// Whether `to` may come of `from` by appends alone.
pub(super) fn grows(from: Option<&str>, to: Option<&str>) -> bool {
    match (from, to) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(from), Some(to)) => to.starts_with(from),
    }
}
