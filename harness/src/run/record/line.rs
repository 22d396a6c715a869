//! Converts recorder entries to history lines. The checker crate defines the line format.

use serde::Serialize;
use serde_json::Value;
use squall_checker::history::event::{Event, EventType, Process};
use squall_checker::history::write::{
    LineError, LineValue, OperationLine, write_event, write_feed, write_operation,
};
use squall_workloads::{Argument, Operation, Outcome, Request, Seen};

use super::handle::Entry;
use super::transaction;
use crate::codec;

/// Appends the history line of `entry` to `out`. Writes nothing for [`RecorderEntry::Close`].
pub(super) fn append(out: &mut Vec<u8>, index: u64, entry: &Entry) {
    match entry {
        Entry::Invoke { time_ns, process, request, node } => match request {
            Request::Operation(operation) => {
                let line = operation_line(index, *time_ns, *process, operation, node, None);
                write_operation(out, &line);
            }
            Request::Transaction(transaction) => {
                let at = (index, *time_ns);
                write_event(out, &transaction::event(at, *process, transaction, node, None));
            }
        },
        Entry::Complete { time_ns, process, request, node, outcome, seen } => match request {
            Request::Operation(operation) => {
                let ended = Some(outcome);
                let line = operation_line(index, *time_ns, *process, operation, node, ended);
                write_operation(out, &line);
            }
            Request::Transaction(transaction) => {
                let (at, ended) = ((index, *time_ns), Some((outcome, &seen[..])));
                write_event(out, &transaction::event(at, *process, transaction, node, ended));
            }
        },
        Entry::Finding { time_ns, finding } => {
            let (f, value) = name_and_value(&**finding);
            write_event(out, &mark(index, *time_ns, "harness", f, value));
        }
        Entry::Told { time_ns, f, value } => {
            write_event(out, &mark(index, *time_ns, "harness", f.clone(), (**value).clone()));
        }
        Entry::Fault { time_ns, kind, stage } => {
            write_event(out, &mark(index, *time_ns, "nemesis", kind.clone(), json(&**stage)))
        }
        Entry::Feed { time_ns, process, body } => {
            write_feed(out, (index, *time_ns), process, body);
        }
        Entry::Close => {}
    }
}

/// Builds the invocation line of `operation`, or its completion line if `outcome` is given.
pub(crate) fn operation_line<'a>(
    index: u64,
    time_ns: u64,
    process: u64,
    operation: &'a Operation,
    node: &'a str,
    outcome: Option<&'a Outcome>,
) -> OperationLine<'a> {
    let (kind, seen, note) = match outcome {
        None => (EventType::Invoke, &Seen::Nothing, None),
        Some(Outcome::Ok(seen)) => (EventType::Ok, seen, None),
        Some(Outcome::Failed(note)) => (EventType::Fail, &Seen::Nothing, Some(note)),
        Some(Outcome::Unknown(note)) => (EventType::Info, &Seen::Nothing, Some(note)),
    };
    let value = match (seen, operation.argument) {
        // A completion without a result repeats the invocation's value, as external checkers
        // require.
        (Seen::Nothing, Argument::Value(value)) => LineValue::Number(value),
        (Seen::Nothing, Argument::Pair(expected, new)) => LineValue::Pair(expected, new),
        _ => line_value(seen),
    };
    let error = note.map(|note| LineError {
        kind: &note.kind,
        message: &note.message,
        seen: note.seen.as_ref().map(line_value),
    });
    OperationLine {
        index,
        time_ns,
        kind,
        process,
        f: operation.f.name(),
        key: Some(&operation.key),
        value,
        node: Some(node),
        error,
    }
}

fn line_value(seen: &Seen) -> LineValue<'_> {
    match seen {
        Seen::Nothing => LineValue::Null,
        Seen::Number(number) => LineValue::Number(*number),
        Seen::List(items) => LineValue::List(items),
        Seen::Foreign(text) => LineValue::Text(text),
    }
}

/// Splits a serialised finding or log line into its `f` and `value` fields.
pub(crate) fn name_and_value(finding: &impl Serialize) -> (String, Value) {
    let mut tagged = json(finding);
    let name = tagged["f"].as_str().expect("a finding is tagged with its name").to_owned();
    (name, tagged["value"].take())
}

/// Builds a non-client event for a named process such as `harness` or `nemesis`.
pub(crate) fn mark(index: u64, time: u64, process: &str, f: String, value: Value) -> Event {
    let process = Process::Named(process.into());
    Event {
        index,
        time,
        kind: EventType::Info,
        process,
        f,
        key: None,
        value,
        node: None,
        error: None,
        extra: Default::default(),
    }
}

/// Serialises the payload of a non-client event.
pub(crate) fn json(mark: &impl Serialize) -> Value {
    codec::value(mark)
}
