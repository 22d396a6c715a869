//! A client operation: its invocation and completion packed into 64 bytes, one cache line.
//!
//! Names and values are stored as IDs into the tables of the owning [`History`](super::History).
//! Ten million operations then take 640 MB; owned strings would take several gigabytes and ten
//! million allocations.

use std::num::{NonZeroU16, NonZeroU32};

pub use super::mark::MISMATCH;
use super::values::ValueId;

/// The ID of a key. Keys are numbered in order of first appearance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(NonZeroU32);

impl KeyId {
    /// Returns the ID for this index into [`History::keys`](super::History::keys); `None` if it
    /// does not fit 32 bits.
    #[inline]
    pub fn new(index: usize) -> Option<KeyId> {
        u32::try_from(index).ok()?.checked_add(1).and_then(NonZeroU32::new).map(KeyId)
    }

    /// Returns the raw ID, which is never 0.
    pub(crate) fn raw(self) -> u32 {
        self.0.get()
    }

    /// Converts a raw ID back to a key ID; `None` for 0.
    pub(crate) fn from_raw(raw: u32) -> Option<KeyId> {
        NonZeroU32::new(raw).map(KeyId)
    }

    /// Returns the key's index in [`History::keys`](super::History::keys).
    #[inline]
    pub fn index(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// The two-byte ID of a node, function or error kind, numbered in order of first appearance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SmallNameId(NonZeroU16);

impl SmallNameId {
    /// Returns the ID for this index into a name table; `None` beyond 65,535 names.
    #[inline]
    pub fn new(index: usize) -> Option<SmallNameId> {
        u16::try_from(index).ok()?.checked_add(1).and_then(NonZeroU16::new).map(SmallNameId)
    }

    /// Returns the index of the name in its table.
    #[inline]
    pub fn index(self) -> usize {
        usize::from(self.0.get()) - 1
    }
}

/// The function of an operation. Register functions have their own variants; other names are
/// interned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OpFunction {
    /// `read`: the observed value is the result.
    Read,
    /// `write`: the argument is the value written.
    Write,
    /// `cas`: the argument is the pair `[expected, new]`, which
    /// [`ValueTable::pair`](super::values::ValueTable::pair) splits. A failure shows that the
    /// register held another value only if its error kind is [`MISMATCH`]. Any other failure shows
    /// only that the operation had no effect.
    Cas,
    /// Any other function, as an ID into [`History::functions`](super::History::functions).
    Other(SmallNameId),
}

/// The outcome of an operation: Jepsen's `ok`, `fail` or `info`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// `ok`: the operation took effect between its invocation and its completion.
    Ok,
    /// `fail`: the operation did not take effect and never will.
    Fail,
    /// `info`, or no completion ([`Operation::is_open`]): the operation may take effect at any time
    /// from its invocation on, or never.
    Unknown,
}

/// A client operation with its invocation and completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation {
    /// The logical process that issued the operation.
    pub process: u64,
    /// Time at which the request was passed to the socket, in nanoseconds on the history's clock.
    pub invoked_ns: u64,
    /// Completion time; [`NEVER_NS`] if the outcome is unknown.
    pub returned_ns: u64,
    /// The invocation's value; [`ValueId::NULL`] for a read.
    pub argument: ValueId,
    /// The value in the completion; see [`Operation::observed`].
    pub observed: ValueId,
    /// The operation's key; `None` for operations on the whole store.
    pub key: Option<KeyId>,
    /// Line of the invocation.
    pub invoke_line: u32,
    /// Line of the completion; 0 if there is none.
    pub complete_line: u32,
    /// The operation's function, such as read or write.
    pub f: OpFunction,
    /// The node to which the request was sent, if known.
    pub node: Option<SmallNameId>,
    /// Why the operation failed or is indeterminate, as an ID into
    /// [`History::error_kinds`](super::History::error_kinds).
    pub error_kind: Option<SmallNameId>,
    /// Whether the operation succeeded, failed or is indeterminate.
    pub outcome: Outcome,
}

/// Error kind given to a failed compare-and-set that reports no error. Such a failure says nothing
/// about the register's value, because the comparison may never have run.
pub const UNSPECIFIED_ERROR: &str = "unsaid";

/// Completion time of an operation whose outcome is unknown.
pub const NEVER_NS: u64 = u64::MAX;

impl Operation {
    /// Returns the time at which the response was read, in nanoseconds. Returns `None` if the
    /// outcome is unknown, since the operation then has no upper time bound.
    #[inline]
    pub fn returned_ns(&self) -> Option<u64> {
        (self.returned_ns != NEVER_NS).then_some(self.returned_ns)
    }

    /// Returns the value of an `ok` completion, or the `seen` field of a failure's error, as in
    /// `{"kind": "mismatch", "seen": 5}`.
    #[inline]
    pub fn observed(&self) -> Option<ValueId> {
        (self.observed != ValueId::NONE).then_some(self.observed)
    }

    /// Returns the line number of the invocation, starting at 1.
    #[inline]
    pub fn invoke_line(&self) -> u64 {
        u64::from(self.invoke_line)
    }

    /// Returns the line number of the completion, if there is one.
    #[inline]
    pub fn complete_line(&self) -> Option<u64> {
        (self.complete_line != 0).then_some(u64::from(self.complete_line))
    }

    /// Returns a copy of the operation with an unknown outcome.
    #[inline]
    pub fn with_unknown_outcome(self) -> Operation {
        Operation {
            outcome: Outcome::Unknown,
            returned_ns: NEVER_NS,
            observed: ValueId::NONE,
            ..self
        }
    }

    /// Returns whether the file has no completion for the operation. Its outcome is then unknown,
    /// as after an `info`.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.complete_line == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_is_one_cache_line() {
        assert_eq!(size_of::<Operation>(), 64);
    }

    #[test]
    fn ids_reject_indices_that_do_not_fit() {
        assert_eq!(SmallNameId::new(65_534).map(SmallNameId::index), Some(65_534));
        assert_eq!(SmallNameId::new(65_535), None);
        assert_eq!(KeyId::new(7).map(KeyId::index), Some(7));
        assert_eq!(KeyId::new(u32::MAX as usize), None);
    }
}
