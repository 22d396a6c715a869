//! Alternative interpretations of a transaction file: whether line order or timestamps define real
//! time, and whether a quoted number equals that number.
//!
//! [`interpret`](crate::formats::interpret) finds the same alternatives in a general history.

use rustc_hash::{FxHashMap, FxHashSet};

use super::data::{
    MicroOp, Outcome, PackedMicroOp, Transaction, TxnCompletion, TxnHistory, TxnHistoryBuilder,
    TxnHistoryError, TxnKey, TxnReadResult, TxnValue,
};
use crate::history::value_text::unquote_scalar;
use crate::sorting::LightSort as _;

/// Number of reads to sample when checking whether clients return the values that were written.
const SAMPLED_READS: usize = 32;

/// The invocation and completion time of each transaction, in nanoseconds.
pub(crate) type TxnIntervals = Vec<[u64; 2]>;

/// A read that returned a written number as a string, or a written string as a number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NumberStringMismatch {
    /// The line number of the read's completion.
    pub(crate) line: u32,
    /// The value as it was written.
    pub(crate) written: String,
    /// The value as the read returned it.
    pub(crate) returned: String,
}

impl TxnHistory {
    /// Returns each transaction's invocation and completion time, adjusted to agree with the order
    /// of lines in the file. A time that is not later than the previous line's is moved to just
    /// after it.
    pub(crate) fn intervals_in_line_order(&self) -> TxnIntervals {
        let mut events: Vec<(u32, u32, bool)> = Vec::with_capacity(2 * self.len());
        for (txn, transaction) in (0..).zip(&self.transactions) {
            events.push((transaction.lines[0], txn, false));
            if transaction.returned_ns != u64::MAX {
                events.push((transaction.lines[1], txn, true));
            }
        }
        events.sort_unstable();
        let mut times = vec![[0, u64::MAX]; self.len()];
        let mut next_ns = 0;
        for (_, txn, is_end) in events {
            let Transaction { invoked_ns, returned_ns, .. } = self.transactions[txn as usize];
            let time_ns = if is_end { returned_ns } else { invoked_ns }.max(next_ns);
            times[txn as usize][usize::from(is_end)] = time_ns;
            next_ns = time_ns + 1;
        }
        times
    }

    /// Returns the current invocation and completion times.
    pub(crate) fn txn_intervals(&self) -> TxnIntervals {
        self.transactions.iter().map(|one| [one.invoked_ns, one.returned_ns]).collect()
    }

    /// Replaces each transaction's invocation and completion time. The transactions must stay in
    /// invocation order.
    pub(crate) fn set_txn_intervals(&mut self, times: &TxnIntervals) {
        for (transaction, times) in self.transactions.iter_mut().zip(times) {
            [transaction.invoked_ns, transaction.returned_ns] = *times;
        }
    }

    /// Finds the first read that returned `"5"` where `5` was written, or the reverse. Returns
    /// `None` if a string such as `"5"` was both written and read, because the quotes are then
    /// intended.
    pub(crate) fn find_quoting_mismatch(&self) -> Option<NumberStringMismatch> {
        let numbers = self.numeric_strings_to_numbers();
        if numbers.is_empty() {
            return None;
        }
        let written: FxHashSet<TxnValue> = self
            .micro_ops
            .iter()
            .filter_map(|packed| match packed.op() {
                MicroOp::Append(value) | MicroOp::Write(value) => Some(value),
                _ => None,
            })
            .collect();
        // Maps each unwritten value to the written value that differs from it only in quoting.
        let others: FxHashMap<TxnValue, TxnValue> = numbers
            .iter()
            .filter_map(|(&text, &number)| Some((text, number?)))
            .flat_map(|(text, number)| [(text, number), (number, text)])
            .filter(|(seen, other)| !written.contains(seen) && written.contains(other))
            .collect();
        let mut found = None;
        for (txn, transaction) in (0_u32..).zip(&self.transactions) {
            if transaction.outcome != Outcome::Ok {
                continue;
            }
            for packed in self.ops_of(txn) {
                let values = match packed.op() {
                    MicroOp::ReadValue(value) => vec![value],
                    step => self.observed_list(packed.key(), step).unwrap_or_default().to_vec(),
                };
                for value in values {
                    if written.contains(&value) {
                        if numbers.contains_key(&value) {
                            return None;
                        }
                    } else if let Some(&other) = others.get(&value).filter(|_| found.is_none()) {
                        found = Some(NumberStringMismatch {
                            line: transaction.lines[1],
                            written: self.value_text(other),
                            returned: self.value_text(value),
                        });
                    }
                }
            }
        }
        found
    }

    /// Returns whether reads and writes seem to encode values differently, such as `{"value": 5}`
    /// and `5`. That is assumed if the history has non-numeric values and no sampled read returned
    /// a written value.
    pub(crate) fn reads_never_match_writes(&self) -> bool {
        let reads = (0..self.len() as u32)
            .filter(|&txn| self.transactions[txn as usize].outcome == Outcome::Ok)
            .flat_map(|txn| self.ops_of(txn));
        let first = |packed: &PackedMicroOp| match packed.op() {
            MicroOp::ReadValue(value) => Some(value),
            step => self.observed_list(packed.key(), step)?.first().copied(),
        };
        let seen: FxHashSet<TxnValue> = reads.filter_map(first).take(SAMPLED_READS).collect();
        let is_seen = |packed: &PackedMicroOp| match packed.op() {
            MicroOp::Append(value) | MicroOp::Write(value) => seen.contains(&value),
            _ => false,
        };
        let has_texts = self.text_values().next().is_some();
        has_texts && !seen.is_empty() && !self.micro_ops.iter().any(is_seen)
    }

    /// Maps each numeric string in the history, such as `"5"`, to the number `5`. The entry is
    /// `None` if that number has no value ID in this history.
    fn numeric_strings_to_numbers(&self) -> FxHashMap<TxnValue, Option<TxnValue>> {
        let of_text = |(value, text): (TxnValue, &str)| {
            let number = unquote_scalar(text)?;
            Some((value, self.find_integer_value(number)))
        };
        self.text_values().filter_map(of_text).collect()
    }

    /// Returns a copy in which numeric strings are replaced by their numbers.
    ///
    /// # Errors
    /// The same as for [`TxnHistoryBuilder::finish`].
    pub(crate) fn with_numbers_unquoted(&self) -> Result<TxnHistory, TxnHistoryError> {
        let mut builder = TxnHistoryBuilder::with_same_settings_as(self);
        let mut known: FxHashMap<TxnValue, TxnValue> = FxHashMap::default();
        let mut unquote = |builder: &mut TxnHistoryBuilder, value: TxnValue| {
            *known.entry(value).or_insert_with(|| {
                let text = self.value_text(value);
                builder.value(unquote_scalar(&text).unwrap_or(&text))
            })
        };
        let mut txns: Vec<u32> = (0..self.len() as u32).collect();
        // Add the transactions in completion line order, as the line scanner does.
        txns.light_sort_by_key(|&txn| {
            let [begin, end] = self.transactions[txn as usize].lines;
            (end.wrapping_sub(1), begin)
        });
        for txn in txns {
            for packed in self.ops_of(txn) {
                let key: TxnKey = builder.key(self.key_name(packed.key()));
                match packed.op() {
                    MicroOp::Append(value) => {
                        let value = unquote(&mut builder, value);
                        builder.append(key, value);
                    }
                    MicroOp::Write(value) => {
                        let value = unquote(&mut builder, value);
                        builder.write(key, value);
                    }
                    MicroOp::ReadValue(value) => {
                        let value = unquote(&mut builder, value);
                        builder.read(key, TxnReadResult::Value(value));
                    }
                    MicroOp::ReadNull => builder.read(key, TxnReadResult::Nothing),
                    step => {
                        let list = self.observed_list(packed.key(), step).unwrap_or_default();
                        let list: Vec<TxnValue> =
                            list.iter().map(|&value| unquote(&mut builder, value)).collect();
                        builder.read(key, TxnReadResult::List(&list));
                    }
                }
            }
            let Transaction { process, invoked_ns, returned_ns, lines, outcome, .. } =
                self.transactions[txn as usize];
            builder.end(TxnCompletion { process, invoked_ns, returned_ns, lines, outcome });
        }
        builder.finish()
    }
}
