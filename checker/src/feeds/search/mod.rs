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

use self::orders::{Outcome, Settings, solve};
use self::problem::{Problem, SIZE_MAX, Selection};
use super::context::Context;
use super::seen::Seen;
use super::written::Match;
use super::{Broken, Rule, words};
use crate::history::feeds::What;

/// Step budget for searching a whole history, which takes a few tenths of a second.
const STEPS_OF_HISTORY_MAX: u64 = 30_000_000;

/// Step budgets for one key of a larger history, and for all of its keys together.
const STEPS_OF_KEY_MAX: u64 = 300_000;
const STEPS_OF_KEYS_MAX: u64 = 5_000_000;

/// Maximum number of events, and separately of operations, listed as evidence.
const EVIDENCE_LINES_MAX: usize = 12;

pub(super) struct Searched {
    pub(super) broken: Option<Broken>,
    /// Number of events that match several writes and were not covered by a complete search.
    pub(super) n_unsearched: usize,
}

/// Searches the whole history if it is small, and otherwise each small key with ambiguous events.
pub(super) fn judge(context: &Context<'_>, seen: &[Seen], checks_liveness: bool) -> Searched {
    let mut ambiguous = ambiguous_events(context);
    let mut search = Search { context, seen, checks_liveness, steps_left: STEPS_OF_HISTORY_MAX };
    if context.has_retries {
        return Searched { broken: None, n_unsearched: ambiguous.values().sum() };
    }
    if context.written.writes.len() <= SIZE_MAX {
        let mut whole = Selection::default();
        for selection in selections(context, |key| context.written.is_compared(key)).into_values() {
            whole.extend(selection);
        }
        if let Some(broken) = search.decide(whole, STEPS_OF_HISTORY_MAX) {
            return Searched { broken, n_unsearched: 0 };
        }
    }
    search.steps_left = STEPS_OF_KEYS_MAX;
    let is_small =
        |key| ambiguous.contains_key(&key) && context.written.of_key(key).len() <= SIZE_MAX;
    let keys = if ambiguous.is_empty() { BTreeMap::new() } else { selections(context, is_small) };
    for (key, selection) in keys {
        match search.decide(selection, STEPS_OF_KEY_MAX) {
            Some(None) => drop(ambiguous.remove(&key)),
            Some(broken) => return Searched { broken, n_unsearched: 0 },
            None => {}
        }
    }
    Searched { broken: None, n_unsearched: ambiguous.values().sum() }
}

/// Counts, per key, the events that match several writes. Keys without any are omitted.
fn ambiguous_events(context: &Context<'_>) -> BTreeMap<u32, usize> {
    let written = &context.written;
    let mut by_group = vec![0; written.groups.len()];
    for found in written.matches.iter().flatten() {
        if let Match::Among(group) = found {
            by_group[*group as usize] += 1;
        }
    }
    let mut by_key = BTreeMap::new();
    for (group, count) in written.groups.iter().zip(by_group) {
        if group.writes.len() > 1 && count > 0 {
            *by_key.entry(context.write(group.writes[0]).key).or_default() += count;
        }
    }
    by_key
}

/// Collects the writes, reads and events of each wanted key that has writes.
fn selections(context: &Context<'_>, is_wanted: impl Fn(u32) -> bool) -> BTreeMap<u32, Selection> {
    let written = &context.written;
    let mut all: BTreeMap<u32, Selection> = BTreeMap::new();
    for key in (0..written.keys.len() as u32).filter(|&key| is_wanted(key)) {
        let writes = written.of_key(key).to_vec();
        if !writes.is_empty() {
            all.insert(key, Selection { writes, ..Selection::default() });
        }
    }
    for read in &written.reads {
        all.entry(read.key).and_modify(|selection| selection.reads.push(*read));
    }
    for (number, opening) in context.history.feeds.openings.iter().enumerate() {
        for (index, item) in opening.items.iter().enumerate() {
            if let What::Event { key, .. } = item.what {
                all.entry(key).and_modify(|selection| selection.events.push((number, index)));
            }
        }
    }
    all
}

struct Search<'a> {
    context: &'a Context<'a>,
    seen: &'a [Seen],
    checks_liveness: bool,
    steps_left: u64,
}

impl Search<'_> {
    /// Searches `selection` for a violation. The outer `None` means that it is too large to decide.
    fn decide(&mut self, selection: Selection, steps_max: u64) -> Option<Option<Broken>> {
        let setup = (self.seen.len() * selection.writes.len()) as u64;
        self.steps_left = self.steps_left.checked_sub(setup)?;
        let problem = Problem::new(self.context, self.seen, selection)?;
        let mut run = |settings: Settings<'_>| {
            let (outcome, steps) = solve(&problem, settings, steps_max.min(self.steps_left));
            self.steps_left = self.steps_left.saturating_sub(steps);
            outcome
        };
        let streams = &problem.streams[..];
        let mut settings = Settings { streams, uses_reads: true, liveness: self.checks_liveness };
        let mut outcome = run(settings);
        // If the reads alone admit no order, the feeds are not to blame: ignore the reads.
        if outcome == Outcome::Impossible
            && run(Settings { streams: &[], ..settings }) != Outcome::Explained
        {
            settings.uses_reads = false;
            outcome = run(settings);
        }
        match outcome {
            Outcome::Explained => return Some(None),
            Outcome::OutOfSteps => return None,
            Outcome::Impossible => {}
        }
        let safety = Settings { liveness: false, ..settings };
        let has_silence = streams.iter().any(|stream| stream.silent_ns.is_some());
        if !has_silence || run(safety) == Outcome::Impossible {
            settings = safety;
        }
        let mut alone = streams.chunks(1).map(|streams| Settings { streams, ..settings });
        let settings = alone.find(|&it| run(it) == Outcome::Impossible).unwrap_or(settings);
        Some(Some(violation(self.context, &problem, settings)))
    }
}

fn violation(context: &Context<'_>, problem: &Problem, settings: Settings<'_>) -> Broken {
    let feeds = match settings.streams {
        [only] => words::feed(context.opening(only.opening)),
        _ => "the change feeds".to_owned(),
    };
    let (rule, message) = if settings.liveness {
        let message = format!(
            "{feeds} failed to deliver at least one change, in every possible order of the \
             operations"
        );
        (Rule::NeverCame, message)
    } else {
        let message = format!(
            "no order of the operations explains the events that {feeds} delivered: a change is \
             lost, duplicated, spurious or out of order"
        );
        (Rule::Unexplained, message)
    };
    let items = settings.streams.iter().flat_map(|stream| {
        let opening = context.opening(stream.opening);
        stream.events.iter().map(|event| words::arrival(context, &opening.items[event.item]))
    });
    let mut operations: Vec<u32> = problem.operations.iter().map(|it| it.number).collect();
    operations.sort_unstable();
    let operations = operations.iter().map(|&number| words::operation(context, number));
    let shortened = |mut lines: Vec<String>| {
        let n_more = lines.len().saturating_sub(EVIDENCE_LINES_MAX);
        lines.truncate(EVIDENCE_LINES_MAX);
        lines.into_iter().chain((n_more > 0).then(|| format!("and {n_more} more")))
    };
    let evidence = shortened(items.collect()).chain(shortened(operations.collect())).collect();
    Broken { rule, message, evidence }
}
