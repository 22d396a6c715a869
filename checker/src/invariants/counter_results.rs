//! Checks the values that additions to a counter return.
//!
//! Additions must all return the old value or all return the new value. Either lies between the sum
//! that was certainly added before and the sum that may have been added by then ([`bounds`]). If
//! every addition is positive, the values also increase strictly: no two additions return the same
//! value, and none returns less than an addition that completed before its invocation.
//!
//! These conditions are necessary but not sufficient; the linearizability search checks the rest.

use rustc_hash::FxHashMap;

use self::bounds::CounterBounds;
use super::object::{ObjectHistory, TimedOperation};
use super::violation::OperationFormatter;
use super::{InvariantViolation, WitnessOperation};
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::model::{
    AdditionResultClassifier, CounterModel, CounterOp, Model, ModelCall, ModelValue,
};
use crate::sorting::LightSort as _;

mod bounds;

/// An addition to a counter that succeeded or is indeterminate.
#[derive(Clone, Copy)]
pub(super) struct CounterAddition<'a> {
    pub(super) op: TimedOperation<'a>,
    pub(super) amount: i64,
    /// The integer that the history records as the addition's result. It need not be the counter's
    /// value; see `returned`.
    raw_result: Option<i64>,
    /// The counter value that the addition returned; `None` if there is none, or if the recorder
    /// merely echoed the amount added.
    pub(super) returned: Option<i64>,
}

/// Parses the object's additions that did not fail.
///
/// # Errors
/// Returns the reason for an unknown verdict if an amount is not an integer.
pub(super) fn parse_additions<'a>(
    object: &ObjectHistory<'a>,
) -> Result<Vec<CounterAddition<'a>>, String> {
    let operations = object.indices.iter().map(|&index| &object.history.operations[index as usize]);
    let echoes = AdditionResultClassifier::from_operations(object.history, operations);
    let parse = |op: TimedOperation<'a>| {
        let call = ModelCall::from_operation(object.history, &object.history.operations[op.index]);
        let Ok(Some(CounterOp::Add(amount))) = CounterModel.read(&call) else {
            return Err(op.describe_invalid_value());
        };
        let raw_result = call.seen.as_ref().and_then(ModelValue::integer);
        let returned = echoes.returned_counter_value(&call);
        Ok(CounterAddition { op, amount, raw_result, returned })
    };
    object.non_failed_ops().filter(|op| op.f != "read").map(parse).collect()
}

/// Finds one or two additions of an object whose results no counter could have returned.
pub(crate) fn find_counter_violation(
    history: &History,
    operation_indices: &[u32],
) -> Option<InvariantViolation> {
    let object = ObjectHistory { history, indices: operation_indices };
    check_addition_results(&object, &parse_additions(&object).ok()?)
}

/// Returns whether additions appear to return something other than the counter's value, such as a
/// row count or a store revision. This is assumed if all results are equal, or if none of them is a
/// value that the counter could have had.
pub(crate) fn results_look_unrelated_to_counter(history: &History) -> bool {
    let by_key = OperationsByKey::new(history);
    let (mut first, mut are_same, mut fits) = (None, true, false);
    for key in by_key.keys() {
        let object = ObjectHistory { history, indices: by_key.indices(key) };
        let Ok(additions) = parse_additions(&object) else { return false };
        let bounds = CounterBounds::new(&additions);
        for addition in &additions {
            let Some(number) = addition.raw_result else { continue };
            are_same &= *first.get_or_insert(number) == number;
            let differs_from_amount = number != addition.amount;
            fits |= differs_from_amount
                && (bounds.is_result_possible(addition, true)
                    || bounds.is_result_possible(addition, false));
        }
    }
    first.is_some() && (are_same || !fits)
}

pub(super) fn check_addition_results(
    object: &ObjectHistory<'_>,
    additions: &[CounterAddition<'_>],
) -> Option<InvariantViolation> {
    if additions.iter().all(|addition| addition.returned.is_none()) {
        return None;
    }
    let only_increases = additions.iter().all(|addition| addition.amount > 0);
    only_increases.then(|| find_order_violation(object, additions)).flatten().or_else(|| {
        let bounds = CounterBounds::new(additions);
        let wrong =
            |after| additions.iter().find(|addition| !bounds.is_result_possible(addition, after));
        Some(impossible_results_violation(object, additions, [wrong(true)?, wrong(false)?]))
    })
}

fn find_order_violation(
    object: &ObjectHistory<'_>,
    additions: &[CounterAddition<'_>],
) -> Option<InvariantViolation> {
    let number = |addition: &CounterAddition<'_>| Some((addition.returned?, addition.op.index));
    let mut with_result: Vec<&CounterAddition<'_>> =
        additions.iter().filter(|addition| addition.returned.is_some()).collect();
    with_result.light_sort_by_key(|addition| (addition.op.end_ns, addition.op.index));
    let mut owners: FxHashMap<i64, usize> = FxHashMap::default();
    for (number, index) in with_result.iter().copied().filter_map(number) {
        if let Some(first) = owners.insert(number, index) {
            return Some(duplicate_result_violation(object, number, first, index));
        }
    }
    let mut completed = with_result.clone().into_iter().peekable();
    let mut highest: Option<(i64, usize)> = None;
    with_result.light_sort_by_key(|addition| (addition.op.start_ns, addition.op.index));
    for addition in with_result {
        while let Some(before) = completed.next_if(|it| it.op.end_ns < addition.op.start_ns) {
            highest = highest.max(number(before));
        }
        if let (Some(highest), Some(own)) = (highest, number(addition))
            && highest.0 > own.0
        {
            return Some(decreasing_result_violation(object, highest, own));
        }
    }
    None
}

fn duplicate_result_violation(
    object: &ObjectHistory<'_>,
    number: i64,
    first: usize,
    second: usize,
) -> InvariantViolation {
    let phrases = OperationFormatter::new(object.history, &[first, second]);
    InvariantViolation {
        summary: "returned the same value to two additions",
        explanation: format!(
            "the counter returned {number} to {} at {}, and again to {} at {}",
            phrases.format_process(first),
            phrases.completed_at(first),
            phrases.format_process(second),
            phrases.completed_at(second)
        ),
        notes: vec![
            "every addition increases the counter, so no two additions can return the same value"
                .into(),
        ],
        witnesses: vec![WitnessOperation::new(first), WitnessOperation::new(second)],
        failing_operation: (second, format!("{number} already returned")),
    }
}

fn decreasing_result_violation(
    object: &ObjectHistory<'_>,
    earlier_result_and_index: (i64, usize),
    later_result_and_index: (i64, usize),
) -> InvariantViolation {
    let phrases = OperationFormatter::new(
        object.history,
        &[earlier_result_and_index.1, later_result_and_index.1],
    );
    InvariantViolation {
        summary: "went backwards",
        explanation: format!(
            "an addition by {} returned {} at {}, but an addition that {} began later, at {}, \
             returned the lower value {}",
            phrases.format_process(earlier_result_and_index.1),
            earlier_result_and_index.0,
            phrases.completed_at(earlier_result_and_index.1),
            phrases.format_process(later_result_and_index.1),
            phrases.format_invocation_time(later_result_and_index.1),
            later_result_and_index.0
        ),
        notes: vec![
            "every addition increases the counter, so a later addition must return a higher value"
                .into(),
        ],
        witnesses: vec![
            WitnessOperation::new(earlier_result_and_index.1),
            WitnessOperation::new(later_result_and_index.1),
        ],
        failing_operation: (
            later_result_and_index.1,
            format!("was already {}", earlier_result_and_index.0),
        ),
    }
}

/// Builds the violation for results that are wrong whether additions return the counter's new value
/// or its old one.
///
/// The result of `not_new` cannot be the new value, and the result of `not_old` cannot be the old
/// value. They may be the same addition.
fn impossible_results_violation(
    object: &ObjectHistory<'_>,
    additions: &[CounterAddition<'_>],
    [not_new, not_old]: [&CounterAddition<'_>; 2],
) -> InvariantViolation {
    let (new_index, old_index) = (not_new.op.index, not_old.op.index);
    let phrases = OperationFormatter::new(object.history, &[new_index, old_index]);
    let describe = |addition: &CounterAddition<'_>| {
        let index = addition.op.index;
        let number = addition.returned.unwrap_or_default();
        format!(
            "an addition by {} returned {number} at {}",
            phrases.format_process(index),
            phrases.completed_at(index)
        )
    };
    let explanation = if new_index == old_index {
        format!("{}, but the counter cannot have had that value at that time", describe(not_new))
    } else {
        format!(
            "{}, which cannot be the counter's value after that addition, and {}, which cannot be \
             the counter's value before that addition",
            describe(not_new),
            describe(not_old)
        )
    };
    let mut named = vec![new_index, old_index];
    named.sort_unstable();
    named.dedup();
    let failing = if not_new.op.end_ns > not_old.op.end_ns { not_new } else { not_old };
    let witnesses = named.iter().copied().map(WitnessOperation::new);
    InvariantViolation {
        summary: "returned an impossible value",
        explanation,
        notes: vec![
            "either every addition must return the counter's new value, or every addition must \
             return its previous value"
                .into(),
        ],
        witnesses: witnesses
            .chain(bounds::additions_affecting(additions, [&not_new.op, &not_old.op]))
            .collect(),
        failing_operation: (failing.op.index, "impossible value".to_owned()),
    }
}
