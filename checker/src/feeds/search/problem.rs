//! Encodes the operations and events of one feed search, using bit sets for speed.

use crate::feeds::clock::NEVER;
use crate::feeds::context::{FeedContext, compacted_revision, first_revision_to_deliver};
use crate::feeds::delivery::DeliveryLog;
use crate::feeds::guarantees::FeedRelaxations;
use crate::feeds::writes::ClientRead;
use crate::history::feeds::{FeedPayload, FeedValue};

/// A set of operation indices or of change indices, one bit each.
pub(super) type IndexMask = u64;

/// Maximum number of operations in a search, and maximum number of changes.
pub(super) const SIZE_MAX: usize = IndexMask::BITS as usize;

/// Maximum number of events plus subscriptions in a search. Each adds a level of recursion.
const DEPTH_MAX: usize = 512;

/// Iterates over the indices in `set` in ascending order.
pub(super) fn indices_in(mut set: IndexMask) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = (set != 0).then(|| set.trailing_zeros() as usize)?;
        set &= set - 1;
        Some(lowest)
    })
}

fn mask_where<T>(items: &[T], is_member: impl Fn(&T) -> bool) -> IndexMask {
    (0..).zip(items).filter(|(_, item)| is_member(item)).fold(0, |set, (bit, _)| set | 1 << bit)
}

/// The writes, reads and events of a history that take part in one search.
#[derive(Default)]
pub(super) struct FeedSearchInput {
    pub(super) writes: Vec<u32>,
    pub(super) reads: Vec<ClientRead>,
    /// Each event as (subscription index, item index).
    pub(super) events: Vec<(usize, usize)>,
}

impl FeedSearchInput {
    pub(super) fn extend(&mut self, other: FeedSearchInput) {
        self.writes.extend(other.writes);
        self.reads.extend(other.reads);
        self.events.extend(other.events);
    }
}

pub(super) struct FeedSearchOperation {
    /// Index of the operation in the history.
    pub(super) history_index: u32,
    pub(super) earliest_ns: u64,
    pub(super) deadline_ns: u64,
    /// The operation's reads, each as `(changes, value, is_equal)`:
    /// - `changes` identifies the key, as the set of all writes to it;
    /// - `saw_value` is true if the key held `value`, and false if it held anything else.
    pub(super) reads: Vec<(IndexMask, FeedValue, bool)>,
    pub(super) changes: IndexMask,
    /// Whether the operation may have the same revision as another one. This is true for a delete
    /// with an unknown outcome: it may be a lease expiry, which deletes all of the lease's keys at
    /// one revision.
    pub(super) may_share_revision: bool,
}

/// A write to one key, called a change in the search. A transaction makes one change per write, and
/// these are numbered in program order.
pub(super) struct FeedSearchChange {
    pub(super) operation: usize,
    pub(super) value: FeedValue,
    /// All writes to the same key as this one.
    pub(super) same_key: IndexMask,
    /// All writes that share a revision counter with this one. That is every write if revisions are
    /// global, and otherwise the writes to the same key.
    pub(super) same_counter: IndexMask,
}

pub(super) struct FeedSearchEvent {
    pub(super) item: usize,
    pub(super) value: FeedValue,
    pub(super) revision: Option<i64>,
    pub(super) arrived_ns: u64,
    /// Position of the event within its message, if known.
    pub(super) position: Option<u32>,
    /// All changes of the event's key.
    pub(super) same_key: IndexMask,
    /// The changes of the event's key that also match its value.
    pub(super) candidates: IndexMask,
    /// The writes whose delivery order relative to this event is guaranteed: all writes, or only
    /// those to the same key.
    pub(super) scope: IndexMask,
    pub(super) may_predate_history: bool,
    pub(super) is_redelivery: bool,
    /// Whether the feed had already moved past this event's revision, as shown by an earlier event
    /// or progress notification. The event can then only be a duplicate.
    pub(super) is_late: bool,
}

/// The events that one subscription received. It also records when the subscription started and how
/// far it got, which determines the changes that it had to deliver.
pub(super) struct EventStream {
    pub(super) subscription: usize,
    pub(super) events: Vec<FeedSearchEvent>,
    pub(super) watched: IndexMask,
    pub(super) required_after_ns: Option<u64>,
    pub(super) first_revision: Option<i64>,
    pub(super) compacted: Option<i64>,
    /// The revision up to which the subscription must have delivered everything. There is one entry
    /// per change, because this revision depends on the key if events are ordered only per key.
    pub(super) complete_up_to: Vec<Option<i64>>,
    pub(super) idle_since_ns: Option<u64>,
}

pub(super) struct FeedSearchProblem {
    pub(super) relaxed: FeedRelaxations,
    pub(super) initial: FeedValue,
    pub(super) operations: Vec<FeedSearchOperation>,
    pub(super) changes: Vec<FeedSearchChange>,
    pub(super) streams: Vec<EventStream>,
    /// The set of writes whose key is written again later in the same transaction.
    pub(super) intermediate: IndexMask,
    /// The set of writes to keys that at least one subscription watches.
    pub(super) watched: IndexMask,
    /// Lower bounds on revisions, each as `(time, changes, revision)`. The store had reached
    /// `revision` by `time`, so a write in `changes` that takes effect later gets a higher
    /// revision.
    pub(super) revision_floors: Vec<(u64, IndexMask, i64)>,
}

impl FeedSearchProblem {
    /// Converts the writes, reads and events in `selection` to the solver's bit sets. Returns
    /// `None` if there are too many to search.
    pub(super) fn new(
        context: &FeedContext<'_>,
        logs: &[DeliveryLog],
        mut selection: FeedSearchInput,
    ) -> Option<FeedSearchProblem> {
        selection.writes.sort_unstable();
        selection.events.sort_unstable();
        let writes: Vec<_> =
            selection.writes.iter().map(|&index| context.client_write(index)).collect();
        let mut indices: Vec<u32> = writes.iter().map(|write| write.operation).collect();
        indices.extend(selection.reads.iter().map(|read| read.operation));
        // The search tries the earliest deadline first.
        let returned = |index: u32| context.clock.returned_ns(context.operation(index));
        indices.sort_unstable_by_key(|&index| (returned(index), index));
        indices.dedup();
        if indices.len().max(writes.len()) > SIZE_MAX || selection.events.len() > DEPTH_MAX {
            return None;
        }
        let key_changes = |key: u32| mask_where(&writes, |write| write.key == key);
        let operation = |&index: &u32| {
            let changes = mask_where(&writes, |write| write.operation == index);
            let reads = selection.reads.iter().filter(|read| read.operation == index);
            FeedSearchOperation {
                history_index: index,
                earliest_ns: context.clock.earliest_effect_ns(context.operation(index)),
                deadline_ns: returned(index),
                reads: reads
                    .map(|read| (key_changes(read.key), read.value, read.saw_value))
                    .collect(),
                changes,
                may_share_revision: returned(index) == NEVER
                    && indices_in(changes).all(|change| writes[change].value == FeedValue::Null),
            }
        };
        let operations: Vec<FeedSearchOperation> = indices.iter().map(operation).collect();
        let changes = writes.iter().map(|write| {
            Some(FeedSearchChange {
                operation: indices.iter().position(|&index| index == write.operation)?,
                value: write.value,
                same_key: key_changes(write.key),
                same_counter: if context.has_global_revisions {
                    !0
                } else {
                    key_changes(write.key)
                },
            })
        });
        let mut problem = FeedSearchProblem {
            relaxed: context.relaxed,
            initial: context.table.translator.initial,
            operations,
            changes: changes.collect::<Option<_>>()?,
            streams: Vec::new(),
            intermediate: mask_where(&writes, |write| write.is_intermediate),
            watched: 0,
            revision_floors: Vec::new(),
        };
        for (index, logs) in logs.iter().enumerate() {
            let subscription = context.subscription(index);
            let watched =
                mask_where(&writes, |write| logs.is_key_watched(context, subscription, write.key));
            if let Some((time_ns, revision)) = context.clock.opened_time_and_revision(subscription)
            {
                let changes = if context.has_global_revisions { !0 } else { watched };
                problem.revision_floors.push((time_ns, changes, revision));
            }
            let own =
                &selection.events[selection.events.partition_point(|event| event.0 < index)..];
            let items = own.iter().take_while(|event| event.0 == index).map(|event| event.1);
            let events = problem.build_search_events(context, index, items, &key_changes);
            if watched == 0 && events.is_empty() {
                continue;
            }
            let complete = |key: u32| {
                Some(logs.last_complete_revision(context.relaxed.ordering_scope_of_key(key))?.0)
            };
            problem.watched |= watched;
            problem.streams.push(EventStream {
                subscription: index,
                events,
                watched,
                required_after_ns: context.clock.delivery_required_from_ns(subscription),
                first_revision: first_revision_to_deliver(subscription),
                compacted: compacted_revision(subscription),
                complete_up_to: writes.iter().map(|write| complete(write.key)).collect(),
                idle_since_ns: context
                    .clock
                    .idle_period_before_close(subscription)
                    .map(|(_, from_ns)| from_ns),
            });
        }
        (selection.events.len() + problem.streams.len() <= DEPTH_MAX).then_some(problem)
    }

    fn build_search_events(
        &self,
        context: &FeedContext<'_>,
        subscription_index: usize,
        item_indices: impl Iterator<Item = usize>,
        changes_of_key: &dyn Fn(u32) -> IndexMask,
    ) -> Vec<FeedSearchEvent> {
        let subscription = context.subscription(subscription_index);
        let mut events: Vec<FeedSearchEvent> = Vec::new();
        let (mut bookmark, mut n_scanned) = (None, 0);
        for index in item_indices {
            let item = &subscription.items[index];
            let FeedPayload::Event { key, value, place: position } = item.what else { continue };
            // Unless duplicates are allowed, the revision rules have already found every late
            // event.
            let passed =
                if self.relaxed.duplicates { &subscription.items[n_scanned..index] } else { &[] };
            let bookmarks = passed.iter().filter(|item| item.what == FeedPayload::Bookmark);
            bookmark = bookmarks.map(|item| item.revision).fold(bookmark, Ord::max);
            n_scanned = index;
            let same_key = changes_of_key(key);
            let scope = if self.relaxed.per_key { same_key } else { !0 };
            let has_value =
                |change: &FeedSearchChange| [change.value, FeedValue::UNSPECIFIED].contains(&value);
            let is_higher =
                |other: &FeedSearchEvent| other.scope == scope && other.revision > item.revision;
            events.push(FeedSearchEvent {
                item: index,
                value,
                revision: item.revision,
                arrived_ns: context.clock.arrived_ns(item),
                position,
                same_key,
                candidates: same_key & mask_where(&self.changes, has_value),
                scope,
                may_predate_history: context.event_may_predate_history(
                    subscription,
                    item,
                    context.table.matches[subscription_index][index],
                ),
                is_redelivery: context.is_redelivery(subscription, item),
                is_late: item.revision.is_some()
                    && (item.revision <= bookmark || events.iter().any(is_higher)),
            });
        }
        events
    }
}

/// Constraints that rule out most operation orders early in the search.
///
/// They come from events that match exactly one write. Such an event shows that the write took
/// effect, by what time, and after which other operations.
pub(super) struct FeedOrderConstraints {
    /// The operations that definitely took effect, and so must appear in every order.
    pub(super) required: IndexMask,
    /// For each operation, the latest time at which it can have taken effect.
    pub(super) deadlines_ns: Vec<u64>,
    /// For each operation, the operations that must precede it because a feed delivered their
    /// events first.
    pub(super) predecessors: Vec<IndexMask>,
}

impl FeedOrderConstraints {
    pub(super) fn new(
        problem: &FeedSearchProblem,
        streams: &[EventStream],
    ) -> FeedOrderConstraints {
        let operations = &problem.operations;
        let mut required = mask_where(operations, |operation| operation.deadline_ns != NEVER);
        let mut deadlines_ns: Vec<u64> =
            operations.iter().map(|operation| operation.deadline_ns).collect();
        let mut predecessors = vec![0; operations.len()];
        for stream in streams {
            // The changes that were definitely delivered, and those that may have been.
            let (mut delivered, mut maybe_delivered): (IndexMask, IndexMask) = (0, 0);
            for event in &stream.events {
                let may_repeat =
                    problem.relaxed.duplicates && event.candidates & maybe_delivered != 0;
                maybe_delivered |= event.candidates;
                if event.may_predate_history || event.candidates.count_ones() != 1 {
                    continue;
                }
                let index = problem.changes[event.candidates.trailing_zeros() as usize].operation;
                required |= 1 << index;
                deadlines_ns[index] = deadlines_ns[index].min(event.arrived_ns);
                if !may_repeat && !event.is_redelivery {
                    for earlier in indices_in(delivered & event.scope & !operations[index].changes)
                    {
                        predecessors[index] |= 1 << problem.changes[earlier].operation;
                    }
                    delivered |= event.candidates;
                }
            }
        }
        FeedOrderConstraints { required, deadlines_ns, predecessors }
    }
}
