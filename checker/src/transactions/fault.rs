//! Anomalies that show directly in a read or a list, without any search for dependency cycles.

use super::data::{Key, Value};
use super::level::Isolation;

/// An anomaly that needs no cycle search. Transactions are identified by their index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// A read observed a value that no transaction wrote. It is not an initial value either,
    /// because `other` observed something else; `other` is `reader` if no second one is needed.
    NeverWritten { reader: u32, other: u32, key: Key, value: Value },
    /// A list contained an element more often than it was appended.
    Doubled { reader: u32, key: Key, value: Value },
    /// Two reads of a list are incompatible with every order of the appends.
    Disagree { reader: u32, key: Key },
    /// The appends of two transactions are interleaved, or those of one are reordered.
    Mixed { reader: u32, key: Key, value: Value, one: u32, other: u32 },
    /// A read observed a write of an aborted transaction (G1a).
    Undone { reader: u32, writer: u32, key: Key, value: Value },
    /// A read observed a write that its transaction later overwrote (G1b).
    Intermediate { reader: u32, writer: u32, key: Key, value: Value },
    /// A read missed an earlier write of its own transaction.
    OwnMissed { reader: u32, key: Key },
    /// A read observed a later write of its own transaction.
    Future { reader: u32, key: Key, value: Value },
    /// Two transactions read the same version of a key, and both wrote the key.
    LostUpdate { key: Key, version: u32, one: u32, other: u32 },
}

/// Number of variants of `DirectAnomaly`.
const KINDS: usize = 9;

/// Maximum number of anomalies stored per kind; the rest are only counted.
const KEPT: usize = 3;

impl Fault {
    /// Returns the weakest isolation that forbids this anomaly.
    pub(super) fn refutes(&self) -> Isolation {
        match self {
            Fault::NeverWritten { .. }
            | Fault::Doubled { .. }
            | Fault::Disagree { .. }
            | Fault::Mixed { .. } => Isolation::ReadUncommitted,
            Fault::Undone { .. }
            | Fault::Intermediate { .. }
            | Fault::OwnMissed { .. }
            | Fault::Future { .. } => Isolation::ReadCommitted,
            Fault::LostUpdate { .. } => Isolation::SnapshotIsolation,
        }
    }

    /// Returns the key on which the anomaly occurred.
    pub(super) fn key(&self) -> Key {
        match self {
            Fault::NeverWritten { key, .. }
            | Fault::Doubled { key, .. }
            | Fault::Disagree { key, .. }
            | Fault::Mixed { key, .. }
            | Fault::Undone { key, .. }
            | Fault::Intermediate { key, .. }
            | Fault::OwnMissed { key, .. }
            | Fault::Future { key, .. }
            | Fault::LostUpdate { key, .. } => *key,
        }
    }

    fn kind(&self) -> usize {
        match self {
            Fault::NeverWritten { .. } => 0,
            Fault::Doubled { .. } => 1,
            Fault::Disagree { .. } => 2,
            Fault::Mixed { .. } => 3,
            Fault::Undone { .. } => 4,
            Fault::Intermediate { .. } => 5,
            Fault::OwnMissed { .. } => 6,
            Fault::Future { .. } => 7,
            Fault::LostUpdate { .. } => 8,
        }
    }
}

/// The direct anomalies of a history: a count and a few examples per kind.
#[derive(Debug, Clone, Default)]
pub(super) struct Faults {
    kept: [Vec<Fault>; KINDS],
    counts: [usize; KINDS],
}

impl Faults {
    pub(super) fn add(&mut self, fault: Fault) {
        let kind = fault.kind();
        self.counts[kind] += 1;
        if self.kept[kind].len() < KEPT {
            self.kept[kind].push(fault);
        }
    }

    /// Returns whether there is an aborted or intermediate read (G1a or G1b).
    pub(super) fn has_dirty_reads(&self) -> bool {
        let is_dirty =
            |fault: &Fault| matches!(fault, Fault::Undone { .. } | Fault::Intermediate { .. });
        self.kept.iter().flatten().any(is_dirty)
    }

    /// Returns the weakest isolation that any recorded anomaly violates.
    pub(super) fn weakest_refuted(&self) -> Option<Isolation> {
        self.kept.iter().flatten().map(Fault::refutes).min()
    }

    /// Returns the first example and the count of each kind whose weakest violated isolation is
    /// `isolation`.
    pub(super) fn refuting(&self, isolation: Isolation) -> impl Iterator<Item = (Fault, usize)> {
        self.kept
            .iter()
            .zip(self.counts)
            .filter_map(|(kept, count)| Some((*kept.first()?, count)))
            .filter(move |(fault, _)| fault.refutes() == isolation)
    }
}
