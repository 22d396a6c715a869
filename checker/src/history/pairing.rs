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
use super::line::{ErrorNote, Json, Line, Text};
use super::operation::{Function, KeyId, NEVER_NS, Operation, Outcome, SmallId};
use super::values::{DEPTH_MAX, ValueId};
use super::{History, Names};
use crate::escape::visible;

/// Largest accepted timestamp, about 146 years, so that the sum of two times never overflows.
pub(crate) const TIME_NS_MAX: u64 = 1 << 62;

/// Limits on the number and length of error kinds, which come from untrusted nodes. Kinds beyond
/// the limits are counted as [`OTHER_ERROR`].
const ERROR_KINDS_MAX: usize = 1_000;
const ERROR_KIND_BYTES_MAX: usize = 100;
const OTHER_ERROR: &str = "other";

/// Maximum length of a name quoted in a message.
const NAME_CHARS_MAX: usize = 60;

/// First provisional number for named clients. After reading, they are renumbered to follow the
/// file's highest process number.
pub(crate) const NAMED_FIRST: u64 = 1 << 63;

/// Process names that are not clients. Their events are never operations.
pub(crate) const ACTORS: [&str; 2] = ["nemesis", "harness"];

/// Pairs invocations with completions by tracking the state of each process.
#[derive(Default)]
pub(crate) struct Pairing {
    /// Never iterated, so the hash order cannot affect results.
    processes: FxHashMap<u64, State>,
    /// The current process number of each client name. Never iterated.
    by_name: FxHashMap<Arc<str>, u64>,
    /// The name of each process from [`NAMED_FIRST`] on.
    names: Vec<Arc<str>>,
    /// Whether values are not yet interpreted, so a write's completion may differ from its
    /// invocation.
    values_are_raw: bool,
}

#[derive(Clone, Copy)]
enum State {
    /// The process has no events yet.
    New,
    /// No pending operation; holds the line and time of the last completion.
    Idle { line: u64, time_ns: u64 },
    /// Holds the index of the pending operation.
    Open(usize),
    /// The process ended with an `info` on this line.
    Retired(u64),
}

impl Pairing {
    /// Creates a pairer for uninterpreted values, where a write's completion may differ from its
    /// invocation.
    pub(crate) fn of_raw_values() -> Pairing {
        Pairing { values_are_raw: true, ..Pairing::default() }
    }

    /// Returns the process number for a client name; `None` if the line is a non-client event. Any
    /// name that invokes is a client. After an indeterminate operation, the name gets a new process
    /// number.
    pub(crate) fn process_of(&mut self, name: &str, kind: EventType) -> Option<u64> {
        let known = self.by_name.get(name).copied();
        match (known, kind) {
            _ if ACTORS.contains(&name) => None,
            (Some(process), EventType::Info) if self.has_nothing_open(process) => None,
            (Some(process), EventType::Invoke)
                if matches!(self.processes.get(&process), Some(State::Retired(_))) =>
            {
                Some(self.named(name))
            }
            (Some(process), _) => Some(process),
            (None, EventType::Invoke) => Some(self.named(name)),
            (None, _) => None,
        }
    }

    fn named(&mut self, name: &str) -> u64 {
        let process = NAMED_FIRST + self.names.len() as u64;
        let name: Arc<str> = name.into();
        self.names.push(name.clone());
        self.by_name.insert(name, process);
        process
    }

    /// Returns whether a process has no pending operation, in which case its `info` is a non-client
    /// event.
    pub(crate) fn has_nothing_open(&self, process: u64) -> bool {
        !matches!(self.processes.get(&process), Some(State::Open(_)))
    }

    /// Adds a client's next event to the history. Errors refer to named clients by name.
    pub(crate) fn take(
        &mut self,
        history: &mut History,
        process: u64,
        line: &Line<'_>,
        number: u64,
    ) -> Result<(), ReadErrorKind> {
        self.pair(history, process, line, number).map_err(|kind| {
            match self.names.get(process.wrapping_sub(NAMED_FIRST) as usize) {
                Some(name) => {
                    let name = format!("process `{}`", shown(name));
                    ReadErrorKind::OfClient(
                        kind.to_string().replace(&format!("process {process}"), &name),
                    )
                }
                None => kind,
            }
        })
    }

    fn pair(
        &mut self,
        history: &mut History,
        process: u64,
        line: &Line<'_>,
        number: u64,
    ) -> Result<(), ReadErrorKind> {
        if line.time > TIME_NS_MAX {
            return Err(ReadErrorKind::TimeTooLarge { time_ns: line.time });
        }
        let state = self.processes.entry(process).or_insert(State::New);
        match (line.kind, *state) {
            (EventType::Invoke, State::Idle { line: completed_line, time_ns })
                if line.time < time_ns =>
            {
                Err(ReadErrorKind::InvokedBeforeCompleted {
                    process,
                    f: shown(line.f.as_str()),
                    invoked_ns: line.time,
                    completed_line,
                    completed_ns: time_ns,
                })
            }
            (EventType::Invoke, State::New | State::Idle { .. }) => {
                *state = State::Open(history.operations.len());
                let operation = invocation(history, process, line, number)?;
                history.operations.push(operation);
                Ok(())
            }
            (EventType::Invoke, State::Open(place)) => Err(ReadErrorKind::TwoOpenOperations {
                process,
                f: shown(line.f.as_str()),
                open_line: history.operations[place].invoke_line(),
            }),
            (EventType::Invoke, State::Retired(retired_line)) => {
                Err(ReadErrorKind::RetiredProcess {
                    process,
                    f: shown(line.f.as_str()),
                    retired_line,
                })
            }
            (kind, State::Open(place)) => {
                *state = if kind == EventType::Info {
                    State::Retired(number)
                } else {
                    State::Idle { line: number, time_ns: line.time }
                };
                complete(history, place, line, number, self.values_are_raw)
            }
            (kind, State::New | State::Idle { .. } | State::Retired(_)) => {
                Err(ReadErrorKind::NothingOpen { process, kind })
            }
        }
    }

    /// Finalises the history at end of file. Pending operations keep their unknown outcome.
    pub(crate) fn finish(self, mut history: History) -> History {
        history.operations.shrink_to_fit();
        number_names(&mut history, self.names);
        history
    }
}

/// Renumbers the named processes to follow the highest numbered process.
pub(crate) fn number_names(history: &mut History, names: Vec<Arc<str>>) {
    if names.is_empty() {
        return;
    }
    let numbers = history.operations.iter().map(|operation| operation.process);
    let first =
        numbers.filter(|&process| process < NAMED_FIRST).max().map_or(0, |highest| highest + 1);
    for operation in
        history.operations.iter_mut().filter(|operation| operation.process >= NAMED_FIRST)
    {
        operation.process = operation.process - NAMED_FIRST + first;
    }
    history.process_names = (first..).zip(names).collect();
}

/// Functions whose invocation must have a `value` field.
const NEEDS_VALUE: [&str; 6] = ["write", "put", "append", "add", "enqueue", "remove"];

/// Functions other than `read` whose `ok` completion must have a `value` field.
const SEES_VALUE: [&str; 4] = ["get", "dequeue", "drain", "generate"];

fn invocation(
    history: &mut History,
    process: u64,
    line: &Line<'_>,
    number: u64,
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
        argument: value(history, line.value)?,
        observed: ValueId::NONE,
        key,
        invoke_line: line_number(number)?,
        complete_line: 0,
        f: function(history, line.f.as_str())?,
        node: node(history, line.node.as_ref())?,
        error_kind: None,
        outcome: Outcome::Unknown,
    })
}

fn complete(
    history: &mut History,
    place: usize,
    line: &Line<'_>,
    number: u64,
    values_are_raw: bool,
) -> Result<(), ReadErrorKind> {
    let mut operation = history.operations[place];
    check_same_operation(history, &operation, line)?;
    operation.complete_line = line_number(number)?;
    if operation.node.is_none() {
        operation.node = node(history, line.node.as_ref())?;
    }
    let error = line.error.map(ErrorNote::of).unwrap_or_default();
    operation.error_kind = error.kind.and_then(|kind| error_kind(history, &kind));
    match line.kind {
        EventType::Ok => {
            operation.outcome = Outcome::Ok;
            operation.returned_ns = line.time;
            operation.observed = value(history, line.value)?;
            check_value(history, &operation, line, values_are_raw)?;
        }
        EventType::Fail => {
            operation.outcome = Outcome::Fail;
            operation.returned_ns = line.time;
            if error.seen.is_some() {
                operation.observed = value(history, error.seen)?;
            } else if may_poll(line.f.as_str()) && has_poll(history, line.value) {
                operation.observed = value(history, line.value)?;
            }
        }
        EventType::Invoke | EventType::Info => {
            operation.outcome = Outcome::Unknown;
            if values_are_raw {
                history.extra_fields_mut().push_info_time(number, line.time);
            }
        }
    }
    history.operations[place] = operation;
    Ok(())
}

/// Returns whether a function's value matters even on failure: a poll in an aborted transaction may
/// have advanced a log consumer.
pub(crate) fn may_poll(f: &str) -> bool {
    matches!(f, "txn" | "poll")
}

fn has_poll(history: &History, json: Option<Json<'_>>) -> bool {
    let has_result = |json: &str| json.contains("poll\",");
    match json {
        None => false,
        Some(Json::Known(value)) => has_result(&history.value(value)),
        Some(Json::Text(json)) => has_result(json),
    }
}

/// Checks that a completion matches its invocation: same function, same key if given, no earlier
/// time.
fn check_same_operation(
    history: &History,
    operation: &Operation,
    line: &Line<'_>,
) -> Result<(), ReadErrorKind> {
    let other = |field, found: &str, expected: &str| ReadErrorKind::OtherOperation {
        process: operation.process,
        field,
        found: shown(found),
        expected: shown(expected),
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
fn check_value(
    history: &History,
    operation: &Operation,
    line: &Line<'_>,
    values_are_raw: bool,
) -> Result<(), ReadErrorKind> {
    let (process, invoke_line) = (operation.process, operation.invoke_line());
    match operation.f {
        Function::Read if line.value.is_none() => {
            Err(ReadErrorKind::ReadWithoutValue { process, invoke_line })
        }
        Function::Other(_) if line.value.is_none() && SEES_VALUE.contains(&line.f.as_str()) => {
            Err(ReadErrorKind::Operation(format!(
                "`{}` returned but has no `value` field; write `null` if there is no value (Go's \
                 `omitempty` also drops a 0)",
                line.f.as_str()
            )))
        }
        Function::Write if values_are_raw => Ok(()),
        Function::Write
            if operation.observed != ValueId::NULL && operation.observed != operation.argument =>
        {
            Err(other_value(history, operation))
        }
        _ => Ok(()),
    }
}

/// Builds the error for a write that completed with a different value than it was invoked with.
pub(super) fn other_value(history: &History, operation: &Operation) -> ReadErrorKind {
    ReadErrorKind::OtherValue {
        process: operation.process,
        found: operation
            .observed()
            .map_or_else(String::new, |observed| shown(&history.value(observed))),
        expected: shown(&history.value(operation.argument)),
        invoke_line: operation.invoke_line(),
    }
}

/// Escapes and truncates a name from the file for a message.
fn shown(name: &str) -> String {
    visible(name, NAME_CHARS_MAX)
}

fn line_number(number: u64) -> Result<u32, ReadErrorKind> {
    u32::try_from(number)
        .map_err(|_| ReadErrorKind::TooMany { what: "lines", limit: u64::from(u32::MAX) })
}

fn value(history: &mut History, json: Option<Json<'_>>) -> Result<ValueId, ReadErrorKind> {
    match json {
        None => Ok(ValueId::NULL),
        Some(Json::Known(value)) => Ok(value),
        Some(Json::Text(json)) => history
            .values
            .intern(json)
            .map_err(|_| ReadErrorKind::ValueTooDeep { limit: DEPTH_MAX }),
    }
}

pub(crate) fn function(history: &mut History, name: &str) -> Result<Function, ReadErrorKind> {
    Ok(match name {
        "read" => Function::Read,
        "write" => Function::Write,
        "cas" => Function::Cas,
        other => Function::Other(small_id(&mut history.functions, other, "functions")?),
    })
}

fn node(history: &mut History, name: Option<&Text<'_>>) -> Result<Option<SmallId>, ReadErrorKind> {
    name.map(|name| small_id(&mut history.nodes, name.as_str(), "nodes")).transpose()
}

fn small_id(names: &mut Names, name: &str, what: &'static str) -> Result<SmallId, ReadErrorKind> {
    // Check before interning, so that a hostile file cannot grow the table beyond the range of IDs.
    let full = names.len() > usize::from(u16::MAX) - 1 && names.find(name).is_none();
    let place = if full { usize::MAX } else { names.intern(name) };
    SmallId::new(place).ok_or(ReadErrorKind::TooMany { what, limit: u64::from(u16::MAX) })
}

pub(crate) fn error_kind(history: &mut History, kind: &str) -> Option<SmallId> {
    let known = history.error_kinds.find(kind).is_some();
    let kind = if known
        || (kind.len() <= ERROR_KIND_BYTES_MAX && history.error_kinds.len() < ERROR_KINDS_MAX)
    {
        kind
    } else {
        OTHER_ERROR
    };
    SmallId::new(history.error_kinds.intern(kind))
}
