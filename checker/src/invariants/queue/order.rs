//! Finds FIFO violations: the enqueue of one element completed before that of a second was invoked,
//! yet the second's dequeue completed before the first's was invoked.
//!
//! For a queue that is never found empty, this is exactly what FIFO order forbids (Henzinger,
//! Sezgin and Vafeiadis, "Aspect-oriented linearizability proofs", 2013). Elements removed by the
//! same drain are not compared.

use super::flow::{Flow, Move};
use crate::sorting::LightSort as _;

/// The enqueue and the dequeue of one element.
#[derive(Clone, Copy)]
pub(super) struct Way {
    pub(super) entry: Move,
    pub(super) exit: Move,
}

/// Returns an element and a later one that overtook it, if there is such a pair.
pub(super) fn overtaken(flow: &Flow) -> Option<(Way, Way)> {
    // Skip elements enqueued twice: it is unknown which copy was dequeued.
    let ways = flow.by_element().filter_map(|(ins, outs)| match (ins, outs) {
        ([entry], [exit]) => Some(Way { entry: *entry, exit: *exit }),
        _ => None,
    });
    let mut by_entry: Vec<Way> = ways.collect();
    let mut by_begin = by_entry.clone();
    by_entry.light_sort_by_key(|way| (way.entry.ended_ns, way.entry.place));
    by_begin.light_sort_by_key(|way| (way.entry.began_ns, way.entry.place));
    let mut earlier = by_entry.into_iter().peekable();
    // Among the elements enqueued earlier, the one that was dequeued last.
    let mut last: Option<Way> = None;
    for way in by_begin {
        while let Some(before) = earlier.next_if(|it| it.entry.ended_ns < way.entry.began_ns) {
            if last.is_none_or(|last| last.exit.began_ns < before.exit.began_ns) {
                last = Some(before);
            }
        }
        if let Some(last) = last.filter(|last| last.exit.began_ns > way.exit.ended_ns) {
            return Some((last, way));
        }
    }
    None
}
