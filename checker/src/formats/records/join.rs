//! Builds a history from collected events: scales the times, pairs completions with invocations,
//! and assigns process numbers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::clock::{Scale, Stamp, unit_ns};
use super::layout::Layout;
use super::question::{Question, shown};
use super::record::words;
use super::roles::Role;
use super::source::at;
use super::steps::{NONE, Step, Steps};
use super::words::Stage;
use crate::formats::text::Findings;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::event::{Event, EventType, Process};
use crate::history::line::{Actor, Json, Line, Text, UNNAMED};
use crate::history::moments::STEP_NS;
use crate::history::names::Names;
use crate::history::pairing::{ACTORS, Pairing, TIME_NS_MAX};
use crate::history::values::ValueId;
use crate::history::vocabulary::Term;
use crate::history::{History, Mark};
use crate::sorting::LightSort as _;

const SECOND_NS: i128 = 1_000_000_000;

/// The indices of an operation's invocation and completion events.
#[derive(Debug, Clone, Copy)]
struct Joined {
    begin: Option<usize>,
    end: Option<usize>,
}

/// Builds a history from the collected events.
///
/// # Errors
/// Reports the line at which the events contradict each other.
pub(super) fn history(
    mut all: Steps<'_>,
    layout: &Layout,
    lines: u64,
    findings: &Findings,
) -> Result<History, ReadError> {
    all.conclude();
    take_largest_for_never(&mut all.steps);
    let is_timed = all.steps.iter().any(|step| step.time.is_some() || step.end.is_some());
    if !is_timed && all.steps.iter().all(|step| step.index.is_some()) {
        all.steps.light_sort_by_key(|step| step.index);
    }
    let times = times(&all, layout, is_timed, findings)?;
    let mut marks = Vec::new();
    let joined = if all.are_whole {
        (0..all.steps.len()).map(|place| Joined { begin: Some(place), end: Some(place) }).collect()
    } else {
        let by_lines = joined(&all, 0..all.steps.len(), &times, &mut marks);
        match by_lines {
            Err(_) if is_timed => {
                marks.clear();
                let mut places: Vec<usize> = (0..all.steps.len()).collect();
                places.light_sort_by_key(|&place| times[place][0]);
                joined(&all, places.into_iter(), &times, &mut marks).or(by_lines)
            }
            other => other,
        }?
    };
    let has_begins =
        joined.iter().all(|joined| joined.begin.is_some_and(|place| has_begin(&all, place)));
    if !is_timed {
        findings.without_times();
    }
    let lacks_ends = layout.lacks_ends();
    let of_times = [Role::Time, Role::End, Role::Begin];
    findings.open(|open| {
        let role = of_times.into_iter().find(|role| layout.has(*role));
        open.time_field = role.map(|role| layout.name(role).to_owned());
        open.lacks_begins = !has_begins;
        open.lacks_ends = lacks_ends;
    });
    let note = match (is_timed, has_begins) {
        (true, true) if lacks_ends => Some(
            "the history has only invocation times, so an operation may have taken effect at any \
             later time and real-time order is not checked",
        ),
        (true, true) => None,
        (false, true) => Some("the operations have no timestamps, so they are ordered by line"),
        (true, false) => Some(
            "some operations have only a completion time, so they may have taken effect at any \
             earlier time and real-time order is not checked",
        ),
        (false, false) => Some(
            "the history has no invocation or completion times, so real-time order is not checked",
        ),
    };
    note.into_iter().for_each(|note| findings.note(note));
    let mut history =
        History { lines, values: std::mem::take(&mut all.values), marks, ..History::default() };
    history.set_extra_fields(std::mem::take(&mut all.extra_fields));
    let offset_ns = assemble(&mut history, &all, layout, joined, &times)?;
    for (line, [time_ns, _]) in all.feed_lines.iter().zip(&times[all.steps.len()..]) {
        line.add_to(&mut history.feeds, time_ns.saturating_add(offset_ns))?;
    }
    Ok(history)
}

/// Treats a sentinel such as `u32::MAX` as "never completed" if it is the largest time in the file.
fn take_largest_for_never(steps: &mut [Step]) {
    let number = |stamp: Option<Stamp>| match stamp {
        Some(Stamp::Number(number)) => Some(number),
        _ => None,
    };
    let last = steps.iter().filter_map(|step| number(step.end).max(number(step.time))).max();
    let Some(last) = last.map(Stamp::Number).filter(|last| last.is_largest_of_few_bits()) else {
        return;
    };
    for step in steps.iter_mut().filter(|step| step.end == Some(last)) {
        step.end = Some(Stamp::Never);
    }
}

/// Returns whether an event is an invocation line, or a whole operation with an invocation time.
fn has_begin(all: &Steps<'_>, place: usize) -> bool {
    !all.are_whole || all.steps[place].time.is_some()
}

/// Returns the start and end of each event in nanoseconds, followed by the times of the feed lines.
/// `u64::MAX` marks an operation that never completed.
fn times(
    all: &Steps<'_>,
    layout: &Layout,
    is_timed: bool,
    findings: &Findings,
) -> Result<Vec<[u64; 2]>, ReadError> {
    if !is_timed && !all.feed_lines.is_empty() && !all.steps.is_empty() {
        let message = "a change feed can be checked only against operations that have timestamps";
        return Err(at(1, ReadErrorKind::Meaning(message.into())));
    }
    if !is_timed && all.feed_lines.is_empty() {
        return Ok((0..all.steps.len() as u64).map(|place| [place * STEP_NS; 2]).collect());
    }
    let lines = || {
        let feeds = all.feed_lines.iter().map(|feed| (feed.line, Some(feed.time), None));
        all.steps.iter().map(|step| (step.line, step.time, step.end)).chain(feeds)
    };
    let stamps = || lines().flat_map(|(_, time, end)| [time, end]).flatten();
    let is_date = |stamp: &Stamp| matches!(stamp, Stamp::Date(_));
    let numbers = || {
        stamps().filter_map(|stamp| match stamp {
            Stamp::Number(number) => Some(number),
            Stamp::Date(_) | Stamp::Never => None,
        })
    };
    if stamps().any(|stamp| is_date(&stamp)) && numbers().next().is_some() {
        let message =
            "some timestamps are numbers and others are dates; use one format for all of them";
        return Err(at(1, ReadErrorKind::Meaning(message.into())));
    }
    let scale = Scale::of(layout.clock(), numbers());
    let is_plain = numbers().next().is_some() && unit_ns(layout.clock()).is_none();
    findings.open(|open| open.lacks_unit = is_plain && scale.is_one_to_one());
    // Dates are far from 1970, so count from the second of the earliest one.
    let dates = stamps().filter_map(|stamp| match stamp {
        Stamp::Date(ns) => Some(ns),
        Stamp::Number(_) | Stamp::Never => None,
    });
    let first_date_ns = dates.min().unwrap_or_default().div_euclid(SECOND_NS) * SECOND_NS;
    let mut latest_ns = 0;
    let each = lines().map(|(line, time, end)| {
        let ns = |stamp: Option<Stamp>| match stamp {
            Some(Stamp::Number(number)) => scale.ns(number).map(Some),
            Some(Stamp::Date(ns)) => u64::try_from(ns - first_date_ns).ok().map(Some),
            Some(Stamp::Never) => Some(Some(u64::MAX)),
            None => Some(None),
        };
        let past = || at(line, ReadErrorKind::Row("the timestamp is too large".into()));
        let (begin, end) = (ns(time).ok_or_else(past)?, ns(end).ok_or_else(past)?);
        // A line without a time keeps its position in the file.
        let begin_ns = begin.unwrap_or(if all.are_whole { 0 } else { latest_ns });
        latest_ns = latest_ns.max(begin_ns);
        Ok([begin_ns, end.unwrap_or(begin_ns)])
    });
    let mut times: Vec<[u64; 2]> = each.collect::<Result<_, ReadError>>()?;
    if layout.lacks_ends() {
        let last_ns = times.iter().map(|[begin_ns, _]| begin_ns + 1).max().unwrap_or_default();
        times.iter_mut().for_each(|[_, end_ns]| *end_ns = last_ns);
    }
    Ok(times)
}

/// Pairs each completion with its invocation, visiting the events in the given order.
fn joined(
    all: &Steps<'_>,
    places: impl Iterator<Item = usize>,
    times: &[[u64; 2]],
    marks: &mut Vec<Mark>,
) -> Result<Vec<Joined>, ReadError> {
    let mut operations: Vec<Joined> = Vec::new();
    // Pending operations, keyed by operation ID if there is one, otherwise by process.
    let mut open: FxHashMap<(u32, u32), usize> = FxHashMap::default();
    let beginners: rustc_hash::FxHashSet<u32> = all
        .steps
        .iter()
        .filter(|step| step.stage == Stage::Begun)
        .map(|step| step.process)
        .collect();
    for place in places {
        let step = &all.steps[place];
        let is_actor =
            all.names.get(step.process as usize).is_some_and(|name| ACTORS.contains(&name));
        let who = if step.id == NONE { (step.process, nameless(step)) } else { (NONE, step.id) };
        match (step.stage, open.remove(&who)) {
            _ if is_actor => marks.push(mark(all, step, times[place][0])),
            (Stage::Begun, None) => {
                open.insert(who, operations.len());
                operations.push(Joined { begin: Some(place), end: None });
            }
            (Stage::Begun, Some(before)) => {
                let line = operations[before].begin.map_or(0, |begin| all.steps[begin].line);
                return Err(two_open(all, step, line));
            }
            (_, Some(begun)) => operations[begun].end = Some(place),
            (Stage::Returned | Stage::Ended(EventType::Ok), None)
                if !beginners.contains(&step.process) =>
            {
                operations.push(Joined { begin: None, end: Some(place) });
            }
            (Stage::Ended(EventType::Info), None) => marks.push(mark(all, step, times[place][0])),
            (_, None) if !beginners.contains(&step.process) => {}
            (_, None) => {
                let who = all.names.get(step.process as usize).map_or_else(String::new, shown);
                let message = format!(
                    "this line completes an operation, but process {who} has no pending invocation"
                );
                return Err(at(step.line, ReadErrorKind::Operation(message)));
            }
        }
    }
    Ok(operations)
}

/// Returns the function by which to pair an event that has no process; otherwise `NONE`.
fn nameless(step: &Step) -> u32 {
    if step.process == NONE { step.f } else { NONE }
}

fn two_open(all: &Steps<'_>, step: &Step, line: u64) -> ReadError {
    let what = match all.names.get(step.process as usize) {
        Some(name) => {
            format!(
                "process {} invokes an operation while its operation from line {line} is still \
                 pending",
                shown(name)
            )
        }
        None => format!(
            "this operation starts while the operation from line {line} is still pending, and no \
             field identifies the process"
        ),
    };
    let item = if step.process == NONE { "process=…" } else { "id=…" };
    let answers = vec![(
        "an ID or process field that tells the two operations apart".to_owned(),
        vec![item.to_owned()],
    )];
    Question { what, answers }.asked(Some(step.line), all.given)
}

fn mark(all: &Steps<'_>, step: &Step, time: u64) -> Mark {
    let name = |place: u32| all.names.get(place as usize).unwrap_or_default().to_owned();
    let value = if step.result == ValueId::NONE { step.argument } else { step.result };
    let event = Event {
        index: step.index.unwrap_or_default(),
        time,
        kind: EventType::Info,
        process: Process::Named(name(step.process)),
        f: name(step.f),
        key: None,
        value: serde_json::from_str(&all.values.text(value)).unwrap_or_default(),
        node: None,
        error: None,
        extra: serde_json::Map::new(),
    };
    Mark { line: step.line, event }
}

/// Generates invocation times for operations that lack one. They precede all times in the file and
/// keep each client's order.
struct Turns {
    taken: FxHashMap<u32, u64>,
    /// Offset added to the file's times to make room for the generated ones.
    first_ns: u64,
}

impl Turns {
    fn of(all: &Steps<'_>, joined: &[Joined]) -> Turns {
        let mut counts: FxHashMap<u32, u64> = FxHashMap::default();
        for operation in joined {
            if let Some(end) = operation.end
                && operation.begin.is_none_or(|begin| !has_begin(all, begin))
            {
                *counts.entry(all.steps[end].process).or_default() += 1;
            }
        }
        let first_ns = counts.values().max().copied().unwrap_or_default();
        Turns { taken: FxHashMap::default(), first_ns }
    }

    fn next(&mut self, process: u32) -> u64 {
        let taken = self.taken.entry(process).or_default();
        *taken += 1;
        *taken - 1
    }
}

/// Assigns process numbers to operations. A process runs one operation at a time, so an operation
/// that overlaps another, or follows an indeterminate one, gets a separate number.
struct Processes<'a> {
    names: &'a Names,
    /// For each client name, its process numbers and the time until which each is busy.
    lanes: FxHashMap<u32, Vec<(u64, u64)>>,
    next: u64,
    numbers_are_names: bool,
    process_names: BTreeMap<u64, std::sync::Arc<str>>,
}

impl<'a> Processes<'a> {
    fn of(all: &'a Steps<'_>) -> Processes<'a> {
        let number = |step: &Step| match all.names.get(step.process as usize) {
            Some(name) => name.parse::<u64>().ok().filter(|number| *number < 1 << 32),
            None => Some(0),
        };
        let is_actor = |step: &&Step| {
            all.names.get(step.process as usize).is_some_and(|name| ACTORS.contains(&name))
        };
        let steps = all.steps.iter().filter(|step| !is_actor(step));
        let highest = steps.map(number).try_fold(0, |highest, number| Some(highest.max(number?)));
        Processes {
            names: &all.names,
            lanes: FxHashMap::default(),
            next: highest.map_or(0, |highest| highest + 1),
            numbers_are_names: highest.is_some(),
            process_names: BTreeMap::new(),
        }
    }

    fn take(&mut self, name: u32, begin_ns: u64, end_ns: u64, may_overlap: bool) -> u64 {
        let lanes = self.lanes.entry(name).or_default();
        let free = lanes.iter_mut().find(|(_, until)| may_overlap || *until <= begin_ns);
        if let Some((number, until)) = free.filter(|_| name != NONE) {
            *until = end_ns;
            return *number;
        }
        let text = self.names.get(name as usize);
        let own = text.and_then(|text| text.parse().ok());
        let number = match own.filter(|_| lanes.is_empty() && self.numbers_are_names) {
            Some(number) => number,
            None => {
                self.next += 1;
                if let Some(text) = text {
                    self.process_names.insert(self.next - 1, text.into());
                }
                self.next - 1
            }
        };
        lanes.push((number, end_ns));
        number
    }
}

/// Adds the operations to the history, with the same validation as for native lines. Returns the
/// offset that was added to the file's times.
fn assemble(
    history: &mut History,
    all: &Steps<'_>,
    layout: &Layout,
    mut joined: Vec<Joined>,
    times: &[[u64; 2]],
) -> Result<u64, ReadError> {
    let begin_ns = |joined: &Joined| joined.begin.or(joined.end).map_or(0, |place| times[place][0]);
    joined.light_sort_by_key(begin_ns);
    let mut pairing = Pairing::of_raw_values();
    let mut processes = Processes::of(all);
    let mut turns = Turns::of(all, &joined);
    let first_ns = turns.first_ns;
    let later = |time_ns: u64| time_ns.saturating_add(first_ns);
    for (number, operation) in (0..).zip(&joined) {
        let Some(first) = operation.begin.or(operation.end) else { continue };
        let step = &all.steps[first];
        let is_whole = operation.begin == operation.end || operation.begin.is_none();
        let is_dated = operation.begin.is_some_and(|place| has_begin(all, place));
        let begin = if is_dated { later(times[first][0]) } else { turns.next(step.process) };
        let mut take = |line: &Line<'_>, number_of_line: u64| {
            let taken = pairing.take(history, number, line, number_of_line);
            taken.map_err(|kind| named(kind, number, all, step))
        };
        take(&line(all, step, (number, begin), EventType::Invoke, None), step.line)?;
        let mut end_ns = u64::MAX;
        if let Some(place) = operation.end {
            let end = &all.steps[place];
            let returned = later(times[place][usize::from(is_whole)]);
            let kind = match end.stage {
                _ if returned == u64::MAX => EventType::Info,
                Stage::Ended(kind) => kind,
                Stage::Begun | Stage::Returned => EventType::Ok,
            };
            let has_end = (begin..=TIME_NS_MAX).contains(&returned);
            let time = if kind == EventType::Info && !has_end { begin } else { returned };
            end_ns = if kind == EventType::Info { u64::MAX } else { returned };
            take(&line(all, end, (number, time), kind, Some(step)), end.line)?;
        }
        let may_overlap = !is_dated || layout.lacks_ends();
        let process = processes.take(step.process, begin, end_ns, may_overlap);
        if let Some(operation) = history.operations.last_mut() {
            operation.process = process;
        }
    }
    history.process_names = processes.process_names;
    history.operations.light_sort_by_key(|operation| operation.invoke_line);
    Ok(first_ns)
}

/// Builds an error that refers to the process by its name in the file.
fn named(kind: ReadErrorKind, number: u64, all: &Steps<'_>, step: &Step) -> ReadError {
    let name = all.names.get(step.process as usize).unwrap_or("without a name");
    let text = kind
        .to_string()
        .replace(&format!("process {number} "), &format!("process {} ", shown(name)));
    at(step.line, ReadErrorKind::OfClient(text))
}

/// Converts an invocation or completion to a native event line. For a completion, `begun` is its
/// invocation.
fn line<'s>(
    all: &'s Steps<'_>,
    step: &'s Step,
    (process, time): (u64, u64),
    kind: EventType,
    begun: Option<&'s Step>,
) -> Line<'s> {
    let name = |place: u32| all.names.get(place as usize);
    let text = |place: u32| name(place).map(|name| Text(Cow::Borrowed(name)));
    let f = name(step.f).or_else(|| begun.and_then(|begun| name(begun.f))).unwrap_or(UNNAMED);
    let is_done = |value: ValueId| matches!(&*all.values.text(value), "true" | "false");
    let (value, kind) = match (kind, f) {
        (EventType::Invoke, _) => (step.argument, kind),
        // The success flag of a `cas` is not a register value.
        (EventType::Ok, "cas") if step.result == ValueId::NONE || is_done(step.result) => {
            let was_refused =
                step.result != ValueId::NONE && &*all.values.text(step.result) == "false";
            let argument = begun.map_or(step.argument, |begun| begun.argument);
            (argument, if was_refused { EventType::Fail } else { kind })
        }
        _ => (step.result, kind),
    };
    Line {
        time,
        kind,
        process: Actor::Client(process),
        f: Text(Cow::Borrowed(f)),
        key: text(step.key),
        value: (value != ValueId::NONE).then_some(Json::Known(value)),
        node: text(step.node),
        error: name(step.error).filter(|error| match kind {
            EventType::Invoke => false,
            EventType::Ok => Term::from_answer(&words(error)).is_some(),
            EventType::Fail | EventType::Info => true,
        }),
    }
}
