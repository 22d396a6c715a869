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
use super::context::FeedContext;
use super::delivery::DeliveryLog;
use super::writes::{NONE, WriteTable};
use super::{FeedRule, FeedViolation, explain};

/// The time window in which the change of an event took effect.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChangeWindow {
    pub(super) earliest_ns: u64,
    pub(super) deadline_ns: u64,
    pub(super) item: u32,
    pub(super) key: u32,
    /// Group of the writes that match the event, or [`NONE`] if its write is in no group.
    pub(super) group: u32,
    /// False if the event may be a duplicate or predate the history, and so needs no write.
    pub(super) is_new_change: bool,
}

/// Returns the first write of `group` that may have taken effect at or after `from_ns`.
pub(super) fn first_candidate(table: &WriteTable<'_>, group: u32, from_ns: u64) -> Option<u32> {
    let group = &table.groups[group as usize];
    group
        .writes
        .get(group.max_deadlines_ns.partition_point(|&deadline_ns| deadline_ns < from_ns))
        .copied()
}

/// Tightens each window's deadline using the later windows, then sorts the windows by group.
pub(super) fn tighten_deadlines(context: &FeedContext<'_>, log: &mut DeliveryLog) {
    let mut limits: FxHashMap<u32, u64> = FxHashMap::default();
    for window in log.windows.iter_mut().rev() {
        let limit_ns = limits.entry(context.relaxed.scope(window.key)).or_insert(NEVER);
        window.deadline_ns = window.deadline_ns.min(*limit_ns);
        let group = context.table.groups.get(window.group as usize);
        if let Some(group) = group.filter(|_| window.is_new_change) {
            let is_invoked = |write: &u32| context.write(*write).earliest_ns <= window.deadline_ns;
            let latest_ns =
                group.max_deadlines_ns[..group.writes.partition_point(is_invoked)].last();
            window.deadline_ns =
                latest_ns.map_or(window.deadline_ns, |ns| window.deadline_ns.min(*ns));
        }
        *limit_ns = window.deadline_ns;
    }
    for (scope, deadline_ns) in limits {
        log.scopes.entry(scope).and_modify(|progress| progress.first_deadline_ns = deadline_ns);
    }
    if !context.relaxed.coalesced {
        log.windows.retain(|window| window.group != NONE);
    }
    log.windows.sort_by_key(|window| window.group);
}

/// An earliest-deadline-first queue that admits writes in invocation order.
struct DeadlineQueue<'a> {
    table: &'a WriteTable<'a>,
    upcoming: &'a [u32],
    invoked: BinaryHeap<Reverse<(u64, u32)>>,
}

impl<'a> DeadlineQueue<'a> {
    fn new(table: &'a WriteTable<'a>, writes: &'a [u32]) -> DeadlineQueue<'a> {
        DeadlineQueue { table, upcoming: writes, invoked: BinaryHeap::new() }
    }

    /// Pops the write with the earliest deadline among those invoked by `time_ns`.
    fn pop_earliest(&mut self, time_ns: u64) -> Option<(u64, u32)> {
        while let [index, rest @ ..] = self.upcoming {
            let write = &self.table.writes[*index as usize];
            if write.earliest_ns > time_ns {
                break;
            }
            self.invoked.push(Reverse((write.deadline_ns, *index)));
            self.upcoming = rest;
        }
        self.invoked.pop().map(|Reverse(first)| first)
    }
}

/// Finds the first event of a subscription for which no matching write is left.
pub(super) fn find_unmatched_event(
    context: &FeedContext<'_>,
    index: usize,
    log: &DeliveryLog,
) -> Option<FeedViolation> {
    let table = &context.table;
    let unmatched = |windows: &[ChangeWindow]| {
        let group = table.groups.get(windows[0].group as usize)?;
        let n_expired = group
            .max_deadlines_ns
            .partition_point(|&deadline_ns| deadline_ns < windows[0].earliest_ns);
        let mut queue = DeadlineQueue::new(table, &group.writes[n_expired..]);
        let mut is_matched = |window: &ChangeWindow| {
            std::iter::from_fn(|| queue.pop_earliest(window.deadline_ns))
                .any(|it| it.0 >= window.earliest_ns)
        };
        windows.iter().filter(|it| it.is_new_change).find(|it| !is_matched(it)).copied()
    };
    let by_group = log.windows.chunk_by(|one, other| one.group == other.group);
    let window = by_group.filter_map(unmatched).min_by_key(|window| window.item)?;
    let subscription = context.subscription(index);
    let item = window.item as usize;
    let around =
        &subscription.items[item.saturating_sub(1)..subscription.items.len().min(item + 2)];
    let writes = &table.groups[window.group as usize].writes;
    let n_invoked =
        writes.partition_point(|&write| context.write(write).earliest_ns <= window.deadline_ns);
    let nearest = &writes[n_invoked.saturating_sub(2)..writes.len().min(n_invoked + 1)];
    let operations =
        nearest.iter().map(|&it| explain::format_operation(context, context.write(it).operation));
    Some(FeedViolation {
        rule: FeedRule::Unexplained,
        message: format!(
            "{} delivered {} too many times or out of order: every write that could have produced \
             this event by then is already matched to another event",
            explain::format_feed(subscription),
            explain::format_event(context, &subscription.items[item])
        ),
        evidence: around
            .iter()
            .map(|it| explain::format_arrival(context, it))
            .chain(operations)
            .collect(),
    })
}

/// Finds a write for which no event is left. `required` has grouped writes in invocation order.
pub(super) fn find_unmatched_write(
    context: &FeedContext<'_>,
    log: &DeliveryLog,
    mut required: Vec<u32>,
) -> Option<u32> {
    let group_of = |write: &u32| context.write(*write).group;
    required.sort_by_key(group_of);
    let unmatched = |writes: &[u32]| {
        let group = group_of(&writes[0]);
        let first = log.windows.partition_point(|window| window.group < group);
        let mut queue = DeadlineQueue::new(&context.table, writes);
        for window in log.windows[first..].iter().take_while(|window| window.group == group) {
            if let Some((_, write)) =
                queue.pop_earliest(window.deadline_ns).filter(|it| it.0 < window.earliest_ns)
            {
                return Some(write);
            }
        }
        queue.pop_earliest(NEVER).map(|(_, write)| write)
    };
    required.chunk_by(|one, other| group_of(one) == group_of(other)).filter_map(unmatched).min()
}
