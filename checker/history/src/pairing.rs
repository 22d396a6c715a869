//! Pairs invocations with completions by process.
//!
//! A process has at most one pending operation, and a completion belongs to that one. After an
//! `info` the process is retired: its last operation may still take effect, so its client's later
//! operations are concurrent with it and need a new process. This is Jepsen's rule, which Knossos
//! and Elle assume.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::error::ReadErrorKind;
use super::event::EventType;
use super::line::{EventValue, ParsedError, ParsedEventLine, StringOrIntName};
use super::micro_operations::SQL_FUNCTION;
use super::operation::{KeyId, NEVER_NS, OpFunction, Operation, Outcome, SmallNameId};
use super::values::{DEPTH_MAX, ValueId};
use super::{History, NameTable};
use crate::escape::printable;

/// Largest accepted timestamp, about 146 years, so that the sum of two times never overflows.
pub const TIME_NS_MAX: u64 = 1 << 62;

/// Maximum number of distinct error kinds, which come from untrusted nodes. Further kinds, and
/// overlong ones, are counted as [`OTHER_ERROR`].
const ERROR_KINDS_MAX: usize = 1_000;
const ERROR_KIND_BYTES_MAX: usize = 100;
const OTHER_ERROR: &str = "other";

/// Maximum length of a name quoted in a message.
const NAME_CHARS_MAX: usize = 60;

/// Temporary process number of the first client that the file identifies by name instead of by
/// number. After reading, such clients get the numbers that follow the file's highest one.
pub const FIRST_NAMED_PROCESS: u64 = 1 << 63;

/// Process names that are not clients. Their events are never operations.
pub const NON_CLIENT_PROCESSES: [&str; 2] = ["nemesis", "harness"];

/// Pairs invocations with completions by tracking the state of each process.
#[derive(Default)]
pub struct EventPairer {
    /// The state of each process, by process number. Never iterated, so the hash order cannot
    /// affect results.
    processes: FxHashMap<u64, PairingState>,
    /// The current process number of each client name. Never iterated.
    by_name: FxHashMap<Arc<str>, u64>,
    /// The name of each process from [`FIRST_NAMED_PROCESS`] on.
    names: Vec<Arc<str>>,
    /// Whether values are kept as another tool wrote them. If so, a write's completion need not
    /// repeat the invoked value.
    values_are_raw: bool,
}

#[derive(Clone, Copy)]
enum PairingState {
    /// The process has no events yet.
    New,
    /// No pending operation; holds the line and time of the last completion.
    Idle { line: u64, time_ns: u64 },
    /// Holds the index of the pending operation.
    Pending(usize),
    /// The process's last operation completed with `info`, so its number may not be used again.
    /// Holds the line number of that completion.
    Retired(u64),
}

impl EventPairer {
    /// Creates a pairer for a history from another tool. It allows a write's completion to have a
    /// different value than its invocation, since the values are only interpreted later.
    pub fn allowing_write_value_mismatch() -> EventPairer {
        EventPairer { values_are_raw: true, ..EventPairer::default() }
    }

    /// Returns the process number for an event whose `process` field is a name, or `None` if the
    /// event is not part of a client operation.
    ///
    /// A name becomes a client when it first invokes an operation. As in Jepsen, it gets a new
    /// number after an `info` completion.
    pub fn process_number_for_name(&mut self, name: &str, kind: EventType) -> Option<u64> {
        let known = self.by_name.get(name).copied();
        match (known, kind) {
            _ if NON_CLIENT_PROCESSES.contains(&name) => None,
            (Some(process), EventType::Info) if self.is_idle(process) => None,
            (Some(process), EventType::Invoke)
                if matches!(self.processes.get(&process), Some(PairingState::Retired(_))) =>
            {
                Some(self.add_named_process(name))
            }
            (Some(process), _) => Some(process),
            (None, EventType::Invoke) => Some(self.add_named_process(name)),
            (None, _) => None,
        }
    }

    fn add_named_process(&mut self, name: &str) -> u64 {
        let process = FIRST_NAMED_PROCESS + self.names.len() as u64;
        let name: Arc<str> = name.into();
        self.names.push(name.clone());
        self.by_name.insert(name, process);
        process
    }

    /// Returns whether the process has no pending operation. An `info` line from an idle process
    /// completes nothing and is treated as a plain message.
    pub fn is_idle(&self, process: u64) -> bool {
        !matches!(self.processes.get(&process), Some(PairingState::Pending(_)))
    }

    /// Adds a client's invocation or completion to the history. If the file gives the client a
    /// name, error messages use it instead of the process number.
    pub fn add_event(
        &mut self,
        history: &mut History,
        process: u64,
        line: &ParsedEventLine<'_>,
        line_number: u64,
    ) -> Result<(), ReadErrorKind> {
        self.pair_event(history, process, line, line_number).map_err(|kind| {
            match self.names.get(process.wrapping_sub(FIRST_NAMED_PROCESS) as usize) {
                Some(name) => {
                    let name = format!("process `{}`", escape_name(name));
                    ReadErrorKind::OfClient(
                        kind.to_string().replace(&format!("process {process}"), &name),
                    )
                }
                None => kind,
            }
        })
    }

    fn pair_event(
        &mut self,
        history: &mut History,
        process: u64,
        line: &ParsedEventLine<'_>,
        line_number: u64,
    ) -> Result<(), ReadErrorKind> {
        if line.time > TIME_NS_MAX {
            return Err(ReadErrorKind::TimeTooLarge { time_ns: line.time });
        }
        let state = self.processes.entry(process).or_insert(PairingState::New);
        match (line.kind, *state) {
            (EventType::Invoke, PairingState::Idle { line: completed_line, time_ns })
                if line.time < time_ns =>
            {
                Err(ReadErrorKind::InvokedBeforeCompleted {
                    process,
                    f: escape_name(line.f.as_str()),
                    invoked_ns: line.time,
                    completed_line,
                    completed_ns: time_ns,
                })
            }
            (EventType::Invoke, PairingState::New | PairingState::Idle { .. }) => {
                *state = PairingState::Pending(history.operations.len());
                let operation = build_invocation(history, process, line, line_number)?;
                history.operations.push(operation);
                Ok(())
            }
            (EventType::Invoke, PairingState::Pending(index)) => {
                Err(ReadErrorKind::TwoOpenOperations {
                    process,
                    f: escape_name(line.f.as_str()),
                    open_line: history.operations[index].invoke_line(),
                })
            }
            (EventType::Invoke, PairingState::Retired(retired_line)) => {
                Err(ReadErrorKind::RetiredProcess {
                    process,
                    f: escape_name(line.f.as_str()),
                    retired_line,
                })
            }
            (kind, PairingState::Pending(index)) => {
                *state = if kind == EventType::Info {
                    PairingState::Retired(line_number)
                } else {
                    PairingState::Idle { line: line_number, time_ns: line.time }
                };
                apply_completion(history, index, line, line_number, self.values_are_raw)
            }
            (kind, PairingState::New | PairingState::Idle { .. } | PairingState::Retired(_)) => {
                Err(ReadErrorKind::NothingOpen { process, kind })
            }
        }
    }

    /// Finalises the history at end of file. Pending operations keep their unknown outcome.
    pub fn finish(self, mut history: History) -> History {
        history.operations.shrink_to_fit();
        renumber_named_processes(&mut history, self.names);
        history
    }
}

/// Adds an operation of another tool whose events, each with its line number, are already paired.
pub fn add_operation(
    history: &mut History,
    process: u64,
    (invocation, invoke_line): &(ParsedEventLine<'_>, u64),
    completion: Option<&(ParsedEventLine<'_>, u64)>,
) -> Result<(), ReadErrorKind> {
    let time_ns = completion.map_or(0, |it| it.0.time).max(invocation.time);
    if time_ns > TIME_NS_MAX {
        return Err(ReadErrorKind::TimeTooLarge { time_ns });
    }
    let index = history.operations.len();
    let operation = build_invocation(history, process, invocation, *invoke_line)?;
    history.operations.push(operation);
    completion.map_or(Ok(()), |(event, line)| apply_completion(history, index, event, *line, true))
}

/// Gives final process numbers to the clients that the file identifies by name. They continue after
/// the highest process number in the file.
pub fn renumber_named_processes(history: &mut History, names: Vec<Arc<str>>) {
    if names.is_empty() {
        return;
    }
    let numbers = history.operations.iter().map(|operation| operation.process);
    let first = numbers
        .filter(|&process| process < FIRST_NAMED_PROCESS)
        .max()
        .map_or(0, |highest| highest + 1);
    for operation in
        history.operations.iter_mut().filter(|operation| operation.process >= FIRST_NAMED_PROCESS)
    {
        operation.process = operation.process - FIRST_NAMED_PROCESS + first;
    }
    history.process_names = (first..).zip(names).collect();
}

/// Functions whose invocation must have a `value` field.
const NEEDS_VALUE: [&str; 6] = ["write", "put", "append", "add", "enqueue", "remove"];

/// Functions other than `read` whose `ok` completion must have a `value` field.
const RETURNS_VALUE: [&str; 4] = ["get", "dequeue", "drain", "generate"];

fn build_invocation(
    history: &mut History,
    process: u64,
    line: &ParsedEventLine<'_>,
    line_number: u64,
) -> Result<Operation, ReadErrorKind> {
    let key = match &line.key {
        None => None,
        Some(key) => Some(
            KeyId::new(history.keys.intern(key.as_str()))
                .ok_or(ReadErrorKind::TooMany { what: "keys", limit: u64::from(u32::MAX) })?,
        ),
    };
    if line.value.is_none() && NEEDS_VALUE.contains(&line.f.as_str()) {
        let f = line.f.as_str();
        return Err(ReadErrorKind::Operation(format!(
            "`{f}` has no `value` field; write `null` if there is no value (Go's `omitempty` also \
             drops a 0)"
        )));
    }
    Ok(Operation {
        process,
        invoked_ns: line.time,
        returned_ns: NEVER_NS,
        argument: intern_value(history, line.value)?,
        observed: ValueId::NONE,
        key,
        invoke_line: checked_line_number(line_number)?,
        complete_line: 0,
        f: intern_function(history, line.f.as_str())?,
        node: intern_node(history, line.node.as_ref())?,
        error_kind: None,
        outcome: Outcome::Unknown,
    })
}

fn apply_completion(
    history: &mut History,
    index: usize,
    line: &ParsedEventLine<'_>,
    line_number: u64,
    values_are_raw: bool,
) -> Result<(), ReadErrorKind> {
    let mut operation = history.operations[index];
    check_same_operation(history, &operation, line)?;
    operation.complete_line = checked_line_number(line_number)?;
    // After a redirect, the completion names the node that answered.
    let has_moved = |node: &StringOrIntName<'_>| {
        history.is_recorded_by_squall() && history.node(&operation) != Some(node.as_str())
    };
    if operation.node.is_none() || line.node.as_ref().is_some_and(has_moved) {
        operation.node = intern_node(history, line.node.as_ref())?;
    }
    let error = line.error.map(ParsedError::parse).unwrap_or_default();
    operation.error_kind = error.kind.and_then(|kind| intern_error_kind(history, &kind));
    match line.kind {
        EventType::Ok => {
            operation.outcome = Outcome::Ok;
            operation.returned_ns = line.time;
            operation.observed = intern_value(history, line.value)?;
            check_completion_value(history, &operation, line, values_are_raw)?;
        }
        EventType::Fail => {
            operation.outcome = Outcome::Fail;
            operation.returned_ns = line.time;
            if error.seen.is_some() {
                operation.observed = intern_value(history, error.seen)?;
            } else if may_poll_kafka_log(line.f.as_str()) && has_poll_result(history, line.value) {
                operation.observed = intern_value(history, line.value)?;
            }
        }
        EventType::Invoke | EventType::Info => {
            operation.outcome = Outcome::Unknown;
            history.unknown_completions.push((line_number, line.time));
            // The statements of an SQL transaction are answered before its commit is sent.
            if line.f.as_str() == SQL_FUNCTION {
                operation.observed = intern_value(history, line.value)?;
            }
            if values_are_raw {
                history.extra_fields_mut().record_info_completion(line_number, line.time);
            }
        }
    }
    history.operations[index] = operation;
    Ok(())
}

/// Returns whether an operation with function `f` can poll a Kafka-style log. Its value is then
/// kept even on failure, because a poll in an aborted transaction may have advanced the consumer's
/// offset.
pub fn may_poll_kafka_log(f: &str) -> bool {
    matches!(f, "txn" | "poll")
}

fn has_poll_result(history: &History, json: Option<EventValue<'_>>) -> bool {
    let has_result = |json: &str| json.contains("poll\",");
    match json {
        None => false,
        Some(EventValue::Known(value)) => has_result(&history.value(value)),
        Some(EventValue::Text(json)) => has_result(json),
    }
}

/// Checks that a completion matches its invocation: same function, same key if given, no earlier
/// time.
fn check_same_operation(
    history: &History,
    operation: &Operation,
    line: &ParsedEventLine<'_>,
) -> Result<(), ReadErrorKind> {
    let other = |field, found: &str, expected: &str| ReadErrorKind::OtherOperation {
        process: operation.process,
        field,
        found: escape_name(found),
        expected: escape_name(expected),
        invoke_line: operation.invoke_line(),
    };
    let f = history.function(operation);
    if line.f.as_str() != f {
        return Err(other("function", line.f.as_str(), f));
    }
    let key = history.key(operation);
    if let Some(found) = &line.key
        && key != Some(found.as_str())
    {
        return Err(other("key", found.as_str(), key.unwrap_or("null")));
    }
    if line.time < operation.invoked_ns {
        return Err(ReadErrorKind::CompletedBeforeInvoked {
            process: operation.process,
            completed_ns: line.time,
            invoked_ns: operation.invoked_ns,
            invoke_line: operation.invoke_line(),
        });
    }
    Ok(())
}

/// Checks the value of an `ok` completion. A read must have one. A write may omit it, but must
/// otherwise repeat the invoked value.
fn check_completion_value(
    history: &History,
    operation: &Operation,
    line: &ParsedEventLine<'_>,
    values_are_raw: bool,
) -> Result<(), ReadErrorKind> {
    let (process, invoke_line) = (operation.process, operation.invoke_line());
    match operation.f {
        OpFunction::Read if line.value.is_none() => {
            Err(ReadErrorKind::ReadWithoutValue { process, invoke_line })
        }
        OpFunction::Other(_)
            if line.value.is_none() && RETURNS_VALUE.contains(&line.f.as_str()) =>
        {
            Err(ReadErrorKind::Operation(format!(
                "`{}` returned but has no `value` field; write `null` if there is no value (Go's \
                 `omitempty` also drops a 0)",
                line.f.as_str()
            )))
        }
        OpFunction::Write if values_are_raw => Ok(()),
        OpFunction::Write
            if operation.observed != ValueId::NULL && operation.observed != operation.argument =>
        {
            Err(write_value_mismatch(history, operation))
        }
        _ => Ok(()),
    }
}

/// Builds the error for a write that completed with a different value than it was invoked with.
pub(crate) fn write_value_mismatch(history: &History, operation: &Operation) -> ReadErrorKind {
    ReadErrorKind::OtherValue {
        process: operation.process,
        found: operation
            .observed()
            .map_or_else(String::new, |observed| escape_name(&history.value(observed))),
        expected: escape_name(&history.value(operation.argument)),
        invoke_line: operation.invoke_line(),
    }
}

/// Escapes and truncates a name from the file for a message.
fn escape_name(name: &str) -> String {
    printable(name, NAME_CHARS_MAX)
}

fn checked_line_number(number: u64) -> Result<u32, ReadErrorKind> {
    u32::try_from(number)
        .map_err(|_| ReadErrorKind::TooMany { what: "lines", limit: u64::from(u32::MAX) })
}

fn intern_value(
    history: &mut History,
    json: Option<EventValue<'_>>,
) -> Result<ValueId, ReadErrorKind> {
    match json {
        None => Ok(ValueId::NULL),
        Some(EventValue::Known(value)) => Ok(value),
        Some(EventValue::Text(json)) => history
            .values
            .intern(json)
            .map_err(|_| ReadErrorKind::ValueTooDeep { limit: DEPTH_MAX }),
    }
}

/// Returns the function called `name`. Fails if the history has too many functions.
pub fn intern_function(history: &mut History, name: &str) -> Result<OpFunction, ReadErrorKind> {
    Ok(match name {
        "read" => OpFunction::Read,
        "write" => OpFunction::Write,
        "cas" => OpFunction::Cas,
        other => OpFunction::Other(intern_name(&mut history.functions, other, "functions")?),
    })
}

fn intern_node(
    history: &mut History,
    name: Option<&StringOrIntName<'_>>,
) -> Result<Option<SmallNameId>, ReadErrorKind> {
    name.map(|name| intern_name(&mut history.nodes, name.as_str(), "nodes")).transpose()
}

fn intern_name(
    names: &mut NameTable,
    name: &str,
    description: &'static str,
) -> Result<SmallNameId, ReadErrorKind> {
    // Check before interning, so that a hostile file cannot grow the table beyond the range of IDs.
    let full = names.len() > usize::from(u16::MAX) - 1 && names.find(name).is_none();
    let index = if full { usize::MAX } else { names.intern(name) };
    SmallNameId::new(index)
        .ok_or(ReadErrorKind::TooMany { what: description, limit: u64::from(u16::MAX) })
}

/// Returns the ID of an error's kind, or `None` if the history has too many kinds.
pub fn intern_error_kind(history: &mut History, kind: &str) -> Option<SmallNameId> {
    let known = history.error_kinds.find(kind).is_some();
    let kind = if known
        || (kind.len() <= ERROR_KIND_BYTES_MAX && history.error_kinds.len() < ERROR_KINDS_MAX)
    {
        kind
    } else {
        OTHER_ERROR
    };
    SmallNameId::new(history.error_kinds.intern(kind))
}
