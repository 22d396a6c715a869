//! Finds FIFO violations: the enqueue of one element completed before that of a second was invoked,
//! yet the second's dequeue completed before the first's was invoked.
//!
//! For a queue that is never found empty, this is exactly what FIFO order forbids (Henzinger,
//! Sezgin and Vafeiadis, "Aspect-oriented linearizability proofs", 2013). Elements removed by the
//! same drain are not compared. An element that is never dequeued is overtaken in the same way,
//! unless an indeterminate dequeue can have removed it in time.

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

/// Finds elements that were never dequeued although a later one was, and that outnumber the
/// indeterminate dequeues invoked by then. Returns each one's enqueue with the element that
/// overtook it, in the order in which they were overtaken.
pub(super) fn find_skipped_elements(
    queue: &QueueOperations,
) -> Option<Vec<(EnqueueOrDequeue, EnqueueDequeuePair)>> {
    let (mut left, mut transits) = (Vec::new(), Vec::new());
    for (enqueues, dequeues) in queue.enqueues_and_dequeues_by_element() {
        // By the n-th dequeue of an element, its n-th enqueue or a later one has passed.
        let pairs = enqueues.iter().zip(dequeues);
        transits.extend(pairs.map(|(&enqueue, &dequeue)| EnqueueDequeuePair { enqueue, dequeue }));
        if enqueues.len() > dequeues.len() {
            let mut by_end = enqueues.to_vec();
            by_end.light_sort_by_key(|enqueue| enqueue.end_ns);
            left.extend(by_end.drain(dequeues.len()..));
        }
    }
    transits.light_sort_by_key(|transit| transit.enqueue.start_ns);
    // For each position, the first element to be dequeued among those enqueued from there on.
    let mut first = transits.clone();
    for index in (1..first.len()).rev() {
        if first[index].dequeue.end_ns < first[index - 1].dequeue.end_ns {
            first[index - 1] = first[index];
        }
    }
    let overtaker = |enqueue: EnqueueOrDequeue| {
        let later = transits.partition_point(|it| it.enqueue.start_ns <= enqueue.end_ns);
        Some((enqueue, *first.get(later)?))
    };
    let mut skipped: Vec<_> = left.into_iter().filter_map(overtaker).collect();
    skipped.light_sort_by_key(|(enqueue, overtaker)| (overtaker.dequeue.end_ns, enqueue.end_ns));
    let unexplained = skipped.iter().enumerate().position(|(rank, (_, overtaker))| {
        let unknown_ns = queue.unknown_dequeues.get(rank).map(|(start_ns, _)| *start_ns);
        let mut starts = unknown_ns.into_iter().chain(queue.first_unlisted_drain_ns);
        starts.all(|start_ns| start_ns > overtaker.dequeue.end_ns)
    })?;
    skipped.truncate(unexplained + 1);
    Some(skipped)
}
