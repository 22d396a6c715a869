//! Projects a history onto a subset of its transactions.
//!
//! The writes of the other transactions are removed, from list reads too. Any valid order of the
//! whole history is then valid for the subset, so a level that the subset violates is violated by
//! the whole history.

use rustc_hash::{FxHashMap, FxHashSet};

use super::data::{
    MicroOp, TxnCompletion, TxnHistory, TxnHistoryBuilder, TxnHistoryError, TxnKey, TxnReadResult,
    TxnValue,
};
use super::writers::WriterIndex;

/// Returns the sub-history of the transactions `txns`, which must be sorted.
pub(super) fn subhistory(
    history: &TxnHistory,
    writers: &WriterIndex,
    txns: &[u32],
) -> Result<TxnHistory, TxnHistoryError> {
    let mut builder = TxnHistoryBuilder::with_same_settings_as(history);
    let kept: FxHashSet<u32> = txns.iter().copied().collect();
    // Keep reads of unwritten values, which violate a level by themselves. A value that was
    // rewritten after a failure may come from either write, so all its writers must be kept.
    let is_kept = |key: TxnKey, value: TxnValue| {
        writers
            .indexes_of_writes(key, value)
            .all(|index| kept.contains(&writers.write_at(index).transaction))
    };
    let mut values: FxHashMap<TxnValue, TxnValue> = FxHashMap::default();
    for &index in txns {
        let transaction = history.transactions[index as usize];
        for packed in history.ops_of(index) {
            let (key, step) = (packed.key(), packed.op());
            let new_key = builder.key(history.key_name(key));
            let mut map_value = |builder: &mut TxnHistoryBuilder, value: TxnValue| {
                *values.entry(value).or_insert_with(|| builder.copy_value_from(history, value))
            };
            match step {
                // The lists lose this element, so its append would seem to have been missed.
                MicroOp::Append(value) if !is_kept(key, value) => {}
                MicroOp::Append(value) => {
                    let value = map_value(&mut builder, value);
                    builder.append(new_key, value);
                }
                MicroOp::Write(value) => {
                    let value = map_value(&mut builder, value);
                    builder.write(new_key, value);
                }
                MicroOp::ReadNull => builder.read(new_key, TxnReadResult::Nothing),
                MicroOp::ReadValue(value) => {
                    if is_kept(key, value) {
                        let value = map_value(&mut builder, value);
                        builder.read(new_key, TxnReadResult::Value(value));
                    }
                }
                MicroOp::ReadPrefix(_) | MicroOp::ReadDivergent(_) => {
                    let list = history.observed_list(key, step).unwrap_or_default().iter();
                    let list: Vec<TxnValue> = list
                        .filter(|value| is_kept(key, **value))
                        .map(|value| map_value(&mut builder, *value))
                        .collect();
                    builder.read(new_key, TxnReadResult::List(&list));
                }
            }
        }
        builder.end(TxnCompletion {
            process: transaction.process,
            invoked_ns: transaction.invoked_ns,
            returned_ns: transaction.returned_ns,
            lines: transaction.lines,
            outcome: transaction.outcome,
        });
    }
    let mut part = builder.finish()?;
    // Copy the session ids, because the builder does not know which processes are one client.
    part.sessions = txns.iter().map(|&index| history.sessions[index as usize]).collect();
    Ok(part)
}
