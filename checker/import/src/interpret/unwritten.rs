//! Finds values that were read before any write of them was invoked. The store may have held such
//! values before the history began.

use std::hash::Hash;

use rustc_hash::FxHashSet;
use squall_history::History;
use squall_history::micro_operations::parse_known_micro_ops;
use squall_history::operation::{KeyId, OpFunction, Operation, Outcome, SmallNameId};
use squall_history::value_map::ValueMap;
use squall_history::values::ValueId;

use super::initial::{AppendedKeys, is_read_micro_op, prepend_operations};
use super::transactions::TXN;

/// A value that a read returned before any client had tried to write it. The store may have held it
/// since before the history began.
///
/// Even a failed write counts as a try, since it explains where the value came from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnwrittenValue {
    returned_ns: u64,
    /// The key's name, or its JSON text in transactions.
    key: String,
    /// The value as JSON text.
    pub value: String,
}

impl UnwrittenValue {
    /// Returns whether the store could have held this value from the start. It could not if, before
    /// any read of the value began, its key was written or a read returned null.
    pub fn could_be_initial(&self, history: &History) -> bool {
        let is_own = |it: &Operation| history.key(it).unwrap_or_default() == self.key;
        let completed = || history.operations.iter().filter(|it| it.outcome == Outcome::Ok);
        let reads = completed().filter(|it| is_own(it) && it.returned_ns == self.returned_ns);
        let invoked_ns = reads.map(|read| read.invoked_ns).min().unwrap_or_default();
        !completed().any(|operation| match operation.f {
            OpFunction::Read => {
                operation.observed() == Some(ValueId::NULL)
                    && operation.returned_ns < self.returned_ns
            }
            OpFunction::Write | OpFunction::Cas => {
                is_own(operation) && operation.returned_ns < invoked_ns
            }
            OpFunction::Other(_) => false,
        })
    }

    /// Returns, for each key, the first value that was read before any write of it was invoked. The
    /// values are sorted by the time of the read.
    pub fn find_all(history: &History) -> Vec<UnwrittenValue> {
        let is_txn = |operation: &Operation| history.function(operation) == TXN;
        let has_ranges = history.has_multi_key_operations();
        if history.functions.find(TXN).is_some()
            && !has_ranges
            && !history.operations.iter().all(is_txn)
        {
            // Transactions may read what the other operations wrote, and vice versa.
            return Vec::new();
        }
        let appended = AppendedKeys::from_history(history);
        let mut registers: AccessTimes<Option<KeyId>, ValueId> = AccessTimes::default();
        registers.written.reserve(history.operations.len() / 2);
        let mut transactions: AccessTimes<String, String> = AccessTimes::default();
        for operation in &history.operations {
            let (key, argument, invoked_ns) =
                (operation.key, operation.argument, operation.invoked_ns);
            let returned_ns = operation.returned_ns().filter(|_| operation.outcome == Outcome::Ok);
            match operation.f {
                // The value of an appended key comes from all its appends, not from a single write.
                _ if appended.keys.contains(&key) => {}
                OpFunction::Read => {
                    let seen = operation.observed().filter(|&seen| seen != ValueId::NULL);
                    registers.record_read(returned_ns, seen.map(|seen| (key, seen)));
                }
                OpFunction::Write => registers.record_write(invoked_ns, (key, argument)),
                OpFunction::Cas => {
                    if let Some((expected, new)) = history.values.pair(argument) {
                        registers.record_write(invoked_ns, (key, new));
                        registers.record_read(
                            returned_ns,
                            (expected != ValueId::NULL).then_some((key, expected)),
                        );
                    }
                }
                OpFunction::Other(_) if history.function(operation) == TXN => {
                    let text = |value: ValueId| history.value(value);
                    for [f, key, value] in
                        parse_known_micro_ops(&text(argument)).unwrap_or_default()
                    {
                        if !is_read_micro_op(f) {
                            transactions
                                .record_write(invoked_ns, (key.to_owned(), value.to_owned()));
                        }
                    }
                    let seen = operation.observed().map(text).unwrap_or_default();
                    let reads = parse_known_micro_ops(&seen).unwrap_or_default().into_iter();
                    let is_value = |[f, key, value]: &[&str; 3]| {
                        is_read_micro_op(f) && *value != "null" && !appended.txn_keys.contains(*key)
                    };
                    for [_, key, value] in reads.filter(is_value) {
                        transactions
                            .record_read(returned_ns, Some((key.to_owned(), value.to_owned())));
                    }
                }
                OpFunction::Other(_) => {}
            }
        }
        if has_ranges {
            // Single-key operations and range operations act on the same store.
            let as_text = |(key, value): (Option<KeyId>, ValueId)| {
                let key = key.and_then(|key| history.keys.get(key.index())).unwrap_or_default();
                (serde_json::Value::from(key).to_string(), history.value(value).into_owned())
            };
            let AccessTimes { written, read } = std::mem::take(&mut registers);
            written
                .into_iter()
                .for_each(|(entry, ns)| transactions.record_write(ns, as_text(entry)));
            read.into_iter()
                .for_each(|(ns, entry)| transactions.record_read(Some(ns), Some(as_text(entry))));
        }
        let from_registers = registers.into_reads_of_unwritten_values().into_iter().map(
            |(returned_ns, (key, value))| UnwrittenValue {
                returned_ns,
                key: key
                    .and_then(|key| history.keys.get(key.index()))
                    .unwrap_or_default()
                    .to_owned(),
                value: history.value(value).into_owned(),
            },
        );
        let from_transactions = transactions
            .into_reads_of_unwritten_values()
            .into_iter()
            .map(|(returned_ns, (key, value))| UnwrittenValue { returned_ns, key, value });
        from_registers.chain(from_transactions).collect()
    }
}

/// The time of the first write, and the times of the reads that may precede it, of each key-value pair.
struct AccessTimes<K, V> {
    written: ValueMap<u64, (K, V)>,
    read: Vec<(u64, (K, V))>,
}

impl<K, V> Default for AccessTimes<K, V> {
    fn default() -> Self {
        AccessTimes { written: ValueMap::default(), read: Vec::new() }
    }
}

impl<K: Hash + Ord + Clone, V: Hash + Ord> AccessTimes<K, V> {
    fn record_write(&mut self, invoked_ns: u64, key_and_value: (K, V)) {
        let first_ns = self.written.entry(key_and_value).or_insert(invoked_ns);
        *first_ns = invoked_ns.min(*first_ns);
    }

    /// Most reads follow the write of their value, and so need not be kept.
    fn record_read(&mut self, returned_ns: Option<u64>, key_and_value: Option<(K, V)>) {
        let read = returned_ns.zip(key_and_value);
        self.read.extend(read.filter(|it| is_unwritten(&self.written, it)));
    }

    /// Finds the reads that returned a value before any write of that value was invoked. Returns
    /// the earliest such read of each key, as `(completion time, (key, value))`.
    fn into_reads_of_unwritten_values(mut self) -> Vec<(u64, (K, V))> {
        self.read.retain(|read| is_unwritten(&self.written, read));
        self.read.sort_unstable();
        let mut known = FxHashSet::default();
        self.read.retain(|(_, (key, _))| known.insert(key.clone()));
        self.read
    }
}

fn is_unwritten<E: Hash + Eq>(written: &ValueMap<u64, E>, (returned_ns, entry): &(u64, E)) -> bool {
    written.get(entry).is_none_or(|first_ns| first_ns > returned_ns)
}

/// Returns a copy of the history with a write of each value in `unwritten` added at the start. The
/// writes model data that the store already held. Returns `None` if the history is empty or the
/// writes cannot be encoded.
pub fn with_initial_writes(history: &History, unwritten: &[UnwrittenValue]) -> Option<History> {
    let mut history = history.clone();
    let process = history.operations.iter().map(|operation| operation.process).max()?;
    let txn = history.functions.find(TXN).and_then(SmallNameId::new);
    let mut writes = Vec::new();
    for (first, process) in unwritten.iter().zip(process.checked_add(1)?..) {
        let (f, key, argument) = match txn {
            Some(txn) => {
                (OpFunction::Other(txn), None, format!("[[\"w\",{},{}]]", first.key, first.value))
            }
            None => (
                OpFunction::Write,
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
    prepend_operations(&mut history, writes);
    Some(history)
}
