//! Builds a history from collected events: scales the times, and pairs completions with invocations.

use rustc_hash::FxHashMap;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::event::{EventProcess, EventType, HistoryEvent};
use squall_history::pairing::NON_CLIENT_PROCESSES;
use squall_history::sorting::LightSort as _;
use squall_history::time_mapping::SYNTHETIC_STEP_NS;
use squall_history::values::{ValueId, ValueTable};
use squall_history::{History, NonClientEvent};

use super::clock::{PackedTimestamp, RawTimestamp, TimestampScale};
use super::dates::DAY_NS;
use super::durations::allow_for_rounding;
use super::events::{EventCollector, NO_INDEX, NO_NAME, RecordEvent};
use super::layout::FieldLayout;
use super::operations::OperationBuilder;
use super::question::{FieldMappingAmbiguity, quote_name};
use super::roles::FieldRole;
use super::source::error_at_line;
use super::synonyms::EventPhase;
use crate::text::ReadDiagnostics;

/// How many rows become operations before their memory is released.
const ROWS_PER_RELEASE: usize = 1 << 16;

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
    let is_timed = collector.events.iter().any(|step| step.time.get().or(step.end.get()).is_some());
    if !is_timed && collector.events.iter().all(|step| step.index != NO_INDEX) {
        collector.events.light_sort_by_key(|step| step.index);
    }
    let mut times = event_times_ns(&collector, layout, is_timed, diagnostics)?;
    let feed_times = times.split_off(collector.events.len());
    let rounding = allow_for_rounding(&collector, &mut times);
    let mut builder = OperationBuilder::new(&mut collector, lines);
    if layout.is_one_line_per_operation {
        add_rows(&mut builder, &mut collector, times)?;
    } else {
        add_paired_events(&mut builder, &collector, &times, is_timed)?;
    }
    let has_begins = builder.has_all_begins();
    if !is_timed {
        diagnostics.record_missing_timestamps();
    }
    let lacks_ends = layout.lacks_completion_times();
    diagnostics.update_ambiguities(|ambiguities| {
        ambiguities.lacks_invocations = !has_begins;
        ambiguities.lacks_completions = lacks_ends;
        ambiguities.rounding = rounding;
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
    let (mut history, offset_ns) = builder.finish(&collector.names, lacks_ends);
    diagnostics.update_ambiguities(|ambiguities| ambiguities.time_offset_ns = offset_ns);
    for (line, [time_ns, _]) in collector.feed_lines.iter().zip(feed_times) {
        line.append_to_feeds(&mut history.feeds, time_ns.saturating_add(offset_ns))?;
    }
    Ok(history)
}

/// Adds the events that are whole operations. They are freed meanwhile, which halves the peak memory.
fn add_rows(
    builder: &mut OperationBuilder,
    collector: &mut EventCollector<'_>,
    mut times: Vec<[u64; 2]>,
) -> Result<(), HistoryReadError> {
    let mut rows = std::mem::take(&mut collector.events);
    rows.reverse();
    times.reverse();
    while let Some((row, [begin_ns, end_ns])) = rows.pop().zip(times.pop()) {
        if is_message(collector, &row) {
            let time_ns = if end_ns == u64::MAX { begin_ns } else { end_ns };
            builder.history.marks.push(to_non_client_event(
                collector,
                &builder.history.values,
                &row,
                time_ns,
            ));
        } else {
            builder.add(
                &collector.names,
                (&row, begin_ns),
                row.time.get().is_some(),
                Some((&row, end_ns)),
            )?;
        }
        if rows.len().is_multiple_of(ROWS_PER_RELEASE) {
            rows.shrink_to_fit();
            times.shrink_to_fit();
        }
    }
    Ok(())
}

/// Pairs the events in the order of their lines, or else in that of their times, and adds them.
fn add_paired_events(
    builder: &mut OperationBuilder,
    collector: &EventCollector<'_>,
    times: &[[u64; 2]],
    is_timed: bool,
) -> Result<(), HistoryReadError> {
    let mut marks = Vec::new();
    let mut pairs = pair_events(collector, 0..times.len(), &mut marks);
    if pairs.is_err() && is_timed {
        marks.clear();
        let mut indices = Vec::from_iter(0..times.len());
        indices.light_sort_by_key(|&index| times[index][0]);
        pairs = pair_events(collector, indices.into_iter(), &mut marks).or(pairs);
    }
    let timed = |index: usize| (&collector.events[index], times[index][0]);
    for (event, time_ns) in marks.into_iter().map(timed) {
        builder.history.marks.push(to_non_client_event(
            collector,
            &builder.history.values,
            event,
            time_ns,
        ));
    }
    for EventPair { begin, end } in pairs? {
        let Some(first) = begin.or(end) else { continue };
        builder.add(&collector.names, timed(first), begin.is_some(), end.map(timed))?;
    }
    Ok(())
}

/// Marks operations whose end time is a placeholder, such as `u32::MAX`, as never completed. A
/// value counts as a placeholder only if it is the largest time in the file.
fn clear_placeholder_end_times(events: &mut [RecordEvent]) {
    let number = |stamp: PackedTimestamp| match stamp.get() {
        Some(RawTimestamp::Number(number)) => Some(number),
        _ => None,
    };
    let last = events.iter().filter_map(|step| number(step.end).max(number(step.time))).max();
    let Some(last) = last.map(RawTimestamp::Number).filter(|last| last.may_mean_never()) else {
        return;
    };
    for step in events.iter_mut().filter(|step| step.end.get() == Some(last)) {
        step.end = PackedTimestamp::new(Some(RawTimestamp::Never));
    }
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
        collector
            .events
            .iter()
            .map(|step| (step.line, step.time.get(), step.end.get()))
            .chain(feeds)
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
    // Times of day that begin in the evening and go on after midnight.
    let quarters =
        dates.clone().map(|ns| if (0..DAY_NS).contains(&ns) { 4 * ns / DAY_NS } else { 1 });
    let passes_midnight = quarters.fold(0_u8, |seen, quarter| seen | 1 << quarter) == 0b1001;
    let unwrapped = |ns: i128| if passes_midnight && ns < DAY_NS / 2 { ns + DAY_NS } else { ns };
    let first_date_ns =
        dates.map(unwrapped).min().unwrap_or_default().div_euclid(SECOND_NS) * SECOND_NS;
    let mut latest_ns = 0;
    let each = lines().map(|(line, time, end)| {
        let ns = |stamp: Option<RawTimestamp>| match stamp {
            Some(RawTimestamp::Number(number)) => scale.to_ns(number).map(Some),
            Some(RawTimestamp::Date(ns)) => {
                u64::try_from(unwrapped(ns) - first_date_ns).ok().map(Some)
            }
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
    marks: &mut Vec<usize>,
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
            _ if is_actor(collector, step) => marks.push(index),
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
                marks.push(index)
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
    values: &ValueTable,
    record: &RecordEvent,
    time: u64,
) -> NonClientEvent {
    let name = |index: u32| collector.names.get(index as usize).unwrap_or_default().to_owned();
    let value = if record.result == ValueId::NONE { record.argument } else { record.result };
    let event = HistoryEvent {
        index: if record.index == NO_INDEX { 0 } else { record.index },
        time,
        kind: EventType::Info,
        process: EventProcess::Named(name(record.process)),
        f: name(record.f),
        key: collector.names.get(record.key as usize).map(str::to_owned),
        value: serde_json::from_str(&values.text(value)).unwrap_or_default(),
        node: None,
        error: None,
        extra: serde_json::Map::new(),
    };
    NonClientEvent::new(record.line, event)
}
