//! Encodes the operations and events of one feed search, using bit sets for speed.

use crate::feeds::clock::NEVER;
use crate::feeds::context::{Context, compacted, first_revision};
use crate::feeds::promises::Allowed;
use crate::feeds::seen::Seen;
use crate::feeds::written::Read;
use crate::history::feeds::{Content, What};

/// A set of operation indices or of change indices, one bit each.
pub(super) type Set = u64;

/// Maximum number of operations in a search, and maximum number of changes.
pub(super) const SIZE_MAX: usize = Set::BITS as usize;

/// Maximum number of events plus subscriptions in a search. Each adds a level of recursion.
const DEPTH_MAX: usize = 512;

/// Iterates over the indices in `set` in ascending order.
pub(super) fn members(mut set: Set) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = (set != 0).then(|| set.trailing_zeros() as usize)?;
        set &= set - 1;
        Some(lowest)
    })
}

fn set_where<T>(items: &[T], is_member: impl Fn(&T) -> bool) -> Set {
    (0..).zip(items).filter(|(_, item)| is_member(item)).fold(0, |set, (bit, _)| set | 1 << bit)
}

/// The writes, reads and events of a history that take part in one search.
#[derive(Default)]
pub(super) struct Selection {
    pub(super) writes: Vec<u32>,
    pub(super) reads: Vec<Read>,
    /// Each event as (subscription index, item index).
    pub(super) events: Vec<(usize, usize)>,
}

impl Selection {
    pub(super) fn extend(&mut self, other: Selection) {
        self.writes.extend(other.writes);
        self.reads.extend(other.reads);
        self.events.extend(other.events);
    }
}

pub(super) struct Operation {
    /// Index of the operation in the history.
    pub(super) number: u32,
    pub(super) after_ns: u64,
    pub(super) by_ns: u64,
    /// Each read as (changes of its key, value, whether the key equalled that value).
    pub(super) reads: Vec<(Set, Content, bool)>,
    pub(super) changes: Set,
    /// True for indeterminate deletes: the keys of a lease are all deleted at one revision.
    pub(super) may_share_revision: bool,
}

/// One write of an operation. The changes of a transaction are numbered in program order.
pub(super) struct Change {
    pub(super) operation: usize,
    pub(super) value: Content,
    /// All changes of the same key.
    pub(super) same_key: Set,
    /// All changes that share this change's revision counter.
    pub(super) same_counter: Set,
}

pub(super) struct Event {
    pub(super) item: usize,
    pub(super) value: Content,
    pub(super) revision: Option<i64>,
    pub(super) arrived_ns: u64,
    /// Position of the event within its message, if known.
    pub(super) position: Option<u32>,
    /// All changes of the event's key. `candidates` are those that also match the event's value,
    /// and `scope` has all changes that are ordered with the event.
    pub(super) same_key: Set,
    pub(super) candidates: Set,
    pub(super) scope: Set,
    pub(super) may_be_old: bool,
    pub(super) is_redelivery: bool,
    /// Whether a bookmark or a higher revision arrived earlier, so that it must be a duplicate.
    pub(super) is_late: bool,
}

/// The events of one subscription, and the bounds on what it must deliver.
pub(super) struct Stream {
    pub(super) opening: usize,
    pub(super) events: Vec<Event>,
    pub(super) watched: Set,
    pub(super) owes_after_ns: Option<u64>,
    pub(super) first_revision: Option<i64>,
    pub(super) compacted: Option<i64>,
    /// For each change, the revision up to which the subscription is complete in its scope.
    pub(super) complete_up_to: Vec<Option<i64>>,
    pub(super) silent_ns: Option<u64>,
}

pub(super) struct Problem {
    pub(super) allowed: Allowed,
    pub(super) initial: Content,
    pub(super) operations: Vec<Operation>,
    pub(super) changes: Vec<Change>,
    pub(super) streams: Vec<Stream>,
    /// Changes that are overwritten later in the same transaction.
    pub(super) intermediate: Set,
    /// Changes that at least one subscription watches.
    pub(super) watched: Set,
    /// Triples (time, changes, revision): after that time, those changes exceed that revision.
    pub(super) floors: Vec<(u64, Set, i64)>,
}

impl Problem {
    /// Encodes `selection`, or returns `None` if it is too large to search.
    pub(super) fn new(context: &Context<'_>, seen: &[Seen], mut all: Selection) -> Option<Problem> {
        all.writes.sort_unstable();
        all.events.sort_unstable();
        let writes: Vec<_> = all.writes.iter().map(|&number| context.write(number)).collect();
        let mut numbers: Vec<u32> = writes.iter().map(|write| write.operation).collect();
        numbers.extend(all.reads.iter().map(|read| read.operation));
        // The search tries the earliest deadline first.
        let returned = |number: u32| context.clock.returned(context.operation(number));
        numbers.sort_unstable_by_key(|&number| (returned(number), number));
        numbers.dedup();
        if numbers.len().max(writes.len()) > SIZE_MAX || all.events.len() > DEPTH_MAX {
            return None;
        }
        let of_key = |key: u32| set_where(&writes, |write| write.key == key);
        let operation = |&number: &u32| {
            let changes = set_where(&writes, |write| write.operation == number);
            let reads = all.reads.iter().filter(|read| read.operation == number);
            Operation {
                number,
                after_ns: context.clock.invoked(context.operation(number)),
                by_ns: returned(number),
                reads: reads.map(|read| (of_key(read.key), read.value, read.is_equal)).collect(),
                changes,
                may_share_revision: returned(number) == NEVER
                    && members(changes).all(|change| writes[change].value == Content::Null),
            }
        };
        let operations: Vec<Operation> = numbers.iter().map(operation).collect();
        let changes = writes.iter().map(|write| {
            Some(Change {
                operation: numbers.iter().position(|&number| number == write.operation)?,
                value: write.value,
                same_key: of_key(write.key),
                same_counter: if context.has_global_revisions { !0 } else { of_key(write.key) },
            })
        });
        let mut problem = Problem {
            allowed: context.allowed,
            initial: context.written.names.initial,
            operations,
            changes: changes.collect::<Option<_>>()?,
            streams: Vec::new(),
            intermediate: set_where(&writes, |write| write.is_intermediate),
            watched: 0,
            floors: Vec::new(),
        };
        for (number, seen) in seen.iter().enumerate() {
            let opening = context.opening(number);
            let watched = set_where(&writes, |write| seen.watches(context, opening, write.key));
            if let Some((time_ns, revision)) = context.clock.opened_at(opening) {
                let changes = if context.has_global_revisions { !0 } else { watched };
                problem.floors.push((time_ns, changes, revision));
            }
            let own = &all.events[all.events.partition_point(|event| event.0 < number)..];
            let items = own.iter().take_while(|event| event.0 == number).map(|event| event.1);
            let events = problem.events(context, number, items, &of_key);
            if watched == 0 && events.is_empty() {
                continue;
            }
            let complete = |key: u32| Some(seen.complete_up_to(context.allowed.scope(key))?.0);
            problem.watched |= watched;
            problem.streams.push(Stream {
                opening: number,
                events,
                watched,
                owes_after_ns: context.clock.owes_after(opening),
                first_revision: first_revision(opening),
                compacted: compacted(opening),
                complete_up_to: writes.iter().map(|write| complete(write.key)).collect(),
                silent_ns: context.clock.silence(opening).map(|(_, from_ns)| from_ns),
            });
        }
        (all.events.len() + problem.streams.len() <= DEPTH_MAX).then_some(problem)
    }

    fn events(
        &self,
        context: &Context<'_>,
        number: usize,
        items: impl Iterator<Item = usize>,
        of_key: &dyn Fn(u32) -> Set,
    ) -> Vec<Event> {
        let opening = context.opening(number);
        let mut events: Vec<Event> = Vec::new();
        let (mut bookmark, mut n_scanned) = (None, 0);
        for index in items {
            let item = &opening.items[index];
            let What::Event { key, value, place } = item.what else { continue };
            // Unless duplicates are allowed, the revision rules have already found every late
            // event.
            let passed = if self.allowed.again { &opening.items[n_scanned..index] } else { &[] };
            let bookmarks = passed.iter().filter(|item| item.what == What::Bookmark);
            bookmark = bookmarks.map(|item| item.revision).fold(bookmark, Ord::max);
            n_scanned = index;
            let same_key = of_key(key);
            let scope = if self.allowed.per_key { same_key } else { !0 };
            let has_value = |change: &Change| [change.value, Content::UNSTATED].contains(&value);
            let is_higher = |other: &Event| other.scope == scope && other.revision > item.revision;
            events.push(Event {
                item: index,
                value,
                revision: item.revision,
                arrived_ns: context.clock.arrived(item),
                position: place,
                same_key,
                candidates: same_key & set_where(&self.changes, has_value),
                scope,
                may_be_old: context.may_be_old(
                    opening,
                    item,
                    context.written.matches[number][index],
                ),
                is_redelivery: context.is_redelivery(opening, item),
                is_late: item.revision.is_some()
                    && (item.revision <= bookmark || events.iter().any(is_higher)),
            });
        }
        events
    }
}

/// Constraints from events that match exactly one change: its operation took effect, by a known
/// time and after certain other operations. They prune most orders before any matching is tried.
pub(super) struct Constraints {
    /// Operations that definitely took effect.
    pub(super) required: Set,
    /// For each operation, the latest time at which it can have taken effect.
    pub(super) by_ns: Vec<u64>,
    /// For each operation, the operations that some feed delivered before it.
    pub(super) predecessors: Vec<Set>,
}

impl Constraints {
    pub(super) fn new(problem: &Problem, streams: &[Stream]) -> Constraints {
        let operations = &problem.operations;
        let mut required = set_where(operations, |operation| operation.by_ns != NEVER);
        let mut by_ns: Vec<u64> = operations.iter().map(|operation| operation.by_ns).collect();
        let mut predecessors = vec![0; operations.len()];
        for stream in streams {
            // The changes that were definitely delivered, and those that may have been.
            let (mut shown, mut perhaps_shown): (Set, Set) = (0, 0);
            for event in &stream.events {
                let may_repeat = problem.allowed.again && event.candidates & perhaps_shown != 0;
                perhaps_shown |= event.candidates;
                if event.may_be_old || event.candidates.count_ones() != 1 {
                    continue;
                }
                let number = problem.changes[event.candidates.trailing_zeros() as usize].operation;
                required |= 1 << number;
                by_ns[number] = by_ns[number].min(event.arrived_ns);
                if !may_repeat && !event.is_redelivery {
                    for earlier in members(shown & event.scope & !operations[number].changes) {
                        predecessors[number] |= 1 << problem.changes[earlier].operation;
                    }
                    shown |= event.candidates;
                }
            }
        }
        Constraints { required, by_ns, predecessors }
    }
}
