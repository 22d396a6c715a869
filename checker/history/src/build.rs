//! Builds a history in memory, event by event, without writing and parsing JSON lines.
//!
//! The simulator uses this because it executes ten runs in the time needed to parse one. The input
//! is trusted: a line that contradicts the others is a bug in Squall, and panics.

use rustc_hash::FxHashMap;

use super::event::{EventType, HistoryEvent};
use super::mark::HistoryHeader;
use super::operation::{KeyId, NEVER_NS, OpFunction, Operation, Outcome, SmallNameId};
use super::pairing;
use super::values::ValueId;
use super::write::{OperationLine, OperationLineValue};
use super::{History, NonClientEvent};

/// Builds a [`History`] incrementally from trusted events.
#[derive(Debug, Default)]
pub struct HistoryBuilder {
    history: History,
    /// Index of each process's pending operation. Never iterated, as its order is arbitrary.
    pending: FxHashMap<u64, usize>,
}

impl HistoryBuilder {
    /// Starts a history whose first line is `header`.
    pub fn new(header: HistoryHeader) -> HistoryBuilder {
        let mut builder = HistoryBuilder::default();
        builder.history.header = Some(header);
        builder.history.lines = 1;
        builder
    }

    /// Appends the invocation or completion of a client operation.
    ///
    /// # Panics
    /// If a process invokes an operation while one is pending, or completes one while none is, or
    /// if there are more names or lines than a history can hold.
    pub fn push_operation(&mut self, line: &OperationLine<'_>) {
        self.history.lines += 1;
        match line.kind {
            EventType::Invoke => self.invoke(line),
            kind => self.record_completion(kind, line),
        }
    }

    /// Appends a non-client event.
    pub fn push_event(&mut self, event: HistoryEvent) {
        self.history.lines += 1;
        let line = self.history.lines;
        self.history.marks.push(NonClientEvent::new(line, event));
    }

    /// Returns the history. Operations that are still pending remain indeterminate.
    pub fn finish(self) -> History {
        self.history
    }

    fn invoke(&mut self, line: &OperationLine<'_>) {
        let index = self.history.operations.len();
        let previous = self.pending.insert(line.process, index);
        assert_eq!(
            previous, None,
            "process {} invokes an operation while another one is still pending",
            line.process
        );
        let history = &mut self.history;
        let key = line
            .key
            .map(|key| KeyId::new(history.keys.intern(key)).expect("a simulated run has few keys"));
        let f =
            pairing::intern_function(history, line.f).expect("a simulated run has few functions");
        let node = line.node.map(|node| small_id_or_panic(history.nodes.intern(node)));
        let operation = Operation {
            process: line.process,
            invoked_ns: line.time_ns,
            returned_ns: NEVER_NS,
            argument: self.intern_value(line.value),
            observed: ValueId::NONE,
            key,
            invoke_line: self.line_number(),
            complete_line: 0,
            f,
            node,
            error_kind: None,
            outcome: Outcome::Unknown,
        };
        self.history.operations.push(operation);
    }

    fn record_completion(&mut self, kind: EventType, line: &OperationLine<'_>) {
        let index = self.pending.remove(&line.process);
        let index = index.unwrap_or_else(|| {
            panic!("process {} completes an operation, but has no pending invocation", line.process)
        });
        let observed = self.intern_value(line.value);
        let seen = line.error.and_then(|error| error.seen).map(|seen| self.intern_value(seen));
        let error_kind =
            line.error.map(|error| small_id_or_panic(self.history.error_kinds.intern(error.kind)));
        let complete_line = self.line_number();
        let operation = &mut self.history.operations[index];
        operation.complete_line = complete_line;
        operation.error_kind = error_kind;
        match kind {
            EventType::Ok => {
                let is_same_value =
                    operation.f != OpFunction::Write || observed == operation.argument;
                assert!(
                    is_same_value,
                    "a write completes with a different value than it was invoked with"
                );
                operation.outcome = Outcome::Ok;
                operation.returned_ns = line.time_ns;
                operation.observed = observed;
            }
            EventType::Fail => {
                operation.outcome = Outcome::Fail;
                operation.returned_ns = line.time_ns;
                operation.observed = seen.unwrap_or(ValueId::NONE);
            }
            EventType::Invoke | EventType::Info => {
                self.history.unknown_completions.push((complete_line.into(), line.time_ns));
            }
        }
    }

    fn intern_value(&mut self, value: OperationLineValue<'_>) -> ValueId {
        let text = match value {
            OperationLineValue::Null => return ValueId::NULL,
            OperationLineValue::Number(number) => match ValueId::from_integer(number) {
                Some(value) => return value,
                None => number.to_string(),
            },
            OperationLineValue::Pair(expected, new) => {
                let expected = self.intern_value(
                    expected.map_or(OperationLineValue::Null, OperationLineValue::Number),
                );
                let new = self.intern_value(OperationLineValue::Number(new));
                return self.history.values.intern_pair(expected, new);
            }
            OperationLineValue::Text(_) | OperationLineValue::List(_) => {
                serde_json::to_string(&value)
                    .expect("strings and lists of numbers serialise to JSON")
            }
        };
        self.history.values.intern(&text).expect("simulated values are not deeply nested")
    }

    fn line_number(&self) -> u32 {
        u32::try_from(self.history.lines).expect("a simulated run has few lines")
    }
}

fn small_id_or_panic(index: usize) -> SmallNameId {
    SmallNameId::new(index).expect("a simulated run has few nodes and kinds of errors")
}

#[cfg(test)]
mod tests {
    use super::super::write::{self, LineError};
    use super::*;

    fn header() -> HistoryHeader {
        serde_json::from_str(r#"{"squall_history":1,"run":"r","seed":7,"requested":["kill"],"nodes":["n1","n2"],"clients":2}"#).unwrap()
    }

    fn operation_line<'a>(
        time_ns: u64,
        kind: EventType,
        process: u64,
        f: &'a str,
        value: OperationLineValue<'a>,
    ) -> OperationLine<'a> {
        OperationLine {
            index: time_ns,
            time_ns,
            kind,
            process,
            f,
            key: Some(if process == 1 { "k1" } else { "k2" }),
            value,
            node: Some("n2"),
            error: matches!(kind, EventType::Fail | EventType::Info).then_some(LineError {
                kind: if f == "cas" { "mismatch" } else { "timeout" },
                message: "late",
                seen: (f == "cas").then_some(OperationLineValue::Number(3)),
            }),
        }
    }

    #[test]
    fn matches_the_history_parsed_from_the_same_lines() {
        use EventType::{Fail, Info, Invoke, Ok};
        let lines = [
            operation_line(1, Invoke, 1, "write", OperationLineValue::Number(5)),
            operation_line(2, Invoke, 2, "read", OperationLineValue::Null),
            operation_line(3, Ok, 1, "write", OperationLineValue::Number(5)),
            operation_line(4, Ok, 2, "read", OperationLineValue::Text("g\"arbage")),
            operation_line(5, Invoke, 1, "write", OperationLineValue::Number(i64::MAX)),
            operation_line(6, Info, 1, "write", OperationLineValue::Number(i64::MAX)),
            operation_line(7, Invoke, 3, "read", OperationLineValue::Null),
            operation_line(8, Fail, 3, "read", OperationLineValue::Null),
            operation_line(9, Invoke, 4, "add", OperationLineValue::Number(1)),
            operation_line(10, Invoke, 5, "cas", OperationLineValue::Pair(None, 7)),
            operation_line(11, Fail, 5, "cas", OperationLineValue::Pair(None, 7)),
            operation_line(12, Invoke, 5, "cas", OperationLineValue::Pair(Some(7), 8)),
            operation_line(13, Ok, 5, "cas", OperationLineValue::Pair(Some(7), 8)),
            operation_line(14, Invoke, 6, "read", OperationLineValue::Null),
            operation_line(15, Ok, 6, "read", OperationLineValue::List(&[1, 2])),
        ];
        let mark: HistoryEvent =
            serde_json::from_str(r#"{"index":16,"time":16,"type":"info","process":"harness","f":"phase","value":{"name":"storm"}}"#)
                .unwrap();
        let mut builder = HistoryBuilder::new(header());
        let mut text = Vec::new();
        write::write_header(&mut text, &header());
        for line in &lines {
            builder.push_operation(line);
            write::write_operation(&mut text, line);
        }
        builder.push_event(mark.clone());
        write::write_event(&mut text, &mark);
        let (built, read) = (builder.finish(), History::read(&text[..]).unwrap());
        assert_eq!(built.operations, read.operations);
        assert_eq!(
            (&built.header, &built.marks, built.lines),
            (&read.header, &read.marks, read.lines)
        );
        let names = |history: &History| {
            let tables = [&history.keys, &history.functions, &history.nodes, &history.error_kinds];
            tables.map(|names| names.iter().map(str::to_owned).collect::<Vec<_>>())
        };
        assert_eq!(names(&built), names(&read));
        let values = |history: &History| -> Vec<String> {
            let value_id =
                |operation: &Operation| operation.observed().unwrap_or(operation.argument);
            history
                .operations
                .iter()
                .map(|operation| history.value(value_id(operation)).into_owned())
                .collect()
        };
        assert_eq!(values(&built), values(&read));
    }

    #[test]
    #[should_panic(expected = "while another one is still pending")]
    fn a_process_does_one_thing_at_a_time() {
        let mut builder = HistoryBuilder::new(header());
        builder.push_operation(&operation_line(
            1,
            EventType::Invoke,
            1,
            "read",
            OperationLineValue::Null,
        ));
        builder.push_operation(&operation_line(
            2,
            EventType::Invoke,
            1,
            "read",
            OperationLineValue::Null,
        ));
    }
}
