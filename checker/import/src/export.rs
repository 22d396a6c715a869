//! Exports a history as EDN for Knossos and Elle: one event per line, densely indexed, sorted by
//! time with invocations first.
//!
//! Those readers have strict requirements (see `knossos.history/complete`, `jepsen.independent`):
//! - a `:fail` repeats its invocation's value, so the value that a failed compare-and-set saw goes
//!   in `:error [:mismatch 5]`;
//! - keys go in the value as tuples, `[:k3 17]`. The text cannot mark them as such, so the Jepsen
//!   side must apply `independent/tuple`. Knossos alone needs [one key](select_key);
//! - the steps of a transaction are keywords, and all their keys have one type;
//! - a nemesis operation is two consecutive `:info` lines, because they are paired by alternation;
//! - they go by the order of the lines, and a process is single-threaded. So where several clients end
//!   one operation and begin the next at one time, all but one continue as new processes;
//! - a pending operation has no completion, and `:info` completions come last, because their
//!   operations remain concurrent with everything after them;
//! - integers beyond 63 bits end in `N`.
//!
//! Knossos accepts a read of nil whatever the register holds. To check reads of absent keys, choose
//! a stand-in value ([`ExportOptions::absent`]) and start Knossos' model with it. Harness findings
//! and the header are not exported.

use std::io::{self, Write};

use rustc_hash::FxHashMap;
use squall_history::event::{EventProcess, EventType, HistoryEvent};
use squall_history::mark::{HarnessEvent, InjectionStage};
use squall_history::micro_operations::{MicroOpKind, parse_known_micro_ops, parse_micro_ops};
use squall_history::operation::{KeyId, MISMATCH, OpFunction, Operation, Outcome};
use squall_history::value_text::unquote_name;
use squall_history::values::ValueId;
use squall_history::{History, NonClientEvent};

use super::EdnValue;
use super::edn::EdnForm;
use super::edn::json::{is_keyword, json_to_form};
use super::keys::{name_to_key, unquote_key};
use super::normalize::functions::retain_operations;

const TXN: &str = "txn";

/// Options for exporting a history as EDN.
#[derive(Debug, Clone, Default)]
pub struct ExportOptions {
    /// The value that represents a register that was never written; nil if `None`.
    pub absent: Option<EdnValue>,
}

/// Writes `history` to `out` as EDN that Knossos and Elle accept.
///
/// # Errors
/// If `out` cannot be written.
pub fn write_edn(
    history: &History,
    options: &ExportOptions,
    out: &mut impl Write,
) -> io::Result<()> {
    let absent = options.absent.as_ref().map_or(EdnForm::Nil, |absent| absent.0.clone());
    let mut writer = EdnWriter {
        history,
        absent,
        has_mixed_step_keys: has_mixed_step_keys(history),
        index: 0,
        last_ns: 0,
        out,
    };
    let ExportedOperations { operations, events } = ExportedOperations::new(history);
    for event in events {
        match event.source {
            ExportSource::Invocation(index) => {
                let operation = &operations[index];
                writer.write_operation(operation, operation.invoked_ns, EventType::Invoke)?;
            }
            ExportSource::Completion(index) => {
                writer.write_completion(&operations[index])?;
            }
            ExportSource::Tie { ended, begun, .. } => {
                writer.write_completion(&operations[ended])?;
                writer.write_operation(&operations[begun], event.time_ns, EventType::Invoke)?;
            }
            ExportSource::NonClient(index) => {
                writer.write_non_client_event(&history.marks[index])?
            }
        }
    }
    let ended =
        |operation: &&Operation| operation.outcome == Outcome::Unknown && !operation.is_open();
    for operation in operations.iter().filter(ended) {
        let last_ns = writer.last_ns;
        writer.write_operation(operation, last_ns, EventType::Info)?;
    }
    Ok(())
}

/// Reduces `history` to the operations on the key `name`, as if they had no key. Returns `None` if it
/// has no such operation.
pub fn select_key(mut history: History, name: &str) -> Option<History> {
    let is_other_spelling = |key: &str| unquote_key(key) == name.trim_start_matches(':');
    let index = history.keys.find(name).or_else(|| history.keys.iter().position(is_other_spelling));
    let key = KeyId::new(index?);
    retain_operations(&mut history, |_, operation| operation.key == key);
    for operation in &mut history.operations {
        operation.key = None;
    }
    if history.operations.is_empty() { None } else { Some(history) }
}

/// Returns whether the keys in the transactions of `history` differ in their types.
fn has_mixed_step_keys(history: &History) -> bool {
    let mut first_type = None;
    for operation in history.operations.iter().filter(|it| history.function(it) == TXN) {
        for [_, key, _] in parse_micro_ops(&history.value(operation.argument)).unwrap_or_default() {
            let key_type = std::mem::discriminant(&json_to_form(key));
            if *first_type.get_or_insert(key_type) != key_type {
                return true;
            }
        }
    }
    false
}

/// An event to export, ordered by time. It becomes one line, or two for a nemesis action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ExportEvent {
    time_ns: u64,
    source: ExportSource,
}

/// The origin of an exported event: an index into the history's operations or its non-client
/// events. Simultaneous events are sorted in variant order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ExportSource {
    Invocation(usize),
    /// The completion of `ended`, and then the invocation of the same process's next operation.
    Tie {
        number: usize,
        ended: usize,
        begun: usize,
    },
    NonClient(usize),
    Completion(usize),
}

/// The operations under the processes that the export gives them, and the lines in their order.
struct ExportedOperations {
    operations: Vec<Operation>,
    events: Vec<ExportEvent>,
}

impl ExportedOperations {
    fn new(history: &History) -> ExportedOperations {
        let mut operations = history.operations.clone();
        let mut order = Vec::from_iter(0..operations.len());
        let position = |index: usize| history.client_position(&history.operations[index]);
        order.sort_by_key(|index| position(*index));
        let mut highest_process = operations.iter().map(|it| it.process).max().unwrap_or_default();
        let mut last_by_process: FxHashMap<u64, usize> = FxHashMap::default();
        let mut ends_in_tie = vec![false; operations.len()];
        // The time and the client of the last tie that kept its process.
        let mut last_tie = None;
        let mut events = Vec::with_capacity(2 * operations.len() + history.marks.len());
        for index in order {
            let time_ns = operations[index].invoked_ns;
            let mut source = ExportSource::Invocation(index);
            let client = operations[index].process;
            if let Some(last) = last_by_process.insert(client, index) {
                let previous = operations[last];
                operations[index].process = previous.process;
                let is_free =
                    last_tie.is_none_or(|(at_ns, other)| at_ns < time_ns || other == client);
                if previous.returned_ns == time_ns && position(last) < position(index) && is_free {
                    last_tie = Some((time_ns, client));
                    ends_in_tie[last] = true;
                    source = ExportSource::Tie { number: events.len(), ended: last, begun: index };
                } else if previous.returned_ns >= time_ns {
                    highest_process += 1;
                    operations[index].process = highest_process;
                }
            }
            events.push(ExportEvent { time_ns, source });
        }
        for (index, operation) in operations.iter().enumerate() {
            if let Some(time_ns) = operation.returned_ns()
                && !ends_in_tie[index]
            {
                events.push(ExportEvent { time_ns, source: ExportSource::Completion(index) });
            }
        }
        for (index, mark) in history.marks.iter().enumerate() {
            events.push(ExportEvent {
                time_ns: mark.event.time,
                source: ExportSource::NonClient(index),
            });
        }
        events.sort_unstable();
        ExportedOperations { operations, events }
    }
}

struct EdnWriter<'a, W> {
    history: &'a History,
    absent: EdnForm,
    has_mixed_step_keys: bool,
    index: u64,
    last_ns: u64,
    out: &'a mut W,
}

impl<W: Write> EdnWriter<'_, W> {
    fn write_completion(&mut self, operation: &Operation) -> io::Result<()> {
        let kind = match operation.outcome {
            Outcome::Ok => EventType::Ok,
            Outcome::Fail => EventType::Fail,
            Outcome::Unknown => return Ok(()),
        };
        self.write_operation(operation, operation.returned_ns().unwrap_or(self.last_ns), kind)
    }

    fn write_operation(
        &mut self,
        operation: &Operation,
        time_ns: u64,
        kind: EventType,
    ) -> io::Result<()> {
        let result =
            operation.observed().filter(|it| kind == EventType::Ok && *it != ValueId::NULL);
        let payload = match (operation.f, result) {
            (OpFunction::Read, None) if kind == EventType::Ok => self.absent.clone(),
            (OpFunction::Read, None) => EdnForm::Nil,
            (OpFunction::Write | OpFunction::Cas, _) => {
                self.value_form(operation.f, operation.argument)
            }
            (f, _) if self.history.function(operation) == TXN => {
                self.transaction_form(f, result.unwrap_or(operation.argument))
            }

            (f, _) => self.value_form(f, result.unwrap_or(operation.argument)),
        };
        let value = match self.history.key(operation) {
            Some(key) => EdnForm::Vector(vec![name_to_key(key), payload]),
            None => payload,
        };
        let mut extra_fields = String::new();
        if let Some(node) = self.history.node(operation) {
            extra_fields += &format!(", :node {}", EdnForm::Text(node.to_owned()));
        }
        if matches!(kind, EventType::Fail | EventType::Info) {
            extra_fields += &self.format_error_field(operation);
        }
        let f = keyword_or_string(self.history.function(operation));
        self.write_line(
            time_ns,
            kind,
            &EdnForm::Integer(operation.process.cast_signed()),
            &f,
            &value,
            &extra_fields,
        )
    }

    fn format_error_field(&self, operation: &Operation) -> String {
        let kind = self.history.error_kind(operation);
        let is_failed_cas = operation.f == OpFunction::Cas && operation.outcome == Outcome::Fail;
        match (kind, operation.observed()) {
            (Some(MISMATCH), Some(seen)) => {
                format!(", :error [:{MISMATCH} {}]", self.value_form(OpFunction::Read, seen))
            }
            (None, Some(seen)) if is_failed_cas => {
                format!(", :error [:{MISMATCH} {}]", self.value_form(OpFunction::Read, seen))
            }
            (Some(kind), _) => format!(", :error {}", keyword_or_string(kind)),
            // In Squall, a failed `cas` without an error is a mismatch. EDN must state that.
            (None, None) if is_failed_cas => format!(", :error :{MISMATCH}"),
            (None, _) => String::new(),
        }
    }

    fn value_form(&self, f: OpFunction, value: ValueId) -> EdnForm {
        match (f, self.history.values.pair(value)) {
            (OpFunction::Cas, Some((expected, new))) => EdnForm::Vector(vec![
                self.register_value_to_edn(expected),
                self.register_value_to_edn(new),
            ]),
            (OpFunction::Read | OpFunction::Write, _) => self.register_value_to_edn(value),
            _ => json_to_form(&self.history.value(value)),
        }
    }

    fn transaction_form(&self, f: OpFunction, value: ValueId) -> EdnForm {
        let json = self.history.value(value);
        let Some(steps) = parse_known_micro_ops(&json) else { return self.value_form(f, value) };
        let steps = steps.into_iter().map(|[step, key, value]| {
            let name = match MicroOpKind::from_json(step) {
                Some(MicroOpKind::Read) => "r",
                Some(MicroOpKind::Write) => "w",
                Some(MicroOpKind::Append) => "append",
                _ => unquote_name(step).unwrap_or(step),
            };
            let mut key = json_to_form(key);
            if self.has_mixed_step_keys {
                key = EdnForm::Text(key.to_string());
            }
            EdnForm::Vector(vec![keyword_or_string(name), key, json_to_form(value)])
        });
        EdnForm::Vector(steps.collect())
    }

    /// Converts a register value to EDN. Null becomes the configured value of an unwritten
    /// register.
    fn register_value_to_edn(&self, value: ValueId) -> EdnForm {
        match value.integer() {
            Some(integer) => EdnForm::Integer(integer),
            None if value == ValueId::NULL => self.absent.clone(),
            None => json_to_form(&self.history.value(value)),
        }
    }

    fn write_non_client_event(&mut self, mark: &NonClientEvent) -> io::Result<()> {
        let HistoryEvent { time, kind, f, value, .. } = &mark.event;
        let EventProcess::Named(actor) = &mark.event.process else {
            return Ok(());
        };
        if mark.harness_event().is_some_and(is_left_out) {
            return Ok(());
        }
        let actor = keyword_or_string(actor);
        let value = json_to_form(&value.to_string());
        let Some(stage) = mark.fault_stage() else {
            return self.write_line(*time, *kind, &actor, &keyword_or_string(f), &value, "");
        };
        // Write both lines together, so that overlapping faults are not paired with each other.
        let verb = match stage.stage {
            InjectionStage::Applied => "start",
            InjectionStage::Healed => "stop",
            InjectionStage::Asked
            | InjectionStage::Probed
            | InjectionStage::HealAsked
            | InjectionStage::Skipped => return Ok(()),
        };
        let f = keyword_or_string(&format!("{verb}-{f}"));
        self.write_line(*time, EventType::Info, &actor, &f, &EdnForm::Nil, "")?;
        self.write_line(*time, EventType::Info, &actor, &f, &value, "")
    }

    fn write_line(
        &mut self,
        time_ns: u64,
        kind: EventType,
        process: &EdnForm,
        f: &EdnForm,
        value: &EdnForm,
        extra_fields: &str,
    ) -> io::Result<()> {
        let kind = match kind {
            EventType::Invoke => "invoke",
            EventType::Ok => "ok",
            EventType::Fail => "fail",
            EventType::Info => "info",
        };
        let index = self.index;
        self.index += 1;
        self.last_ns = self.last_ns.max(time_ns);
        writeln!(
            self.out,
            "{{:index {index}, :time {time_ns}, :type :{kind}, :process {process}, :f {f}, :value {value}{extra_fields}}}"
        )
    }
}

/// Returns `name` as a keyword if Clojure can read it as one, and otherwise as a string.
fn keyword_or_string(name: &str) -> EdnForm {
    if is_keyword(name) {
        EdnForm::Keyword(name.to_owned())
    } else {
        EdnForm::Text(name.to_owned())
    }
}

/// Returns whether an export omits `event`, which is about the course of the run or its plan.
fn is_left_out(event: &HarnessEvent) -> bool {
    matches!(
        event,
        HarnessEvent::Phase { .. }
            | HarnessEvent::Ready { .. }
            | HarnessEvent::Exit { .. }
            | HarnessEvent::Stall { .. }
            | HarnessEvent::Counters { .. }
            | HarnessEvent::Violation { .. }
            | HarnessEvent::NotCheckedOnline { .. }
            | HarnessEvent::Frozen { .. }
            | HarnessEvent::ClockWatch { .. }
            | HarnessEvent::End { .. }
            | HarnessEvent::PlannedFaults(_)
            | HarnessEvent::PlannedOperations(_)
    )
}
