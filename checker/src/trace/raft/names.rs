//! Interns member and client names as integers, to keep events small and comparisons fast.

use crate::history::names;

/// An interned member or client name, valid within one set of traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NameId(u32);

/// String interner for the names in a set of Raft traces.
#[derive(Debug, Clone, Default)]
pub(super) struct RaftNameInterner(names::NameTable);

impl RaftNameInterner {
    /// Returns the id of `text`, allocating one on first use.
    pub(super) fn intern(&mut self, text: &str) -> NameId {
        let index = self.0.intern(text);
        NameId(u32::try_from(index).expect("a trace has fewer than 2^32 names"))
    }

    pub(super) fn resolve(&self, id: NameId) -> &str {
        self.0.get(id.0 as usize).expect("the id comes from this table")
    }
}
