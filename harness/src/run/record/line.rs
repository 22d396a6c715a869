//! Converts recorder entries to history lines. The checker crate defines the line format.

use squall_checker::history::event::{EventType, HistoryEvent};
use squall_checker::history::read::LINE_BYTES_MAX;
use squall_checker::history::write::{
    LineError, OperationLine, OperationLineValue, write_event, write_feed, write_operation,
};
use squall_workloads::{
    ClientOperation, ClientOutcome, ObservedValue, OperationArgument, StoreRequest,
};

use super::handle::RecorderEntry;
use super::transaction;

/// Appends the history line of `entry` to `out`. Writes nothing for a request to the writer.
pub(super) fn append_entry(out: &mut Vec<u8>, index: u64, entry: &RecorderEntry) {
    match entry {
        RecorderEntry::Invoke { time_ns, process, request, node } => match request {
            StoreRequest::Operation(operation) => {
                let line = operation_line(index, *time_ns, *process, operation, node, None);
                write_operation(out, &line);
            }
            StoreRequest::Transaction(transaction) => {
                let at = (index, *time_ns);
                write_event(
                    out,
                    &transaction::transaction_to_event(at, *process, transaction, node, None),
                );
            }
        },
        RecorderEntry::Complete { time_ns, process, request, node, outcome, observed } => {
            match request {
                StoreRequest::Operation(operation) => {
                    let completion = Some(outcome);
                    let line =
                        operation_line(index, *time_ns, *process, operation, node, completion);
                    write_operation(out, &line);
                }
                StoreRequest::Transaction(transaction) => {
                    let (at, completion) = ((index, *time_ns), Some((outcome, &observed[..])));
                    write_event(
                        out,
                        &transaction::transaction_to_event(
                            at,
                            *process,
                            transaction,
                            node,
                            completion,
                        ),
                    );
                }
            }
        }
        RecorderEntry::Event { time_ns, event } => {
            write_event(out, &HistoryEvent::from_harness(index, *time_ns, event));
        }
        RecorderEntry::Fault { time_ns, kind, stage } => {
            write_event(out, &HistoryEvent::from_nemesis(index, *time_ns, kind, stage));
        }
        RecorderEntry::Feed { time_ns, process, body } => {
            write_feed(out, (index, *time_ns), process, body);
        }
        RecorderEntry::Response(_) | RecorderEntry::Flush(_) | RecorderEntry::Close => {}
    }
}

/// Builds the invocation line of `operation`, or its completion line if `outcome` is given.
pub(crate) fn operation_line<'a>(
    index: u64,
    time_ns: u64,
    process: u64,
    operation: &'a ClientOperation,
    node: &'a str,
    outcome: Option<&'a ClientOutcome>,
) -> OperationLine<'a> {
    let (kind, observed, note) = match outcome {
        None => (EventType::Invoke, &ObservedValue::Nothing, None),
        Some(ClientOutcome::Ok(observed)) => (EventType::Ok, observed, None),
        Some(ClientOutcome::Failed(note)) => (EventType::Fail, &ObservedValue::Nothing, Some(note)),
        Some(ClientOutcome::Unknown(note)) => {
            (EventType::Info, &ObservedValue::Nothing, Some(note))
        }
    };
    let value = match (observed, operation.argument) {
        // A completion without a result repeats the invocation's value, as external checkers
        // require.
        (ObservedValue::Nothing, OperationArgument::Value(value)) => {
            OperationLineValue::Number(value)
        }
        (ObservedValue::Nothing, OperationArgument::Pair(expected, new)) => {
            OperationLineValue::Pair(expected, new)
        }
        _ => to_line_value(observed),
    };
    let error = note.map(|note| LineError {
        kind: &note.kind,
        message: &note.message,
        seen: note.seen.as_ref().map(to_line_value),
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

/// Returns whether the checker can read the line of a completion with these results.
pub(crate) fn fits_in_line(outcome: &ClientOutcome, observed: &[ObservedValue]) -> bool {
    /// The rest is left for the request and the other fields.
    const LISTS_BYTES_MAX: usize = LINE_BYTES_MAX - (1 << 20);
    const ELEMENT_BYTES_MAX: usize = "-9223372036854775808,".len();
    let result = match outcome {
        ClientOutcome::Ok(value) => Some(value),
        ClientOutcome::Failed(error) | ClientOutcome::Unknown(error) => error.seen.as_ref(),
    };
    let lists = result.into_iter().chain(observed).filter_map(|value| match value {
        ObservedValue::List(elements) => Some(elements),
        _ => None,
    });
    if lists.clone().map(Vec::len).sum::<usize>() * ELEMENT_BYTES_MAX <= LISTS_BYTES_MAX {
        return true;
    }
    let n_bytes = |element: &i64| {
        let n_digits = element.unsigned_abs().checked_ilog10().unwrap_or(0) as usize + 1;
        usize::from(*element < 0) + n_digits + ",".len()
    };
    lists.flatten().map(n_bytes).sum::<usize>() <= LISTS_BYTES_MAX
}

fn to_line_value(observed: &ObservedValue) -> OperationLineValue<'_> {
    match observed {
        ObservedValue::Nothing => OperationLineValue::Null,
        ObservedValue::Number(number) => OperationLineValue::Number(*number),
        ObservedValue::List(items) => OperationLineValue::List(items),
        ObservedValue::Foreign(text) => OperationLineValue::Text(text),
    }
}
