//! Handles stores that respond to a write with the record they created, such as
//! `{"value":"a","version":3}`, and return that record to reads. The register then holds records.

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::History;
use squall_history::extra_fields::object_fields;
use squall_history::operation::{KeyId, OpFunction, Operation, Outcome};
use squall_history::values::ValueId;

use super::wrapped::equals_or_wraps;

/// Maximum number of comparisons to make when searching for the write that created a record. The
/// search is needed only for writes that did not return their record.
const COMPARISONS_MAX: usize = 1_000_000;

/// Returns the value that a write or compare-and-set tried to store, and the value it returned.
fn write_argument_and_result(
    history: &History,
    operation: &Operation,
) -> Option<(ValueId, Option<ValueId>)> {
    let result = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
    match operation.f {
        OpFunction::Write => Some((operation.argument, result)),
        OpFunction::Cas => {
            let new = |pair: ValueId| history.values.pair(pair).map(|(_, new)| new);
            Some((new(operation.argument)?, result.and_then(new)))
        }
        _ => None,
    }
}

/// Replaces each written value with the record that the store made of it, so that reads match
/// writes. For example, `write(7)` may return `{"id":1,"value":7}`. Does nothing unless every value
/// read is such a record.
///
/// If a write returned nothing, its record is looked up among the reads: it is the only record that
/// contains the written value.
pub(super) fn replace_writes_with_stored_records(history: &mut History) {
    let is_record = |written: ValueId, result: ValueId| {
        result != written && !result.is_inline() && {
            let result = history.value(result);
            object_fields(result.as_bytes()).is_ok_and(|fields| fields.len() > 1)
                && equals_or_wraps(&history.value(written), &result)
        }
    };
    if history.values.is_empty() {
        return;
    }
    let mut stored: FxHashMap<usize, ValueId> = FxHashMap::default();
    for (index, operation) in history.operations.iter().enumerate() {
        match write_argument_and_result(history, operation) {
            Some((written, Some(result))) if is_record(written, result) => {
                stored.insert(index, result);
            }
            Some((written, Some(_))) if written != ValueId::NULL => return,
            _ => {}
        }
    }
    let key_of = |index: usize| history.operations[index].key;
    let mut known: FxHashSet<(Option<KeyId>, ValueId)> =
        stored.iter().map(|(&index, &record)| (key_of(index), record)).collect();
    let without_result =
        history.operations.iter().enumerate().filter(|(_, it)| it.outcome != Outcome::Ok);
    let without_result: Vec<(usize, ValueId)> = without_result
        .filter_map(|(index, it)| Some((index, write_argument_and_result(history, it)?.0)))
        .collect();
    let mut n_comparisons = 0;
    for read in history
        .operations
        .iter()
        .filter(|it| it.f == OpFunction::Read && !stored.is_empty())
        .copied()
        .collect::<Vec<_>>()
    {
        let seen = read.observed().filter(|it| read.outcome == Outcome::Ok && *it != ValueId::NULL);
        let Some(seen) = seen.filter(|seen| known.insert((read.key, *seen))) else { continue };
        n_comparisons += without_result.len();
        let mut writers = without_result.iter().filter(|(index, written)| {
            n_comparisons <= COMPARISONS_MAX
                && key_of(*index) == read.key
                && is_record(*written, seen)
        });
        match (writers.next(), writers.next()) {
            (Some((index, _)), None) if stored.insert(*index, seen).is_none() => {}
            _ => return,
        }
    }
    let expects_bare_value = |operation: &Operation| {
        let pair =
            history.values.pair(operation.argument).filter(|_| operation.f == OpFunction::Cas);
        pair.is_some_and(|(old, _)| old != ValueId::NULL && !history.value(old).starts_with('{'))
    };
    if history.operations.iter().any(expects_bare_value) {
        return;
    }
    for (index, record) in stored {
        let mut operation = history.operations[index];
        let expected =
            history.values.pair(operation.argument).filter(|_| operation.f == OpFunction::Cas);
        operation.argument =
            expected.map_or(record, |(old, _)| history.values.intern_pair(old, record));
        if operation.outcome == Outcome::Ok {
            operation.observed = operation.argument;
        }
        history.operations[index] = operation;
    }
}
