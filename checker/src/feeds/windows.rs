//! Events that may show one of several writes: deletes, repeated values, and events without values.
//!
//! The events before and after such an event bound the time at which its change took effect. Each
//! event needs a write of its own whose interval overlaps that window, and each write that is owed
//! needs an event of its own. The windows of a feed never move backwards, so taking the write with
//! the earliest deadline finds a matching if there is one (Glover, "Maximum matching in a convex
//! bipartite graph", 1967).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rustc_hash::FxHashMap;

use super::clock::NEVER;
use super::context::Context;
use super::seen::Seen;
use super::written::{NONE, Written};
use super::{Broken, Rule, words};

/// When the change of an event took effect.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub(super) after_ns: u64,
    pub(super) by_ns: u64,
    pub(super) item: u32,
    pub(super) key: u32,
    /// The writes that it may show, or [`NONE`] if it shows a write that is in no group.
    pub(super) group: u32,
    /// False if it may be a repetition or older than the recording, and so needs no write.
    pub(super) is_new_change: bool,
}

/// The first write of a group that may have taken effect at this time or later.
pub(super) fn first_candidate(written: &Written<'_>, group: u32, from_ns: u64) -> Option<u32> {
    let group = &written.groups[group as usize];
    group.writes.get(group.latest_by_ns.partition_point(|&by_ns| by_ns < from_ns)).copied()
}

/// Bounds each window by those after it, and sorts the windows by group.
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

/// Writes in the order of their invocations, of which those that have begun wait by deadline.
struct Waiting<'a> {
    written: &'a Written<'a>,
    not_begun: &'a [u32],
    begun: BinaryHeap<Reverse<(u64, u32)>>,
}

impl<'a> Waiting<'a> {
    fn new(written: &'a Written<'a>, writes: &'a [u32]) -> Waiting<'a> {
        Waiting { written, not_begun: writes, begun: BinaryHeap::new() }
    }

    /// Takes the write with the earliest deadline among those that began by this time.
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

/// The first event of an opening for which no write is left.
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

/// A write for which no event is left. `owed` are writes in groups, in the order of invocation.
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
