//! Defines references to register operations and their real-time precedence.

use serde::{Deserialize, Serialize};

use crate::history::History;

/// An index into [`History::operations`], or the register's implicit initial write of null.
///
/// Ordered by index, with the initial write last. Serialised as the index, or null.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Option<u32>", into = "Option<u32>")]
pub struct RegisterOpRef(u32);

impl RegisterOpRef {
    /// The implicit write of null that precedes every operation.
    pub const INITIAL: RegisterOpRef = RegisterOpRef(u32::MAX);

    /// Refers to the operation at `index`. A file has fewer than 2^32 lines, so indices fit.
    #[inline]
    pub(super) fn new(index: u32) -> RegisterOpRef {
        RegisterOpRef(index)
    }

    /// Returns the index into [`History::operations`], or `None` for the initial write.
    #[inline]
    pub fn operation_index(self) -> Option<usize> {
        (self != RegisterOpRef::INITIAL).then_some(self.0 as usize)
    }
}

impl From<Option<u32>> for RegisterOpRef {
    fn from(index: Option<u32>) -> RegisterOpRef {
        index.map_or(RegisterOpRef::INITIAL, RegisterOpRef)
    }
}

impl From<RegisterOpRef> for Option<u32> {
    fn from(op_ref: RegisterOpRef) -> Option<u32> {
        (op_ref != RegisterOpRef::INITIAL).then_some(op_ref.0)
    }
}

/// The invocation and return times of a history's operations. The initial write is at minus
/// infinity, and an indeterminate operation returns at plus infinity.
///
/// `a` precedes `b` exactly if `returned_ns(a) < invoked_ns(b)`. If clocks may differ by E, returns
/// count as E later, so only operations more than E apart are ordered.
#[derive(Clone, Copy)]
pub(super) struct OperationTimes<'a> {
    history: &'a History,
    clock_error_ns: i64,
}

impl<'a> OperationTimes<'a> {
    /// A time after every event.
    pub(super) const NEVER: i64 = i64::MAX;
    /// A time before every event.
    const BEFORE_START: i64 = i64::MIN;

    pub(super) fn new(history: &'a History) -> OperationTimes<'a> {
        OperationTimes { history, clock_error_ns: clamp_finite(history.clock_error_ns()) }
    }

    pub(super) fn history(&self) -> &'a History {
        self.history
    }

    #[inline]
    pub(super) fn invoked_ns(&self, op_ref: RegisterOpRef) -> i64 {
        op_ref.operation_index().map_or(Self::BEFORE_START, |op_ref| {
            clamp_finite(self.history.operations[op_ref].invoked_ns)
        })
    }

    #[inline]
    pub(super) fn returned_ns(&self, op_ref: RegisterOpRef) -> i64 {
        let Some(op_ref) = op_ref.operation_index() else { return Self::BEFORE_START };
        match self.history.operations[op_ref].returned_ns() {
            Some(returned_ns) => {
                clamp_finite(clamp_finite(returned_ns).saturating_add(self.clock_error_ns) as u64)
            }
            None => Self::NEVER,
        }
    }

    /// Returns the operation's return time, or its invocation time if it never returned.
    pub(super) fn returned_or_invoked_ns(&self, op_ref: RegisterOpRef) -> i64 {
        match self.returned_ns(op_ref) {
            Self::NEVER => self.invoked_ns(op_ref),
            returned_ns => returned_ns,
        }
    }
}

/// Converts a time to `i64`, staying below `i64::MAX`, which means "never". The history reader
/// rejects times large enough to be clamped.
#[inline]
fn clamp_finite(time_ns: u64) -> i64 {
    i64::try_from(time_ns).unwrap_or(i64::MAX).min(i64::MAX - 1)
}
