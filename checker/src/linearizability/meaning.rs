//! Interprets each operation of a history as an observation or update of a register.

use super::time::{Place, Times};
use crate::history::History;
use crate::history::operation::{Function, Operation, Outcome};
use crate::history::values::ValueId;
use crate::parallel;

/// Number of operations whose effects one parallel task computes.
const CHUNK: usize = 1 << 15;

/// A history with the register effect of each operation.
///
/// A compare-and-set's effect needs random accesses to the value table, several times per
/// operation: half a second per million. If there are any, all effects are therefore computed once,
/// in parallel. Otherwise they are read from the operations on demand and take no memory.
pub(super) struct Facts<'a> {
    history: &'a History,
    times: Times<'a>,
    /// Precomputed effects in chunks. Empty if the history has no compare-and-set.
    meanings: Vec<Vec<Meaning>>,
}

impl<'a> Facts<'a> {
    pub(super) fn of(history: &'a History, threads: usize) -> Facts<'a> {
        let is_cas = |operation: &Operation| operation.f == Function::Cas;
        let chunks: Vec<&[Operation]> = if history.operations.iter().any(is_cas) {
            history.operations.chunks(CHUNK).collect()
        } else {
            Vec::new()
        };
        let meanings = |chunk: &&[Operation]| {
            chunk.iter().map(|operation| Meaning::of(history, operation)).collect()
        };
        Facts {
            history,
            times: Times::of(history),
            meanings: parallel::map(&chunks, threads, |_| 0, meanings),
        }
    }

    pub(super) fn history(&self) -> &'a History {
        self.history
    }

    pub(super) fn times(&self) -> &Times<'a> {
        &self.times
    }

    /// Returns whether any operation is a compare-and-set.
    pub(super) fn has_cas(&self) -> bool {
        !self.meanings.is_empty()
    }

    /// Returns the effect of the operation at `index` in the history.
    #[inline]
    pub(super) fn meaning(&self, place: u32) -> Meaning {
        let place = place as usize;
        match self.meanings.get(place / CHUNK) {
            Some(chunk) => chunk[place % CHUNK],
            None => Meaning::of(self.history, &self.history.operations[place]),
        }
    }

    /// Like [`RegisterHistory::effect`], but also accepts the initial write.
    pub(super) fn meaning_at(&self, place: Place) -> Meaning {
        place.operation().map_or(Meaning::Wrote(ValueId::NULL), |place| self.meaning(place as u32))
    }
}

/// The observation or update that an operation makes at its linearization point. An indeterminate
/// operation may or may not make it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// The operation did not take effect, or its result is unknown.
    Nothing,
    /// The register held this value: a read, or a failed compare-and-set that reports the actual
    /// value.
    Saw(ValueId),
    /// The register did not hold this value: a failed compare-and-set that reports no value.
    SawOther(ValueId),
    /// The register was set to this value.
    Wrote(ValueId),
    /// The register held the first value and was set to the second.
    Replaced(ValueId, ValueId),
    /// Registers do not support this operation.
    Foreign,
}

/// Error kind of a compare-and-set that ran and found a different value. A failure without an error
/// means the same, as in Porcupine's etcd model. Any other kind, such as a refused connection,
/// means that no comparison took place.
const MISMATCH: &str = "mismatch";

impl Meaning {
    #[inline]
    pub(crate) fn of(history: &History, operation: &Operation) -> Meaning {
        match (operation.f, operation.outcome) {
            (Function::Read, Outcome::Ok) => {
                Meaning::Saw(operation.observed().unwrap_or(ValueId::NULL))
            }
            (Function::Read, _) | (Function::Write, Outcome::Fail) => Meaning::Nothing,
            (Function::Write, _) => Meaning::Wrote(operation.argument),
            (Function::Cas, outcome) => match (history.values.pair(operation.argument), outcome) {
                (None, Outcome::Fail) => {
                    operation.observed().map_or(Meaning::Nothing, Meaning::Saw)
                }
                (None, _) => Meaning::Foreign,
                (Some((expected, _)), Outcome::Fail) => {
                    Meaning::of_failed_cas(history, operation, expected)
                }
                (Some((expected, new)), _) => Meaning::Replaced(expected, new),
            },
            (Function::Other(_), _) => Meaning::Foreign,
        }
    }

    pub(super) fn at(history: &History, place: Place) -> Meaning {
        match place.operation() {
            Some(place) => Meaning::of(history, &history.operations[place]),
            None => Meaning::Wrote(ValueId::NULL),
        }
    }

    fn of_failed_cas(history: &History, operation: &Operation, expected: ValueId) -> Meaning {
        match (operation.observed(), history.error_kind(operation)) {
            (Some(seen), _) => Meaning::Saw(seen),
            (None, None | Some(MISMATCH)) => Meaning::SawOther(expected),
            (None, Some(_)) => Meaning::Nothing,
        }
    }

    /// Returns the value written, or `None` if the register is unchanged.
    pub(crate) fn written(self) -> Option<ValueId> {
        match self {
            Meaning::Wrote(value) | Meaning::Replaced(_, value) => Some(value),
            _ => None,
        }
    }

    /// Returns the value that the operation found in the register, if known.
    pub(crate) fn found(self) -> Option<ValueId> {
        match self {
            Meaning::Saw(value) | Meaning::Replaced(value, _) => Some(value),
            _ => None,
        }
    }
}
