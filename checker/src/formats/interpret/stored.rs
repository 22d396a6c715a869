//! Handles stores that respond to a write with the record they created, such as
//! `{"value":"a","version":3}`, and return that record to reads. The register then holds records.

use rustc_hash::{FxHashMap, FxHashSet};

use super::wrapped::is_around;
use crate::history::History;
use crate::history::extra_fields::object_fields;
use crate::history::operation::{Function, KeyId, Operation, Outcome};
use crate::history::values::ValueId;

/// Maximum number of comparisons between reads and writes that have no result.
const COMPARISONS_MAX: usize = 1_000_000;

/// Returns the value that a write or compare-and-set tried to store, and the value it returned.
fn asked_and_answered(
    history: &History,
    operation: &Operation,
) -> Option<(ValueId, Option<ValueId>)> {
    let answer = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
    match operation.f {
        Function::Write => Some((operation.argument, answer)),
        Function::Cas => {
            let new = |pair: ValueId| history.values.pair(pair).map(|(_, new)| new);
            Some((new(operation.argument)?, answer.and_then(new)))
        }
        _ => None,
    }
}

/// Replaces each write's value with the record that it returned, if every value read is such a
/// record. A write without a result gets the only record read that contains its value.
pub(super) fn adopt_answers(history: &mut History) {
    let is_record = |asked: ValueId, answer: ValueId| {
        answer != asked && !answer.is_by_itself() && {
            let answer = history.value(answer);
            object_fields(answer.as_bytes()).is_ok_and(|fields| fields.len() > 1)
                && is_around(&history.value(asked), &answer)
        }
    };
    if history.values.is_empty() {
        return;
    }
    let mut stored: FxHashMap<usize, ValueId> = FxHashMap::default();
    for (index, operation) in history.operations.iter().enumerate() {
        match asked_and_answered(history, operation) {
            Some((asked, Some(answer))) if is_record(asked, answer) => {
                stored.insert(index, answer);
            }
            Some((asked, Some(_))) if asked != ValueId::NULL => return,
            _ => {}
        }
    }
    let key_of = |index: usize| history.operations[index].key;
    let mut known: FxHashSet<(Option<KeyId>, ValueId)> =
        stored.iter().map(|(&index, &record)| (key_of(index), record)).collect();
    let unanswered =
        history.operations.iter().enumerate().filter(|(_, it)| it.outcome != Outcome::Ok);
    let unanswered: Vec<(usize, ValueId)> = unanswered
        .filter_map(|(index, it)| Some((index, asked_and_answered(history, it)?.0)))
        .collect();
    let mut n_comparisons = 0;
    for read in history
        .operations
        .iter()
        .filter(|it| it.f == Function::Read && !stored.is_empty())
        .copied()
        .collect::<Vec<_>>()
    {
        let seen = read.observed().filter(|it| read.outcome == Outcome::Ok && *it != ValueId::NULL);
        let Some(seen) = seen.filter(|seen| known.insert((read.key, *seen))) else { continue };
        n_comparisons += unanswered.len();
        let mut writers = unanswered.iter().filter(|(index, asked)| {
            n_comparisons <= COMPARISONS_MAX
                && key_of(*index) == read.key
                && is_record(*asked, seen)
        });
        match (writers.next(), writers.next()) {
            (Some((index, _)), None) if stored.insert(*index, seen).is_none() => {}
            _ => return,
        }
    }
    let expects_bare_value = |operation: &Operation| {
        let pair = history.values.pair(operation.argument).filter(|_| operation.f == Function::Cas);
        pair.is_some_and(|(old, _)| old != ValueId::NULL && !history.value(old).starts_with('{'))
    };
    if history.operations.iter().any(expects_bare_value) {
        return;
    }
    for (index, record) in stored {
        let mut operation = history.operations[index];
        let expected =
            history.values.pair(operation.argument).filter(|_| operation.f == Function::Cas);
        operation.argument =
            expected.map_or(record, |(old, _)| history.values.pair_of(old, record));
        if operation.outcome == Outcome::Ok {
            operation.observed = operation.argument;
        }
        history.operations[index] = operation;
    }
}
