//! Builds a history from collected events: scales the times, pairs completions with invocations,
//! and assigns process numbers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::clock::{RawTimestamp, TimestampScale};
use super::events::{EventCollector, NO_NAME, RecordEvent};
use super::layout::FieldLayout;
use super::question::{FieldMappingAmbiguity, quote_name};
use super::record::unquote;
use super::roles::FieldRole;
use super::source::error_at_line;
use super::synonyms::EventPhase;
use crate::formats::text::ReadDiagnostics;
use crate::history::error::{HistoryReadError, ReadErrorKind};
use crate::history::event::{EventProcess, EventType, HistoryEvent};
use crate::history::line::{EventValue, ParsedEventLine, ProcessRef, StringOrIntName, UNNAMED};
use crate::history::names::NameTable;
use crate::history::pairing::{EventPairer, NON_CLIENT_PROCESSES, TIME_NS_MAX};
use crate::history::time_mapping::SYNTHETIC_STEP_NS;
use crate::history::values::ValueId;
use crate::history::vocabulary::FieldMeaning;
use crate::history::{History, NonClientEvent};
use crate::sorting::LightSort as _;

const SECOND_NS: i128 = 1_000_000_000;

/// The indices of an operation's invocation and completion events.
#[derive(Debug, Clone, Copy)]
struct EventPair {
    begin: Option<usize>,
    end: Option<usize>,
}

/// Builds a history from the collected events.
///
/// # Errors
/// Reports the line at which the events contradict each other.
pub(super) fn build_history(
    mut collector: EventCollector<'_>,
    layout: &FieldLayout,
    lines: u64,
    diagnostics: &ReadDiagnostics,
) -> Result<History, HistoryReadError> {
    clear_placeholder_end_times(&mut collector.events);
    let is_timed = collector.events.iter().any(|step| step.time.is_some() || step.end.is_some());
    if !is_timed && collector.events.iter().all(|step| step.index.is_some()) {
        collector.events.light_sort_by_key(|step| step.index);
    }
    let times = event_times_ns(&collector, layout, is_timed, diagnostics)?;
    let mut marks = Vec::new();
    let joined = if layout.is_one_line_per_operation {
        let (messages, operations): (Vec<usize>, Vec<usize>) = (0..collector.events.len())
            .partition(|&index| is_message(&collector, &collector.events[index]));
        for index in messages {
            let time_ns = times[index][usize::from(times[index][1] != u64::MAX)];
            marks.push(to_non_client_event(&collector, &collector.events[index], time_ns));
        }
        operations.into_iter().map(|it| EventPair { begin: Some(it), end: Some(it) }).collect()
    } else {
        let by_lines = pair_events(&collector, 0..collector.events.len(), &times, &mut marks);
        match by_lines {
            Err(_) if is_timed => {
                marks.clear();
                let mut indices: Vec<usize> = (0..collector.events.len()).collect();
                indices.light_sort_by_key(|&index| times[index][0]);
                pair_events(&collector, indices.into_iter(), &times, &mut marks).or(by_lines)
            }
            other => other,
        }?
    };
    let has_begins = joined
        .iter()
        .all(|joined| joined.begin.is_some_and(|index| records_invocation_time(&collector, index)));
    if !is_timed {
        diagnostics.record_missing_timestamps();
    }
    let lacks_ends = layout.lacks_completion_times();
    diagnostics.update_ambiguities(|ambiguities| {
        ambiguities.skipped_lines = collector.skipped;
        ambiguities.lacks_invocations = !has_begins;
        ambiguities.lacks_completions = lacks_ends;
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
    note.into_iter().for_each(|note| diagnostics.add_note(note));
    let mut history = History {
        lines,
        values: std::mem::take(&mut collector.values),
        marks,
        ..History::default()
    };
    history.set_extra_fields(std::mem::take(&mut collector.extra_fields));
    let offset_ns = add_operations(&mut history, &collector, layout, joined, &times)?;
    diagnostics.update_ambiguities(|ambiguities| ambiguities.time_offset_ns = offset_ns);
    for (line, [time_ns, _]) in collector.feed_lines.iter().zip(&times[collector.events.len()..]) {
        line.append_to_feeds(&mut history.feeds, time_ns.saturating_add(offset_ns))?;
    }
    Ok(history)
}

/// Marks operations whose end time is a placeholder, such as `u32::MAX`, as never completed. A
/// value counts as a placeholder only if it is the largest time in the file.
fn clear_placeholder_end_times(events: &mut [RecordEvent]) {
    let number = |stamp: Option<RawTimestamp>| match stamp {
        Some(RawTimestamp::Number(number)) => Some(number),
        _ => None,
    };
    let last = events.iter().filter_map(|step| number(step.end).max(number(step.time))).max();
    let Some(last) = last.map(RawTimestamp::Number).filter(|last| last.may_mean_never()) else {
        return;
    };
    for step in events.iter_mut().filter(|step| step.end == Some(last)) {
        step.end = Some(RawTimestamp::Never);
    }
}

/// Returns whether the event at `index` says when its operation was invoked. This is false only in
/// a file with one line per operation, for a line without a start time.
fn records_invocation_time(collector: &EventCollector<'_>, index: usize) -> bool {
    !collector.layout.is_one_line_per_operation || collector.events[index].time.is_some()
}

/// Returns the `[start, end]` of each event in nanoseconds. The times of the file's change feed
/// lines follow those of the events. An end of `u64::MAX` means that the operation never completed.
fn event_times_ns(
    collector: &EventCollector<'_>,
    layout: &FieldLayout,
    has_timestamps: bool,
    diagnostics: &ReadDiagnostics,
) -> Result<Vec<[u64; 2]>, HistoryReadError> {
    if !has_timestamps && !collector.feed_lines.is_empty() && !collector.events.is_empty() {
        let message = "a change feed can be checked only against operations that have timestamps";
        return Err(error_at_line(1, ReadErrorKind::Meaning(message.into())));
    }
    if !has_timestamps && collector.feed_lines.is_empty() {
        return Ok((0..collector.events.len() as u64)
            .map(|index| [index * SYNTHETIC_STEP_NS; 2])
            .collect());
    }
    let lines = || {
        let feeds = collector.feed_lines.iter().map(|feed| (feed.line, Some(feed.time), None));
        collector.events.iter().map(|step| (step.line, step.time, step.end)).chain(feeds)
    };
    let stamps = || lines().flat_map(|(_, time, end)| [time, end]).flatten();
    let is_date = |stamp: &RawTimestamp| matches!(stamp, RawTimestamp::Date(_));
    let numbers = || {
        stamps().filter_map(|stamp| match stamp {
            RawTimestamp::Number(number) => Some(number),
            RawTimestamp::Date(_) | RawTimestamp::Never => None,
        })
    };
    if stamps().any(|stamp| is_date(&stamp)) && numbers().next().is_some() {
        let message =
            "some timestamps are numbers and others are dates; use one format for all of them";
        return Err(error_at_line(1, ReadErrorKind::Meaning(message.into())));
    }
    let scale = TimestampScale::infer(layout.finest_unit_ns(), numbers());
    let is_plain = numbers().next().is_some() && layout.finest_unit_ns().is_none();
    diagnostics.update_ambiguities(|ambiguities| {
        ambiguities.lacks_unit = is_plain && scale.is_nanoseconds()
    });
    // Dates are far from 1970, so count from the second of the earliest one.
    let dates = stamps().filter_map(|stamp| match stamp {
        RawTimestamp::Date(ns) => Some(ns),
        RawTimestamp::Number(_) | RawTimestamp::Never => None,
    });
    let first_date_ns = dates.min().unwrap_or_default().div_euclid(SECOND_NS) * SECOND_NS;
    let mut latest_ns = 0;
    let each = lines().map(|(line, time, end)| {
        let ns = |stamp: Option<RawTimestamp>| match stamp {
            Some(RawTimestamp::Number(number)) => scale.to_ns(number).map(Some),
            Some(RawTimestamp::Date(ns)) => u64::try_from(ns - first_date_ns).ok().map(Some),
            Some(RawTimestamp::Never) => Some(Some(u64::MAX)),
            None => Some(None),
        };
        let too_large =
            || error_at_line(line, ReadErrorKind::Row("the timestamp is too large".into()));
        let (begin, end) = (ns(time).ok_or_else(too_large)?, ns(end).ok_or_else(too_large)?);
        // A line without a time keeps its position in the file.
        let begin_ns =
            begin.unwrap_or(if collector.layout.is_one_line_per_operation { 0 } else { latest_ns });
        latest_ns = latest_ns.max(begin_ns);
        Ok([begin_ns, end.unwrap_or(begin_ns)])
    });
    let mut times: Vec<[u64; 2]> = each.collect::<Result<_, HistoryReadError>>()?;
    if layout.lacks_completion_times() {
        let last_ns = times.iter().map(|[begin_ns, _]| begin_ns + 1).max().unwrap_or_default();
        times.iter_mut().for_each(|[_, end_ns]| *end_ns = last_ns);
    }
    Ok(times)
}

/// Pairs each completion with its invocation, visiting the events in the given order.
fn pair_events(
    collector: &EventCollector<'_>,
    indices: impl Iterator<Item = usize>,
    times: &[[u64; 2]],
    marks: &mut Vec<NonClientEvent>,
) -> Result<Vec<EventPair>, HistoryReadError> {
    let mut operations: Vec<EventPair> = Vec::new();
    // Pending operations, keyed by operation ID if there is one, otherwise by process.
    let mut pending: FxHashMap<(u32, u32), usize> = FxHashMap::default();
    let invokers: rustc_hash::FxHashSet<u32> = collector
        .events
        .iter()
        .filter(|step| step.phase == EventPhase::Invoked)
        .map(|step| step.process)
        .collect();
    for index in indices {
        let step = &collector.events[index];
        let who = if step.id == NO_NAME {
            (step.process, fallback_pairing_key(step))
        } else {
            (NO_NAME, step.id)
        };
        match (step.phase, pending.remove(&who)) {
            _ if is_actor(collector, step) => {
                marks.push(to_non_client_event(collector, step, times[index][0]))
            }
            (EventPhase::Invoked, None) => {
                pending.insert(who, operations.len());
                operations.push(EventPair { begin: Some(index), end: None });
            }
            (EventPhase::Invoked, Some(before)) => {
                let line = operations[before].begin.map_or(0, |begin| collector.events[begin].line);
                return Err(overlapping_invocation_error(collector, step, line));
            }
            (_, Some(begun)) => operations[begun].end = Some(index),
            (EventPhase::Completed(EventType::Info), None)
                if invokers.contains(&step.process) || is_message(collector, step) =>
            {
                marks.push(to_non_client_event(collector, step, times[index][0]))
            }
            // Without its invocation, a completion would lose its own invocation time.
            (_, None)
                if !invokers.contains(&step.process)
                    && !collector.layout.has_role(FieldRole::Begin) =>
            {
                operations.push(EventPair { begin: None, end: Some(index) });
            }
            (_, None) => {
                let who =
                    collector.names.get(step.process as usize).map_or_else(String::new, quote_name);
                let message = format!(
                    "this line completes an operation, but process {who} has no pending invocation"
                );
                return Err(error_at_line(step.line, ReadErrorKind::Operation(message)));
            }
        }
    }
    Ok(operations)
}

fn is_actor(collector: &EventCollector<'_>, event: &RecordEvent) -> bool {
    let name = collector.names.get(event.process as usize);
    name.is_some_and(|name| NON_CLIENT_PROCESSES.contains(&name))
}

/// Returns whether a line without an invocation is no operation: it is the nemesis's, or it has the
/// type `info` and a function that no model knows.
fn is_message(collector: &EventCollector<'_>, event: &RecordEvent) -> bool {
    is_actor(collector, event)
        || collector.layout.has_role(FieldRole::Type)
            && event.phase == EventPhase::Completed(EventType::Info)
            && !collector.mapping.keeps_operations_verbatim()
            && collector.names.get(event.f as usize).is_some_and(|f| !super::is_known_function(f))
}

/// Returns the ID of the event's function if the event has no process, and `NONE` otherwise.
/// Without a process, the function is used to match a completion to its invocation.
fn fallback_pairing_key(event: &RecordEvent) -> u32 {
    if event.process == NO_NAME { event.f } else { NO_NAME }
}

fn overlapping_invocation_error(
    collector: &EventCollector<'_>,
    step: &RecordEvent,
    line: u64,
) -> HistoryReadError {
    let what = match collector.names.get(step.process as usize) {
        Some(name) => {
            format!(
                "process {} invokes an operation while its operation from line {line} is still \
                 pending",
                quote_name(name)
            )
        }
        None => format!(
            "this operation starts while the operation from line {line} is still pending, and no \
             field identifies the process"
        ),
    };
    let item = if step.process == NO_NAME { "process=…" } else { "id=…" };
    let answers = vec![(
        "an ID or process field that tells the two operations apart".to_owned(),
        vec![item.to_owned()],
    )];
    FieldMappingAmbiguity { problem: what, answers }.into_error(Some(step.line), collector.mapping)
}

fn to_non_client_event(
    collector: &EventCollector<'_>,
    record: &RecordEvent,
    time: u64,
) -> NonClientEvent {
    let name = |index: u32| collector.names.get(index as usize).unwrap_or_default().to_owned();
    let value = if record.result == ValueId::NONE { record.argument } else { record.result };
    let event = HistoryEvent {
        index: record.index.unwrap_or_default(),
        time,
        kind: EventType::Info,
        process: EventProcess::Named(name(record.process)),
        f: name(record.f),
        key: None,
        value: serde_json::from_str(&collector.values.text(value)).unwrap_or_default(),
        node: None,
        error: None,
        extra: serde_json::Map::new(),
    };
    NonClientEvent { line: record.line, event }
}

/// Generates invocation times for operations that lack one. They precede all times in the file and
/// keep each client's order.
struct InvocationTimeGenerator {
    counts: FxHashMap<u32, u64>,
    /// Offset added to every time in the file, so that the generated invocation times, which start
    /// at 0, come first.
    offset_ns: u64,
}

impl InvocationTimeGenerator {
    fn new(collector: &EventCollector<'_>, pairs: &[EventPair]) -> InvocationTimeGenerator {
        let mut counts: FxHashMap<u32, u64> = FxHashMap::default();
        for operation in pairs {
            if let Some(end) = operation.end
                && operation.begin.is_none_or(|begin| !records_invocation_time(collector, begin))
            {
                *counts.entry(collector.events[end].process).or_default() += 1;
            }
        }
        let first_ns = counts.values().max().copied().unwrap_or_default();
        InvocationTimeGenerator { counts: FxHashMap::default(), offset_ns: first_ns }
    }

    fn next_time_ns(&mut self, process: u32) -> u64 {
        let count = self.counts.entry(process).or_default();
        *count += 1;
        *count - 1
    }
}

/// Assigns process numbers to operations. A process runs one operation at a time, so an operation
/// that overlaps another, or follows an indeterminate one, gets a separate number.
struct ProcessAllocator<'a> {
    names: &'a NameTable,
    /// For each client name, its process numbers and the time until which each is busy.
    lanes: FxHashMap<u32, Vec<(u64, u64)>>,
    next: u64,
    numbers_are_names: bool,
    process_names: BTreeMap<u64, std::sync::Arc<str>>,
}

impl<'a> ProcessAllocator<'a> {
    fn new(collector: &'a EventCollector<'_>) -> ProcessAllocator<'a> {
        let number = |step: &RecordEvent| match collector.names.get(step.process as usize) {
            Some(name) => name.parse::<u64>().ok().filter(|number| *number < 1 << 32),
            None => Some(0),
        };
        let steps = collector.events.iter().filter(|step| !is_actor(collector, step));
        let highest = steps.map(number).try_fold(0, |highest, number| Some(highest.max(number?)));
        ProcessAllocator {
            names: &collector.names,
            lanes: FxHashMap::default(),
            next: highest.map_or(0, |highest| highest + 1),
            numbers_are_names: highest.is_some(),
            process_names: BTreeMap::new(),
        }
    }

    fn allocate_process(
        &mut self,
        client_name_id: u32,
        begin_ns: u64,
        end_ns: u64,
        may_overlap: bool,
    ) -> u64 {
        let lanes = self.lanes.entry(client_name_id).or_default();
        let free = lanes.iter_mut().find(|(_, until)| may_overlap || *until <= begin_ns);
        if let Some((number, until)) = free.filter(|_| client_name_id != NO_NAME) {
            *until = end_ns;
            return *number;
        }
        let text = self.names.get(client_name_id as usize);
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

/// Adds the paired events to `history` as operations, validating them like lines in Squall's own
/// format.
///
/// Returns the offset in nanoseconds that was added to every time in the file. The offset makes
/// room for generated invocation times.
fn add_operations(
    history: &mut History,
    collector: &EventCollector<'_>,
    layout: &FieldLayout,
    mut pairs: Vec<EventPair>,
    times: &[[u64; 2]],
) -> Result<u64, HistoryReadError> {
    let begin_ns = |pairs: &EventPair| pairs.begin.or(pairs.end).map_or(0, |index| times[index][0]);
    pairs.light_sort_by_key(begin_ns);
    let mut pairing = EventPairer::allowing_write_value_mismatch();
    let mut processes = ProcessAllocator::new(collector);
    let mut synthetic = InvocationTimeGenerator::new(collector, &pairs);
    let first_ns = synthetic.offset_ns;
    let shift = |time_ns: u64| time_ns.saturating_add(first_ns);
    for (number, operation) in (0..).zip(&pairs) {
        let Some(first) = operation.begin.or(operation.end) else { continue };
        let step = &collector.events[first];
        let is_whole = operation.begin == operation.end || operation.begin.is_none();
        let is_dated =
            operation.begin.is_some_and(|index| records_invocation_time(collector, index));
        let begin =
            if is_dated { shift(times[first][0]) } else { synthetic.next_time_ns(step.process) };
        let mut add_line = |line: &ParsedEventLine<'_>, number_of_line: u64| {
            let taken = pairing.add_event(history, number, line, number_of_line);
            taken.map_err(|kind| error_with_process_name(kind, number, collector, step))
        };
        add_line(
            &to_history_event(collector, step, (number, begin), EventType::Invoke, None),
            step.line,
        )?;
        let mut end_ns = u64::MAX;
        if let Some(index) = operation.end {
            let end = &collector.events[index];
            let returned = shift(times[index][usize::from(is_whole)]);
            let kind = match end.phase {
                _ if returned == u64::MAX => EventType::Info,
                EventPhase::Completed(kind) => kind,
                EventPhase::Invoked | EventPhase::Returned => EventType::Ok,
            };
            let has_end = (begin..=TIME_NS_MAX).contains(&returned);
            let time = if kind == EventType::Info && !has_end { begin } else { returned };
            end_ns = if kind == EventType::Info { u64::MAX } else { returned };
            add_line(
                &to_history_event(collector, end, (number, time), kind, Some(step)),
                end.line,
            )?;
        }
        let may_overlap = !is_dated || layout.lacks_completion_times();
        let process = processes.allocate_process(step.process, begin, end_ns, may_overlap);
        if let Some(operation) = history.operations.last_mut() {
            operation.process = process;
        }
    }
    history.process_names = processes.process_names;
    history.operations.light_sort_by_key(|operation| operation.invoke_line);
    Ok(first_ns)
}

/// Builds an error that refers to the process by its name in the file.
fn error_with_process_name(
    kind: ReadErrorKind,
    process: u64,
    collector: &EventCollector<'_>,
    event: &RecordEvent,
) -> HistoryReadError {
    let name = collector.names.get(event.process as usize).unwrap_or("without a name");
    let text = kind
        .to_string()
        .replace(&format!("process {process} "), &format!("process {} ", quote_name(name)));
    error_at_line(event.line, ReadErrorKind::OfClient(text))
}

/// Converts an invocation or completion to an event in Squall's own history format. For a
/// completion, `invocation` is the event that it completes.
fn to_history_event<'s>(
    collector: &'s EventCollector<'_>,
    event: &'s RecordEvent,
    (process, time): (u64, u64),
    kind: EventType,
    invocation: Option<&'s RecordEvent>,
) -> ParsedEventLine<'s> {
    let name = |index: u32| collector.names.get(index as usize);
    let text = |index: u32| name(index).map(|name| StringOrIntName(Cow::Borrowed(name)));
    let f = name(event.f)
        .or_else(|| invocation.and_then(|invocation| name(invocation.f)))
        .unwrap_or(UNNAMED);
    let is_done = |value: ValueId| matches!(&*collector.values.text(value), "true" | "false");
    let (value, kind) = match (kind, f) {
        (EventType::Invoke, _) => (event.argument, kind),
        // The success flag of a `cas` is not a register value.
        (EventType::Ok, "cas") if event.result == ValueId::NONE || is_done(event.result) => {
            let was_refused =
                event.result != ValueId::NONE && &*collector.values.text(event.result) == "false";
            let argument = invocation.map_or(event.argument, |invocation| invocation.argument);
            (argument, if was_refused { EventType::Fail } else { kind })
        }
        _ => (event.result, kind),
    };
    ParsedEventLine {
        time,
        kind,
        process: ProcessRef::Client(process),
        f: StringOrIntName(Cow::Borrowed(f)),
        key: text(event.key),
        value: (value != ValueId::NONE).then_some(EventValue::Known(value)),
        node: text(event.node),
        error: name(event.error).filter(|error| match kind {
            EventType::Invoke => false,
            EventType::Ok => FieldMeaning::from_response_text(&unquote(error)).is_some(),
            EventType::Fail | EventType::Info => true,
        }),
    }
}
