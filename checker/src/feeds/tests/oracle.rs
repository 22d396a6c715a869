//! A brute-force oracle that decides whether any execution of a store explains what the clients and
//! feeds observed.
//!
//! It shares no code with the checker. It enumerates every log that the store may have had, with a
//! time and a revision for each change, and tests each feed separately against that log.

use super::simulated::{Event, Feed, Line, Outcome, SILENT_FROM, Step, Story, Value};

/// A change in the store's log.
#[derive(Debug, Clone, Copy)]
struct Entry {
    operation: usize,
    key: usize,
    value: Value,
    /// Whether the change deletes a key that is already absent.
    is_idle: bool,
    time: u64,
    /// `None` until a revision has been assigned.
    revision: Option<i64>,
}

pub(super) fn is_possible(story: &Story) -> bool {
    [true, false].into_iter().any(|sends_intermediate| {
        let walk = Walk { story, sends_intermediate };
        (sends_intermediate || story.operations.iter().any(|it| it.function == "txn"))
            && walk.extend(0, 0, [None; 2], &[])
    })
}

struct Walk<'a> {
    story: &'a Story,
    /// Whether the store sends a change that its own transaction overwrites.
    sends_intermediate: bool,
}

impl Walk<'_> {
    /// Returns whether `log` extends to a valid execution, trying each next operation at each
    /// relevant time.
    fn extend(&self, done: u32, now: u64, store: [Value; 2], log: &[Entry]) -> bool {
        let story = self.story;
        let rest = || story.operations.iter().enumerate().filter(|(it, _)| done & 1 << it == 0);
        let owed = rest().filter(|(_, operation)| operation.outcome == Outcome::Ok);
        let deadline = owed.map(|(_, operation)| operation.returned).min();
        if deadline.is_none()
            && shows_all(story, log)
            && with_revisions(story, &mut log.to_vec(), 0)
        {
            return true;
        }
        rest().filter(|(_, it)| it.outcome != Outcome::Fail).any(|(number, operation)| {
            let times = [now.max(operation.invoked), SILENT_FROM];
            let mut times = times.into_iter().filter(|time| deadline.is_none_or(|it| *time <= it));
            times.any(|time| {
                self.apply(number, time, store).is_some_and(|(store, variants)| {
                    let longer = |entries: &Vec<Entry>| [log, entries].concat();
                    variants
                        .iter()
                        .any(|it| self.extend(done | 1 << number, time, store, &longer(it)))
                })
            })
        })
    }

    /// Applies an operation and returns the new store state with every set of log entries that it
    /// may add. Returns `None` if one of its reads contradicts the state.
    fn apply(
        &self,
        number: usize,
        time: u64,
        before: [Value; 2],
    ) -> Option<([Value; 2], Vec<Vec<Entry>>)> {
        let operation = &self.story.operations[number];
        let (mut store, mut variants) = (before, vec![Vec::new()]);
        let has_results = operation.outcome == Outcome::Ok || operation.function == "cas";
        let mut steps = operation.steps.clone();
        steps.dedup_by(|next, step| next == step && matches!(step, Step::Write(_, None)));
        for (index, step) in steps.iter().enumerate() {
            let (key, value) = match *step {
                Step::Read(key, value) if has_results && store[key] != value => return None,
                Step::Read(..) => continue,
                Step::Write(key, value) => (key, value),
            };
            let is_overwritten =
                matches!(steps.get(index + 1), Some(Step::Write(it, _)) if *it == key);
            if is_overwritten && !self.sends_intermediate {
                continue;
            }
            let is_idle = value.or(std::mem::replace(&mut store[key], value)).is_none();
            if self.story.feeds.iter().all(|feed| feed.key.is_some_and(|only| only != key)) {
                continue;
            }
            let without = if is_idle { variants.clone() } else { Vec::new() };
            let entry = Entry { operation: number, key, value, is_idle, time, revision: None };
            variants.iter_mut().for_each(|variant| variant.push(entry));
            variants.extend(without);
        }
        Some((store, variants))
    }
}

/// Returns the events of a feed, each with its time, the highest preceding bookmark, and whether it
/// starts a message.
fn events(feed: &Feed) -> Vec<(Event, u64, Option<i64>, bool)> {
    let (mut all, mut bookmark) = (Vec::new(), None);
    for (time, line) in &feed.lines {
        match line {
            Line::Bookmark(revision) => bookmark = bookmark.max(Some(*revision)),
            Line::Events(events) => all.extend(
                (0..)
                    .zip(events)
                    .map(|(at, it)| (*it, *time, bookmark, feed.has_messages && at == 0)),
            ),
        }
    }
    all
}

fn bookmark(feed: &Feed) -> Option<i64> {
    let revision = |(_, line): &(u64, Line)| match line {
        Line::Bookmark(revision) => Some(*revision),
        Line::Events(_) => None,
    };
    feed.lines.iter().filter_map(revision).max()
}

/// Searches for valid revisions for the entries from `next` on. The candidates are the next free
/// revision and those at or just after each revision that a feed mentions.
fn with_revisions(story: &Story, log: &mut [Entry], next: usize) -> bool {
    let Some(&entry) = log.get(next) else { return shows_all(story, log) };
    let all_events: Vec<Event> = story.feeds.iter().flat_map(events).map(|it| it.0).collect();
    let is_named = |key: usize, revision: Option<i64>| {
        all_events.iter().any(|event| (event.key, event.revision) == (key, revision))
    };
    let earlier = log[..next].iter().filter(|it| it.operation != entry.operation);
    let last = earlier.filter_map(|it| it.revision).max().unwrap_or(-100);
    let mut named: Vec<i64> = all_events.iter().filter_map(|event| event.revision).collect();
    for feed in &story.feeds {
        named.extend(bookmark(feed).into_iter().chain(feed.opened.and_then(|it| it.1)));
    }
    let mut choices: Vec<i64> = named.iter().chain([&last]).flat_map(|&it| [it, it + 1]).collect();
    choices.sort_unstable();
    choices.dedup();
    let operation = &story.operations[entry.operation];
    // Indeterminate deletes may share a revision, like the keys of a revoked lease.
    let may_share = operation.outcome == Outcome::Unknown
        && !log[..next].iter().any(|it| (it.key, it.revision) == (entry.key, Some(last)))
        && !operation.steps.iter().any(|step| matches!(step, Step::Write(_, Some(_))));
    let sibling = log[..next].last().copied().filter(|it| it.operation == entry.operation);
    choices.into_iter().any(|revision| {
        let is_from_future = |feed: &Feed| {
            matches!(feed.opened, Some((time, Some(at))) if time < entry.time && revision <= at)
        };
        // The changes of a transaction share one revision, unless events show otherwise.
        let fits_sibling = sibling.is_none_or(|it| {
            it.revision == Some(revision)
                || is_named(it.key, it.revision) && is_named(entry.key, Some(revision))
        });
        log[next].revision = Some(revision);
        log[next + 1..].iter_mut().for_each(|later| later.revision = None);
        (revision > last || revision == last && may_share)
            && fits_sibling
            && !story.feeds.iter().any(is_from_future)
            && shows_all(story, log)
            && with_revisions(story, log, next + 1)
    })
}

/// Returns whether every feed is consistent with `log`. An unassigned revision matches anything.
fn shows_all(story: &Story, log: &[Entry]) -> bool {
    story.feeds.iter().all(|feed| {
        let first = feed.from.or(feed.opened.and_then(|it| it.1).map(|at| at + 1));
        let first = first.filter(|_| feed.opened.is_some() || !feed.lines.is_empty());
        Reader { story, feed, log, first, events: events(feed) }.reads(&mut Vec::new())
    })
}

/// The change that a feed event is matched to: a log entry, or a change from before the recording.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pick {
    New(usize),
    Again(usize),
    Old,
    OldAgain,
}

struct Reader<'a> {
    story: &'a Story,
    feed: &'a Feed,
    log: &'a [Entry],
    first: Option<i64>,
    events: Vec<(Event, u64, Option<i64>, bool)>,
}

impl Reader<'_> {
    fn are_ordered(&self, key: usize, other: usize) -> bool {
        !self.story.per_key || key == other
    }

    fn precedes(&self, one: usize, other: usize) -> bool {
        let (a, b) = (self.log[one], self.log[other]);
        one < other && (a.key == b.key || !self.story.per_key && a.operation != b.operation)
    }

    /// Returns whether the remaining events can be matched, trying every match for the next event.
    fn reads(&self, picks: &mut Vec<Pick>) -> bool {
        if picks.len() == self.events.len() {
            return (0..self.log.len()).all(|entry| self.is_settled(picks, entry));
        }
        let all = (0..self.log.len()).flat_map(|entry| [Pick::New(entry), Pick::Again(entry)]);
        all.chain([Pick::Old, Pick::OldAgain]).any(|pick| {
            self.may_be(picks, pick) && {
                picks.push(pick);
                let found = self.reads(picks);
                picks.pop();
                found
            }
        })
    }

    fn may_be(&self, picks: &[Pick], pick: Pick) -> bool {
        let (event, time, bookmark, starts_message) = self.events[picks.len()];
        let is_it = |index: usize| {
            let entry = self.log[index];
            entry.key == event.key
                && event.value.is_none_or(|value| value == entry.value)
                && event.revision.zip(entry.revision).is_none_or(|(one, other)| one == other)
                && entry.time <= time
        };
        let is_early = event.revision.zip(self.first).is_some_and(|(it, first)| it < first);
        let earlier = || {
            let all = picks.iter().zip(&self.events).map(|(pick, it)| (*pick, it.0));
            all.filter(|(_, other)| self.are_ordered(other.key, event.key))
        };
        let delivered = || earlier().filter(|it| matches!(it.0, Pick::New(_) | Pick::Old));
        let is_in_order = || {
            !(self.story.again && is_early)
                && event.revision.is_none_or(|revision| {
                    Some(revision) > bookmark
                        && self.feed.from.is_none_or(|from| revision >= from)
                        && delivered().all(|(_, other)| other.revision <= event.revision)
                })
                && delivered().next_back().is_none_or(|(last, other)| {
                    let is_one_operation = matches!((last, pick), (Pick::New(a), Pick::New(b))
                        if self.log[a].operation == self.log[b].operation);
                    let is_one_revision =
                        event.revision.is_some() && other.revision == event.revision;
                    !(starts_message && (is_one_operation || is_one_revision))
                })
        };
        match pick {
            Pick::New(entry) => {
                let is_before = |(other, _)| matches!(other, Pick::New(it) if it == entry || self.precedes(entry, it));
                is_it(entry) && !earlier().any(is_before) && is_in_order()
            }
            Pick::Again(entry) => {
                self.story.again && is_it(entry) && (is_early || picks.contains(&Pick::New(entry)))
            }
            Pick::Old => {
                let is_same =
                    |other: Event| other.key == event.key && other.revision == event.revision;
                self.may_be_old(event)
                    && delivered().all(|(pick, other)| {
                        pick == Pick::Old && !(event.revision.is_some() && is_same(other))
                    })
                    && is_in_order()
            }
            Pick::OldAgain => {
                let is_repeated = earlier().any(|it| it == (Pick::Old, event));
                self.story.again && self.may_be_old(event) && (is_early || is_repeated)
            }
        }
    }

    /// Returns whether `event` may be a change from before the recording began.
    fn may_be_old(&self, event: Event) -> bool {
        let (story, feed) = (self.story, self.feed);
        let is_written = |value: i64| {
            let write = Step::Write(event.key, Some(value));
            story.operations.iter().any(|operation| operation.steps.contains(&write))
        };
        let start = story.feeds.iter().filter_map(|feed| feed.opened?.1).min();
        let is_asked_for = match event.revision.or(feed.from).zip(start) {
            Some((revision, start)) => revision <= start,
            None => feed.opened.is_none() || feed.from.is_some(),
        };
        let is_below = |entry: &Entry| {
            event.revision.zip(entry.revision).is_none_or(|(old, recorded)| old < recorded)
        };
        // Any other feed that requested this revision and passed it must also have delivered the
        // event.
        let misses_it = |other: &Feed, revision: i64| {
            let shown = events(other).into_iter().map(|it| it.0);
            let mut shown = shown.filter(|it| self.are_ordered(it.key, event.key));
            other.from.is_some_and(|from| from <= revision)
                && other.key.is_none_or(|only| only == event.key)
                && other.compacted < Some(revision)
                && shown.clone().any(|it| it.revision > Some(revision))
                && !shown.any(|it| (it.key, it.revision) == (event.key, event.revision))
        };
        let is_missed = |revision| story.feeds.iter().any(|other| misses_it(other, revision));
        is_asked_for
            && (story.coalesced || !event.revision.is_some_and(is_missed))
            && !event.value.flatten().is_some_and(is_written)
            && self.log.iter().all(is_below)
    }

    /// Returns whether the feed delivered the log entry at `index`, or was not required to.
    fn is_settled(&self, picks: &[Pick], index: usize) -> bool {
        let (story, feed, entry) = (self.story, self.feed, self.log[index]);
        let shown = || {
            picks.iter().filter_map(|pick| if let Pick::New(it) = pick { Some(*it) } else { None })
        };
        let revision_is = |holds: &dyn Fn(i64) -> bool| entry.revision.is_none_or(holds);
        if picks.contains(&Pick::New(index))
            || picks.contains(&Pick::Again(index))
            || feed.key.is_some_and(|only| only != entry.key)
            || feed.compacted.is_some_and(|compacted| revision_is(&|it| it <= compacted))
            || story.coalesced && shown().any(|it| it > index && self.log[it].key == entry.key)
        {
            return true;
        }
        let ordered = || {
            let all = picks.iter().zip(&self.events).map(|(pick, it)| (*pick, it.0));
            all.filter(|(_, event)| self.are_ordered(event.key, entry.key))
        };
        let is_after_opening = feed.opened.is_some_and(|(time, at)| {
            entry.time > time && feed.from.is_none_or(|from| at.is_some_and(|at| from <= at + 1))
        });
        let is_before_start = !is_after_opening
            && self.first.is_none_or(|first| revision_is(&|it| it < first))
            && !shown().any(|it| self.precedes(it, index))
            && !ordered().any(|(pick, _)| pick == Pick::Old);
        let delivered = ordered().filter(|it| matches!(it.0, Pick::New(_) | Pick::Old));
        let passed = delivered.filter_map(|(_, event)| event.revision).map(|it| it - 1).max();
        let is_after_end = !shown().any(|it| self.precedes(index, it))
            && passed.max(bookmark(feed)).is_none_or(|passed| revision_is(&|it| it > passed));
        let is_replaced = story.coalesced
            && self.log[index + 1..].iter().any(|later| later.key == entry.key && !later.is_idle);
        is_before_start
            || (is_after_end || is_replaced) && (!feed.is_silent || entry.time >= SILENT_FROM)
    }
}
