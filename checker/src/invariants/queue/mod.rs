//! Checks queues without a linearizability search. The operations are `enqueue`, `dequeue` and
//! `drain`, which removes all elements and returns them as a list.
//!
//! **Duplicates.** Each dequeue of an element needs its own enqueue. With operations sorted by
//! time, the test is exact: the n-th dequeue of an element to complete needs n enqueues of it
//! invoked by then. An indeterminate enqueue counts, a failed one does not. `total-queue` allows
//! duplicates, as in at-least-once delivery.
//!
//! **Losses.** An element is due if its enqueue completed before a successful drain was invoked,
//! and lost if it is never dequeued, before or after that drain. An indeterminate dequeue may have
//! removed one element and an indeterminate drain any number, so only the excess counts as lost.
//! Like Jepsen, `total-queue` assumes that a history without a drain ends with an empty queue. Even
//! so, nothing is lost if there is no dequeue, and if every dequeue found the queue empty, only
//! elements enqueued before the last of them are due.
//!
//! **Order.** `ordered-queue` also requires FIFO order ([`order`]).
//!
//! **Empty results prove nothing else.** Real queues report "empty" while another consumer holds
//! the remaining elements, or when a poll times out. Only a drain must be complete. The `queue`
//! model is stricter.

mod explain;
mod flow;
mod order;

use self::flow::{EnqueueOrDequeue, QueueOperations};
use super::object::{ObjectHistory, TimedOperation};
use super::{InvariantResult, InvariantRule};
use crate::model::ModelValue;
use crate::sorting::LightSort as _;

const FUNCTIONS: &[&str] = &["enqueue", "dequeue", "drain"];

pub(super) static UNORDERED: InvariantRule = InvariantRule {
    functions: FUNCTIONS,
    check: |object, _| check_queue(object, QueueGuarantee::Unordered),
    is_observation: is_drain_or_nonempty_dequeue,
    valid_message: "returned no element more often than it was enqueued, and no drain missed an element",
    vacuous_message: "no element was dequeued",
    count_duplicates: None,
};

pub(super) static TOTAL: InvariantRule = InvariantRule {
    functions: FUNCTIONS,
    check: |object, _| check_queue(object, QueueGuarantee::Total),
    is_observation: is_drain_or_nonempty_dequeue,
    valid_message: "lost no element, and returned only elements that had been enqueued",
    vacuous_message: "no element was dequeued",
    count_duplicates: Some(count_duplicates),
};

pub(super) static ORDERED: InvariantRule = InvariantRule {
    functions: FUNCTIONS,
    check: |object, _| check_queue(object, QueueGuarantee::Ordered),
    is_observation: is_drain_or_nonempty_dequeue,
    valid_message: "returned each element once and in FIFO order, and no drain missed an element",
    vacuous_message: "no element was dequeued",
    count_duplicates: None,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum QueueGuarantee {
    Unordered,
    Ordered,
    Total,
}

fn is_drain_or_nonempty_dequeue(op: &TimedOperation<'_>) -> bool {
    op.is_ok() && (op.f == "drain" || op.f == "dequeue" && op.result() != ModelValue::Null)
}

fn check_queue(object: &ObjectHistory<'_>, guarantee: QueueGuarantee) -> InvariantResult {
    let queue = QueueOperations::from_object(object)?;
    if let Some((enqueues, dequeues)) = first_excess_dequeue(&queue, guarantee) {
        return Ok(Some(explain::excess_dequeue_violation(object, &queue, enqueues, dequeues)));
    }
    if guarantee == QueueGuarantee::Ordered
        && let Some((element, overtaker)) = order::find_fifo_violation(&queue)
    {
        return Ok(Some(explain::fifo_violation(object, &queue, element, overtaker)));
    }
    let lost = find_lost_element(object, &queue, guarantee);
    if guarantee == QueueGuarantee::Ordered
        && !matches!(lost, Ok(Some(_)))
        && let Some(skipped) = order::find_skipped_elements(&queue)
    {
        return Ok(Some(explain::skipped_element_violation(object, &queue, &skipped)));
    }
    lost
}

fn find_lost_element(
    object: &ObjectHistory<'_>,
    queue: &QueueOperations,
    guarantee: QueueGuarantee,
) -> InvariantResult {
    let due_until_ns = match (&queue.last_drain, guarantee, queue.last_dequeue) {
        (Some(drain), ..) => drain.start_ns,
        (None, QueueGuarantee::Total, Some(dequeue)) if queue.dequeues.is_empty() => {
            dequeue.start_ns
        }
        (None, QueueGuarantee::Total, Some(_)) => i64::MAX,
        _ => return Ok(None),
    };
    let missing = |(enqueues, dequeues)| enqueues_without_dequeue(enqueues, dequeues, due_until_ns);
    let mut missing: Vec<EnqueueOrDequeue> =
        queue.enqueues_and_dequeues_by_element().flat_map(missing).collect();
    if queue.has_unknown_drain || missing.len() <= queue.unknown_dequeues.len() {
        return Ok(None);
    }
    if queue.last_drain.is_none()
        && queue.last_dequeue.is_some_and(|last| object.precedes_unfinished_final_reads(last.index))
    {
        return Err("the run ended before the queue was drained".into());
    }
    if let Some(line) = queue.unlisted_drain_line {
        return Err(format!(
            "`drain` on line {line} does not list the elements that it removed, so it is unknown \
             whether {} elements that no other operation returned were drained or lost",
            missing.len()
        ));
    }
    missing.light_sort_by_key(|enqueue| (enqueue.end_ns, enqueue.index));
    Ok(Some(explain::lost_element_violation(object, queue, &missing)))
}

/// Finds the earliest dequeue that returned an element more often than it had been enqueued.
/// Returns that element's enqueues and dequeues so far; the last dequeue is the offending one.
fn first_excess_dequeue(
    queue: &QueueOperations,
    guarantee: QueueGuarantee,
) -> Option<(&[EnqueueOrDequeue], &[EnqueueOrDequeue])> {
    let excess = |(enqueues, dequeues): (&'_ [EnqueueOrDequeue], &'_ [EnqueueOrDequeue])| {
        let checked =
            if guarantee == QueueGuarantee::Total { dequeues.len().min(1) } else { dequeues.len() };
        (0..checked).find(|&nth| {
            enqueues.get(nth).is_none_or(|enqueue| enqueue.start_ns > dequeues[nth].end_ns)
        })
    };
    let found = queue.enqueues_and_dequeues_by_element().filter_map(|(enqueues, dequeues)| {
        excess((enqueues, dequeues)).map(|nth| (&enqueues[..nth], &dequeues[..=nth]))
    });
    found.min_by_key(|(_, dequeues)| dequeues.last().map(|last| (last.end_ns, last.index)))
}

/// Returns the enqueues of one element that no dequeue accounts for. Enqueues that completed at or
/// after `cutoff_ns` are ignored.
///
/// Enqueues are paired with dequeues from last to first, because a later enqueue has fewer possible
/// partners.
fn enqueues_without_dequeue(
    enqueues: &[EnqueueOrDequeue],
    dequeues: &[EnqueueOrDequeue],
    cutoff_ns: i64,
) -> Vec<EnqueueOrDequeue> {
    let mut dequeues = dequeues.iter().rev().peekable();
    let due = enqueues.iter().rev().filter(|enqueue| enqueue.end_ns < cutoff_ns);
    due.filter(|enqueue| dequeues.next_if(|out| out.end_ns >= enqueue.start_ns).is_none())
        .copied()
        .collect()
}

/// Counts the elements that were dequeued more often than they were enqueued.
fn count_duplicates(object: &ObjectHistory<'_>) -> usize {
    let queue = QueueOperations::from_object(object).unwrap_or_default();
    queue
        .enqueues_and_dequeues_by_element()
        .filter(|(enqueues, dequeues)| dequeues.len() > enqueues.len())
        .count()
}
