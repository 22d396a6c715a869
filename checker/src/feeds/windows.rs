//! Checks events that match several writes: deletes, repeated values and events without a value.
//!
//! The neighbouring events bound the time window in which such an event's change took effect. Each
//! event needs its own write whose interval overlaps that window, and each write that must be
//! delivered needs its own event. The windows of a feed never move backwards, so greedily taking
//! the write with the earliest deadline finds a matching if there is one (Glover, "Maximum matching
//! in a convex bipartite graph", 1967).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rustc_hash::FxHashMap;

use super::clock::NEVER;
use super::context::Context;
use super::seen::Seen;
use super::written::{NONE, Written};
use super::{Broken, Rule, words};

/// The time window in which the change of an event took effect.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub(super) after_ns: u64,
    pub(super) by_ns: u64,
    pub(super) item: u32,
    pub(super) key: u32,
    /// Group of the writes that match the event, or [`NONE`] if its write is in no group.
    pub(super) group: u32,
    /// False if the event may be a duplicate or predate the history, and so needs no write.
    pub(super) is_new_change: bool,
}

/// Returns the first write of `group` that may have taken effect at or after `from_ns`.
pub(super) fn first_candidate(written: &Written<'_>, group: u32, from_ns: u64) -> Option<u32> {
    let group = &written.groups[group as usize];
    group.writes.get(group.latest_by_ns.partition_point(|&by_ns| by_ns < from_ns)).copied()
}

/// Tightens each window's deadline using the later windows, then sorts the windows by group.
pub(super) fn narrow(context: &Context<'_>, seen: &mut Seen) {
    let mut limits: FxHashMap<u32, u64> = FxHashMap::default();
    for window in seen.windows.iter_mut().rev() {
        let limit_ns = limits.entry(context.allowed.scope(window.key)).or_insert(NEVER);
        window.by_ns = window.by_ns.min(*limit_ns);
        let group = context.written.groups.get(window.group as usize);
        if let Some(group) = group.filter(|_| window.is_new_change) {
            let has_begun = |write: &u32| context.write(*write).after_ns <= window.by_ns;
            let latest_ns = group.latest_by_ns[..group.writes.partition_point(has_begun)].last();
            window.by_ns = latest_ns.map_or(window.by_ns, |ns| window.by_ns.min(*ns));
        }
        *limit_ns = window.by_ns;
    }
    for (scope, by_ns) in limits {
        seen.scopes.entry(scope).and_modify(|progress| progress.first_by_ns = by_ns);
    }
    if !context.allowed.coalesced {
        seen.windows.retain(|window| window.group != NONE);
    }
    seen.windows.sort_by_key(|window| window.group);
}

/// An earliest-deadline-first queue that admits writes in invocation order.
struct Waiting<'a> {
    written: &'a Written<'a>,
    not_begun: &'a [u32],
    begun: BinaryHeap<Reverse<(u64, u32)>>,
}

impl<'a> Waiting<'a> {
    fn new(written: &'a Written<'a>, writes: &'a [u32]) -> Waiting<'a> {
        Waiting { written, not_begun: writes, begun: BinaryHeap::new() }
    }

    /// Pops the write with the earliest deadline among those invoked by `time_ns`.
    fn take(&mut self, by_ns: u64) -> Option<(u64, u32)> {
        while let [number, rest @ ..] = self.not_begun {
            let write = &self.written.writes[*number as usize];
            if write.after_ns > by_ns {
                break;
            }
            self.begun.push(Reverse((write.by_ns, *number)));
            self.not_begun = rest;
        }
        self.begun.pop().map(|Reverse(first)| first)
    }
}

/// Finds the first event of a subscription for which no matching write is left.
pub(super) fn event_without_write(
    context: &Context<'_>,
    number: usize,
    seen: &Seen,
) -> Option<Broken> {
    let written = &context.written;
    let unmatched = |windows: &[Window]| {
        let group = written.groups.get(windows[0].group as usize)?;
        let n_over = group.latest_by_ns.partition_point(|&by_ns| by_ns < windows[0].after_ns);
        let mut waiting = Waiting::new(written, &group.writes[n_over..]);
        let mut is_matched = |window: &Window| {
            std::iter::from_fn(|| waiting.take(window.by_ns)).any(|it| it.0 >= window.after_ns)
        };
        windows.iter().filter(|it| it.is_new_change).find(|it| !is_matched(it)).copied()
    };
    let by_group = seen.windows.chunk_by(|one, other| one.group == other.group);
    let window = by_group.filter_map(unmatched).min_by_key(|window| window.item)?;
    let opening = context.opening(number);
    let item = window.item as usize;
    let around = &opening.items[item.saturating_sub(1)..opening.items.len().min(item + 2)];
    let writes = &written.groups[window.group as usize].writes;
    let n_begun = writes.partition_point(|&write| context.write(write).after_ns <= window.by_ns);
    let nearest = &writes[n_begun.saturating_sub(2)..writes.len().min(n_begun + 1)];
    let operations =
        nearest.iter().map(|&it| words::operation(context, context.write(it).operation));
    Some(Broken {
        rule: Rule::Unexplained,
        message: format!(
            "{} delivered {} too many times or out of order: every write that could have produced \
             this event by then is already matched to another event",
            words::feed(opening),
            words::event(context, &opening.items[item])
        ),
        evidence: around.iter().map(|it| words::arrival(context, it)).chain(operations).collect(),
    })
}

/// Finds a write for which no event is left. `required` has grouped writes in invocation order.
pub(super) fn write_without_event(
    context: &Context<'_>,
    seen: &Seen,
    mut owed: Vec<u32>,
) -> Option<u32> {
    let group_of = |write: &u32| context.write(*write).group;
    owed.sort_by_key(group_of);
    let unmatched = |writes: &[u32]| {
        let group = group_of(&writes[0]);
        let first = seen.windows.partition_point(|window| window.group < group);
        let mut waiting = Waiting::new(&context.written, writes);
        for window in seen.windows[first..].iter().take_while(|window| window.group == group) {
            if let Some((_, write)) = waiting.take(window.by_ns).filter(|it| it.0 < window.after_ns)
            {
                return Some(write);
            }
        }
        waiting.take(NEVER).map(|(_, write)| write)
    };
    owed.chunk_by(|one, other| group_of(one) == group_of(other)).filter_map(unmatched).min()
}
