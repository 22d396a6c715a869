//! Searches exhaustively for an execution that explains the feeds of a small history, or of one key
//! of a large history.
//!
//! ```text
//! problem    encodes the operations and events that take part
//! orders     enumerates the operation orders that timestamps and reads allow
//! matching   enumerates, for one order, the assignments of events to changes
//! schedule   finds, for one matching, times and revisions that excuse every undelivered change
//! ```
//!
//! Searching one key without the others only drops constraints, so it causes no false positives.
//! The work is bounded by a step count, so the verdict does not depend on the machine.

mod matching;
mod orders;
mod problem;
mod schedule;

use std::collections::BTreeMap;

use self::orders::{SolverOutcome, SolverSettings, solve};
use self::problem::{FeedSearchInput, FeedSearchProblem, SIZE_MAX};
use super::context::FeedContext;
use super::delivery::DeliveryLog;
use super::writes::{CandidateWrites, ClientWrite};
use super::{FeedRule, FeedViolation, explain};
use crate::history::feeds::{FeedPayload, FeedValue};

/// Step budget for searching a whole history, which takes a few tenths of a second.
const HISTORY_STEPS_MAX: u64 = 30_000_000;

/// Step budget for searching one key, when the history is too large to search as a whole.
const KEY_STEPS_MAX: u64 = 300_000;
const ALL_KEYS_STEPS_MAX: u64 = 5_000_000;

/// Maximum number of events, and separately of operations, listed as evidence.
const EVIDENCE_LINES_MAX: usize = 12;

#[derive(Default)]
pub(super) struct FeedSearchResult {
    pub(super) violation: Option<FeedViolation>,
    /// Number of events left unchecked because the search skipped them or gave up. Only events that
    /// match more than one write are counted.
    pub(super) n_unsearched: usize,
    /// Those of them that are not deletes. The unique values around a delete pin it down.
    pub(super) n_undecided: usize,
}

impl FeedSearchResult {
    fn finished(violation: Option<FeedViolation>) -> FeedSearchResult {
        FeedSearchResult { violation, ..FeedSearchResult::default() }
    }

    fn unfinished(by_key: &BTreeMap<u32, AmbiguousEvents>) -> FeedSearchResult {
        FeedSearchResult {
            violation: None,
            n_unsearched: by_key.values().map(|it| it.n_deletes + it.n_others).sum(),
            n_undecided: by_key.values().map(|it| it.n_others).sum(),
        }
    }
}

/// The events of one key that match several writes.
#[derive(Default)]
struct AmbiguousEvents {
    n_deletes: usize,
    n_others: usize,
}

/// Searches for an order of the operations that would produce the events of all change feeds.
/// Reports a violation if no such order exists.
///
/// A small history is searched as a whole, and a larger one key by key. A key is searched only if
/// it has few operations, and one of its events matches more than one write.
pub(super) fn search_feeds(
    context: &FeedContext<'_>,
    logs: &[DeliveryLog],
    checks_liveness: bool,
) -> FeedSearchResult {
    let mut ambiguous = count_events_matching_several_writes(context);
    let mut search =
        FeedSearchDriver { context, logs, checks_liveness, steps_left: HISTORY_STEPS_MAX };
    if context.has_retries {
        return FeedSearchResult::unfinished(&ambiguous);
    }
    if context.table.writes.len() <= SIZE_MAX {
        let mut whole = FeedSearchInput::default();
        for selection in
            search_inputs_by_key(context, |key| context.table.has_only_known_writes(key))
                .into_values()
        {
            whole.extend(selection);
        }
        if let Some(violation) = search.try_find_violation(whole, HISTORY_STEPS_MAX) {
            return FeedSearchResult::finished(violation);
        }
    }
    search.steps_left = ALL_KEYS_STEPS_MAX;
    let is_small =
        |key| ambiguous.contains_key(&key) && context.table.writes_of_key(key).len() <= SIZE_MAX;
    let keys = if ambiguous.is_empty() {
        BTreeMap::new()
    } else {
        search_inputs_by_key(context, is_small)
    };
    for (key, selection) in keys {
        match search.try_find_violation(selection, KEY_STEPS_MAX) {
            Some(None) => drop(ambiguous.remove(&key)),
            Some(violation) => return FeedSearchResult::finished(violation),
            None => {}
        }
    }
    if !ambiguous.is_empty() {
        for (key, input) in search_inputs_by_key(context, |key| ambiguous.contains_key(&key)) {
            if follows_the_only_order(context, &input) {
                ambiguous.remove(&key);
            }
        }
    }
    FeedSearchResult::unfinished(&ambiguous)
}

/// Returns whether the writes of a key never overlap, and each feed delivered the first or the last
/// of them one by one. That needs no search.
fn follows_the_only_order(context: &FeedContext<'_>, input: &FeedSearchInput) -> bool {
    let writes = Vec::from_iter(input.writes.iter().map(|it| context.client_write(*it)));
    let is_sequential = writes.windows(2).all(|pair| pair[0].deadline_ns < pair[1].earliest_ns);
    let is_delivered = |write: &ClientWrite, (subscription, index): (usize, usize)| {
        let item = &context.subscription(subscription).items[index];
        let FeedPayload::Event { value, .. } = item.what else { return false };
        [write.value, FeedValue::UNSPECIFIED].contains(&value)
            && write.earliest_ns <= context.clock.arrived_ns(item)
    };
    let mut feeds = input.events.chunk_by(|one, next| one.0 == next.0);
    is_sequential
        && feeds.all(|events| {
            let Some(n_missed) = writes.len().checked_sub(events.len()) else { return false };
            [0, n_missed].into_iter().any(|first| {
                writes[first..].iter().zip(events).all(|(write, event)| is_delivered(write, *event))
            })
        })
}

/// Counts, per key, the events that match several writes. Keys without any are omitted.
fn count_events_matching_several_writes(
    context: &FeedContext<'_>,
) -> BTreeMap<u32, AmbiguousEvents> {
    let table = &context.table;
    let mut by_group = vec![0; table.groups.len()];
    for matched in table.matches.iter().flatten() {
        if let CandidateWrites::Ambiguous(group) = matched {
            by_group[*group as usize] += 1;
        }
    }
    let mut by_key = BTreeMap::new();
    for (group, count) in table.groups.iter().zip(by_group) {
        if group.writes.len() > 1 && count > 0 {
            let key = context.client_write(group.writes[0]).key;
            let events: &mut AmbiguousEvents = by_key.entry(key).or_default();
            if group.writes.iter().all(|it| context.client_write(*it).value == FeedValue::Null) {
                events.n_deletes += count;
            } else {
                events.n_others += count;
            }
        }
    }
    by_key
}

/// Collects the writes, reads and events of each wanted key that has writes.
fn search_inputs_by_key(
    context: &FeedContext<'_>,
    is_wanted: impl Fn(u32) -> bool,
) -> BTreeMap<u32, FeedSearchInput> {
    let table = &context.table;
    let mut by_key: BTreeMap<u32, FeedSearchInput> = BTreeMap::new();
    for key in (0..table.keys.len() as u32).filter(|&key| is_wanted(key)) {
        let writes = table.writes_of_key(key).to_vec();
        if !writes.is_empty() {
            by_key.insert(key, FeedSearchInput { writes, ..FeedSearchInput::default() });
        }
    }
    for read in &table.reads {
        by_key.entry(read.key).and_modify(|selection| selection.reads.push(*read));
    }
    for (number, subscription) in context.history.feeds.openings.iter().enumerate() {
        for (index, item) in subscription.items.iter().enumerate() {
            if let FeedPayload::Event { key, .. } = item.what {
                by_key.entry(key).and_modify(|selection| selection.events.push((number, index)));
            }
        }
    }
    by_key
}

struct FeedSearchDriver<'a> {
    context: &'a FeedContext<'a>,
    logs: &'a [DeliveryLog],
    checks_liveness: bool,
    steps_left: u64,
}

impl FeedSearchDriver<'_> {
    /// Searches the operations and events in `selection`, and returns:
    /// - `Some(Some(violation))` if they contain a violation;
    /// - `Some(None)` if they do not;
    /// - `None` if the search is too large to finish.
    fn try_find_violation(
        &mut self,
        selection: FeedSearchInput,
        steps_max: u64,
    ) -> Option<Option<FeedViolation>> {
        let setup = (self.logs.len() * selection.writes.len()) as u64;
        self.steps_left = self.steps_left.checked_sub(setup)?;
        let problem = FeedSearchProblem::new(self.context, self.logs, selection)?;
        let mut run = |settings: SolverSettings<'_>| {
            let (outcome, steps) = solve(&problem, settings, steps_max.min(self.steps_left));
            self.steps_left = self.steps_left.saturating_sub(steps);
            outcome
        };
        let streams = &problem.streams[..];
        let mut settings =
            SolverSettings { streams, uses_reads: true, checks_liveness: self.checks_liveness };
        let mut outcome = run(settings);
        // If the reads alone admit no order, the feeds are not to blame: ignore the reads.
        if outcome == SolverOutcome::Impossible
            && run(SolverSettings { streams: &[], ..settings }) != SolverOutcome::Explained
        {
            settings.uses_reads = false;
            outcome = run(settings);
        }
        match outcome {
            SolverOutcome::Explained => return Some(None),
            SolverOutcome::OutOfSteps => return None,
            SolverOutcome::Impossible => {}
        }
        let safety = SolverSettings { checks_liveness: false, ..settings };
        let has_idle_stream = streams.iter().any(|stream| stream.idle_since_ns.is_some());
        if !has_idle_stream || run(safety) == SolverOutcome::Impossible {
            settings = safety;
        }
        let mut alone = streams.chunks(1).map(|streams| SolverSettings { streams, ..settings });
        let settings = alone.find(|&it| run(it) == SolverOutcome::Impossible).unwrap_or(settings);
        Some(Some(build_violation(self.context, &problem, settings)))
    }
}

fn build_violation(
    context: &FeedContext<'_>,
    problem: &FeedSearchProblem,
    settings: SolverSettings<'_>,
) -> FeedViolation {
    let feeds = match settings.streams {
        [only] => explain::format_feed(context.subscription(only.subscription)),
        _ => "the change feeds".to_owned(),
    };
    let (rule, message) = if settings.checks_liveness {
        let message = format!(
            "{feeds} failed to deliver at least one change, in every possible order of the \
             operations"
        );
        (FeedRule::NeverDelivered, message)
    } else {
        let message = format!(
            "no order of the operations explains the events that {feeds} delivered: a change is \
             lost, duplicated, spurious or out of order"
        );
        (FeedRule::Unexplained, message)
    };
    let items = settings.streams.iter().flat_map(|stream| {
        let subscription = context.subscription(stream.subscription);
        stream
            .events
            .iter()
            .map(|event| explain::format_arrival(context, &subscription.items[event.item]))
    });
    let mut operations: Vec<u32> = problem.operations.iter().map(|it| it.history_index).collect();
    operations.sort_unstable();
    let operations = operations.iter().map(|&number| explain::format_operation(context, number));
    let shortened = |mut lines: Vec<String>| {
        let n_more = lines.len().saturating_sub(EVIDENCE_LINES_MAX);
        lines.truncate(EVIDENCE_LINES_MAX);
        lines.into_iter().chain((n_more > 0).then(|| format!("and {n_more} more")))
    };
    let evidence = shortened(items.collect()).chain(shortened(operations.collect())).collect();
    FeedViolation { rule, message, evidence }
}
