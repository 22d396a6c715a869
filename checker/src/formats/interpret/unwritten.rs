//! Finds values that were read before any write of them was invoked. The store may have held such
//! values before the history began.

use std::hash::Hash;

use rustc_hash::{FxHashMap, FxHashSet};

use super::initial::{Appended, insert, is_read};
use super::transactions::TXN;
use crate::history::History;
use crate::history::micro_operations::parts;
use crate::history::operation::{Function, KeyId, Operation, Outcome, SmallId};
use crate::history::values::ValueId;

/// A value that was read before any write of it was invoked. Failed writes count too, since they
/// explain where the value came from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unwritten {
    returned_ns: u64,
    /// The key's name, or its JSON text in transactions.
    key: String,
    /// The value as JSON text.
    pub value: String,
}

impl Unwritten {
    /// Returns whether an earlier read returned null, which suggests that this is no initial value.
    pub(crate) fn follows_read_of_null(&self, history: &History) -> bool {
        history.operations.iter().any(|operation| {
            (operation.f, operation.outcome) == (Function::Read, Outcome::Ok)
                && operation.observed() == Some(ValueId::NULL)
                && operation.returned_ns < self.returned_ns
        })
    }

    /// Returns the earliest unwritten value of each key, in time order.
    pub fn of(history: &History) -> Vec<Unwritten> {
        let is_txn = |operation: &Operation| history.function(operation) == TXN;
        let has_ranges = has_ranges(history);
        if history.functions.find(TXN).is_some()
            && !has_ranges
            && !history.operations.iter().all(is_txn)
        {
            // Transactions may read what the other operations wrote, and vice versa.
            return Vec::new();
        }
        let appended = Appended::of(history);
        let mut registers: Values<Option<KeyId>, ValueId> = Values::default();
        let mut transactions: Values<String, String> = Values::default();
        for operation in &history.operations {
            let (key, argument, invoked_ns) =
                (operation.key, operation.argument, operation.invoked_ns);
            let returned_ns = operation.returned_ns().filter(|_| operation.outcome == Outcome::Ok);
            match operation.f {
                // The value of an appended key comes from all its appends, not from a single write.
                _ if appended.keys.contains(&key) => {}
                Function::Read => {
                    let seen = operation.observed().filter(|&seen| seen != ValueId::NULL);
                    registers.saw(returned_ns, seen.map(|seen| (key, seen)));
                }
                Function::Write => registers.wrote(invoked_ns, (key, argument)),
                Function::Cas => {
                    if let Some((expected, new)) = history.values.pair(argument) {
                        registers.wrote(invoked_ns, (key, new));
                        registers.saw(
                            returned_ns,
                            Some((key, expected)).filter(|_| expected != ValueId::NULL),
                        );
                    }
                }
                Function::Other(_) if history.function(operation) == TXN => {
                    let text = |value: ValueId| history.value(value);
                    for [f, key, value] in parts(&text(argument)).unwrap_or_default() {
                        if !is_read(f) {
                            transactions.wrote(invoked_ns, (key.to_owned(), value.to_owned()));
                        }
                    }
                    let seen = operation.observed().map(text).unwrap_or_default();
                    let reads = parts(&seen).unwrap_or_default().into_iter();
                    let is_value = |[f, key, value]: &[&str; 3]| {
                        is_read(f) && *value != "null" && !appended.of_txn.contains(*key)
                    };
                    for [_, key, value] in reads.filter(is_value) {
                        transactions.saw(returned_ns, Some((key.to_owned(), value.to_owned())));
                    }
                }
                Function::Other(_) => {}
            }
        }
        if has_ranges {
            // Single-key operations and range operations act on the same store.
            let as_text = |(key, value): (Option<KeyId>, ValueId)| {
                let key = key.and_then(|key| history.keys.get(key.index())).unwrap_or_default();
                (serde_json::Value::from(key).to_string(), history.value(value).into_owned())
            };
            let Values { written, read } = std::mem::take(&mut registers);
            written.into_iter().for_each(|(what, ns)| transactions.wrote(ns, as_text(what)));
            read.into_iter().for_each(|(ns, what)| transactions.saw(Some(ns), Some(as_text(what))));
        }
        let of_registers =
            registers.unwritten().into_iter().map(|(returned_ns, (key, value))| Unwritten {
                returned_ns,
                key: key
                    .and_then(|key| history.keys.get(key.index()))
                    .unwrap_or_default()
                    .to_owned(),
                value: history.value(value).into_owned(),
            });
        let of_transactions = transactions
            .unwritten()
            .into_iter()
            .map(|(returned_ns, (key, value))| Unwritten { returned_ns, key, value });
        of_registers.chain(of_transactions).collect()
    }
}

/// Returns whether normalisation turned multi-key operations into transactions.
pub(crate) fn has_ranges(history: &History) -> bool {
    history.annotations().is_some_and(|annotations| annotations.multi_key_field.is_some())
}

/// The time of the first write, and the times of all reads, of each key-value pair.
struct Values<K, V> {
    written: FxHashMap<(K, V), u64>,
    read: Vec<(u64, (K, V))>,
}

impl<K, V> Default for Values<K, V> {
    fn default() -> Self {
        Values { written: FxHashMap::default(), read: Vec::new() }
    }
}

impl<K: Hash + Ord + Clone, V: Hash + Ord> Values<K, V> {
    fn wrote(&mut self, invoked_ns: u64, what: (K, V)) {
        let first_ns = self.written.entry(what).or_insert(invoked_ns);
        *first_ns = invoked_ns.min(*first_ns);
    }

    fn saw(&mut self, returned_ns: Option<u64>, what: Option<(K, V)>) {
        self.read.extend(returned_ns.zip(what));
    }

    /// Returns the first value of each key that was read before any write of it was invoked.
    fn unwritten(mut self) -> Vec<(u64, (K, V))> {
        let written = &self.written;
        self.read.retain(|(returned_ns, what)| {
            written.get(what).is_none_or(|first_ns| first_ns > returned_ns)
        });
        self.read.sort_unstable();
        let mut known = FxHashSet::default();
        self.read.retain(|(_, (key, _))| known.insert(key.clone()));
        self.read
    }
}

/// Returns a copy of the history that starts with a write of each unwritten value. Returns `None`
/// if the history is empty or the writes cannot be represented.
pub fn with_first_writes(history: &History, unwritten: &[Unwritten]) -> Option<History> {
    let mut history = history.clone();
    let process = history.operations.iter().map(|operation| operation.process).max()?;
    let txn = history.functions.find(TXN).and_then(SmallId::new);
    let mut writes = Vec::new();
    for (first, process) in unwritten.iter().zip(process.checked_add(1)?..) {
        let (f, key, argument) = match txn {
            Some(txn) => {
                (Function::Other(txn), None, format!("[[\"w\",{},{}]]", first.key, first.value))
            }
            None => (
                Function::Write,
                history.keys.find(&first.key).and_then(KeyId::new),
                first.value.clone(),
            ),
        };
        let argument = history.values.intern(&argument).ok()?;
        writes.push(Operation {
            process,
            invoked_ns: 0,
            returned_ns: 0,
            argument,
            observed: argument,
            key,
            f,
            outcome: Outcome::Ok,
            ..history.operations[0]
        });
    }
    insert(&mut history, writes);
    Some(history)
}
