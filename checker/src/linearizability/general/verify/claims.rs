//! Verifies claims. Each is a few conditions, evaluated over the object's operations independently
//! of the code that found the claim.

use std::collections::HashSet;

use super::super::claim::{TimedModelOp, ViolationClaim, model_ops, observed_membership};
use super::{ModelProofError, require};
use crate::history::History;
use crate::history::interval::NEVER;
use crate::model::{
    CounterModel, CounterOp, ModelChoice, ModelValue, MutexModel, MutexOp, QueueModel, QueueOp,
    SetModel, SetOp,
};

/// Verifies `claim`, a stated reason why an object is not linearizable, against the object's
/// operations at `indices`.
///
/// # Errors
/// If the claim is false, or refers to another object's operations.
pub fn verify_claim(
    history: &History,
    choice: ModelChoice,
    indices: &[u32],
    claim: &ViolationClaim,
) -> Result<(), ModelProofError> {
    let indices = || indices.iter().map(|&index| index as usize);
    let holds = match (choice, claim) {
        (ModelChoice::Queue, _) => confirm_queue_violation(
            &model_ops(history, &QueueModel, indices()).collect::<Vec<_>>(),
            claim,
        ),
        (ModelChoice::Set, _) => confirm_set_violation(
            &model_ops(history, &SetModel, indices()).collect::<Vec<_>>(),
            claim,
        ),
        (ModelChoice::Counter, ViolationClaim::OutOfBounds { read }) => is_read_out_of_bounds(
            &model_ops(history, &CounterModel, indices()).collect::<Vec<_>>(),
            *read,
        ),
        (ModelChoice::Mutex, ViolationClaim::Unbalanced { first, last }) => {
            are_acquires_and_releases_unbalanced(
                &model_ops(history, &MutexModel, indices()).collect::<Vec<_>>(),
                *first,
                *last,
            )
        }
        _ => None,
    };
    require(holds == Some(true), "the proof's claim does not hold in this history")
}

fn find_op<Op>(items: &[TimedModelOp<Op>], index: usize) -> Option<&TimedModelOp<Op>> {
    items.iter().find(|item| item.index == index)
}

/// Returns `Some(true)` if the queue operations in `items` show the violation that `claim`
/// describes. Both `None` and `Some(false)` mean that they do not.
pub(in super::super) fn confirm_queue_violation(
    items: &[TimedModelOp<QueueOp>],
    claim: &ViolationClaim,
) -> Option<bool> {
    let enqueues = |value: &ModelValue| {
        items
            .iter()
            .filter(|item| matches!(&item.op, QueueOp::Enqueue(other) if other == value))
            .collect::<Vec<_>>()
    };
    let dequeues = |value: &ModelValue| {
        items
            .iter()
            .filter(|item| matches!(&item.op, QueueOp::Dequeue(other) if other == value))
            .collect::<Vec<_>>()
    };
    let enqueued = |index: usize| match &find_op(items, index)?.op {
        QueueOp::Enqueue(value) => Some(value),
        _ => None,
    };
    // Whether `value` was enqueued once and cannot have been dequeued at or before `until_ns`.
    let stays_until = |value: &ModelValue, until_ns: i64| {
        let has_indeterminate = items
            .iter()
            .any(|item| item.op == QueueOp::DequeueUnseen && item.invoked_ns <= until_ns);
        // If a known dequeue returned the value, no indeterminate one removed it.
        let known = !dequeues(value).is_empty();
        enqueues(value).len() == 1
            && (known || !has_indeterminate)
            && dequeues(value).iter().all(|item| item.invoked_ns > until_ns)
    };
    Some(match claim {
        ViolationClaim::DequeuedTooOften { dequeues } => {
            let taken: Vec<&TimedModelOp<QueueOp>> =
                dequeues.iter().map(|&index| find_op(items, index)).collect::<Option<_>>()?;
            let QueueOp::Dequeue(value) = &taken.first()?.op else { return None };
            let until_ns = taken.iter().map(|item| item.returned_ns).max()?;
            let distinct = dequeues.iter().collect::<HashSet<_>>().len() == dequeues.len();
            let begun = enqueues(value).iter().filter(|item| item.invoked_ns <= until_ns).count();
            distinct && taken.iter().all(|item| item.op == taken[0].op) && taken.len() > begun
        }
        ViolationClaim::OutOfOrder { first, second, taken } => {
            let (x, y) = (enqueued(*first)?, enqueued(*second)?);
            let taken = find_op(items, *taken)?;
            let in_order =
                find_op(items, *first)?.returned_ns < find_op(items, *second)?.invoked_ns;
            in_order
                && x != y
                && taken.op == QueueOp::Dequeue(y.clone())
                && enqueues(y).len() == 1
                && stays_until(x, taken.returned_ns)
        }
        ViolationClaim::NotEmpty { empty, there } => {
            let empty = find_op(items, *empty).filter(|item| item.op == QueueOp::Empty)?;
            let mut at_ns = empty.invoked_ns;
            for &index in there {
                let value = enqueued(index)?;
                let dequeued_ns =
                    dequeues(value).iter().map(|item| item.invoked_ns).min().unwrap_or(NEVER);
                if find_op(items, index)?.returned_ns >= at_ns
                    || !stays_until(value, dequeued_ns.saturating_sub(1).min(empty.returned_ns))
                {
                    return None;
                }
                at_ns = dequeued_ns;
            }
            at_ns > empty.returned_ns
        }
        _ => false,
    })
}

pub(in super::super) fn confirm_set_violation(
    items: &[TimedModelOp<SetOp>],
    claim: &ViolationClaim,
) -> Option<bool> {
    let value = |json: &str| ModelValue::from_json(json);
    let added_by = |value: &ModelValue, until_ns: i64| {
        let mut adds = items.iter().filter(|item| item.op == SetOp::Add(value.clone()));
        adds.any(|item| item.invoked_ns <= until_ns)
    };
    let removed_by = |value: &ModelValue, until_ns: i64| {
        let mut removes = items.iter().filter(|item| item.op == SetOp::Remove(value.clone()));
        removes.any(|item| item.invoked_ns <= until_ns)
    };
    Some(match claim {
        ViolationClaim::ListedTwice { read, value: element } => {
            find_op(items, *read)?.op == SetOp::Twice(value(element))
        }
        ViolationClaim::NeverAdded { read, value: element } => {
            let (read, value) = (find_op(items, *read)?, value(element));
            observed_membership(&read.op, &value)? && !added_by(&value, read.returned_ns)
        }
        ViolationClaim::Missing { read, known, value: element } => {
            let (read, known, value) =
                (find_op(items, *read)?, find_op(items, *known)?, value(element));
            let knows =
                known.op == SetOp::Add(value.clone()) || observed_membership(&known.op, &value)?;
            knows
                && !observed_membership(&read.op, &value)?
                && known.returned_ns < read.invoked_ns
                && !removed_by(&value, read.returned_ns)
        }
        ViolationClaim::Overtaken { read, first, lacks, saw } => {
            let (read, first, lacks, saw) =
                (find_op(items, *read)?, find_op(items, *first)?, value(lacks), value(saw));
            let before =
                first.op == SetOp::Add(lacks.clone()) && !added_by(&saw, first.returned_ns);
            before
                && !observed_membership(&read.op, &lacks)?
                && observed_membership(&read.op, &saw)?
                && !removed_by(&lacks, read.returned_ns)
        }
        ViolationClaim::Forked { one, other, only_one, only_other } => {
            let (one, other, a, b) = (
                find_op(items, *one)?,
                find_op(items, *other)?,
                value(only_one),
                value(only_other),
            );
            let until_ns = one.returned_ns.max(other.returned_ns);
            let seen = observed_membership(&one.op, &a)?
                && !observed_membership(&one.op, &b)?
                && observed_membership(&other.op, &b)?
                && !observed_membership(&other.op, &a)?;
            seen && !removed_by(&a, until_ns) && !removed_by(&b, until_ns)
        }
        _ => false,
    })
}

/// Returns whether the counter read at `read_index` is outside the range of possible values.
/// Additions that completed before the read must count, and concurrent ones may; amounts can be
/// negative.
pub(in super::super) fn is_read_out_of_bounds(
    items: &[TimedModelOp<CounterOp>],
    read_index: usize,
) -> Option<bool> {
    let read_index = find_op(items, read_index)?;
    let CounterOp::Read(observed) = read_index.op else { return None };
    if items.iter().any(|item| matches!(item.op, CounterOp::Set(_))) {
        return None;
    }
    let (mut lower, mut upper) = (0_i128, 0_i128);
    for item in items.iter().filter(|item| item.invoked_ns <= read_index.returned_ns) {
        let CounterOp::Add(amount) = item.op else { continue };
        let certain = item.returned_ns < read_index.invoked_ns;
        lower += i128::from(if certain { amount } else { amount.min(0) });
        upper += i128::from(if certain { amount } else { amount.max(0) });
    }
    Some(observed < lower || observed > upper)
}

/// Returns whether acquires and releases cannot have alternated between the operations `first` and
/// `last`, because their counts differ by more than one.
///
/// If `first` is `None`, counting starts at the beginning of the history. The lock is free there,
/// so even one extra release is too many.
pub(in super::super) fn are_acquires_and_releases_unbalanced(
    items: &[TimedModelOp<MutexOp>],
    first: Option<usize>,
    last: usize,
) -> Option<bool> {
    let last = find_op(items, last).filter(|item| item.returned_ns != NEVER)?;
    let from_ns = match first {
        Some(first) => find_op(items, first)?.invoked_ns,
        None => i64::MIN,
    };
    let within = |item: &&TimedModelOp<MutexOp>| {
        item.op == last.op && item.invoked_ns >= from_ns && item.returned_ns <= last.returned_ns
    };
    let touching = |item: &&TimedModelOp<MutexOp>| {
        item.op != last.op && item.returned_ns >= from_ns && item.invoked_ns <= last.returned_ns
    };
    let (many, others) =
        (items.iter().filter(within).count(), items.iter().filter(touching).count());
    let allowed = if first.is_none() && last.op == MutexOp::Release { others } else { others + 1 };
    Some(many > allowed)
}
