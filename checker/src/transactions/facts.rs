//! Infers what a history establishes for certain: which transactions committed, which write each
//! read observed, and the known part of each key's version order.
//!
//! Lists and registers are treated alike from here on. A *version* of a key is the state that one
//! transaction left in it. List reads reveal the version order; versions that no read observed come
//! later, in any order. A register read shows only one version, so a register's order is unknown
//! unless every writer read the preceding version.

use rustc_hash::FxHashMap;

use super::data::{Key, Outcome, Packed, Step, Transactions, Value};
use super::elements::{Element, Elements};
use super::fault::{Fault, Faults};
use super::times::Times;
use super::writers::{Found, Writers};

/// The version id of a key's state before any write.
pub(super) const INITIAL: u32 = u32::MAX;

/// The rank of a version whose position in the version order is unknown.
pub(super) const LOOSE: u32 = u32::MAX;

/// The state that one transaction left in one key.
#[derive(Debug, Clone, Copy)]
pub(super) struct Version {
    pub(super) transaction: u32,
    pub(super) key: Key,
    /// Position in the key's version order, or [`UNORDERED`].
    pub(super) place: u32,
}

/// A read of a version that the reading transaction did not write itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    pub(super) key: Key,
    pub(super) version: u32,
}

/// The range of one key's versions in `TxnFacts::order`. Versions of known rank come first.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeyOrder {
    pub(super) begin: u32,
    pub(super) end: u32,
    pub(super) n_known: u32,
    /// Whether the order was inferred from each writer reading the preceding version. That is sound
    /// only for levels that forbid reading from later transactions.
    pub(super) by_reads: bool,
    pub(super) is_list: bool,
}

/// A read of a value that no transaction wrote, which may be the key's initial value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Before {
    pub(super) reader: u32,
    pub(super) key: Key,
    pub(super) value: Value,
}

/// The error for a value that was read and that two transactions wrote to the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WrittenTwice {
    pub(super) key: Key,
    pub(super) value: Value,
}

/// The versions, reads and orders that a history establishes regardless of the isolation level.
pub(super) struct Facts<'a> {
    pub(super) all: &'a Transactions,
    /// Whether each transaction committed: it succeeded, or its outcome is unknown and one of its
    /// writes was observed. Other indeterminate transactions are treated as aborted.
    pub(super) committed: Vec<bool>,
    pub(super) versions: Vec<Version>,
    first_version: Vec<u32>,
    pub(super) reads: Vec<Read>,
    pub(super) first_read: Vec<u32>,
    pub(super) keys: Vec<KeyOrder>,
    pub(super) order: Vec<u32>,
    /// For each version, the version written by a transaction that read it; otherwise [`INITIAL`].
    pub(super) followers: Vec<u32>,
    pub(super) times: Times,
    pub(super) faults: Faults,
    pub(super) before: Option<Before>,
    /// For each list, a reader that observed fewer elements than its presumed initial contents.
    pub(super) before_is_refuted: FxHashMap<Key, u32>,
    /// Polled periodically for cancellation. Levels undecided at that point stay unknown.
    pub(super) stop: Option<&'a (dyn Fn() -> bool + Sync)>,
}

/// A read together with its transaction's earlier writes to the same key.
#[derive(Clone, Copy)]
struct Reading {
    transaction: u32,
    key: Key,
    own: Own,
}

/// The writes that the current transaction has made to one key so far.
#[derive(Clone, Copy)]
struct Own {
    transaction: u32,
    n_writes: u32,
    newest: Value,
}

impl Default for Own {
    fn default() -> Own {
        Own { transaction: u32::MAX, n_writes: 0, newest: Value(0) }
    }
}

impl<'a> Facts<'a> {
    /// Analyses a history.
    ///
    /// # Errors
    /// Fails if a read could have observed more than one write.
    pub(super) fn of(all: &'a Transactions) -> Result<Facts<'a>, WrittenTwice> {
        let writers = Writers::of(all);
        let elements = Elements::of(all, &writers)?;
        let committed = committed(all, &writers, &elements)?;
        let mut facts = Facts {
            all,
            versions: Vec::new(),
            first_version: Vec::with_capacity(all.len() + 1),
            reads: Vec::new(),
            first_read: Vec::with_capacity(all.len() + 1),
            keys: Vec::new(),
            order: Vec::new(),
            followers: Vec::new(),
            times: Times::of(all, &committed),
            committed,
            faults: Faults::default(),
            before: None,
            before_is_refuted: FxHashMap::default(),
            stop: None,
        };
        facts.find_versions();
        facts.find_reads(&writers, &elements);
        facts.judge_elements(&elements);
        facts.collect_orders();
        facts.order_registers();
        Ok(facts)
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns whether the caller has cancelled the check.
    pub(super) fn is_stopped(&self) -> bool {
        self.stop.is_some_and(|stop| stop())
    }

    /// Returns the ids of the versions that `transaction` wrote.
    pub(super) fn versions_of(&self, transaction: u32) -> std::ops::Range<u32> {
        let place = transaction as usize;
        self.first_version[place]..self.first_version[place + 1]
    }

    /// Returns the id of the version of `key` that `transaction` wrote, if any.
    pub(super) fn version_of(&self, transaction: u32, key: Key) -> Option<u32> {
        let range = self.versions_of(transaction);
        let versions = &self.versions[range.start as usize..range.end as usize];
        let place = versions.binary_search_by_key(&key, |version| version.key).ok()?;
        Some(range.start + place as u32)
    }

    pub(super) fn reads_of(&self, transaction: u32) -> &[Read] {
        let place = transaction as usize;
        &self.reads[self.first_read[place] as usize..self.first_read[place + 1] as usize]
    }

    /// Returns the versions of `key` whose order is known, oldest first.
    pub(super) fn known(&self, key: Key) -> &[u32] {
        let order = self.keys[key.0 as usize];
        &self.order[order.begin as usize..(order.begin + order.n_known) as usize]
    }

    /// Returns the versions of `key` that follow the ordered ones in an unknown order.
    pub(super) fn loose(&self, key: Key) -> &[u32] {
        let order = self.keys[key.0 as usize];
        &self.order[(order.begin + order.n_known) as usize..order.end as usize]
    }

    /// Returns the transaction that wrote `version`, or `None` for [`INITIAL`].
    pub(super) fn writer(&self, version: u32) -> Option<u32> {
        self.versions.get(version as usize).map(|version| version.transaction)
    }

    fn find_versions(&mut self) {
        for transaction in 0..self.all.len() as u32 {
            let begin = self.versions.len();
            self.first_version.push(begin as u32);
            if !self.committed[transaction as usize] {
                continue;
            }
            for packed in self.all.steps(transaction) {
                if matches!(packed.step(), Step::Append(_) | Step::Write(_)) {
                    let version = Version { transaction, key: packed.key(), place: LOOSE };
                    self.versions.push(version);
                }
            }
            self.versions[begin..].sort_by_key(|version| version.key);
            let mut kept = begin;
            for place in begin..self.versions.len() {
                if kept == begin || self.versions[kept - 1].key != self.versions[place].key {
                    self.versions[kept] = self.versions[place];
                    kept += 1;
                }
            }
            self.versions.truncate(kept);
        }
        self.first_version.push(self.versions.len() as u32);
    }

    fn find_reads(&mut self, writers: &Writers, elements: &Elements) {
        let mut own = vec![Own::default(); self.all.n_keys()];
        let mut unwritten: Vec<Before> = Vec::new();
        for transaction in 0..self.all.len() as u32 {
            self.first_read.push(self.reads.len() as u32);
            if self.all.transactions[transaction as usize].outcome != Outcome::Ok {
                continue;
            }
            for &packed in self.all.steps(transaction) {
                let key = packed.key();
                let mine = &mut own[key.0 as usize];
                if mine.transaction != transaction {
                    *mine = Own { transaction, ..Own::default() };
                }
                if let Step::Append(value) | Step::Write(value) = packed.step() {
                    mine.n_writes += 1;
                    mine.newest = value;
                    continue;
                }
                let reading = Reading { transaction, key, own: *mine };
                let seen = if self.all.lists[key.0 as usize].is_empty()
                    && !matches!(packed.step(), Step::ReadOther(_))
                {
                    self.read_register(reading, packed, writers, &mut unwritten)
                } else {
                    self.read_list(reading, packed, writers, elements)
                };
                match seen {
                    Ok(Some(version)) => self.reads.push(Read { key, version }),
                    Ok(None) => {}
                    Err(fault) => self.faults.add(fault),
                }
            }
        }
        self.first_read.push(self.reads.len() as u32);
        self.judge_unwritten(&unwritten);
    }

    /// Returns the version observed by a read of a register or of an always-empty list, or `None`
    /// if the transaction read its own write.
    fn read_register(
        &mut self,
        reading: Reading,
        packed: Packed,
        writers: &Writers,
        unwritten: &mut Vec<Before>,
    ) -> Result<Option<u32>, Fault> {
        let Reading { transaction: reader, key, own } = reading;
        let value = match packed.step() {
            Step::ReadValue(value) => value,
            _ if own.n_writes > 0 => return Err(Fault::OwnMissed { reader, key }),
            _ => return Ok(Some(INITIAL)),
        };
        if own.n_writes > 0 {
            if own.newest == value {
                return Ok(None);
            }
            if writers.find(self.all, key, value) == Found::Nobody {
                unwritten.push(Before { reader, key, value });
            }
            return Err(Fault::OwnMissed { reader, key });
        }
        let writer = match writers.find(self.all, key, value) {
            Found::One(writer) => writer,
            // A value with several writers was already rejected as a `DuplicateWrite`.
            Found::Nobody | Found::Several => {
                unwritten.push(Before { reader, key, value });
                return Ok(Some(INITIAL));
            }
        };
        let other = writer.transaction;
        if other == reader {
            Err(Fault::Future { reader, key, value })
        } else if !self.committed[other as usize] {
            Err(Fault::Undone { reader, writer: other, key, value })
        } else if !writer.is_last() {
            Err(Fault::Intermediate { reader, writer: other, key, value })
        } else {
            Ok(self.version_of(other, key))
        }
    }

    /// Returns the version that a list read observed, ignoring the reader's own appends.
    fn read_list(
        &mut self,
        reading: Reading,
        packed: Packed,
        writers: &Writers,
        elements: &Elements,
    ) -> Result<Option<u32>, Fault> {
        let Reading { transaction: reader, key, own } = reading;
        let length = match packed.step() {
            Step::ReadFirst(length) => length as usize,
            Step::ReadNothing => 0,
            Step::ReadOther(place) => {
                let is_undone = self.all.undone.contains_key(&place);
                if is_undone && self.n_seen(key, packed.step()) < elements.n_unwritten(key) {
                    self.before_is_refuted.entry(key).or_insert(reader);
                }
                return Err(self.odd_list(reader, key, place, writers));
            }
            _ => return Err(Fault::Disagree { reader, key }),
        };
        if length < elements.n_unwritten(key) {
            self.before_is_refuted.entry(key).or_insert(reader);
        }
        let seen = &elements.of_key(key)[..length];
        let others = length.checked_sub(own.n_writes as usize);
        let is_own = |(nth, element): (usize, &Element)| match element {
            Element::Written(writer) => {
                writer.transaction == reader && writer.nth() as usize == nth
            }
            Element::Unwritten => false,
        };
        let Some(others) = others.filter(|&others| seen[others..].iter().enumerate().all(is_own))
        else {
            return Err(Fault::OwnMissed { reader, key });
        };
        let value_at = |place: usize| self.all.lists[key.0 as usize][place];
        if let Some((place, writer)) = elements.undone(key).filter(|(place, _)| *place < others) {
            return Err(Fault::Undone { reader, writer, key, value: value_at(place) });
        }
        let Some(place) = others.checked_sub(1) else { return Ok(Some(INITIAL)) };
        match seen[place] {
            Element::Unwritten => Ok(Some(INITIAL)),
            Element::Written(writer) if writer.transaction == reader => {
                Err(Fault::Future { reader, key, value: value_at(place) })
            }
            Element::Written(writer) if !writer.is_last() => {
                let value = value_at(place);
                Err(Fault::Intermediate { reader, writer: writer.transaction, key, value })
            }
            Element::Written(writer) => Ok(self.version_of(writer.transaction, key)),
        }
    }

    /// Returns the anomaly of a read whose list is not a prefix of the key's longest list.
    fn odd_list(&self, reader: u32, key: Key, place: u32, writers: &Writers) -> Fault {
        let list = &self.all.others[place as usize];
        if let Some(value) = writers.doubled(key, list) {
            return Fault::Doubled { reader, key, value };
        }
        let mut other = self.all.begins_empty.then_some(reader);
        for &value in list {
            match (writers.find(self.all, key, value), other) {
                (Found::Nobody, Some(other)) => {
                    return Fault::NeverWritten { reader, other, key, value };
                }
                (Found::One(writer), None) => other = Some(writer.transaction),
                _ => {}
            }
        }
        let undone = self.all.undone.get(&place).copied();
        match undone.map(|value| (value, writers.find(self.all, key, value))) {
            Some((value, Found::One(writer))) => {
                Fault::Undone { reader, writer: writer.transaction, key, value }
            }
            _ => Fault::Disagree { reader, key },
        }
    }

    /// Decides whether register values that no transaction wrote can be initial values. That
    /// requires a single such value per key and no read of null.
    fn judge_unwritten(&mut self, unwritten: &[Before]) {
        if unwritten.is_empty() {
            return;
        }
        let mut first: FxHashMap<Key, Before> = FxHashMap::default();
        // For each key, a transaction that observed a different initial state.
        let mut refuted: FxHashMap<Key, u32> = FxHashMap::default();
        for &found in unwritten {
            if first.entry(found.key).or_insert(found).value != found.value {
                refuted.entry(found.key).or_insert(found.reader);
            }
        }
        for place in 0..self.all.len() as u32 {
            let is_ok = self.all.transactions[place as usize].outcome == Outcome::Ok;
            for packed in self.all.steps(place).iter().filter(|_| is_ok) {
                if packed.step() == Step::ReadNothing && first.contains_key(&packed.key()) {
                    refuted.entry(packed.key()).or_insert(place);
                }
            }
        }
        for &found in unwritten {
            let Before { reader, key, value } = found;
            let other = match refuted.get(&key) {
                _ if self.all.begins_empty => reader,
                // Two different candidate values refute each other.
                Some(_) if first[&key].value != value => first[&key].reader,
                Some(&other) => other,
                None => {
                    self.before.get_or_insert(found);
                    continue;
                }
            };
            self.faults.add(Fault::NeverWritten { reader, other, key, value });
        }
    }
}

/// Returns whether each transaction committed: it succeeded, or is indeterminate and was observed.
fn committed(
    all: &Transactions,
    writers: &Writers,
    elements: &Elements,
) -> Result<Vec<bool>, WrittenTwice> {
    let outcome = |transaction: u32| all.transactions[transaction as usize].outcome;
    let mut committed: Vec<bool> =
        all.transactions.iter().map(|transaction| transaction.outcome == Outcome::Ok).collect();
    let mut happened = |transaction: u32| {
        if outcome(transaction) == Outcome::Unknown {
            committed[transaction as usize] = true;
        }
    };
    for element in elements.all() {
        if let Element::Written(writer) = element {
            happened(writer.transaction);
        }
    }
    for reader in 0..all.len() as u32 {
        if outcome(reader) != Outcome::Ok {
            continue;
        }
        for packed in all.steps(reader) {
            let (key, Step::ReadValue(value)) = (packed.key(), packed.step()) else { continue };
            match writers.find(all, key, value) {
                Found::One(writer) => happened(writer.transaction),
                Found::Several => return Err(WrittenTwice { key, value }),
                Found::Nobody => {}
            }
        }
    }
    Ok(committed)
}
