//! Transactions step by step, as they were asked for and answered.
//!
//! The other files of the judge know reads, writes and appends, each of a value that differs from
//! all others. Here stands what is more: deletes, increments, values that return, and steps that
//! nobody knows.

use rustc_hash::{FxHashMap, FxHashSet};

use crate::transactions::data::{Key, Outcome, Packed, Step, Transactions, Value};
use crate::transactions::level::{Isolation, Level, Order};

/// What a key holds.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(in crate::transactions) enum Held {
    /// What it held before any write; for a list no element.
    #[default]
    Nothing,
    Value(Value),
    /// The number of a key that is incremented.
    Number(i64),
    List(Box<[Value]>),
}

impl Held {
    /// The number of a key that begins with `zero`.
    pub(super) fn of_number(number: i64, zero: i64) -> Held {
        if number == zero { Held::Nothing } else { Held::Number(number) }
    }
}

/// What a step does to its key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::transactions) enum Act {
    Read(Held),
    Write(Held),
    Delete,
    Append(Value),
    Add(Addition),
}

/// An increment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::transactions) struct Addition {
    pub(in crate::transactions) step: i64,
    /// What the key held then.
    pub(in crate::transactions) result: Option<i64>,
    /// Whether the number in the answer may also be the step once more, or a count of rows.
    pub(in crate::transactions) may_be_step: bool,
}

impl Act {
    pub(super) fn changes(&self) -> bool {
        !matches!(self, Act::Read(_))
    }

    /// Forgets what an increment returned.
    pub(super) fn forget_result(&mut self) {
        if let Act::Add(addition) = self {
            addition.result = None;
        }
    }
}

/// A step that cannot be judged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::transactions) struct Unjudged {
    pub(in crate::transactions) transaction: u32,
    pub(in crate::transactions) line: u32,
    /// What it is called in the file.
    pub(in crate::transactions) name: String,
    /// What is the matter with it: `is unknown`.
    pub(in crate::transactions) why: &'static str,
    /// The key that it touches; without one it may touch all.
    pub(in crate::transactions) key: Option<Key>,
    /// Whether its name says that it changes nothing.
    pub(in crate::transactions) only_reads: bool,
}

/// All steps of a history.
#[derive(Debug, Clone, Default)]
pub(in crate::transactions) struct Script {
    /// The steps of each transaction. Those that failed or whose end is unknown have no reads.
    pub(in crate::transactions) transactions: Vec<Vec<(Key, Act)>>,
    pub(in crate::transactions) unjudged: Vec<Unjudged>,
    /// Whether a step reads all keys at once.
    pub(in crate::transactions) reads_all_keys: bool,
    /// What a key holds after a delete, if that differs from what it held at first.
    pub(in crate::transactions) deleted: Held,
    /// What keys held before the first transaction, where that is assumed.
    pub(super) first: FxHashMap<Key, Held>,
    /// What [`Held::Nothing`] counts as.
    pub(in crate::transactions) zero: i64,
}

impl Script {
    /// The steps of transactions that have no others than reads, writes and appends.
    pub(in crate::transactions) fn of(all: &Transactions) -> Script {
        let steps = |place: u32| all.steps(place).iter().map(|packed| act(all, *packed)).collect();
        let transactions = (0..all.len() as u32).map(steps).collect();
        Script { transactions, ..Script::default() }
    }

    /// The same with each number of an increment that may be a step or a result as its result, or
    /// as its step. `None` if all are clear.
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

    /// The same where nothing that an increment returned counts.
    pub(in crate::transactions) fn without_results(&self) -> Script {
        let mut script = self.clone();
        for (_, act) in script.transactions.iter_mut().flatten() {
            if let Act::Add(addition) = act {
                (addition.result, addition.may_be_step) = (None, false);
            }
        }
        script
    }

    /// The same where the results of increments are what the keys held before them. `None` if no
    /// increment has a result for certain.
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

    /// The same of a store that held these values before.
    pub(in crate::transactions) fn beginning_with(&self, first: FxHashMap<Key, Held>) -> Script {
        Script { first, ..self.clone() }
    }

    /// The key and the value, in words, of the first of these, and whether it is a counter.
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

    /// How many reads there are in transactions that succeeded.
    pub(in crate::transactions) fn n_reads(&self, all: &Transactions) -> usize {
        let ended = all.transactions.iter().zip(&self.transactions);
        let ended = ended.filter(|(one, _)| one.outcome == Outcome::Ok);
        ended.flat_map(|(_, steps)| steps).filter(|(_, act)| self.seen(act).is_some()).count()
    }

    /// The line and the number of an increment that may be a step or a result.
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

    /// The keys to which somebody wrote the same twice, or did something that cannot be judged.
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

    /// What a key held before the first transaction.
    pub(super) fn first(&self, key: Key) -> Held {
        self.first.get(&key).cloned().unwrap_or_default()
    }

    /// What a key holds after a step that changes it; `None` if it cannot be done there.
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

    /// What a step saw of its key, after what it did itself.
    pub(super) fn seen(&self, act: &Act) -> Option<Held> {
        match act {
            Act::Read(held) => Some(held.clone()),
            Act::Add(Addition { result, .. }) => {
                result.map(|result| Held::of_number(result, self.zero))
            }
            _ => None,
        }
    }

    /// Whether a transaction has a step that cannot be judged and may have changed a key.
    pub(super) fn touches(&self, transaction: u32, key: Key) -> bool {
        let is_it = |step: &Unjudged| {
            step.transaction == transaction
                && !step.only_reads
                && step.key.is_none_or(|touched| touched == key)
        };
        self.unjudged.iter().any(is_it)
    }

    /// Whether what a transaction read may come from a step that cannot be judged. A transaction
    /// that ended before the other one began saw nothing of it, if the level keeps real time.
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

/// A list; one without elements is nothing.
pub(in crate::transactions) fn of_list(list: &[Value]) -> Held {
    if list.is_empty() { Held::Nothing } else { Held::List(list.into()) }
}

/// Steps in words: `read x: 5, delete y`.
pub(super) struct Words<'w> {
    pub(super) all: &'w Transactions,
    pub(super) script: &'w Script,
}

/// Steps that are shown; the others are counted.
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

/// A name as it was typed, without the quotes of JSON.
pub(super) fn plain(text: &str) -> &str {
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

/// Whether a transaction may have happened.
pub(super) fn may_have_happened(all: &Transactions, place: u32) -> bool {
    all.transactions[place as usize].outcome != Outcome::Fail
}

/// Whether a client had the answer to the first transaction when it asked for the second.
pub(in crate::transactions) fn did_before(all: &Transactions, first: u32, second: u32) -> bool {
    let [one, other] = [first, second].map(|place| &all.transactions[place as usize]);
    // Where the times are equal, the lines decide.
    all.sessions[first as usize] == all.sessions[second as usize]
        && first < second
        && (one.returned_ns < other.invoked_ns
            || one.returned_ns == other.invoked_ns && one.lines[1] <= other.lines[0])
}
