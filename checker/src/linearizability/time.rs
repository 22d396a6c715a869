//! Defines references to register operations and their real-time precedence.

use serde::{Deserialize, Serialize};

use crate::history::History;

/// An index into [`History::operations`], or the register's implicit initial write of null.
///
/// Ordered by index, with the initial write last. Serialised as the index, or null.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Option<u32>", into = "Option<u32>")]
pub struct Place(u32);

impl Place {
    /// The implicit write of null that precedes every operation.
    pub const INITIAL: Place = Place(u32::MAX);

    /// Refers to the operation at `index`. A file has fewer than 2^32 lines, so indices fit.
    #[inline]
    pub(super) fn of(place: u32) -> Place {
        Place(place)
    }

    /// Returns the index into [`History::operations`], or `None` for the initial write.
    #[inline]
    pub fn operation(self) -> Option<usize> {
        (self != Place::INITIAL).then_some(self.0 as usize)
    }
}

impl From<Option<u32>> for Place {
    fn from(place: Option<u32>) -> Place {
        place.map_or(Place::INITIAL, Place)
    }
}

impl From<Place> for Option<u32> {
    fn from(place: Place) -> Option<u32> {
        (place != Place::INITIAL).then_some(place.0)
    }
}

/// The invocation and return times of a history's operations. The initial write is at minus
/// infinity, and an indeterminate operation returns at plus infinity.
///
/// `a` precedes `b` exactly if `returned_ns(a) < invoked_ns(b)`. If clocks may differ by E, returns
/// count as E later, so only operations more than E apart are ordered.
#[derive(Clone, Copy)]
pub(super) struct Times<'a> {
    history: &'a History,
    clock_error_ns: i64,
}

impl<'a> Times<'a> {
    /// A time after every event.
    pub(super) const NEVER: i64 = i64::MAX;
    /// A time before every event.
    const ALWAYS: i64 = i64::MIN;

    pub(super) fn of(history: &'a History) -> Times<'a> {
        Times { history, clock_error_ns: finite(history.clock_error_ns()) }
    }

    pub(super) fn history(&self) -> &'a History {
        self.history
    }

    #[inline]
    pub(super) fn invoked_ns(&self, place: Place) -> i64 {
        place
            .operation()
            .map_or(Self::ALWAYS, |place| finite(self.history.operations[place].invoked_ns))
    }

    #[inline]
    pub(super) fn returned_ns(&self, place: Place) -> i64 {
        let Some(place) = place.operation() else { return Self::ALWAYS };
        match self.history.operations[place].returned_ns() {
            Some(returned_ns) => {
                finite(finite(returned_ns).saturating_add(self.clock_error_ns) as u64)
            }
            None => Self::NEVER,
        }
    }

    /// Returns the operation's return time, or its invocation time if it never returned.
    pub(super) fn seen_ns(&self, place: Place) -> i64 {
        match self.returned_ns(place) {
            Self::NEVER => self.invoked_ns(place),
            returned_ns => returned_ns,
        }
    }
}

/// Clamps a time to lie strictly between the two infinities. The history reader rejects times that
/// would be clamped.
#[inline]
fn finite(time_ns: u64) -> i64 {
    i64::try_from(time_ns).unwrap_or(i64::MAX).min(i64::MAX - 1)
}
