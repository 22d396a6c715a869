//! Converts plain reads, writes, compare-and-sets and appends into one transaction each.
//!
//! This allows a level to be checked across all keys. Each key on its own may satisfy a level that
//! the keys together violate.

use std::borrow::Cow;

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::value::RawValue;

use super::data::{Builder, Ended, Outcome, Refused, Seen, Transactions};
use super::from_history::{builder_for, ended, of_history};
use crate::history::History;
use crate::history::micro_operations::Part;
use crate::history::operation::{Function, Operation};
use crate::history::values::ValueId;

/// The operations of a history, converted to transactions.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct FromOperations {
    /// The converted transactions, in invocation order.
    pub transactions: Transactions,
    /// Describes a compare-and-set that may or may not have taken effect. Its read is not checked,
    /// so a level that appears to hold is not proved.
    pub open: Option<String>,
    /// Number of failed compare-and-sets that report no observed value and so constrain nothing.
    pub n_silent: usize,
}

/// Why operations cannot be converted to transactions. Messages are lower case, without a full
/// stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotTransactions {
    /// An operation is not a read, write, compare-and-set, append or a transaction of those.
    #[error("line {line}: `{function}` is not a read, a write, a compare-and-set or an append")]
    Function {
        /// The name of the unsupported function.
        function: String,
        /// The 1-based line number of the invocation.
        line: u64,
    },
    /// The converted transactions do not form a valid history.
    #[error(transparent)]
    Refused(#[from] Refused),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Does {
    Read,
    Write,
    Append,
}

/// A read, write or append of one key, with the key and value still as text.
struct Step<'h> {
    does: Does,
    key: Cow<'h, str>,
    value: Cow<'h, str>,
}

type Place = (String, String);

/// Converts a history of plain operations, possibly mixed with transactions. `starts_empty`
/// declares that the store was initially empty.
///
/// # Errors
/// Fails at the first unsupported operation, or if a key is used as both a register and a list.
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
                // If another operation wrote the same value, reads are attributed to that one.
                let is_alone = |step: &Step<'_>| reading.writers(step) == 0;
                let writes: Vec<Step<'_>> = steps
                    .into_iter()
                    .filter(|step| step.does != Does::Read && is_alone(step))
                    .collect();
                if !writes.is_empty() {
                    take(&writes, Outcome::Fail);
                }
            }
            // A compare-and-set whose write was observed must have read its expected value.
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

/// Returns the transactions of a history of transactions or plain operations, or `None` for any
/// other history. Level proofs index transactions in this order.
pub fn all_of(history: &History, begins_empty: bool) -> Option<Transactions> {
    match of_history(history, begins_empty) {
        Some(read) => read.ok(),
        None => of_operations(history, begins_empty).ok().map(|read| read.transactions),
    }
}

/// The history-wide information that is needed to convert a single operation.
struct Reading<'h> {
    history: &'h History,
    /// The key name used for operations that have no key.
    unnamed: String,
    /// Keys that are registers. A register may hold a list.
    registers: FxHashSet<String>,
    /// The number of operations that may have written each value to each key.
    writers: FxHashMap<Place, usize>,
    /// The key-value pairs that some operation observed.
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
        // Writer counts are only needed if some update failed or is indeterminate.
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
        // The initial state counts as a write of null.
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

    /// Returns the accesses that `operation` makes if it takes effect. The result of a read is
    /// known only if the operation succeeded.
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

/// Parses the micro-operations of a transaction; `None` unless all are reads, writes or appends.
fn of_txn(text: &str) -> Option<Vec<Step<'static>>> {
    let parts: Vec<[&RawValue; 3]> = serde_json::from_str(text).ok()?;
    let step = |[f, key, value]: [&RawValue; 3]| {
        let does = match Part::of(f.get())? {
            Part::Read => Does::Read,
            Part::Write => Does::Write,
            Part::Append => Does::Append,
            Part::Delete | Part::Add => return None,
        };
        // Keys of plain operations are bare names, but keys in transactions are JSON.
        let key = serde_json::from_str(key.get()).unwrap_or_else(|_| key.get().to_owned());
        Some(Step { does, key: key.into(), value: value.get().to_owned().into() })
    };
    parts.into_iter().map(step).collect()
}
