//! Finds FIFO violations: the enqueue of one element completed before that of a second was invoked,
//! yet the second's dequeue completed before the first's was invoked.
//!
//! For a queue that is never found empty, this is exactly what FIFO order forbids (Henzinger,
//! Sezgin and Vafeiadis, "Aspect-oriented linearizability proofs", 2013). Elements removed by the
//! same drain are not compared.

use super::flow::{EnqueueOrDequeue, QueueOperations};
use crate::sorting::LightSort as _;

/// The enqueue and the dequeue of one element.
#[derive(Clone, Copy)]
pub(super) struct EnqueueDequeuePair {
    pub(super) enqueue: EnqueueOrDequeue,
    pub(super) dequeue: EnqueueOrDequeue,
}

/// Finds two elements that were dequeued out of order. The first one returned was enqueued first
/// but dequeued last.
pub(super) fn find_fifo_violation(
    queue: &QueueOperations,
) -> Option<(EnqueueDequeuePair, EnqueueDequeuePair)> {
    // Skip elements enqueued twice: it is unknown which copy was dequeued.
    let transits =
        queue.enqueues_and_dequeues_by_element().filter_map(|(enqueues, dequeues)| {
            match (enqueues, dequeues) {
                ([enqueue], [dequeue]) => {
                    Some(EnqueueDequeuePair { enqueue: *enqueue, dequeue: *dequeue })
                }
                _ => None,
            }
        });
    let mut by_end: Vec<EnqueueDequeuePair> = transits.collect();
    let mut by_start = by_end.clone();
    by_end.light_sort_by_key(|transit| (transit.enqueue.end_ns, transit.enqueue.index));
    by_start.light_sort_by_key(|transit| (transit.enqueue.start_ns, transit.enqueue.index));
    let mut earlier = by_end.into_iter().peekable();
    // Among the elements enqueued earlier, the one that was dequeued last.
    let mut last: Option<EnqueueDequeuePair> = None;
    for transit in by_start {
        while let Some(before) = earlier.next_if(|it| it.enqueue.end_ns < transit.enqueue.start_ns)
        {
            if last.is_none_or(|last| last.dequeue.start_ns < before.dequeue.start_ns) {
                last = Some(before);
            }
        }
        if let Some(last) = last.filter(|last| last.dequeue.start_ns > transit.dequeue.end_ns) {
            return Some((last, transit));
        }
    }
    None
}
