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

/// The time window in which the change that a feed event reports must have taken effect.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChangeTimeWindow {
    pub(super) earliest_ns: u64,
    pub(super) deadline_ns: u64,
    pub(super) item: u32,
    pub(super) key: u32,
    /// Index of the group of indistinguishable writes that match the event; [`NONE`] if its write
    /// belongs to no group.
    pub(super) group: u32,
    /// Whether the event must come from a write that no other event accounts for. False if the
    /// event may be a duplicate, or may report a change that is older than the history.
    pub(super) is_new_change: bool,
}

/// Returns the first write in a group that may have taken effect at or after `from_ns`. A group
/// holds writes whose feed events look the same.
pub(super) fn first_write_possibly_after(
    table: &WriteTable<'_>,
    group_index: u32,
    from_ns: u64,
) -> Option<u32> {
    let group_index = &table.groups[group_index as usize];
    group_index
        .writes
        .get(group_index.max_deadlines_ns.partition_point(|&deadline_ns| deadline_ns < from_ns))
        .copied()
}

/// Uses the delivery order to narrow down when each event's change took effect: no later than the
/// changes delivered after it. Then sorts these time windows by their group of candidate writes.
pub(super) fn narrow_change_time_windows(context: &FeedContext<'_>, log: &mut DeliveryLog) {
    let mut limits: FxHashMap<u32, u64> = FxHashMap::default();
    for window in log.windows.iter_mut().rev() {
        let limit_ns =
            limits.entry(context.relaxed.ordering_scope_of_key(window.key)).or_insert(NEVER);
        window.deadline_ns = window.deadline_ns.min(*limit_ns);
        let group = context.table.groups.get(window.group as usize);
        if let Some(group) = group.filter(|_| window.is_new_change) {
            let is_invoked =
                |write: &u32| context.client_write(*write).earliest_ns <= window.deadline_ns;
            let latest_ns =
                group.max_deadlines_ns[..group.writes.partition_point(is_invoked)].last();
            window.deadline_ns =
                latest_ns.map_or(window.deadline_ns, |ns| window.deadline_ns.min(*ns));
        }
        *limit_ns = window.deadline_ns;
    }
    for (scope, deadline_ns) in limits {
        log.scopes.entry(scope).and_modify(|progress| progress.earliest_deadline_ns = deadline_ns);
    }
    if !context.relaxed.coalesced {
        log.windows.retain(|window| window.group != NONE);
    }
    log.windows.sort_by_key(|window| window.group);
}

/// A priority queue of client writes, ordered by deadline: the latest time at which a write can
/// have taken effect. A write can be popped only once its invocation time is reached.
struct EarliestDeadlineWrites<'a> {
    table: &'a WriteTable<'a>,
    upcoming: &'a [u32],
    invoked: BinaryHeap<Reverse<(u64, u32)>>,
}

impl<'a> EarliestDeadlineWrites<'a> {
    fn new(table: &'a WriteTable<'a>, write_indices: &'a [u32]) -> EarliestDeadlineWrites<'a> {
        EarliestDeadlineWrites { table, upcoming: write_indices, invoked: BinaryHeap::new() }
    }

    /// Removes the write with the earliest deadline, considering only writes invoked by `time_ns`.
    /// Returns its deadline and its index.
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

/// Returns a violation if the subscription has an event that no client write can explain. Each
/// write can explain only one event.
pub(super) fn find_event_without_write(
    context: &FeedContext<'_>,
    subscription_index: usize,
    log: &DeliveryLog,
) -> Option<FeedViolation> {
    let table = &context.table;
    let unmatched = |windows: &[ChangeTimeWindow]| {
        let group = table.groups.get(windows[0].group as usize)?;
        let n_expired = group
            .max_deadlines_ns
            .partition_point(|&deadline_ns| deadline_ns < windows[0].earliest_ns);
        let mut queue = EarliestDeadlineWrites::new(table, &group.writes[n_expired..]);
        let mut is_matched = |window: &ChangeTimeWindow| {
            std::iter::from_fn(|| queue.pop_earliest(window.deadline_ns))
                .any(|it| it.0 >= window.earliest_ns)
        };
        windows.iter().filter(|it| it.is_new_change).find(|it| !is_matched(it)).copied()
    };
    let by_group = log.windows.chunk_by(|one, other| one.group == other.group);
    let window = by_group.filter_map(unmatched).min_by_key(|window| window.item)?;
    let subscription = context.subscription(subscription_index);
    let item = window.item as usize;
    let around =
        &subscription.items[item.saturating_sub(1)..subscription.items.len().min(item + 2)];
    let writes = &table.groups[window.group as usize].writes;
    let n_invoked = writes
        .partition_point(|&write| context.client_write(write).earliest_ns <= window.deadline_ns);
    let nearest = &writes[n_invoked.saturating_sub(2)..writes.len().min(n_invoked + 1)];
    let operations = nearest
        .iter()
        .map(|&it| explain::format_operation(context, context.client_write(it).operation));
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

/// Returns one of `expected_writes` for which the feed delivered no event. Each event counts for
/// only one write. The writes must be in invocation order, and each must belong to a `WriteGroup`.
pub(super) fn find_write_without_event(
    context: &FeedContext<'_>,
    log: &DeliveryLog,
    mut expected_writes: Vec<u32>,
) -> Option<u32> {
    let group_of = |write: &u32| context.client_write(*write).group;
    expected_writes.sort_by_key(group_of);
    let unmatched = |writes: &[u32]| {
        let group = group_of(&writes[0]);
        let first = log.windows.partition_point(|window| window.group < group);
        let mut queue = EarliestDeadlineWrites::new(&context.table, writes);
        for window in log.windows[first..].iter().take_while(|window| window.group == group) {
            if let Some((_, write)) =
                queue.pop_earliest(window.deadline_ns).filter(|it| it.0 < window.earliest_ns)
            {
                return Some(write);
            }
        }
        queue.pop_earliest(NEVER).map(|(_, write)| write)
    };
    expected_writes
        .chunk_by(|one, other| group_of(one) == group_of(other))
        .filter_map(unmatched)
        .min()
}
