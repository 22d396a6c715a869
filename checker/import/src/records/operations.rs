//! Turns paired events into the operations of a history, and assigns their process numbers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::History;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::event::EventType;
use squall_history::line::{EventValue, ParsedEventLine, ProcessRef, StringOrIntName, UNNAMED};
use squall_history::names::NameTable;
use squall_history::operation::Operation;
use squall_history::pairing::{TIME_NS_MAX, add_operation};
use squall_history::sorting::LightSort as _;
use squall_history::values::{ValueId, ValueTable};
use squall_history::vocabulary::FieldMeaning;

use super::events::{EventCollector, NO_NAME, RecordEvent};
use super::question::quote_name;
use super::record::unquote;
use super::result_words::looks_like_failure;
use super::source::error_at_line;
use super::synonyms::{EventPhase, means_no_error};

/// An event with its time in nanoseconds, which is `u64::MAX` for a completion that never came.
type TimedEvent<'e> = (&'e RecordEvent, u64);

pub(super) struct OperationBuilder {
    /// Until the end, the process of an operation is the ID of its client's name.
    pub(super) history: History,
    /// Whether the file says when each operation began.
    has_begin: Vec<bool>,
}

impl OperationBuilder {
    pub(super) fn new(collector: &mut EventCollector<'_>, lines: u64) -> OperationBuilder {
        let mut history =
            History { lines, values: std::mem::take(&mut collector.values), ..History::default() };
        history.set_extra_fields(std::mem::take(&mut collector.extra_fields));
        history.operations.reserve_exact(collector.events.len());
        OperationBuilder { history, has_begin: Vec::new() }
    }

    /// Adds an operation, and validates it like lines in Squall's own format.
    pub(super) fn add(
        &mut self,
        names: &NameTable,
        (first, begin_ns): TimedEvent<'_>,
        has_begin: bool,
        end: Option<TimedEvent<'_>>,
    ) -> Result<(), HistoryReadError> {
        let process = u64::from(first.process);
        let tables = (names, &self.history.values);
        let invocation =
            to_history_event(tables, first, (process, begin_ns), EventType::Invoke, None);
        let completion = end.map(|(end, end_ns)| {
            let kind = match end.phase {
                _ if end_ns == u64::MAX => EventType::Info,
                EventPhase::Completed(kind) => kind,
                EventPhase::Invoked | EventPhase::Returned => EventType::Ok,
            };
            let has_end = (begin_ns..=TIME_NS_MAX).contains(&end_ns);
            let time = if kind == EventType::Info && !has_end { begin_ns } else { end_ns };
            (to_history_event(tables, end, (process, time), kind, Some(first)), end.line)
        });
        self.has_begin.push(has_begin);
        add_operation(&mut self.history, process, &(invocation, first.line), completion.as_ref())
            .map_err(|kind| error_with_process_name(kind, process, names, first))
    }

    pub(super) fn has_all_begins(&self) -> bool {
        !self.has_begin.contains(&false)
    }

    /// Assigns processes, and gives the operations without a begin times that precede all others and
    /// keep each client's order. Also returns the time by which the others were moved to make room.
    pub(super) fn finish(self, names: &NameTable, lacks_ends: bool) -> (History, u64) {
        let OperationBuilder { mut history, has_begin } = self;
        let operations = &mut history.operations;
        let mut n_undated: FxHashMap<u64, u64> = FxHashMap::default();
        for (operation, _) in operations.iter().zip(&has_begin).filter(|it| !it.1) {
            *n_undated.entry(operation.process).or_default() += 1;
        }
        let offset_ns = n_undated.drain().map(|it| it.1).max().unwrap_or_default();
        let mut processes = ProcessAllocator::new(names, operations);
        let mut by_time = Vec::from_iter(0..operations.len() as u32);
        by_time.sort_by_key(|index| operations[*index as usize].invoked_ns);
        for index in by_time.into_iter().map(|it| it as usize) {
            let it = &mut operations[index];
            it.returned_ns = it.returned_ns.saturating_add(offset_ns);
            it.invoked_ns += offset_ns;
            if !has_begin[index] {
                let n_earlier = n_undated.entry(it.process).or_default();
                it.invoked_ns = *n_earlier;
                *n_earlier += 1;
            }
            let may_overlap = !has_begin[index] || lacks_ends;
            it.process = processes.allocate_process(
                it.process as u32,
                it.invoked_ns,
                it.returned_ns,
                may_overlap,
            );
        }
        operations.light_sort_by_key(|operation| operation.invoke_line);
        history.process_names = processes.process_names;
        if offset_ns > 0 {
            history.extra_fields_mut().delay_info_completions(offset_ns);
        }
        (history, offset_ns)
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
    fn new(names: &'a NameTable, operations: &[Operation]) -> ProcessAllocator<'a> {
        let number = |client: u64| match names.get(client as usize) {
            Some(name) => name.parse::<u64>().ok().filter(|number| *number < 1 << 32),
            None => Some(0),
        };
        let mut clients = FxHashSet::default();
        let clients = operations.iter().map(|it| it.process).filter(|it| clients.insert(*it));
        let highest = clients.map(number).try_fold(0, |highest, number| Some(highest.max(number?)));
        ProcessAllocator {
            names,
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
        let is_new = !self.lanes.contains_key(&client_name_id);
        let lanes = self.lanes.entry(client_name_id).or_default();
        // Neither a process without a name nor one that ended with an unknown outcome is used again.
        lanes.retain(|(_, until)| client_name_id != NO_NAME && (may_overlap || *until != u64::MAX));
        let free = lanes.iter_mut().find(|(_, until)| may_overlap || *until <= begin_ns);
        if let Some((number, until)) = free {
            *until = end_ns;
            return *number;
        }
        let text = self.names.get(client_name_id as usize);
        let own = text.and_then(|text| text.parse().ok());
        let number = match own {
            Some(number) if is_new && self.numbers_are_names => number,
            _ => {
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

/// Builds an error that refers to the process by its name in the file.
fn error_with_process_name(
    kind: ReadErrorKind,
    process: u64,
    names: &NameTable,
    event: &RecordEvent,
) -> HistoryReadError {
    let name = names.get(event.process as usize).unwrap_or("without a name");
    let text = kind
        .to_string()
        .replace(&format!("process {process} "), &format!("process {} ", quote_name(name)));
    error_at_line(event.line, ReadErrorKind::OfClient(text))
}

/// Converts an invocation or completion to an event in Squall's own history format. For a
/// completion, `invocation` is the event that it completes.
fn to_history_event<'s>(
    (names, values): (&'s NameTable, &ValueTable),
    event: &'s RecordEvent,
    (process, time): (u64, u64),
    kind: EventType,
    invocation: Option<&'s RecordEvent>,
) -> ParsedEventLine<'s> {
    let name = |index: u32| names.get(index as usize);
    let text = |index: u32| name(index).map(|name| StringOrIntName(Cow::Borrowed(name)));
    let f = name(event.f)
        .or_else(|| invocation.and_then(|invocation| name(invocation.f)))
        .unwrap_or(UNNAMED);
    let is_done = |value: ValueId| matches!(&*values.text(value), "true" | "false");
    let (value, kind) = match (kind, f) {
        (EventType::Invoke, _) => (event.argument, kind),
        // The success flag of a `cas` is not a register value.
        (EventType::Ok, "cas") if event.result == ValueId::NONE || is_done(event.result) => {
            let was_refused =
                event.result != ValueId::NONE && &*values.text(event.result) == "false";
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
            EventType::Ok => {
                !means_no_error(error)
                    && (FieldMeaning::from_response_text(&unquote(error)).is_some()
                        || looks_like_failure(error))
            }
            EventType::Fail | EventType::Info => true,
        }),
    }
}
