//! Builds histories for tests, from `Operation` values or from a one-line notation.

use std::env;

use super::History;
use super::operation::{KeyId, NEVER_NS, OpFunction, Operation, Outcome, SmallNameId};
use super::values::ValueId;

/// Builds an operation on key 0 whose process number is `index`. A `value` of `None` is null, and a
/// `returned_ns` of `None` makes the outcome unknown.
pub fn operation(
    index: u32,
    f: OpFunction,
    value: Option<i64>,
    invoked_ns: u64,
    returned_ns: Option<u64>,
) -> Operation {
    let value = value.map_or(ValueId::NULL, |value| {
        ValueId::from_integer(value).expect("the test is well-formed")
    });
    let (argument, observed) = match f {
        OpFunction::Read => {
            (ValueId::NULL, if returned_ns.is_some() { value } else { ValueId::NONE })
        }
        _ => (value, ValueId::NONE),
    };
    Operation {
        process: u64::from(index),
        invoked_ns,
        returned_ns: returned_ns.unwrap_or(NEVER_NS),
        argument,
        observed,
        key: KeyId::new(0),
        invoke_line: 2 * index + 1,
        complete_line: if returned_ns.is_some() { 2 * index + 2 } else { 0 },
        f,
        node: None,
        error_kind: None,
        outcome: if returned_ns.is_some() { Outcome::Ok } else { Outcome::Unknown },
    }
}

impl Operation {
    /// Returns this read with a different observed value.
    pub fn with_observed(self, value: ValueId) -> Operation {
        Operation { observed: value, ..self }
    }

    /// Returns an operation with the same times and outcome but another function and argument.
    pub fn with_call(self, f: OpFunction, argument: ValueId) -> Operation {
        Operation { f, argument, observed: ValueId::NONE, ..self }
    }

    /// Returns this operation with the outcome `Fail`.
    pub fn into_failed(self) -> Operation {
        Operation { outcome: Outcome::Fail, ..self }
    }

    /// Returns this operation without its completion.
    pub fn into_pending(self) -> Operation {
        Operation {
            returned_ns: NEVER_NS,
            observed: ValueId::NONE,
            outcome: Outcome::Unknown,
            complete_line: 0,
            ..self
        }
    }
}

/// A test operation of any model, with its argument and result as JSON text.
pub struct OperationSpec {
    /// The function.
    pub f: &'static str,
    /// The key, if there are several objects.
    pub key: Option<&'static str>,
    /// The argument.
    pub argument: String,
    /// The result, if there is one.
    pub observed: Option<String>,
    /// The time of the invocation.
    pub invoked_ns: u64,
    /// The time of the completion, unless the outcome is unknown.
    pub returned_ns: u64,
    /// How the operation ended.
    pub outcome: Outcome,
}

/// Builds a history in which each operation has its own process.
pub fn history_from_specs(specs: &[OperationSpec]) -> History {
    let mut history = History::default();
    for (index, operation) in (0..).zip(specs) {
        let made = Operation {
            process: u64::from(index),
            invoked_ns: operation.invoked_ns,
            returned_ns: if operation.outcome == Outcome::Unknown {
                NEVER_NS
            } else {
                operation.returned_ns
            },
            argument: history.values.intern(&operation.argument).expect("the test is well-formed"),
            observed: operation.observed.as_ref().map_or(ValueId::NONE, |seen| {
                history.values.intern(seen).expect("the test is well-formed")
            }),
            key: operation.key.and_then(|key| KeyId::new(history.keys.intern(key))),
            invoke_line: 2 * index + 1,
            complete_line: 2 * index + 2,
            f: match operation.f {
                "read" => OpFunction::Read,
                "write" => OpFunction::Write,
                "cas" => OpFunction::Cas,
                other => OpFunction::Other(
                    SmallNameId::new(history.functions.intern(other))
                        .expect("the test is well-formed"),
                ),
            },
            node: None,
            error_kind: None,
            outcome: operation.outcome,
        };
        history.operations.push(made);
    }
    history
}

/// Builds a history with a single key named `k`.
pub fn history_from_operations(operations: Vec<Operation>) -> History {
    let mut history = History { operations, ..History::default() };
    history.keys.intern("k");
    history
}

/// Builds a history through the reader from lines `process f value invoked_ms returned_ms
/// [ok|fail|unknown]`, such as `3 write 17 1100 1203`. A dash means null as the value, and no
/// completion as the return time. Process `p` uses node `n<p>`.
pub fn history_from_notation(notation: &str) -> History {
    let mut events: Vec<(u64, bool, String)> = Vec::new();
    for row in notation.lines().map(str::trim).filter(|row| !row.is_empty()) {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [process, f, value, invoked_ms, returned_ms] = columns[..5] else { panic!("{row}") };
        let value = if value == "-" { "null" } else { value };
        let kind = match columns.get(5).copied() {
            Some("unknown") => "info",
            Some(kind) => kind,
            None => "ok",
        };
        let mut push = |time_ms: &str, kind: &str, value: &str| {
            let time_ns = time_ms.parse::<u64>().expect("the test is well-formed") * 1_000_000;
            let line = format!(
                r#"{{"time":{time_ns},"type":"{kind}","process":{process},"f":"{f}","key":"k","value":{value},"node":"n{process}"}}"#
            );
            events.push((time_ns, kind != "invoke", line));
        };
        push(invoked_ms, "invoke", if f == "read" { "null" } else { value });
        if returned_ms != "-" {
            push(returned_ms, kind, value);
        }
    }
    events.sort();
    let lines: Vec<String> = events.into_iter().map(|(.., line)| line).collect();
    History::read(lines.join("\n").as_bytes()).expect("the test is well-formed")
}

/// Returns the number of rounds for a randomised test: a tenth of `full`, or all of it if
/// `SQUALL_LONG` is set. CI runs both, the long variant nightly.
pub fn rounds(full: usize) -> usize {
    if env::var_os("SQUALL_LONG").is_some() { full } else { full / 10 }
}
