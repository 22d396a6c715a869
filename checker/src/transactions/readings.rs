//! What a file of transactions leaves open, as other transactions: whether the lines or the times
//! say what came first, and whether a number between quotes is that number.
//!
//! [`interpret`](crate::formats::interpret) finds the same readings in a history.

use rustc_hash::{FxHashMap, FxHashSet};

use super::data::{
    Builder, Ended, Key, Outcome, Packed, Refused, Seen, Step, Transaction, Transactions, Value,
};
use crate::history::value_text::number_of;
use crate::sorting::LightSort as _;

/// Number of reads to sample when checking whether clients return the values that were written.
const READS_FEW: usize = 32;

/// The invocation and completion time of each transaction, in nanoseconds.
pub(crate) type Times = Vec<[u64; 2]>;

/// A read that returned a written number as a string, or a written string as a number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OtherSpelling {
    /// The line number of the read's completion.
    pub(crate) line: u32,
    /// The value as it was written.
    pub(crate) written: String,
    /// The value as the read returned it.
    pub(crate) seen: String,
}

impl Transactions {
    /// Returns the times adjusted to increase strictly in line order.
    pub(crate) fn times_by_lines(&self) -> Times {
        let mut events: Vec<(u32, u32, bool)> = Vec::with_capacity(2 * self.len());
        for (place, transaction) in (0..).zip(&self.transactions) {
            events.push((transaction.lines[0], place, false));
            if transaction.returned_ns != u64::MAX {
                events.push((transaction.lines[1], place, true));
            }
        }
        events.sort_unstable();
        let mut times = vec![[0, u64::MAX]; self.len()];
        let mut next_ns = 0;
        for (_, place, is_end) in events {
            let Transaction { invoked_ns, returned_ns, .. } = self.transactions[place as usize];
            let time_ns = if is_end { returned_ns } else { invoked_ns }.max(next_ns);
            times[place as usize][usize::from(is_end)] = time_ns;
            next_ns = time_ns + 1;
        }
        times
    }

    /// Returns the current invocation and completion times.
    pub(crate) fn times(&self) -> Times {
        self.transactions.iter().map(|one| [one.invoked_ns, one.returned_ns]).collect()
    }

    /// Replaces the times. The new times must preserve the invocation order.
    pub(crate) fn take_times(&mut self, times: &Times) {
        for (transaction, times) in self.transactions.iter_mut().zip(times) {
            [transaction.invoked_ns, transaction.returned_ns] = *times;
        }
    }

    /// Returns the first read that returned a written number as a string, or the reverse. Returns
    /// `None` if numeric strings were both written and read, since they are then real strings.
    pub(crate) fn other_spelling(&self) -> Option<OtherSpelling> {
        let numbers = self.texts_of_numbers();
        if numbers.is_empty() {
            return None;
        }
        let written: FxHashSet<Value> = self
            .steps
            .iter()
            .filter_map(|packed| match packed.step() {
                Step::Append(value) | Step::Write(value) => Some(value),
                _ => None,
            })
            .collect();
        // Maps each unwritten value to the written value that differs from it only in quoting.
        let others: FxHashMap<Value, Value> = numbers
            .iter()
            .filter_map(|(&text, &number)| Some((text, number?)))
            .flat_map(|(text, number)| [(text, number), (number, text)])
            .filter(|(seen, other)| !written.contains(seen) && written.contains(other))
            .collect();
        let mut found = None;
        for (place, transaction) in (0_u32..).zip(&self.transactions) {
            if transaction.outcome != Outcome::Ok {
                continue;
            }
            for packed in self.steps(place) {
                let one = match packed.step() {
                    Step::ReadValue(value) => vec![value],
                    step => self.list(packed.key(), step).unwrap_or_default().to_vec(),
                };
                for value in one {
                    if written.contains(&value) {
                        if numbers.contains_key(&value) {
                            return None;
                        }
                    } else if let Some(&other) = others.get(&value).filter(|_| found.is_none()) {
                        found = Some(OtherSpelling {
                            line: transaction.lines[1],
                            written: self.value_text(other),
                            seen: self.value_text(value),
                        });
                    }
                }
            }
        }
        found
    }

    /// Returns whether read or written values may be wrapped in an envelope: none of the first
    /// values read was ever written, and not all values are numbers.
    pub(crate) fn may_be_wrapped(&self) -> bool {
        let reads = (0..self.len() as u32)
            .filter(|&place| self.transactions[place as usize].outcome == Outcome::Ok)
            .flat_map(|place| self.steps(place));
        let first = |packed: &Packed| match packed.step() {
            Step::ReadValue(value) => Some(value),
            step => self.list(packed.key(), step)?.first().copied(),
        };
        let seen: FxHashSet<Value> = reads.filter_map(first).take(READS_FEW).collect();
        let is_seen = |packed: &Packed| match packed.step() {
            Step::Append(value) | Step::Write(value) => seen.contains(&value),
            _ => false,
        };
        let has_texts = self.text_values().next().is_some();
        has_texts && !seen.is_empty() && !self.steps.iter().any(is_seen)
    }

    /// Maps each numeric string to the value of its number, if the history may contain that number.
    fn texts_of_numbers(&self) -> FxHashMap<Value, Option<Value>> {
        let of_text = |(value, text): (Value, &str)| {
            let number = number_of(text)?;
            Some((value, self.find_value(number)))
        };
        self.text_values().filter_map(of_text).collect()
    }

    /// Returns a copy in which numeric strings are replaced by their numbers.
    ///
    /// # Errors
    /// The same as for [`TxnHistoryBuilder::finish`].
    pub(crate) fn with_texts_as_numbers(&self) -> Result<Transactions, Refused> {
        let mut builder = Builder::like(self);
        let mut known: FxHashMap<Value, Value> = FxHashMap::default();
        let mut plain = |builder: &mut Builder, value: Value| {
            *known.entry(value).or_insert_with(|| {
                let text = self.value_text(value);
                builder.value(number_of(&text).unwrap_or(&text))
            })
        };
        let mut places: Vec<u32> = (0..self.len() as u32).collect();
        // Add the transactions in completion line order, as the line scanner does.
        places.light_sort_by_key(|&place| {
            let [begin, end] = self.transactions[place as usize].lines;
            (end.wrapping_sub(1), begin)
        });
        for place in places {
            for packed in self.steps(place) {
                let key: Key = builder.key(self.key_name(packed.key()));
                match packed.step() {
                    Step::Append(value) => {
                        let value = plain(&mut builder, value);
                        builder.append(key, value);
                    }
                    Step::Write(value) => {
                        let value = plain(&mut builder, value);
                        builder.write(key, value);
                    }
                    Step::ReadValue(value) => {
                        let value = plain(&mut builder, value);
                        builder.read(key, Seen::Value(value));
                    }
                    Step::ReadNothing => builder.read(key, Seen::Nothing),
                    step => {
                        let list = self.list(packed.key(), step).unwrap_or_default();
                        let list: Vec<Value> =
                            list.iter().map(|&value| plain(&mut builder, value)).collect();
                        builder.read(key, Seen::List(&list));
                    }
                }
            }
            let Transaction { process, invoked_ns, returned_ns, lines, outcome, .. } =
                self.transactions[place as usize];
            builder.end(Ended { process, invoked_ns, returned_ns, lines, outcome });
        }
        builder.finish()
    }
}
