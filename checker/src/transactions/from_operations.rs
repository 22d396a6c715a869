//! Plain reads, writes, compare-and-sets and appends as transactions of one step.
//!
//! Then a level is judged over all keys together. Each key alone may keep it while all together do
//! not.

use std::borrow::Cow;

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::value::RawValue;

use super::data::{Builder, Ended, Outcome, Refused, Seen, Transactions};
use super::from_history::{builder_for, ended, of_history};
use crate::history::History;
use crate::history::micro_operations::Part;
use crate::history::operation::{Function, Operation};
use crate::history::values::ValueId;

/// The operations of a history as transactions.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct FromOperations {
    /// The transactions.
    pub transactions: Transactions,
    /// A compare-and-set of which nobody can say whether it happened. What it must have read is not
    /// asked for, so a level that holds is not proved.
    pub open: Option<String>,
    /// Compare-and-sets that failed and do not say what they saw. They say nothing.
    pub n_silent: usize,
}

/// Why operations are not transactions. Lower case, without a full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotTransactions {
    /// Something other than a read, a write, a compare-and-set, an append or a transaction of them.
    #[error("line {line}: `{function}` is not a read, a write, a compare-and-set or an append")]
    Function {
        /// What it is called.
        function: String,
        /// Where it begins, counted from 1.
        line: u64,
    },
    /// The objects contradict each other.
    #[error(transparent)]
    Refused(#[from] Refused),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Does {
    Read,
    Write,
    Append,
}

/// What happens to one key.
struct Step<'h> {
    does: Does,
    key: Cow<'h, str>,
    value: Cow<'h, str>,
}

/// A key, and a value in it.
type Place = (String, String);

/// Reads a history of plain operations, in which there may be transactions, too. `begins_empty` says
/// that the store was empty before them.
///
/// # Errors
/// With the first operation that is something else, or if the objects contradict each other.
pub fn of_operations(
    history: &History,
    begins_empty: bool,
) -> Result<FromOperations, NotTransactions> {
    let reading = Reading::of(history)?;
    let mut builder = builder_for(history, begins_empty);
    let (mut open, mut n_silent) = (None, 0);
    for operation in &history.operations {
        let mut take = |steps: &[Step<'_>], outcome: Outcome| {
            steps.iter().for_each(|step| reading.add(&mut builder, step));
            builder.end(Ended { outcome, ..ended(operation) });
        };
        let steps = reading.steps(operation)?;
        let is_cas = operation.f == Function::Cas;
        match operation.outcome {
            Outcome::Fail => {
                if let Some(seen) = operation.observed().filter(|_| is_cas) {
                    take(&[reading.step(operation, Does::Read, seen)], Outcome::Ok);
                }
                n_silent += usize::from(is_cas && operation.observed().is_none());
                // What others wrote as well was not read from this one.
                let is_alone = |step: &Step<'_>| reading.writers(step) == 0;
                let writes: Vec<Step<'_>> = steps
                    .into_iter()
                    .filter(|step| step.does != Does::Read && is_alone(step))
                    .collect();
                if !writes.is_empty() {
                    take(&writes, Outcome::Fail);
                }
            }
            // Who was seen to have written had read what it expected.
            Outcome::Unknown if is_cas && steps.last().is_some_and(|new| reading.is_seen(new)) => {
                if steps.last().is_some_and(|new| reading.writers(new) == 1) {
                    take(&steps, Outcome::Ok);
                } else {
                    open.get_or_insert_with(|| {
                        format!(
                            "cannot determine whether the compare-and-set on line {} took effect, \
                             because other operations wrote the same value",
                            operation.invoke_line()
                        )
                    });
                    take(&steps[1..], Outcome::Unknown);
                }
            }
            Outcome::Unknown => {
                let writes: Vec<Step<'_>> =
                    steps.into_iter().filter(|step| step.does != Does::Read).collect();
                take(&writes, Outcome::Unknown);
            }
            Outcome::Ok => take(&steps, Outcome::Ok),
        }
    }
    Ok(FromOperations { transactions: builder.finish()?, open, n_silent })
}

/// The transactions of a history, whether its operations are transactions or single steps; `None` if
/// they are something else. Proofs of levels count them in this order.
pub fn all_of(history: &History, begins_empty: bool) -> Option<Transactions> {
    match of_history(history, begins_empty) {
        Some(read) => read.ok(),
        None => of_operations(history, begins_empty).ok().map(|read| read.transactions),
    }
}

/// What must be known of the whole history to understand one operation.
struct Reading<'h> {
    history: &'h History,
    /// The name of the object that operations without a key act on.
    unnamed: String,
    /// Keys that are registers. A register may hold a list.
    registers: FxHashSet<String>,
    /// How many operations may have written a value.
    writers: FxHashMap<Place, usize>,
    /// Values that somebody saw.
    seen: FxHashSet<Place>,
}

impl<'h> Reading<'h> {
    fn of(history: &'h History) -> Result<Reading<'h>, NotTransactions> {
        let mut unnamed = "register".to_owned();
        while history.keys.iter().any(|key| key == unnamed) {
            unnamed.push('\'');
        }
        let mut reading = Reading {
            history,
            unnamed,
            registers: FxHashSet::default(),
            writers: FxHashMap::default(),
            seen: FxHashSet::default(),
        };
        // Only an operation that may not have happened asks who else wrote its value.
        let is_doubtful = |one: &Operation| one.outcome != Outcome::Ok && one.f != Function::Read;
        let has_doubts = history.operations.iter().any(is_doubtful);
        for operation in &history.operations {
            for step in reading.steps(operation)? {
                if step.does == Does::Write && !reading.registers.contains(&*step.key) {
                    reading.registers.insert(step.key.to_string());
                }
                if !has_doubts {
                    continue;
                }
                let place = (step.key.into_owned(), step.value.into_owned());
                if step.does != Does::Read && operation.outcome != Outcome::Fail {
                    *reading.writers.entry(place).or_default() += 1;
                } else if step.does == Does::Read && operation.outcome == Outcome::Ok {
                    reading.seen.insert(place);
                }
            }
            if let Some(seen) = operation.observed().filter(|_| {
                has_doubts && operation.f == Function::Cas && operation.outcome == Outcome::Fail
            }) {
                let step = reading.step(operation, Does::Read, seen);
                reading.seen.insert((step.key.into_owned(), step.value.into_owned()));
            }
        }
        Ok(reading)
    }

    fn writers(&self, step: &Step<'_>) -> usize {
        // Null is what registers begin with.
        let initial = usize::from(step.value == "null");
        let place = (step.key.to_string(), step.value.to_string());
        initial + self.writers.get(&place).copied().unwrap_or(0)
    }

    fn is_seen(&self, step: &Step<'_>) -> bool {
        self.seen.contains(&(step.key.to_string(), step.value.to_string()))
    }

    fn step(&self, operation: &Operation, does: Does, value: ValueId) -> Step<'h> {
        let key = match self.history.key(operation) {
            Some(key) => Cow::Borrowed(key),
            None => Cow::Owned(self.unnamed.clone()),
        };
        Step { does, key, value: self.history.value(value) }
    }

    /// The steps of an operation if it happened. What a read saw is known only of one that succeeded.
    fn steps(&self, operation: &Operation) -> Result<Vec<Step<'h>>, NotTransactions> {
        let history = self.history;
        let is_ok = operation.outcome == Outcome::Ok;
        let step = |does: Does, value: ValueId| self.step(operation, does, value);
        let unknown = || NotTransactions::Function {
            function: history.function(operation).to_owned(),
            line: operation.invoke_line(),
        };
        Ok(match (operation.f, history.function(operation)) {
            (Function::Read, _) => {
                let seen = operation.observed().filter(|_| is_ok);
                seen.map(|seen| step(Does::Read, seen)).into_iter().collect()
            }
            (Function::Write, _) => vec![step(Does::Write, operation.argument)],
            (Function::Cas, _) => {
                let (expected, new) =
                    history.values.pair(operation.argument).ok_or_else(unknown)?;
                vec![step(Does::Read, expected), step(Does::Write, new)]
            }
            (_, "append") => vec![step(Does::Append, operation.argument)],
            (_, "txn") => {
                let value = operation.observed().filter(|_| is_ok).unwrap_or(operation.argument);
                let steps = of_txn(&history.value(value)).ok_or_else(unknown)?;
                steps.into_iter().filter(|step| is_ok || step.does != Does::Read).collect()
            }
            _ => return Err(unknown()),
        })
    }

    fn add(&self, builder: &mut Builder, step: &Step<'_>) {
        let key = builder.key(&step.key);
        match step.does {
            Does::Append => {
                let value = builder.value(&step.value);
                builder.append(key, value);
            }
            Does::Write => {
                let value = builder.value(&step.value);
                builder.write(key, value);
            }
            Does::Read if step.value == "null" => builder.read(key, Seen::Nothing),
            Does::Read => match items(&step.value).filter(|_| !self.registers.contains(&*step.key))
            {
                Some(items) => {
                    let items: Vec<_> =
                        items.iter().map(|item| builder.value(item.get())).collect();
                    builder.read(key, Seen::List(&items));
                }
                None => {
                    let value = builder.value(&step.value);
                    builder.read(key, Seen::Value(value));
                }
            },
        }
    }
}

fn items(text: &str) -> Option<Vec<&RawValue>> {
    text.starts_with('[').then(|| serde_json::from_str(text).ok()).flatten()
}

/// The parts of a transaction; `None` if it does anything else.
fn of_txn(text: &str) -> Option<Vec<Step<'static>>> {
    let parts: Vec<[&RawValue; 3]> = serde_json::from_str(text).ok()?;
    let step = |[f, key, value]: [&RawValue; 3]| {
        let does = match Part::of(f.get())? {
            Part::Read => Does::Read,
            Part::Write => Does::Write,
            Part::Append => Does::Append,
            Part::Delete | Part::Add => return None,
        };
        // Plain operations have names of keys, transactions have JSON.
        let key = serde_json::from_str(key.get()).unwrap_or_else(|_| key.get().to_owned());
        Some(Step { does, key: key.into(), value: value.get().to_owned().into() })
    };
    parts.into_iter().map(step).collect()
}
