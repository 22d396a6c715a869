//! Elements that overtake others: of two, of which one had gone in before the other began to, the
//! second came out before the first began to come out.
//!
//! For a queue that is never found empty this is exactly what first in, first out forbids
//! (Henzinger, Sezgin and Vafeiadis, "Aspect-oriented linearizability proofs", 2013). Elements that
//! one drain takes out came out together, and are not compared.

use super::flow::{Flow, Move};
use crate::sorting::LightSort as _;

/// How an element went in, and how it came out.
#[derive(Clone, Copy)]
pub(super) struct Way {
    pub(super) entry: Move,
    pub(super) exit: Move,
}

/// An element and one that overtook it.
pub(super) fn overtaken(flow: &Flow) -> Option<(Way, Way)> {
    // Of an element that went in twice nobody knows which came out.
    let ways = flow.by_element().filter_map(|(ins, outs)| match (ins, outs) {
        ([entry], [exit]) => Some(Way { entry: *entry, exit: *exit }),
        _ => None,
    });
    let mut by_entry: Vec<Way> = ways.collect();
    let mut by_begin = by_entry.clone();
    by_entry.light_sort_by_key(|way| (way.entry.ended_ns, way.entry.place));
    by_begin.light_sort_by_key(|way| (way.entry.began_ns, way.entry.place));
    let mut earlier = by_entry.into_iter().peekable();
    // Of those that had gone in before: the one that came out last.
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
