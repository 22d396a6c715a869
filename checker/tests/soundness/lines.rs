//! Formats the oracle's operations as JSON lines, so that the tests cover the whole path from bytes
//! to verdict.

use std::fmt::Write;

use super::oracle::{OracleOperation, OracleOutcome, OracleTxnStep, SoundnessAction};

/// Formats the operations in time order, with a process for each and invocations first on ties.
/// Indeterminate operations at even indices complete with `info`; the others never complete.
pub(crate) fn to_json_lines(operations: &[OracleOperation]) -> String {
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        events.push((operation.invoked_ns, false, index));
        if operation.outcome != OracleOutcome::Unknown || index % 2 == 0 {
            events.push((operation.returned_ns, true, index));
        }
    }
    events.sort_unstable();
    let mut file = String::new();
    for (time_ns, completes, index) in events {
        let encoded = EncodedOracleOp::from_action(&operations[index].action);
        let (kind, value, error) = if completes {
            completion_fields(&operations[index], &encoded, index)
        } else {
            ("invoke", encoded.argument.as_str(), None)
        };
        let f = encoded.f;
        let key = encoded.key.map_or(String::new(), |key| format!(r#""key":"k{key}","#));
        let error = error.map_or(String::new(), |error| format!(r#","error":{error}"#));
        writeln!(
            file,
            r#"{{"time":{time_ns},"type":"{kind}","process":{index},"f":"{f}",{key}"value":{value}{error}}}"#
        )
        .expect("a string takes everything");
    }
    file
}

/// Returns the type, value and error of an operation's completion. Optional errors are only
/// included for every third operation.
fn completion_fields<'a>(
    operation: &OracleOperation,
    encoded: &'a EncodedOracleOp,
    index: usize,
) -> (&'static str, &'a str, Option<String>) {
    let has_optional_error = index.is_multiple_of(3);
    match (operation.outcome, &operation.action) {
        (OracleOutcome::Unknown, _) => (
            "info",
            &encoded.argument,
            has_optional_error.then(|| r#"{"kind":"timeout"}"#.to_owned()),
        ),
        // Without an explicit error, a failed compare-and-set would count as a mismatch.
        (OracleOutcome::Failed, SoundnessAction::Cas(..) | SoundnessAction::Mismatch(..)) => {
            ("fail", &encoded.argument, Some(r#"{"kind":"refused"}"#.to_owned()))
        }
        (OracleOutcome::Failed, _) => {
            ("fail", &encoded.argument, has_optional_error.then(|| r#""refused""#.to_owned()))
        }
        (OracleOutcome::Completed, SoundnessAction::Mismatch(_, _, None)) => (
            "fail",
            &encoded.argument,
            has_optional_error.then(|| r#"{"kind":"mismatch"}"#.to_owned()),
        ),
        (OracleOutcome::Completed, SoundnessAction::Mismatch(_, _, Some(saw))) => {
            let error = format!(r#"{{"kind":"mismatch","seen":{}}}"#, value_json(*saw));
            ("fail", &encoded.argument, Some(error))
        }
        (OracleOutcome::Completed, _) => ("ok", &encoded.result, None),
    }
}

/// The function, key, argument and result of an operation as they appear in a history file.
struct EncodedOracleOp {
    f: &'static str,
    key: Option<usize>,
    argument: String,
    result: String,
}

impl EncodedOracleOp {
    fn from_action(action: &SoundnessAction) -> EncodedOracleOp {
        let encoded =
            |f, key, argument: String, result: String| EncodedOracleOp { f, key, argument, result };
        // A read has a null argument, and an update echoes its argument as its result.
        let reads = |f, key, result| encoded(f, key, "null".to_owned(), result);
        let updates = |f, key, argument: String| encoded(f, key, argument.clone(), argument);
        let one = Some(0);
        match action {
            SoundnessAction::Read(key, saw) => reads("read", Some(*key), value_json(*saw)),
            SoundnessAction::Write(key, value) => updates("write", Some(*key), value_json(*value)),
            SoundnessAction::Cas(key, expected, new) => {
                updates("cas", Some(*key), pair_json(*expected, *new))
            }
            SoundnessAction::Mismatch(key, expected, _) => {
                updates("cas", Some(*key), pair_json(*expected, 77))
            }
            SoundnessAction::Transaction(parts) => {
                encoded("txn", None, transaction_json(parts, false), transaction_json(parts, true))
            }
            SoundnessAction::Add(amount) => updates("add", one, amount.to_string()),
            SoundnessAction::Sum(saw) => reads("read", one, saw.to_string()),
            SoundnessAction::Insert(value) => updates("add", one, value.to_string()),
            SoundnessAction::Remove(value) => updates("remove", one, value.to_string()),
            SoundnessAction::Contains(value, there) => {
                encoded("contains", one, value.to_string(), there.to_string())
            }
            SoundnessAction::Elements(saw) => reads("read", one, format!("{saw:?}")),
            SoundnessAction::Enqueue(value) => updates("enqueue", one, value.to_string()),
            SoundnessAction::Dequeue(saw) => reads("dequeue", one, value_json(*saw)),
            SoundnessAction::Acquire => reads("acquire", one, "null".to_owned()),
            SoundnessAction::Release => reads("release", one, "null".to_owned()),
        }
    }
}

fn value_json(value: i8) -> String {
    if value == 0 { "null".to_owned() } else { value.to_string() }
}

fn pair_json(first: i8, second: i8) -> String {
    format!("[{},{}]", value_json(first), value_json(second))
}

fn transaction_json(parts: &[OracleTxnStep], with_results: bool) -> String {
    let part = |part: &OracleTxnStep| match *part {
        OracleTxnStep::Read(key, saw) => {
            format!(
                r#"["r","k{key}",{}]"#,
                if with_results { value_json(saw) } else { "null".to_owned() }
            )
        }
        OracleTxnStep::Write(key, value) => format!(r#"["w","k{key}",{}]"#, value_json(value)),
    };
    format!("[{}]", parts.iter().map(part).collect::<Vec<_>>().join(","))
}
