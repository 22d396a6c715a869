//! An index from each key and value to the transactions that wrote it.

use rustc_hash::FxHashMap;

use super::data::{Key, Outcome, Step, Transactions, Value};

/// Identifies one write: its transaction and its position among that transaction's writes to the
/// key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Writer {
    pub(super) transaction: u32,
    /// Twice the number of the transaction's earlier writes to the key, plus one if this is its
    /// last.
    place: u32,
}

impl Writer {
    /// Returns the number of earlier writes to the key in the same transaction.
    pub(super) fn nth(self) -> u32 {
        self.place >> 1
    }

    /// Returns whether this is the transaction's last write to the key.
    pub(super) fn is_last(self) -> bool {
        self.place & 1 == 1
    }
}

/// The result of [`WriterIndex::find`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Nobody,
    One(Writer),
    /// Several writes may have produced the value, so a read of it is ambiguous.
    Several,
}

/// All writes of a history, sorted by key and value.
pub(super) struct Writers {
    /// The offset of each key's first write in `writes`.
    begins: Vec<u32>,
    writes: Vec<(Value, Writer)>,
}

impl Writers {
    pub(super) fn of(all: &Transactions) -> Writers {
        let mut begins = vec![0_u32; all.n_keys() + 1];
        let written = |step| match step {
            Step::Append(value) | Step::Write(value) => Some(value),
            _ => None,
        };
        for packed in &all.steps {
            if written(packed.step()).is_some() {
                begins[packed.key().0 as usize + 1] += 1;
            }
        }
        for key in 0..all.n_keys() {
            begins[key + 1] += begins[key];
        }
        let nobody = (Value(0), Writer { transaction: 0, place: 0 });
        let mut writes = vec![nobody; begins[all.n_keys()] as usize];
        let mut next = begins.clone();
        // For each key, the index in `writes` of the latest write so far.
        let mut newest = vec![u32::MAX; all.n_keys()];
        for transaction in 0..all.len() as u32 {
            for packed in all.steps(transaction) {
                let Some(value) = written(packed.step()) else { continue };
                let key = packed.key().0 as usize;
                let before = writes.get_mut(newest[key] as usize);
                let nth = match before.filter(|(_, writer)| writer.transaction == transaction) {
                    Some((_, writer)) => {
                        writer.place &= !1;
                        writer.nth() + 1
                    }
                    None => 0,
                };
                newest[key] = next[key];
                writes[next[key] as usize] = (value, Writer { transaction, place: nth << 1 | 1 });
                next[key] += 1;
            }
        }
        for key in 0..all.n_keys() {
            let writes = &mut writes[begins[key] as usize..begins[key + 1] as usize];
            writes.sort_by_key(|(value, _)| *value);
        }
        Writers { begins, writes }
    }

    /// Returns the total number of writes.
    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    /// Looks up the write of `value` to `key`. An aborted write counts only if there is no other.
    pub(super) fn find(&self, all: &Transactions, key: Key, value: Value) -> Found {
        self.find_at(all, self.places(key, value))
    }

    /// Like [`WriterIndex::find`], for a value whose [range](WriterIndex::range_of) is already
    /// known.
    pub(super) fn find_at(&self, all: &Transactions, places: std::ops::Range<usize>) -> Found {
        let mut found = Found::Nobody;
        let mut failed = None;
        for place in places {
            let writer = self.writes[place].1;
            let outcome = all.transactions[writer.transaction as usize].outcome;
            found = match found {
                _ if outcome == Outcome::Fail => {
                    failed.get_or_insert(writer);
                    found
                }
                Found::Nobody => Found::One(writer),
                _ => Found::Several,
            };
        }
        match (found, failed) {
            (Found::Nobody, Some(writer)) => Found::One(writer),
            _ => found,
        }
    }

    /// Returns the write at an index from [`WriterIndex::range_of`].
    pub(super) fn at(&self, place: usize) -> Writer {
        self.writes[place].1
    }

    /// Returns the indexes of all writes of `value` to `key`.
    pub(super) fn places(&self, key: Key, value: Value) -> std::ops::Range<usize> {
        let key = key.0 as usize;
        let first = self.begins[key] as usize;
        let writes = &self.writes[first..self.begins[key + 1] as usize];
        // Values are usually consecutive integers, so try direct indexing before a binary search.
        let guess = writes.first().and_then(|first| value.0.checked_sub(first.0.0));
        let guessed = guess
            .map(|place| place as usize)
            .filter(|place| writes.get(*place).is_some_and(|write| write.0 == value));
        let mut begin = guessed.unwrap_or_else(|| writes.partition_point(|write| write.0 < value));
        while begin > 0 && writes[begin - 1].0 == value {
            begin -= 1;
        }
        let n_same = writes[begin..].iter().take_while(|write| write.0 == value).count();
        first + begin..first + begin + n_same
    }

    /// Returns all transactions that wrote a value that one of `txns` wrote to the same key.
    pub(super) fn of_same_values(&self, all: &Transactions, places: &[u32]) -> Vec<u32> {
        let steps = places.iter().flat_map(|&place| all.steps(place));
        let written = steps.filter_map(|packed| match packed.step() {
            Step::Append(value) | Step::Write(value) => Some((packed.key(), value)),
            _ => None,
        });
        let same = written.flat_map(|(key, value)| self.places(key, value));
        same.map(|place| self.at(place).transaction).collect()
    }

    /// Returns the first element that `list` contains more often than it was appended. An element
    /// that was never appended may be initial, and may occur any number of times.
    pub(super) fn doubled(&self, key: Key, list: &[Value]) -> Option<Value> {
        let mut counts: FxHashMap<Value, usize> = FxHashMap::default();
        list.iter().copied().find(|&value| {
            let count = counts.entry(value).or_default();
            *count += 1;
            *count > 1 && (1..*count).contains(&self.places(key, value).len())
        })
    }

    /// Returns the transaction that wrote `value` to `key`, if it is unique.
    pub(super) fn writer(&self, all: &Transactions, key: Key, value: Value) -> Option<u32> {
        match self.find(all, key, value) {
            Found::One(writer) => Some(writer.transaction),
            Found::Nobody | Found::Several => None,
        }
    }
}
