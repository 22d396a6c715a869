//! Infers what a history establishes for certain: which transactions committed, which write each
//! read observed, and the known part of each key's version order.
//!
//! Lists and registers are treated alike from here on. A *version* of a key is the state that one
//! transaction left in it. List reads reveal the version order; versions that no read observed come
//! later, in any order. A register read shows only one version, so a register's order is unknown
//! unless every writer read the preceding version.

use rustc_hash::FxHashMap;

use super::anomaly::{DirectAnomalies, DirectAnomaly};
use super::data::{MicroOp, Outcome, PackedMicroOp, TxnHistory, TxnKey, TxnValue};
use super::elements::{ListElementWriter, ListElements};
use super::precedence::TxnPrecedence;
use super::writers::{WriterIndex, WriterLookup};

/// The version id of a key's state before any write.
pub(super) const INITIAL: u32 = u32::MAX;

/// The rank of a version whose position in the version order is unknown.
pub(super) const UNORDERED: u32 = u32::MAX;

/// One version of a key: the value that a transaction left in it after its last write to that key.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeyVersion {
    pub(super) transaction: u32,
    pub(super) key: TxnKey,
    /// Position in the key's version order, or [`UNORDERED`].
    pub(super) rank: u32,
}

/// A read of a version that the reading transaction did not write itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExternalRead {
    pub(super) key: TxnKey,
    pub(super) version: u32,
}

/// The version order of one key, as a range of `TxnFacts::order`. The first `n_ordered` versions
/// have a known position; the order of the rest is unknown.
#[derive(Debug, Clone, Copy)]
pub(super) struct VersionOrder {
    pub(super) begin: u32,
    pub(super) end: u32,
    pub(super) n_ordered: u32,
    /// Whether the order was inferred from read-modify-write transactions: a transaction that read
    /// `v1` and wrote `v2` puts `v1` before `v2`. This is unsound for isolation levels that allow
    /// reading from a later transaction.
    pub(super) is_inferred: bool,
    pub(super) is_list: bool,
}

/// A read of a value that no transaction wrote, which may be the key's initial value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReadOfUnwrittenValue {
    pub(super) reader: u32,
    pub(super) key: TxnKey,
    pub(super) value: TxnValue,
}

/// Error: two transactions wrote the same value to a key, so a read of it could have observed
/// either.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DuplicateWrite {
    pub(super) key: TxnKey,
    pub(super) value: TxnValue,
}

/// Facts inferred from a history that hold at every isolation level: which transactions committed,
/// which version each read observed, and each key's version order.
pub(super) struct TxnFacts<'a> {
    pub(super) history: &'a TxnHistory,
    /// Whether each transaction committed: it succeeded, or its outcome is unknown and one of its
    /// writes was observed. Other indeterminate transactions are treated as aborted.
    pub(super) committed: Vec<bool>,
    pub(super) versions: Vec<KeyVersion>,
    first_version: Vec<u32>,
    pub(super) reads: Vec<ExternalRead>,
    pub(super) first_read: Vec<u32>,
    pub(super) keys: Vec<VersionOrder>,
    pub(super) order: Vec<u32>,
    /// For each version, the next version of its key, if a transaction read the one and then wrote
    /// the other. Otherwise [`INITIAL`].
    pub(super) successors: Vec<u32>,
    pub(super) times: TxnPrecedence,
    pub(super) anomalies: DirectAnomalies,
    pub(super) initial_value_read: Option<ReadOfUnwrittenValue>,
    /// Maps a list key to a transaction whose read lacks some of the list's presumed initial
    /// elements. Such a read contradicts the presumption that the list started with them.
    pub(super) reads_missing_initial_elements: FxHashMap<TxnKey, u32>,
    /// Callback that returns `true` to cancel the check. Isolation levels that are not yet decided
    /// are then reported as unknown.
    pub(super) stop: Option<&'a (dyn Fn() -> bool + Sync)>,
}

/// A read of `key` by `transaction`, and what that transaction had already written to the key.
#[derive(Clone, Copy)]
struct ReadWithOwnWrites {
    transaction: u32,
    key: TxnKey,
    own: TxnWritesToKey,
}

/// The number of writes that one transaction has made to one key so far, and the latest value.
#[derive(Clone, Copy)]
struct TxnWritesToKey {
    transaction: u32,
    n_writes: u32,
    newest: TxnValue,
}

impl Default for TxnWritesToKey {
    fn default() -> TxnWritesToKey {
        TxnWritesToKey { transaction: u32::MAX, n_writes: 0, newest: TxnValue(0) }
    }
}

impl<'a> TxnFacts<'a> {
    /// Analyses a history.
    ///
    /// # Errors
    /// Fails if a read could have observed more than one write.
    pub(super) fn from_history(history: &'a TxnHistory) -> Result<TxnFacts<'a>, DuplicateWrite> {
        let writers = WriterIndex::new(history);
        let elements = ListElements::new(history, &writers)?;
        let committed = infer_which_txns_committed(history, &writers, &elements)?;
        let mut facts = TxnFacts {
            history,
            versions: Vec::new(),
            first_version: Vec::with_capacity(history.len() + 1),
            reads: Vec::new(),
            first_read: Vec::with_capacity(history.len() + 1),
            keys: Vec::new(),
            order: Vec::new(),
            successors: Vec::new(),
            times: TxnPrecedence::new(history, &committed),
            committed,
            anomalies: DirectAnomalies::default(),
            initial_value_read: None,
            reads_missing_initial_elements: FxHashMap::default(),
            stop: None,
        };
        facts.collect_committed_versions();
        facts.match_reads_to_versions(&writers, &elements);
        facts.infer_list_version_orders(&elements);
        facts.group_versions_by_key();
        facts.infer_register_version_orders();
        Ok(facts)
    }

    pub(super) fn len(&self) -> usize {
        self.history.len()
    }

    /// Returns whether the caller has cancelled the check.
    pub(super) fn is_check_cancelled(&self) -> bool {
        self.stop.is_some_and(|stop| stop())
    }

    /// Returns the ids of the versions that `transaction` wrote.
    pub(super) fn versions_of(&self, transaction: u32) -> std::ops::Range<u32> {
        let index = transaction as usize;
        self.first_version[index]..self.first_version[index + 1]
    }

    /// Returns the id of the version of `key` that `transaction` wrote, if any.
    pub(super) fn version_of(&self, transaction: u32, key: TxnKey) -> Option<u32> {
        let range = self.versions_of(transaction);
        let versions = &self.versions[range.start as usize..range.end as usize];
        let index = versions.binary_search_by_key(&key, |version| version.key).ok()?;
        Some(range.start + index as u32)
    }

    pub(super) fn reads_of(&self, transaction: u32) -> &[ExternalRead] {
        let index = transaction as usize;
        &self.reads[self.first_read[index] as usize..self.first_read[index + 1] as usize]
    }

    /// Returns the versions of `key` whose order is known, oldest first.
    pub(super) fn versions_with_known_order(&self, key: TxnKey) -> &[u32] {
        let order = self.keys[key.0 as usize];
        &self.order[order.begin as usize..(order.begin + order.n_ordered) as usize]
    }

    /// Returns the versions of `key` whose relative order is unknown. They come after all versions
    /// whose order is known.
    pub(super) fn unordered_versions(&self, key: TxnKey) -> &[u32] {
        let order = self.keys[key.0 as usize];
        &self.order[(order.begin + order.n_ordered) as usize..order.end as usize]
    }

    /// Returns the transaction that wrote `version`, or `None` for [`INITIAL`].
    pub(super) fn writer_of(&self, version: u32) -> Option<u32> {
        self.versions.get(version as usize).map(|version| version.transaction)
    }

    fn collect_committed_versions(&mut self) {
        for transaction in 0..self.history.len() as u32 {
            let begin = self.versions.len();
            self.first_version.push(begin as u32);
            if !self.committed[transaction as usize] {
                continue;
            }
            for packed in self.history.ops_of(transaction) {
                if matches!(packed.op(), MicroOp::Append(_) | MicroOp::Write(_)) {
                    let version = KeyVersion { transaction, key: packed.key(), rank: UNORDERED };
                    self.versions.push(version);
                }
            }
            self.versions[begin..].sort_by_key(|version| version.key);
            let mut kept = begin;
            for index in begin..self.versions.len() {
                if kept == begin || self.versions[kept - 1].key != self.versions[index].key {
                    self.versions[kept] = self.versions[index];
                    kept += 1;
                }
            }
            self.versions.truncate(kept);
        }
        self.first_version.push(self.versions.len() as u32);
    }

    fn match_reads_to_versions(&mut self, writers: &WriterIndex, elements: &ListElements) {
        let mut own = vec![TxnWritesToKey::default(); self.history.n_keys()];
        let mut unwritten: Vec<ReadOfUnwrittenValue> = Vec::new();
        for transaction in 0..self.history.len() as u32 {
            self.first_read.push(self.reads.len() as u32);
            if self.history.transactions[transaction as usize].outcome != Outcome::Ok {
                continue;
            }
            for &packed in self.history.ops_of(transaction) {
                let key = packed.key();
                let mine = &mut own[key.0 as usize];
                if mine.transaction != transaction {
                    *mine = TxnWritesToKey { transaction, ..TxnWritesToKey::default() };
                }
                if let MicroOp::Append(value) | MicroOp::Write(value) = packed.op() {
                    mine.n_writes += 1;
                    mine.newest = value;
                    continue;
                }
                let context = ReadWithOwnWrites { transaction, key, own: *mine };
                let seen = if self.history.longest_lists[key.0 as usize].is_empty()
                    && !matches!(packed.op(), MicroOp::ReadDivergent(_))
                {
                    self.resolve_register_read(context, packed, writers, &mut unwritten)
                } else {
                    self.resolve_list_read(context, packed, writers, elements)
                };
                match seen {
                    Ok(Some(version)) => self.reads.push(ExternalRead { key, version }),
                    Ok(None) => {}
                    Err(anomaly) => self.anomalies.add(anomaly),
                }
            }
        }
        self.first_read.push(self.reads.len() as u32);
        self.check_initial_register_values(&unwritten);
    }

    /// Returns the version that a register read observed, or `None` if the transaction read its own
    /// write. Also handles list keys that every read found empty.
    fn resolve_register_read(
        &mut self,
        context: ReadWithOwnWrites,
        packed: PackedMicroOp,
        writers: &WriterIndex,
        unwritten: &mut Vec<ReadOfUnwrittenValue>,
    ) -> Result<Option<u32>, DirectAnomaly> {
        let ReadWithOwnWrites { transaction: reader, key, own } = context;
        let value = match packed.op() {
            MicroOp::ReadValue(value) => value,
            _ if own.n_writes > 0 => return Err(DirectAnomaly::MissedOwnWrite { reader, key }),
            _ => return Ok(Some(INITIAL)),
        };
        if own.n_writes > 0 {
            if own.newest == value {
                return Ok(None);
            }
            if writers.find(self.history, key, value) == WriterLookup::Unwritten {
                unwritten.push(ReadOfUnwrittenValue { reader, key, value });
            }
            return Err(DirectAnomaly::MissedOwnWrite { reader, key });
        }
        let writer = match writers.find(self.history, key, value) {
            WriterLookup::Unique(writer) => writer,
            // A value with several writers was already rejected as a `DuplicateWrite`.
            WriterLookup::Unwritten | WriterLookup::Ambiguous => {
                unwritten.push(ReadOfUnwrittenValue { reader, key, value });
                return Ok(Some(INITIAL));
            }
        };
        let other = writer.transaction;
        if other == reader {
            Err(DirectAnomaly::FutureRead { reader, key, value })
        } else if !self.committed[other as usize] {
            Err(DirectAnomaly::AbortedRead { reader, writer: other, key, value })
        } else if !writer.is_last_write_to_key() {
            Err(DirectAnomaly::IntermediateRead { reader, writer: other, key, value })
        } else {
            Ok(self.version_of(other, key))
        }
    }

    /// Returns the version that a list read observed, ignoring the reader's own appends.
    fn resolve_list_read(
        &mut self,
        context: ReadWithOwnWrites,
        packed: PackedMicroOp,
        writers: &WriterIndex,
        elements: &ListElements,
    ) -> Result<Option<u32>, DirectAnomaly> {
        let ReadWithOwnWrites { transaction: reader, key, own } = context;
        let length = match packed.op() {
            MicroOp::ReadPrefix(length) => length as usize,
            MicroOp::ReadNull => 0,
            MicroOp::ReadDivergent(index) => {
                let has_aborted = self.history.first_aborted.contains_key(&index);
                if has_aborted
                    && self.observed_prefix_len(key, packed.op()) < elements.n_initial_elements(key)
                {
                    self.reads_missing_initial_elements.entry(key).or_insert(reader);
                }
                return Err(self.classify_non_prefix_read(reader, key, index, writers));
            }
            _ => return Err(DirectAnomaly::IncompatibleOrder { reader, key }),
        };
        if length < elements.n_initial_elements(key) {
            self.reads_missing_initial_elements.entry(key).or_insert(reader);
        }
        let seen = &elements.for_key(key)[..length];
        let others = length.checked_sub(own.n_writes as usize);
        let is_own = |(nth, element): (usize, &ListElementWriter)| match element {
            ListElementWriter::Written(writer) => {
                writer.transaction == reader && writer.n_earlier_writes() as usize == nth
            }
            ListElementWriter::Unwritten => false,
        };
        let Some(others) = others.filter(|&others| seen[others..].iter().enumerate().all(is_own))
        else {
            return Err(DirectAnomaly::MissedOwnWrite { reader, key });
        };
        let value_at = |index: usize| self.history.longest_lists[key.0 as usize][index];
        if let Some((index, writer)) =
            elements.first_aborted_element(key).filter(|(index, _)| *index < others)
        {
            return Err(DirectAnomaly::AbortedRead { reader, writer, key, value: value_at(index) });
        }
        let Some(index) = others.checked_sub(1) else { return Ok(Some(INITIAL)) };
        match seen[index] {
            ListElementWriter::Unwritten => Ok(Some(INITIAL)),
            ListElementWriter::Written(writer) if writer.transaction == reader => {
                Err(DirectAnomaly::FutureRead { reader, key, value: value_at(index) })
            }
            ListElementWriter::Written(writer) if !writer.is_last_write_to_key() => {
                let value = value_at(index);
                Err(DirectAnomaly::IntermediateRead {
                    reader,
                    writer: writer.transaction,
                    key,
                    value,
                })
            }
            ListElementWriter::Written(writer) => Ok(self.version_of(writer.transaction, key)),
        }
    }

    /// Determines which anomaly a list read shows, given that it is not a prefix of the longest
    /// list read from `key`.
    fn classify_non_prefix_read(
        &self,
        reader: u32,
        key: TxnKey,
        list_index: u32,
        writers: &WriterIndex,
    ) -> DirectAnomaly {
        let list = &self.history.divergent_lists[list_index as usize];
        if let Some(value) = writers.first_duplicate(key, list) {
            return DirectAnomaly::DuplicateElement { reader, key, value };
        }
        let mut other = self.history.starts_empty.then_some(reader);
        for &value in list {
            match (writers.find(self.history, key, value), other) {
                (WriterLookup::Unwritten, Some(other)) => {
                    return DirectAnomaly::GarbageRead { reader, other, key, value };
                }
                (WriterLookup::Unique(writer), None) => other = Some(writer.transaction),
                _ => {}
            }
        }
        let aborted = self.history.first_aborted.get(&list_index).copied();
        match aborted.map(|value| (value, writers.find(self.history, key, value))) {
            Some((value, WriterLookup::Unique(writer))) => {
                DirectAnomaly::AbortedRead { reader, writer: writer.transaction, key, value }
            }
            _ => DirectAnomaly::IncompatibleOrder { reader, key },
        }
    }

    /// Decides whether values that were read but never written can be initial values. A register
    /// has only one initial value, so this fails if another read of it returned null or a different
    /// unwritten value.
    fn check_initial_register_values(&mut self, unwritten_reads: &[ReadOfUnwrittenValue]) {
        if unwritten_reads.is_empty() {
            return;
        }
        let mut first: FxHashMap<TxnKey, ReadOfUnwrittenValue> = FxHashMap::default();
        // For each key, a transaction that observed a different initial state.
        let mut refuted: FxHashMap<TxnKey, u32> = FxHashMap::default();
        for &found in unwritten_reads {
            if first.entry(found.key).or_insert(found).value != found.value {
                refuted.entry(found.key).or_insert(found.reader);
            }
        }
        for index in 0..self.history.len() as u32 {
            let is_ok = self.history.transactions[index as usize].outcome == Outcome::Ok;
            for packed in self.history.ops_of(index).iter().filter(|_| is_ok) {
                if packed.op() == MicroOp::ReadNull && first.contains_key(&packed.key()) {
                    refuted.entry(packed.key()).or_insert(index);
                }
            }
        }
        for &found in unwritten_reads {
            let ReadOfUnwrittenValue { reader, key, value } = found;
            let other = match refuted.get(&key) {
                _ if self.history.starts_empty => reader,
                // Two different candidate values refute each other.
                Some(_) if first[&key].value != value => first[&key].reader,
                Some(&other) => other,
                None => {
                    self.initial_value_read.get_or_insert(found);
                    continue;
                }
            };
            self.anomalies.add(DirectAnomaly::GarbageRead { reader, other, key, value });
        }
    }
}

/// Returns whether each transaction committed: it succeeded, or is indeterminate and was observed.
fn infer_which_txns_committed(
    history: &TxnHistory,
    writers: &WriterIndex,
    elements: &ListElements,
) -> Result<Vec<bool>, DuplicateWrite> {
    let outcome = |transaction: u32| history.transactions[transaction as usize].outcome;
    let mut committed: Vec<bool> =
        history.transactions.iter().map(|transaction| transaction.outcome == Outcome::Ok).collect();
    let mut mark_observed = |transaction: u32| {
        if outcome(transaction) == Outcome::Unknown {
            committed[transaction as usize] = true;
        }
    };
    for element in elements.as_slice() {
        if let ListElementWriter::Written(writer) = element {
            mark_observed(writer.transaction);
        }
    }
    for reader in 0..history.len() as u32 {
        if outcome(reader) != Outcome::Ok {
            continue;
        }
        for packed in history.ops_of(reader) {
            let (key, MicroOp::ReadValue(value)) = (packed.key(), packed.op()) else { continue };
            match writers.find(history, key, value) {
                WriterLookup::Unique(writer) => mark_observed(writer.transaction),
                WriterLookup::Ambiguous => return Err(DuplicateWrite { key, value }),
                WriterLookup::Unwritten => {}
            }
        }
    }
    Ok(committed)
}
