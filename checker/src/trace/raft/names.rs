//! Names as small numbers, so that events are small and equal names compare at once.

use crate::history::names;

/// A member's or a client's name, as its number in one set of traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NameId(u32);

/// Every name of a set of traces, stored once.
#[derive(Debug, Clone, Default)]
pub(super) struct Names(names::Names);

impl Names {
    /// The number of a name, a new one if it was never seen.
    pub(super) fn intern(&mut self, text: &str) -> NameId {
        let index = self.0.intern(text);
        NameId(u32::try_from(index).expect("a trace holds fewer names than 2^32 bytes"))
    }

    /// The name behind a number.
    pub(super) fn get(&self, id: NameId) -> &str {
        self.0.get(id.0 as usize).expect("the id comes from this table")
    }
}
