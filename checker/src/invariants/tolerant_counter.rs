//! Checks a counter whose reads may be stale. The operations are `add`, `inc`, `dec` and `read`.
//! Only final reads are checked: the last successful one, and those marked `final?`, as in
//! Maelstrom.
//!
//! A final read must return the sum of all additions that completed before its invocation, plus
//! some subset of the concurrent or indeterminate ones. The `counter` model checks the other reads
//! too. Values that additions return must be consistent with a single counter
//! ([`counter_results`]).

use rustc_hash::FxHashSet;
use std::collections::BTreeMap;

use super::counter_results::{self, CounterAddition};
use super::object::{ObjectHistory, TimedOperation};
use super::violation::OperationFormatter;
use super::{
    InvariantResult, InvariantRule, InvariantViolation, WitnessOperation, first_violation,
};
use crate::history::values::ValueId;

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: &["add", "inc", "dec", "increment", "decrement", "read"],
    check: |object, _| check_counter(object),
    is_observation: |act| {
        act.is_ok()
            && act.result_id() != ValueId::NULL
            && (act.f == "read" || act.result() != act.argument())
    },
    valid_message: "equaled the sum of its additions at the last read",
    vacuous_message: "the counter was never read",
    count_duplicates: None,
};

/// Maximum number of subset sums of pending additions to enumerate.
const SUMS_MAX: usize = 1 << 20;

/// Maximum number of concurrent or indeterminate additions that a violation report lists one by
/// one.
const LISTED_MAX: usize = 20;

fn check_counter(object: &ObjectHistory<'_>) -> InvariantResult {
    let additions = counter_results::parse_additions(object)?;
    if let Some(violation) = counter_results::check_addition_results(object, &additions) {
        return Ok(Some(violation));
    }
    first_violation(
        object.final_reads().iter().map(|read| check_final_read(object, &additions, read)),
    )
}

fn check_final_read(
    object: &ObjectHistory<'_>,
    additions: &[CounterAddition<'_>],
    (read, why_final): &(TimedOperation<'_>, &str),
) -> InvariantResult {
    let result = match read.result_id() {
        ValueId::NULL => 0,
        _ => i128::from(read.result().integer().ok_or_else(|| read.describe_invalid_value())?),
    };
    let invoked = additions.iter().filter(|addition| addition.op.start_ns <= read.end_ns);
    let (certain, pending): (Vec<&CounterAddition<'_>>, Vec<&CounterAddition<'_>>) =
        invoked.partition(|addition| addition.op.end_ns < read.start_ns);
    let sum: i128 = certain.iter().map(|addition| i128::from(addition.amount)).sum();
    match has_subset_sum(result - sum, &pending) {
        Some(true) => Ok(None),
        Some(false) => {
            Ok(Some(wrong_sum_violation(object, (read, why_final), sum, &certain, &pending)))
        }
        None => Err(format!(
            "the read on line {} cannot be checked: so many additions were in progress or had an \
             unknown outcome that the checker cannot try all of their possible sums",
            read.result_line_number()
        )),
    }
}

/// Returns whether the amounts of some subset of `additions` add up to `target`. Gives up and
/// returns `None` after `SUMS_MAX` distinct sums.
fn has_subset_sum(target: i128, additions: &[&CounterAddition<'_>]) -> Option<bool> {
    let amounts = || additions.iter().map(|addition| i128::from(addition.amount));
    let least: i128 = amounts().filter(|amount| *amount < 0).sum();
    let most: i128 = amounts().filter(|amount| *amount > 0).sum();
    if !(least..=most).contains(&target) {
        return Some(false);
    }
    let mut counts: BTreeMap<i128, i128> = BTreeMap::new();
    amounts().for_each(|amount| *counts.entry(amount).or_default() += 1);
    let mut sums: FxHashSet<i128> = FxHashSet::from_iter([0]);
    for (amount, mut left) in counts {
        // Batches of 1, 2, 4, … copies plus the remainder can form every multiple of the amount.
        let mut times = 1;
        while left > 0 {
            times = times.min(left);
            let more: Vec<i128> = sums.iter().map(|sum| sum + times * amount).collect();
            sums.extend(more);
            if sums.len() > SUMS_MAX {
                return None;
            }
            left -= times;
            times *= 2;
        }
    }
    Some(sums.contains(&target))
}

fn wrong_sum_violation(
    object: &ObjectHistory<'_>,
    (read, why_final): (&TimedOperation<'_>, &str),
    completed_sum: i128,
    completed_additions: &[&CounterAddition<'_>],
    pending_additions: &[&CounterAddition<'_>],
) -> InvariantViolation {
    let phrases = OperationFormatter::new(object.history, &[read.index]);
    let indices = |additions: &[&CounterAddition<'_>]| {
        additions.iter().map(|addition| addition.op.index).collect::<Vec<usize>>()
    };
    let mut witnesses: Vec<WitnessOperation> = vec![WitnessOperation::new(read.index)];
    witnesses.extend(WitnessOperation::from_counter_additions(indices(completed_additions)));
    if pending_additions.len() <= LISTED_MAX {
        witnesses.extend(indices(pending_additions).into_iter().map(WitnessOperation::new));
    } else {
        let (less, more): (Vec<&CounterAddition<'_>>, Vec<&CounterAddition<'_>>) =
            pending_additions.iter().partition(|addition| addition.amount < 0);
        witnesses.extend(
            [less, more]
                .iter()
                .filter_map(|part| WitnessOperation::from_counter_additions(indices(part))),
        );
    }
    let notes = match pending_additions.len() {
        0 => Vec::new(),
        1 => vec![
            "1 other addition may or may not have taken effect, but neither case explains the \
             value read"
                .to_owned(),
        ],
        count => vec![format!(
            "{count} other additions may or may not have taken effect, but no combination of them \
             explains the value read"
        )],
    };
    InvariantViolation {
        summary: "has the wrong final value",
        explanation: format!(
            "{}, {why_final}, returned {}, although the additions acknowledged before it began add up \
             to {completed_sum}",
            phrases.describe_read(read.index),
            read.result()
        ),
        notes,
        witnesses,
        failing_operation: (read.index, format!("additions total {completed_sum}")),
    }
}
