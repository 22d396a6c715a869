//! Anomalies that show directly in a read or a list, without any search for dependency cycles.

use super::data::{TxnKey, TxnValue};
use super::level::Isolation;

/// An anomaly that needs no cycle search. Transactions are identified by their index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DirectAnomaly {
    /// Transaction `reader` observed a value that no transaction wrote.
    ///
    /// Such a value could be the key's initial value, but transaction `other` rules that out by
    /// observing a different one. If no second read is needed as evidence, `other` equals `reader`.
    GarbageRead { reader: u32, other: u32, key: TxnKey, value: TxnValue },
    /// A list contained an element more often than it was appended.
    DuplicateElement { reader: u32, key: TxnKey, value: TxnValue },
    /// Two reads of a list are incompatible with every order of the appends.
    IncompatibleOrder { reader: u32, key: TxnKey },
    /// The appends of two transactions are interleaved, or those of one are reordered.
    InterleavedAppends { reader: u32, key: TxnKey, value: TxnValue, one: u32, other: u32 },
    /// A read observed a write of an aborted transaction (G1a).
    AbortedRead { reader: u32, writer: u32, key: TxnKey, value: TxnValue },
    /// A read observed a write that its transaction later overwrote (G1b).
    IntermediateRead { reader: u32, writer: u32, key: TxnKey, value: TxnValue },
    /// A read missed an earlier write of its own transaction.
    MissedOwnWrite { reader: u32, key: TxnKey },
    /// A read observed a later write of its own transaction.
    FutureRead { reader: u32, key: TxnKey, value: TxnValue },
    /// Two transactions read the same version of a key, and both wrote the key.
    LostUpdate { key: TxnKey, version: u32, one: u32, other: u32 },
}

/// Number of variants of `DirectAnomaly`.
const N_KINDS: usize = 9;

/// Maximum number of anomalies stored per kind; the rest are only counted.
const EXAMPLES_MAX: usize = 3;

impl DirectAnomaly {
    /// Returns the weakest isolation that forbids this anomaly.
    pub(super) fn weakest_violated_level(&self) -> Isolation {
        match self {
            DirectAnomaly::GarbageRead { .. }
            | DirectAnomaly::DuplicateElement { .. }
            | DirectAnomaly::IncompatibleOrder { .. }
            | DirectAnomaly::InterleavedAppends { .. } => Isolation::ReadUncommitted,
            DirectAnomaly::AbortedRead { .. }
            | DirectAnomaly::IntermediateRead { .. }
            | DirectAnomaly::MissedOwnWrite { .. }
            | DirectAnomaly::FutureRead { .. } => Isolation::ReadCommitted,
            DirectAnomaly::LostUpdate { .. } => Isolation::SnapshotIsolation,
        }
    }

    /// Returns the key on which the anomaly occurred.
    pub(super) fn key(&self) -> TxnKey {
        match self {
            DirectAnomaly::GarbageRead { key, .. }
            | DirectAnomaly::DuplicateElement { key, .. }
            | DirectAnomaly::IncompatibleOrder { key, .. }
            | DirectAnomaly::InterleavedAppends { key, .. }
            | DirectAnomaly::AbortedRead { key, .. }
            | DirectAnomaly::IntermediateRead { key, .. }
            | DirectAnomaly::MissedOwnWrite { key, .. }
            | DirectAnomaly::FutureRead { key, .. }
            | DirectAnomaly::LostUpdate { key, .. } => *key,
        }
    }

    fn kind_index(&self) -> usize {
        match self {
            DirectAnomaly::GarbageRead { .. } => 0,
            DirectAnomaly::DuplicateElement { .. } => 1,
            DirectAnomaly::IncompatibleOrder { .. } => 2,
            DirectAnomaly::InterleavedAppends { .. } => 3,
            DirectAnomaly::AbortedRead { .. } => 4,
            DirectAnomaly::IntermediateRead { .. } => 5,
            DirectAnomaly::MissedOwnWrite { .. } => 6,
            DirectAnomaly::FutureRead { .. } => 7,
            DirectAnomaly::LostUpdate { .. } => 8,
        }
    }
}

/// The anomalies of a history that are found without a cycle search, such as aborted reads. For
/// each kind it stores a count and a few examples.
#[derive(Debug, Clone, Default)]
pub(super) struct DirectAnomalies {
    examples: [Vec<DirectAnomaly>; N_KINDS],
    counts: [usize; N_KINDS],
}

impl DirectAnomalies {
    pub(super) fn add(&mut self, anomaly: DirectAnomaly) {
        let kind = anomaly.kind_index();
        self.counts[kind] += 1;
        if self.examples[kind].len() < EXAMPLES_MAX {
            self.examples[kind].push(anomaly);
        }
    }

    /// Returns whether there is an aborted or intermediate read (G1a or G1b).
    pub(super) fn has_dirty_reads(&self) -> bool {
        let is_dirty = |anomaly: &DirectAnomaly| {
            matches!(
                anomaly,
                DirectAnomaly::AbortedRead { .. } | DirectAnomaly::IntermediateRead { .. }
            )
        };
        self.examples.iter().flatten().any(is_dirty)
    }

    /// Returns the weakest isolation that any recorded anomaly violates.
    pub(super) fn weakest_violated_level(&self) -> Option<Isolation> {
        self.examples.iter().flatten().map(DirectAnomaly::weakest_violated_level).min()
    }

    /// Returns an `(example, count)` pair for each kind of anomaly whose weakest violated level is
    /// exactly `isolation`.
    pub(super) fn examples_violating(
        &self,
        isolation: Isolation,
    ) -> impl Iterator<Item = (DirectAnomaly, usize)> {
        self.examples
            .iter()
            .zip(self.counts)
            .filter_map(|(examples, count)| Some((*examples.first()?, count)))
            .filter(move |(anomaly, _)| anomaly.weakest_violated_level() == isolation)
    }
}
