//! A brute-force oracle that decides whether any execution of a store explains what the clients and
//! feeds observed.
//!
//! It shares no code with the checker. It enumerates every log that the store may have had, with a
//! time and a revision for each change, and tests each feed separately against that log.

use super::simulated::{
    FeedOpOutcome, FeedScenario, KeyAccess, SILENT_FROM, SimulatedEvent, SimulatedFeed,
    SimulatedMessage, SimulatedValue,
};

/// A change in the store's log.
#[derive(Debug, Clone, Copy)]
struct OracleLogEntry {
    operation: usize,
    key: usize,
    value: SimulatedValue,
    /// Whether the change deletes a key that is already absent.
    is_noop: bool,
    time: u64,
    /// `None` until a revision has been assigned.
    revision: Option<i64>,
}

pub(super) fn has_valid_execution(scenario: &FeedScenario) -> bool {
    [true, false].into_iter().any(|sends_intermediate| {
        let walk = ExecutionSearch { scenario, sends_intermediate };
        (sends_intermediate || scenario.operations.iter().any(|it| it.function == "txn"))
            && walk.extend(0, 0, [None; 2], &[])
    })
}

struct ExecutionSearch<'a> {
    scenario: &'a FeedScenario,
    /// Whether the store sends a change that its own transaction overwrites.
    sends_intermediate: bool,
}

impl ExecutionSearch<'_> {
    /// Returns whether `log` extends to a valid execution, trying each next operation at each
    /// relevant time.
    fn extend(
        &self,
        done: u32,
        now: u64,
        store: [SimulatedValue; 2],
        log: &[OracleLogEntry],
    ) -> bool {
        let scenario = self.scenario;
        let rest = || scenario.operations.iter().enumerate().filter(|(it, _)| done & 1 << it == 0);
        let required = rest().filter(|(_, operation)| operation.outcome == FeedOpOutcome::Ok);
        let deadline = required.map(|(_, operation)| operation.returned).min();
        if deadline.is_none()
            && explains_all_feeds(scenario, log)
            && assign_revisions(scenario, &mut log.to_vec(), 0)
        {
            return true;
        }
        rest().filter(|(_, it)| it.outcome != FeedOpOutcome::Fail).any(|(number, operation)| {
            let times = [now.max(operation.invoked), SILENT_FROM];
            let mut times = times.into_iter().filter(|time| deadline.is_none_or(|it| *time <= it));
            times.any(|time| {
                self.apply(number, time, store).is_some_and(|(store, variants)| {
                    let longer = |entries: &Vec<OracleLogEntry>| [log, entries].concat();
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
        before: [SimulatedValue; 2],
    ) -> Option<([SimulatedValue; 2], Vec<Vec<OracleLogEntry>>)> {
        let operation = &self.scenario.operations[number];
        let (mut store, mut variants) = (before, vec![Vec::new()]);
        let has_results = operation.outcome == FeedOpOutcome::Ok || operation.function == "cas";
        let mut steps = operation.steps.clone();
        steps.dedup_by(|next, step| next == step && matches!(step, KeyAccess::Write(_, None)));
        for (index, step) in steps.iter().enumerate() {
            let (key, value) = match *step {
                KeyAccess::Read(key, value) if has_results && store[key] != value => return None,
                KeyAccess::Read(..) => continue,
                KeyAccess::Write(key, value) => (key, value),
            };
            let is_overwritten =
                matches!(steps.get(index + 1), Some(KeyAccess::Write(it, _)) if *it == key);
            if is_overwritten && !self.sends_intermediate {
                continue;
            }
            let is_noop = value.or(std::mem::replace(&mut store[key], value)).is_none();
            if self.scenario.feeds.iter().all(|feed| feed.key.is_some_and(|only| only != key)) {
                continue;
            }
            let without = if is_noop { variants.clone() } else { Vec::new() };
            let entry =
                OracleLogEntry { operation: number, key, value, is_noop, time, revision: None };
            variants.iter_mut().for_each(|variant| variant.push(entry));
            variants.extend(without);
        }
        Some((store, variants))
    }
}

/// Returns the events of a feed, each with its time, the highest preceding bookmark, and whether it
/// starts a message.
fn events(feed: &SimulatedFeed) -> Vec<(SimulatedEvent, u64, Option<i64>, bool)> {
    let (mut all, mut bookmark) = (Vec::new(), None);
    for (time, line) in &feed.lines {
        match line {
            SimulatedMessage::Bookmark(revision) => bookmark = bookmark.max(Some(*revision)),
            SimulatedMessage::Events(events) => all.extend(
                (0..)
                    .zip(events)
                    .map(|(at, it)| (*it, *time, bookmark, feed.has_messages && at == 0)),
            ),
        }
    }
    all
}

fn highest_bookmark(feed: &SimulatedFeed) -> Option<i64> {
    let revision = |(_, line): &(u64, SimulatedMessage)| match line {
        SimulatedMessage::Bookmark(revision) => Some(*revision),
        SimulatedMessage::Events(_) => None,
    };
    feed.lines.iter().filter_map(revision).max()
}

/// Searches for valid revisions for the entries from `next` on. The candidates are the next free
/// revision and those at or just after each revision that a feed mentions.
fn assign_revisions(scenario: &FeedScenario, log: &mut [OracleLogEntry], next: usize) -> bool {
    let Some(&entry) = log.get(next) else { return explains_all_feeds(scenario, log) };
    let all_events: Vec<SimulatedEvent> =
        scenario.feeds.iter().flat_map(events).map(|it| it.0).collect();
    let is_named = |key: usize, revision: Option<i64>| {
        all_events.iter().any(|event| (event.key, event.revision) == (key, revision))
    };
    let earlier = log[..next].iter().filter(|it| it.operation != entry.operation);
    let last = earlier.filter_map(|it| it.revision).max().unwrap_or(-100);
    let mut named: Vec<i64> = all_events.iter().filter_map(|event| event.revision).collect();
    for feed in &scenario.feeds {
        named.extend(highest_bookmark(feed).into_iter().chain(feed.opened.and_then(|it| it.1)));
    }
    let mut choices: Vec<i64> = named.iter().chain([&last]).flat_map(|&it| [it, it + 1]).collect();
    choices.sort_unstable();
    choices.dedup();
    let operation = &scenario.operations[entry.operation];
    // Indeterminate deletes may share a revision, like the keys of a revoked lease.
    let may_share = operation.outcome == FeedOpOutcome::Unknown
        && !log[..next].iter().any(|it| (it.key, it.revision) == (entry.key, Some(last)))
        && !operation.steps.iter().any(|step| matches!(step, KeyAccess::Write(_, Some(_))));
    let sibling = log[..next].last().copied().filter(|it| it.operation == entry.operation);
    choices.into_iter().any(|revision| {
        let is_from_future = |feed: &SimulatedFeed| {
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
            && !scenario.feeds.iter().any(is_from_future)
            && explains_all_feeds(scenario, log)
            && assign_revisions(scenario, log, next + 1)
    })
}

/// Returns whether every feed is consistent with `log`. An unassigned revision matches anything.
fn explains_all_feeds(scenario: &FeedScenario, log: &[OracleLogEntry]) -> bool {
    scenario.feeds.iter().all(|feed| {
        let first = feed.from.or(feed.opened.and_then(|it| it.1).map(|at| at + 1));
        let first = first.filter(|_| feed.opened.is_some() || !feed.lines.is_empty());
        OracleFeedMatcher { scenario, feed, log, first, events: events(feed) }
            .match_remaining(&mut Vec::new())
    })
}

/// The change that a feed event is matched to: a log entry, or a change from before the recording.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OracleEventMatch {
    Entry(usize),
    RepeatedEntry(usize),
    Preexisting,
    RepeatedPreexisting,
}

struct OracleFeedMatcher<'a> {
    scenario: &'a FeedScenario,
    feed: &'a SimulatedFeed,
    log: &'a [OracleLogEntry],
    first: Option<i64>,
    events: Vec<(SimulatedEvent, u64, Option<i64>, bool)>,
}

impl OracleFeedMatcher<'_> {
    fn are_ordered(&self, key: usize, other: usize) -> bool {
        !self.scenario.per_key || key == other
    }

    fn precedes(&self, one: usize, other: usize) -> bool {
        let (a, b) = (self.log[one], self.log[other]);
        one < other && (a.key == b.key || !self.scenario.per_key && a.operation != b.operation)
    }

    /// Returns whether the remaining events can be matched, trying every match for the next event.
    fn match_remaining(&self, picks: &mut Vec<OracleEventMatch>) -> bool {
        if picks.len() == self.events.len() {
            return (0..self.log.len()).all(|entry| self.is_delivered_or_optional(picks, entry));
        }
        let all = (0..self.log.len()).flat_map(|entry| {
            [OracleEventMatch::Entry(entry), OracleEventMatch::RepeatedEntry(entry)]
        });
        all.chain([OracleEventMatch::Preexisting, OracleEventMatch::RepeatedPreexisting]).any(
            |pick| {
                self.can_match(picks, pick) && {
                    picks.push(pick);
                    let found = self.match_remaining(picks);
                    picks.pop();
                    found
                }
            },
        )
    }

    fn can_match(&self, picks: &[OracleEventMatch], pick: OracleEventMatch) -> bool {
        let (event, time, bookmark, starts_message) = self.events[picks.len()];
        let matches_entry = |index: usize| {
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
        let delivered = || {
            earlier().filter(|it| {
                matches!(it.0, OracleEventMatch::Entry(_) | OracleEventMatch::Preexisting)
            })
        };
        let is_in_order = || {
            !(self.scenario.at_least_once && is_early)
                && event.revision.is_none_or(|revision| {
                    Some(revision) > bookmark
                        && self.feed.from.is_none_or(|from| revision >= from)
                        && delivered().all(|(_, other)| other.revision <= event.revision)
                })
                && delivered().next_back().is_none_or(|(last, other)| {
                    let is_one_operation = matches!((last, pick), (OracleEventMatch::Entry(a), OracleEventMatch::Entry(b))
                        if self.log[a].operation == self.log[b].operation);
                    let is_one_revision =
                        event.revision.is_some() && other.revision == event.revision;
                    !(starts_message && (is_one_operation || is_one_revision))
                })
        };
        match pick {
            OracleEventMatch::Entry(entry) => {
                let is_before = |(other, _)| matches!(other, OracleEventMatch::Entry(it) if it == entry || self.precedes(entry, it));
                matches_entry(entry) && !earlier().any(is_before) && is_in_order()
            }
            OracleEventMatch::RepeatedEntry(entry) => {
                self.scenario.at_least_once
                    && matches_entry(entry)
                    && (is_early || picks.contains(&OracleEventMatch::Entry(entry)))
            }
            OracleEventMatch::Preexisting => {
                let is_same = |other: SimulatedEvent| {
                    other.key == event.key && other.revision == event.revision
                };
                self.may_be_preexisting(event)
                    && delivered().all(|(pick, other)| {
                        pick == OracleEventMatch::Preexisting
                            && !(event.revision.is_some() && is_same(other))
                    })
                    && is_in_order()
            }
            OracleEventMatch::RepeatedPreexisting => {
                let is_repeated = earlier().any(|it| it == (OracleEventMatch::Preexisting, event));
                self.scenario.at_least_once
                    && self.may_be_preexisting(event)
                    && (is_early || is_repeated)
            }
        }
    }

    /// Returns whether `event` may be a change from before the recording began.
    fn may_be_preexisting(&self, event: SimulatedEvent) -> bool {
        let (scenario, feed) = (self.scenario, self.feed);
        let is_written = |value: i64| {
            let write = KeyAccess::Write(event.key, Some(value));
            scenario.operations.iter().any(|operation| operation.steps.contains(&write))
        };
        let start = scenario.feeds.iter().filter_map(|feed| feed.opened?.1).min();
        let is_requested = match event.revision.or(feed.from).zip(start) {
            Some((revision, start)) => revision <= start,
            None => feed.opened.is_none() || feed.from.is_some(),
        };
        let is_below = |entry: &OracleLogEntry| {
            event.revision.zip(entry.revision).is_none_or(|(old, recorded)| old < recorded)
        };
        // Any other feed that requested this revision and passed it must also have delivered the
        // event.
        let misses_it = |other: &SimulatedFeed, revision: i64| {
            let shown = events(other).into_iter().map(|it| it.0);
            let mut shown = shown.filter(|it| self.are_ordered(it.key, event.key));
            other.from.is_some_and(|from| from <= revision)
                && other.key.is_none_or(|only| only == event.key)
                && other.compacted < Some(revision)
                && shown.clone().any(|it| it.revision > Some(revision))
                && !shown.any(|it| (it.key, it.revision) == (event.key, event.revision))
        };
        let is_missed = |revision| scenario.feeds.iter().any(|other| misses_it(other, revision));
        is_requested
            && (scenario.coalesced || !event.revision.is_some_and(is_missed))
            && !event.value.flatten().is_some_and(is_written)
            && self.log.iter().all(is_below)
    }

    /// Returns whether the feed delivered the log entry at `index`, or was not required to.
    fn is_delivered_or_optional(&self, picks: &[OracleEventMatch], index: usize) -> bool {
        let (scenario, feed, entry) = (self.scenario, self.feed, self.log[index]);
        let shown = || {
            picks.iter().filter_map(|pick| {
                if let OracleEventMatch::Entry(it) = pick { Some(*it) } else { None }
            })
        };
        let revision_is = |holds: &dyn Fn(i64) -> bool| entry.revision.is_none_or(holds);
        if picks.contains(&OracleEventMatch::Entry(index))
            || picks.contains(&OracleEventMatch::RepeatedEntry(index))
            || feed.key.is_some_and(|only| only != entry.key)
            || feed.compacted.is_some_and(|compacted| revision_is(&|it| it <= compacted))
            || scenario.coalesced && shown().any(|it| it > index && self.log[it].key == entry.key)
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
            && !ordered().any(|(pick, _)| pick == OracleEventMatch::Preexisting);
        let delivered = ordered().filter(|it| {
            matches!(it.0, OracleEventMatch::Entry(_) | OracleEventMatch::Preexisting)
        });
        let passed = delivered.filter_map(|(_, event)| event.revision).map(|it| it - 1).max();
        let is_after_end = !shown().any(|it| self.precedes(index, it))
            && passed
                .max(highest_bookmark(feed))
                .is_none_or(|passed| revision_is(&|it| it > passed));
        let is_replaced = scenario.coalesced
            && self.log[index + 1..].iter().any(|later| later.key == entry.key && !later.is_noop);
        is_before_start
            || (is_after_end || is_replaced) && (!feed.is_silent || entry.time >= SILENT_FROM)
    }
}
