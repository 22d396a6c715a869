//! An index from each key and value to the transactions that wrote it.

use std::sync::atomic::{AtomicUsize, Ordering};

use rustc_hash::FxHashMap;

use super::data::{MicroOp, Outcome, TxnHistory, TxnKey, TxnValue};

/// Identifies one write: its transaction and its position among that transaction's writes to the
/// key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WriteRef {
    pub(super) transaction: u32,
    /// Two packed fields. Bit 0 is set if this is the transaction's last write to the key; the
    /// higher bits count its earlier writes to the key.
    packed_position: u32,
}

impl WriteRef {
    /// Returns the number of earlier writes to the key in the same transaction.
    pub(super) fn n_earlier_writes(self) -> u32 {
        self.packed_position >> 1
    }

    /// Returns whether this is the transaction's last write to the key.
    pub(super) fn is_last_write_to_key(self) -> bool {
        self.packed_position & 1 == 1
    }
}

/// The result of [`WriterIndex::find`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriterLookup {
    Unwritten,
    Unique(WriteRef),
    /// Several writes may have produced the value, so a read of it is ambiguous.
    Ambiguous,
}

/// All writes of a history, sorted by key and value.
pub(super) struct WriterIndex {
    /// The offset of each key's first write in `writes`.
    offsets: Vec<u32>,
    writes: Vec<(TxnValue, WriteRef)>,
    /// For each key, the position among its writes at which the last lookup ended.
    hints: Vec<AtomicUsize>,
}

impl WriterIndex {
    pub(super) fn new(history: &TxnHistory) -> WriterIndex {
        let mut offsets = vec![0_u32; history.n_keys() + 1];
        let written = |step| match step {
            MicroOp::Append(value) | MicroOp::Write(value) => Some(value),
            _ => None,
        };
        for packed in &history.micro_ops {
            if written(packed.op()).is_some() {
                offsets[packed.key().0 as usize + 1] += 1;
            }
        }
        for key in 0..history.n_keys() {
            offsets[key + 1] += offsets[key];
        }
        let placeholder = (TxnValue(0), WriteRef { transaction: 0, packed_position: 0 });
        let mut writes = vec![placeholder; offsets[history.n_keys()] as usize];
        let mut next = offsets.clone();
        // For each key, the index in `writes` of the latest write so far.
        let mut newest = vec![u32::MAX; history.n_keys()];
        for transaction in 0..history.len() as u32 {
            for packed in history.ops_of(transaction) {
                let Some(value) = written(packed.op()) else { continue };
                let key = packed.key().0 as usize;
                let before = writes.get_mut(newest[key] as usize);
                let nth = match before.filter(|(_, writer)| writer.transaction == transaction) {
                    Some((_, writer)) => {
                        writer.packed_position &= !1;
                        writer.n_earlier_writes() + 1
                    }
                    None => 0,
                };
                newest[key] = next[key];
                writes[next[key] as usize] =
                    (value, WriteRef { transaction, packed_position: nth << 1 | 1 });
                next[key] += 1;
            }
        }
        for key in 0..history.n_keys() {
            let writes = &mut writes[offsets[key] as usize..offsets[key + 1] as usize];
            writes.sort_by_key(|(value, _)| *value);
        }
        let hints = (0..history.n_keys()).map(|_| AtomicUsize::new(0)).collect();
        WriterIndex { offsets, writes, hints }
    }

    /// Returns the total number of writes.
    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    /// Looks up which transaction wrote `value` to `key`. Aborted transactions are ignored unless
    /// no other transaction wrote the value.
    pub(super) fn find(&self, history: &TxnHistory, key: TxnKey, value: TxnValue) -> WriterLookup {
        self.find_among_writes(history, self.indexes_of_writes(key, value))
    }

    /// Like [`find`](WriterIndex::find), for a caller that already has the
    /// [indexes](WriterIndex::indexes_of_writes) of the value's writes.
    pub(super) fn find_among_writes(
        &self,
        history: &TxnHistory,
        write_indexes: std::ops::Range<usize>,
    ) -> WriterLookup {
        let mut found = WriterLookup::Unwritten;
        let mut failed = None;
        for index in write_indexes {
            let writer = self.writes[index].1;
            let outcome = history.transactions[writer.transaction as usize].outcome;
            found = match found {
                _ if outcome == Outcome::Fail => {
                    failed.get_or_insert(writer);
                    found
                }
                WriterLookup::Unwritten => WriterLookup::Unique(writer),
                _ => WriterLookup::Ambiguous,
            };
        }
        match (found, failed) {
            (WriterLookup::Unwritten, Some(writer)) => WriterLookup::Unique(writer),
            _ => found,
        }
    }

    /// Returns the write at an index from [`WriterIndex::indexes_of_writes`].
    pub(super) fn write_at(&self, index: usize) -> WriteRef {
        self.writes[index].1
    }

    /// Returns the indexes of all writes of `value` to `key`.
    pub(super) fn indexes_of_writes(&self, key: TxnKey, value: TxnValue) -> std::ops::Range<usize> {
        let key = key.0 as usize;
        let first = self.offsets[key] as usize;
        let writes = &self.writes[first..self.offsets[key + 1] as usize];
        // Values are usually consecutive integers, or grow with time like the lookups.
        let guess = writes.first().and_then(|first| value.0.checked_sub(first.0.0));
        let hint = self.hints[key].load(Ordering::Relaxed);
        let mut guesses = (hint..hint + 4).chain(guess.map(|index| index as usize));
        let guessed = guesses.find(|index| writes.get(*index).is_some_and(|it| it.0 == value));
        let mut begin = guessed.unwrap_or_else(|| writes.partition_point(|write| write.0 < value));
        self.hints[key].store(begin, Ordering::Relaxed);
        while begin > 0 && writes[begin - 1].0 == value {
            begin -= 1;
        }
        let n_same = writes[begin..].iter().take_while(|write| write.0 == value).count();
        first + begin..first + begin + n_same
    }

    /// Returns every transaction that wrote the same value to the same key as one of `txns`,
    /// including those in `txns`.
    pub(super) fn txns_with_same_writes(&self, history: &TxnHistory, txns: &[u32]) -> Vec<u32> {
        let steps = txns.iter().flat_map(|&index| history.ops_of(index));
        let written = steps.filter_map(|packed| match packed.op() {
            MicroOp::Append(value) | MicroOp::Write(value) => Some((packed.key(), value)),
            _ => None,
        });
        let same = written.flat_map(|(key, value)| self.indexes_of_writes(key, value));
        same.map(|index| self.write_at(index).transaction).collect()
    }

    /// Returns the first element that occurs in `list` more often than it was appended to `key`.
    /// Elements that were never appended are ignored, because they may be part of the initial list.
    pub(super) fn first_duplicate(&self, key: TxnKey, list: &[TxnValue]) -> Option<TxnValue> {
        let mut counts: FxHashMap<TxnValue, usize> = FxHashMap::default();
        list.iter().copied().find(|&value| {
            let count = counts.entry(value).or_default();
            *count += 1;
            *count > 1 && (1..*count).contains(&self.indexes_of_writes(key, value).len())
        })
    }

    /// Returns the transaction that wrote `value` to `key`, if it is unique.
    pub(super) fn unique_writer(
        &self,
        history: &TxnHistory,
        key: TxnKey,
        value: TxnValue,
    ) -> Option<u32> {
        match self.find(history, key, value) {
            WriterLookup::Unique(writer) => Some(writer.transaction),
            WriterLookup::Unwritten | WriterLookup::Ambiguous => None,
        }
    }
}
