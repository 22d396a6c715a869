//! Represents the micro-operations of transactions in full generality.
//!
//! The rest of the checker handles only reads, writes and appends of unique values. This
//! representation adds deletes, increments, repeated values and unsupported operations.

use rustc_hash::{FxHashMap, FxHashSet};

use crate::transactions::data::{Key, Outcome, Packed, Step, Transactions, Value};
use crate::transactions::level::{Isolation, Level, Order};

/// The contents of a key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(in crate::transactions) enum Held {
    /// The state before any write; for a list, the empty list.
    #[default]
    Nothing,
    Value(Value),
    /// The value of a counter.
    Number(i64),
    List(Box<[Value]>),
}

impl Held {
    /// Returns the state of a counter at `number`, given that counters start at `zero`.
    pub(super) fn of_number(number: i64, zero: i64) -> Held {
        if number == zero { Held::Nothing } else { Held::Number(number) }
    }
}

/// A micro-operation on one key, including deletes and increments.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::transactions) enum Act {
    Read(Held),
    Write(Held),
    Delete,
    Append(Value),
    Add(Addition),
}

/// An increment of a counter, with its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::transactions) struct Addition {
    pub(in crate::transactions) step: i64,
    /// The counter's value after the increment, if the response gives it.
    pub(in crate::transactions) result: Option<i64>,
    /// Whether the response could instead be an echo of the delta or a row count.
    pub(in crate::transactions) may_be_step: bool,
}

impl Act {
    pub(super) fn changes(&self) -> bool {
        !matches!(self, Act::Read(_))
    }

    /// Discards the result, if this is an increment.
    pub(super) fn forget_result(&mut self) {
        if let Act::Add(addition) = self {
            addition.result = None;
        }
    }
}

/// A micro-operation that the checker cannot interpret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::transactions) struct Unjudged {
    pub(in crate::transactions) transaction: u32,
    pub(in crate::transactions) line: u32,
    /// The operation's name in the file.
    pub(in crate::transactions) name: String,
    /// The reason as a phrase for a message, such as `is not supported`.
    pub(in crate::transactions) why: &'static str,
    /// The key that the operation accesses; `None` if it may access any key.
    pub(in crate::transactions) key: Option<Key>,
    /// Whether the operation's name marks it as read-only.
    pub(in crate::transactions) only_reads: bool,
}

/// The micro-operations of all transactions, including deletes, increments and unsupported ones.
#[derive(Debug, Clone, Default)]
pub(in crate::transactions) struct Script {
    /// The operations of each transaction. Failed and indeterminate transactions have no reads.
    pub(in crate::transactions) transactions: Vec<Vec<(Key, Act)>>,
    pub(in crate::transactions) unjudged: Vec<Unjudged>,
    /// Whether some operation reads all keys at once.
    pub(in crate::transactions) reads_all_keys: bool,
    /// The state of a key after a delete, which may differ from its initial state.
    pub(in crate::transactions) deleted: Held,
    /// The assumed state of keys before the first transaction.
    pub(super) first: FxHashMap<Key, Held>,
    /// The counter value that [`TxnKeyState::Empty`] represents.
    pub(in crate::transactions) zero: i64,
}

impl Script {
    /// Converts a history that has only reads, writes and appends.
    pub(in crate::transactions) fn of(all: &Transactions) -> Script {
        let steps = |place: u32| all.steps(place).iter().map(|packed| act(all, *packed)).collect();
        let transactions = (0..all.len() as u32).map(steps).collect();
        Script { transactions, ..Script::default() }
    }

    /// Returns a copy in which ambiguous increment responses are counter values if `as_results` is
    /// true, and are ignored otherwise. Returns `None` if no response is ambiguous.
    pub(in crate::transactions) fn read_as(&self, results: bool) -> Option<Script> {
        let is_unsure =
            |(_, act): &(Key, Act)| matches!(act, Act::Add(Addition { may_be_step: true, .. }));
        if !self.transactions.iter().flatten().any(is_unsure) {
            return None;
        }
        let mut script = self.clone();
        for (_, act) in script.transactions.iter_mut().flatten() {
            if let Act::Add(Addition { result, may_be_step, .. }) = act
                && std::mem::take(may_be_step)
            {
                *result = result.filter(|_| results);
            }
        }
        Some(script)
    }

    /// Returns a copy that ignores the responses of all increments.
    pub(in crate::transactions) fn without_results(&self) -> Script {
        let mut script = self.clone();
        for (_, act) in script.transactions.iter_mut().flatten() {
            if let Act::Add(addition) = act {
                (addition.result, addition.may_be_step) = (None, false);
            }
        }
        script
    }

    /// Returns a copy in which increments are taken to return the old value, like fetch-and-add.
    /// Returns `None` if no increment has an unambiguous result.
    pub(in crate::transactions) fn with_found_numbers(&self) -> Option<Script> {
        let is_told = |(_, act): &(Key, Act)| {
            matches!(act, Act::Add(Addition { result: Some(_), may_be_step: false, .. }))
        };
        let mut script = self.transactions.iter().flatten().any(is_told).then(|| self.clone())?;
        for (_, act) in script.transactions.iter_mut().flatten() {
            if let Act::Add(Addition { step, result: Some(result), .. }) = act {
                *result = result.checked_add(*step)?;
            }
        }
        Some(script)
    }

    pub(in crate::transactions) fn has_additions(&self) -> bool {
        self.transactions.iter().flatten().any(|(_, act)| matches!(act, Act::Add(_)))
    }

    /// Returns a copy that assumes these initial states.
    pub(in crate::transactions) fn beginning_with(&self, first: FxHashMap<Key, Held>) -> Script {
        Script { first, ..self.clone() }
    }

    /// Returns the name and value of the smallest key in `initial_states` as text, and whether that
    /// key is a counter.
    pub(in crate::transactions) fn first_of(
        &self,
        all: &Transactions,
        first: &FxHashMap<Key, Held>,
    ) -> Option<(String, String, bool)> {
        let (key, held) = first.iter().min_by_key(|(key, _)| **key)?;
        let held = match held {
            Held::Value(value) => all.value_text(*value),
            Held::Number(number) => number.to_string(),
            Held::Nothing | Held::List(_) => return None,
        };
        let counts = self
            .transactions
            .iter()
            .flatten()
            .any(|step| matches!(step, (counted, Act::Add(_)) if counted == key));
        Some((plain(all.key_name(*key)).to_owned(), held, counts))
    }

    /// Returns the number of reads in successful transactions.
    pub(in crate::transactions) fn n_reads(&self, all: &Transactions) -> usize {
        let ended = all.transactions.iter().zip(&self.transactions);
        let ended = ended.filter(|(one, _)| one.outcome == Outcome::Ok);
        ended.flat_map(|(_, steps)| steps).filter(|(_, act)| self.seen(act).is_some()).count()
    }

    /// Returns the line and the response of the first increment whose response is ambiguous.
    pub(super) fn unsure_addition(&self, all: &Transactions) -> Option<(u32, i64)> {
        all.transactions.iter().zip(&self.transactions).find_map(|(one, steps)| {
            steps.iter().find_map(|(_, act)| match act {
                Act::Add(Addition { result, may_be_step: true, .. }) => {
                    Some((one.lines[1], (*result)?))
                }
                _ => None,
            })
        })
    }

    /// Returns the keys that have a repeated update or an unsupported operation.
    pub(super) fn open_keys(&self) -> Vec<Key> {
        let mut known: FxHashSet<(Key, &Act)> = FxHashSet::default();
        let steps = self.transactions.iter().flatten().filter(|(_, act)| act.changes());
        let mut keys: Vec<Key> = steps
            .filter(|(key, act)| !known.insert((*key, act)))
            .map(|(key, _)| *key)
            .chain(self.unjudged.iter().filter_map(|step| step.key))
            .collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    pub(super) fn steps(&self, transaction: u32) -> &[(Key, Act)] {
        &self.transactions[transaction as usize]
    }

    /// Returns the state of `key` before the first transaction.
    pub(super) fn first(&self, key: Key) -> Held {
        self.first.get(&key).cloned().unwrap_or_default()
    }

    /// Returns the state after applying `op` to `state`, or `None` if `op` does not apply to it.
    pub(super) fn after(&self, held: &Held, act: &Act) -> Option<Held> {
        Some(match act {
            Act::Read(_) => held.clone(),
            Act::Write(new) => new.clone(),
            Act::Delete => self.deleted.clone(),
            Act::Append(value) => {
                let mut list = match held {
                    Held::Nothing => Vec::new(),
                    Held::List(list) => list.to_vec(),
                    _ => return None,
                };
                list.push(*value);
                Held::List(list.into())
            }
            Act::Add(Addition { step, .. }) => {
                let number = match held {
                    Held::Nothing => self.zero,
                    Held::Number(number) => *number,
                    _ => return None,
                };
                Held::of_number(number.checked_add(*step)?, self.zero)
            }
        })
    }

    /// Returns the state that `op` observed, including its own effect, or `None` if it observed
    /// none.
    pub(super) fn seen(&self, act: &Act) -> Option<Held> {
        match act {
            Act::Read(held) => Some(held.clone()),
            Act::Add(Addition { result, .. }) => {
                result.map(|result| Held::of_number(result, self.zero))
            }
            _ => None,
        }
    }

    /// Returns whether `transaction` has an unsupported operation that may have modified `key`.
    pub(super) fn touches(&self, transaction: u32, key: Key) -> bool {
        let is_it = |step: &Unjudged| {
            step.transaction == transaction
                && !step.only_reads
                && step.key.is_none_or(|touched| touched == key)
        };
        self.unjudged.iter().any(is_it)
    }

    /// Returns whether `reader` may have observed an unsupported operation on `key`. Under
    /// real-time order, it cannot observe a transaction that was invoked after it completed.
    pub(super) fn is_blurred(
        &self,
        all: &Transactions,
        level: Level,
        reader: u32,
        key: Key,
    ) -> bool {
        let keeps_time =
            level.order == Order::RealTime && level.isolation >= Isolation::ReadCommitted;
        let ended_ns =
            all.transactions[reader as usize].returned_ns.saturating_add(all.clock_error_ns);
        self.unjudged.iter().any(|step| {
            let began_ns = all.transactions[step.transaction as usize].invoked_ns;
            !step.only_reads
                && step.key.is_none_or(|touched| touched == key)
                && (!keeps_time || ended_ns >= began_ns || step.transaction == reader)
        })
    }
}

fn act(all: &Transactions, packed: Packed) -> (Key, Act) {
    let (key, step) = (packed.key(), packed.step());
    let act = match step {
        Step::Append(value) => Act::Append(value),
        Step::Write(value) if all.is_null(value) => Act::Write(Held::Nothing),
        Step::Write(value) => Act::Write(Held::Value(value)),
        Step::ReadValue(value) => Act::Read(Held::Value(value)),
        Step::ReadNothing => Act::Read(Held::Nothing),
        Step::ReadFirst(_) | Step::ReadOther(_) => {
            Act::Read(of_list(all.list(key, step).unwrap_or_default()))
        }
    };
    (key, act)
}

/// Returns the state of a list with these elements; an empty list is the empty state.
pub(in crate::transactions) fn of_list(list: &[Value]) -> Held {
    if list.is_empty() { Held::Nothing } else { Held::List(list.into()) }
}

/// Formats extended operations for reports, as in `read x: 5, delete y`.
pub(super) struct Words<'w> {
    pub(super) all: &'w Transactions,
    pub(super) script: &'w Script,
}

/// Maximum number of operations shown per transaction; the rest are only counted.
const SHOWN_MAX: usize = 8;

impl Words<'_> {
    pub(super) fn transaction(&self, place: u32) -> String {
        let steps = self.script.steps(place);
        let mut words: Vec<String> =
            steps.iter().take(SHOWN_MAX).map(|step| self.step(step)).collect();
        let unjudged = self.script.unjudged.iter().filter(|step| step.transaction == place);
        words.extend(unjudged.map(|step| format!("`{}`", step.name)));
        if steps.len() > SHOWN_MAX {
            words.push(format!("{} more", steps.len() - SHOWN_MAX));
        }
        if words.is_empty() { "nothing".to_owned() } else { words.join(", ") }
    }

    fn step(&self, (key, act): &(Key, Act)) -> String {
        let key = plain(self.all.key_name(*key)).to_owned();
        match act {
            Act::Read(held) => format!("read {key}: {}", self.held(held)),
            Act::Write(held) => format!("write {key} = {}", self.held(held)),
            Act::Delete => format!("delete {key}"),
            Act::Append(value) => format!("append {} to {key}", self.value(*value)),
            Act::Add(Addition { step, result, .. }) => {
                let result = result.map(|result| format!(", returning {result}"));
                format!("add {step} to {key}{}", result.unwrap_or_default())
            }
        }
    }

    fn value(&self, value: Value) -> String {
        if value == Value::UNSEEN {
            return "…".to_owned();
        }
        plain(&self.all.value_text(value)).to_owned()
    }

    pub(super) fn held(&self, held: &Held) -> String {
        match held {
            Held::Nothing => self.all.nothing_text().to_owned(),
            Held::Value(value) => self.value(*value),
            Held::Number(number) => number.to_string(),
            Held::List(list) => {
                let words: Vec<String> = list.iter().map(|value| self.value(*value)).collect();
                format!("[{}]", words.join(" "))
            }
        }
    }
}

/// Strips the quotes from a JSON string.
pub(super) fn plain(text: &str) -> &str {
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

/// Returns whether a transaction succeeded or is indeterminate.
pub(super) fn may_have_happened(all: &Transactions, place: u32) -> bool {
    all.transactions[place as usize].outcome != Outcome::Fail
}

/// Returns whether the same client completed transaction `first` before it invoked `second`.
pub(in crate::transactions) fn did_before(all: &Transactions, first: u32, second: u32) -> bool {
    let [one, other] = [first, second].map(|place| &all.transactions[place as usize]);
    // Line numbers break ties in time.
    all.sessions[first as usize] == all.sessions[second as usize]
        && first < second
        && (one.returned_ns < other.invoked_ns
            || one.returned_ns == other.invoked_ns && one.lines[1] <= other.lines[0])
}
