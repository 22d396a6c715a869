//! Builds the short labels that describe operations and their results in the witness diagram.

use squall_checker::history::History;
use squall_checker::history::operation::{Function, Operation, Outcome};
use squall_checker::model::Value;

use super::arrange::pair;
use super::scene::Part;
use super::words::value;

/// Maximum number of a transaction's micro-operations that a label lists.
const PARTS_MAX: usize = 4;

/// Returns the label of a register operation, such as `cas 1→2`.
pub(super) fn label(history: &History, operation: &Operation, part: Part) -> String {
    let argument = || value(&history.value(operation.argument));
    let text = match operation.f {
        Function::Write => format!("write {}", argument()),
        Function::Read => match operation.observed() {
            Some(seen) if part == Part::Context => format!("read {}", value(&history.value(seen))),
            Some(seen) => format!("read → {}", value(&history.value(seen))),
            None => "read".to_owned(),
        },
        Function::Cas => match pair(&history.value(operation.argument)) {
            Some((expected, new)) => format!("cas {}→{}", value(&expected), value(&new)),
            None => "cas".to_owned(),
        },
        Function::Other(_) => format!("{} {}", value(history.function(operation)), argument()),
    };
    match operation.outcome {
        Outcome::Ok => text,
        Outcome::Fail => format!("{text}, failed"),
        Outcome::Unknown => format!("{text}, unknown"),
    }
}

/// Returns the label of an operation on any object other than a register. `result` overrides the
/// history's value with the one that the witness kept.
pub(super) fn general(history: &History, operation: &Operation, seen: Option<&str>) -> String {
    let f = value(history.function(operation));
    let asked = history.value(operation.argument);
    let observed = observed(history, operation);
    let seen = seen.or(observed.as_deref()).filter(|_| operation.outcome == Outcome::Ok);
    let text = match (history.function(operation), seen) {
        ("acquire" | "inc" | "dec" | "increment" | "decrement", Some(seen))
            if asked == "null" && is_answer(seen) =>
        {
            format!("{f} → {}", value(seen))
        }
        ("inc" | "dec" | "increment" | "decrement" | "add", Some(seen))
            if seen != asked && is_answer(seen) =>
        {
            format!("{f} {} → {}", value(&asked), value(seen))
        }
        ("upsert", Some(seen)) => format!("{f} {} → {}", value(&asked), value(seen)),
        ("acquire" | "release", _) => f,
        ("inc" | "dec" | "increment" | "decrement", _) if asked == "null" => f,
        ("dequeue", Some("null")) => format!("{f} → nothing"),
        ("dequeue" | "read" | "drain" | "generate", Some(seen)) => format!("{f} → {}", value(seen)),
        ("dequeue" | "read" | "drain" | "generate", None) => f,
        ("contains", Some(seen)) => format!("{f} {} → {}", value(&asked), value(seen)),
        ("txn", seen) => format!("{f} {}", transaction(seen.unwrap_or(&asked))),
        (_, Some(seen)) if asked == "null" => format!("{f} → {}", value(seen)),
        _ => format!("{f} {}", value(&asked)),
    };
    match operation.outcome {
        Outcome::Ok => text,
        Outcome::Fail => format!("{text}, failed"),
        Outcome::Unknown => format!("{text}, unknown"),
    }
}

/// Returns whether a result is a number or an object, such as a counter's sum or a lock's token.
fn is_answer(seen: &str) -> bool {
    seen.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '-' | '{'))
}

/// Returns the operation's untruncated result or, if that is null, its argument.
pub(super) fn full(history: &History, operation: &Operation, seen: Option<&str>) -> Option<String> {
    let seen = seen
        .map(str::to_owned)
        .or_else(|| observed(history, operation))
        .filter(|seen| seen != "null");
    let asked =
        Some(history.value(operation.argument).into_owned()).filter(|asked| asked != "null");
    seen.or(asked)
}

fn observed(history: &History, operation: &Operation) -> Option<String> {
    operation.observed().map(|seen| history.value(seen).into_owned())
}

/// Formats a transaction's micro-operations, such as `r x 1, w y 2`.
fn transaction(json: &str) -> String {
    let Some(parts) = Value::of_json(json).items() else {
        return value(json);
    };
    let words = |part: &Value| match part.items() {
        Some(items) => items.iter().map(|item| value(&item.name())).collect::<Vec<_>>().join(" "),
        None => value(&part.to_string()),
    };
    let more = parts.len().saturating_sub(PARTS_MAX);
    let more = (more > 0).then(|| format!("{more} more"));
    let words: Vec<String> = parts.iter().take(PARTS_MAX).map(words).chain(more).collect();
    words.join(", ")
}
