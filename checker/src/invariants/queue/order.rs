//! Finds FIFO violations: the enqueue of one element completed before that of a second was invoked,
//! yet the second's dequeue completed before the first's was invoked.
//!
//! For a queue that is never found empty, this is exactly what FIFO order forbids (Henzinger,
//! Sezgin and Vafeiadis, "Aspect-oriented linearizability proofs", 2013). Elements removed by the
//! same drain are not compared.

use super::flow::{ElementMove, QueueFlow};
use crate::sorting::LightSort as _;

/// The enqueue and the dequeue of one element.
#[derive(Clone, Copy)]
pub(super) struct ElementTransit {
    pub(super) enqueue: ElementMove,
    pub(super) dequeue: ElementMove,
}

/// Returns an element and a later one that overtook it, if there is such a pair.
pub(super) fn find_fifo_violation(flow: &QueueFlow) -> Option<(ElementTransit, ElementTransit)> {
    // Skip elements enqueued twice: it is unknown which copy was dequeued.
    let transits =
        flow.by_element().filter_map(|(enqueues, dequeues)| match (enqueues, dequeues) {
            ([enqueue], [dequeue]) => Some(ElementTransit { enqueue: *enqueue, dequeue: *dequeue }),
            _ => None,
        });
    let mut by_end: Vec<ElementTransit> = transits.collect();
    let mut by_start = by_end.clone();
    by_end.light_sort_by_key(|transit| (transit.enqueue.end_ns, transit.enqueue.index));
    by_start.light_sort_by_key(|transit| (transit.enqueue.start_ns, transit.enqueue.index));
    let mut earlier = by_end.into_iter().peekable();
    // Among the elements enqueued earlier, the one that was dequeued last.
    let mut last: Option<ElementTransit> = None;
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
