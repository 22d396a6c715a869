//! Projects a history onto a subset of its transactions.
//!
//! The writes of the other transactions are removed, from list reads too. Any valid order of the
//! whole history is then valid for the subset, so a level that the subset violates is violated by
//! the whole history.

use rustc_hash::{FxHashMap, FxHashSet};

use super::data::{Builder, Ended, Key, Refused, Seen, Step, Transactions, Value};
use super::writers::Writers;

/// Returns the sub-history of the transactions `txns`, which must be sorted.
pub(super) fn part(
    all: &Transactions,
    writers: &Writers,
    places: &[u32],
) -> Result<Transactions, Refused> {
    let mut builder = Builder::like(all);
    let kept: FxHashSet<u32> = places.iter().copied().collect();
    // Keep reads of unwritten values, which violate a level by themselves. A value that was
    // rewritten after a failure may come from either write, so all its writers must be kept.
    let stays = |key: Key, value: Value| {
        writers.places(key, value).all(|place| kept.contains(&writers.at(place).transaction))
    };
    let mut values: FxHashMap<Value, Value> = FxHashMap::default();
    for &place in places {
        let transaction = all.transactions[place as usize];
        for packed in all.steps(place) {
            let (key, step) = (packed.key(), packed.step());
            let named = builder.key(all.key_name(key));
            let mut same = |builder: &mut Builder, value: Value| {
                *values.entry(value).or_insert_with(|| builder.value_of(all, value))
            };
            match step {
                Step::Append(value) => {
                    let value = same(&mut builder, value);
                    builder.append(named, value);
                }
                Step::Write(value) => {
                    let value = same(&mut builder, value);
                    builder.write(named, value);
                }
                Step::ReadNothing => builder.read(named, Seen::Nothing),
                Step::ReadValue(value) => {
                    if stays(key, value) {
                        let value = same(&mut builder, value);
                        builder.read(named, Seen::Value(value));
                    }
                }
                Step::ReadFirst(_) | Step::ReadOther(_) => {
                    let list = all.list(key, step).unwrap_or_default().iter();
                    let list: Vec<Value> = list
                        .filter(|value| stays(key, **value))
                        .map(|value| same(&mut builder, *value))
                        .collect();
                    builder.read(named, Seen::List(&list));
                }
            }
        }
        builder.end(Ended {
            process: transaction.process,
            invoked_ns: transaction.invoked_ns,
            returned_ns: transaction.returned_ns,
            lines: transaction.lines,
            outcome: transaction.outcome,
        });
    }
    let mut part = builder.finish()?;
    // Copy the session ids, because the transaction that ended a session may be excluded.
    part.sessions = places.iter().map(|&place| all.sessions[place as usize]).collect();
    Ok(part)
}
