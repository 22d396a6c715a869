//! Guesses the model of a history that does not declare one, from the names of its functions and
//! the shapes of its values. The candidates include the models that `invariants` checks.

use std::collections::BTreeSet;

use crate::history::History;
use crate::history::operation::{Function, Outcome};
use crate::invariants::is_log_transaction;
use crate::model::{ModelChoice, Value};

impl ModelChoice {
    /// Infers the model from function names and read results, defaulting to a register.
    pub fn guessed(history: &History) -> ModelChoice {
        let names: BTreeSet<&str> = history.functions.iter().collect();
        let any = |wanted: &[&str]| wanted.iter().any(|name| names.contains(name));
        if any(&["send", "poll"]) || any(&["txn"]) && has_log_transactions(history) {
            ModelChoice::Log
        } else if any(&["broadcast"]) {
            ModelChoice::SetFull
        } else if any(&["drain"]) {
            ModelChoice::UnorderedQueue
        } else if any(&["generate"]) {
            ModelChoice::UniqueIds
        } else if any(&["upsert"]) {
            ModelChoice::Upsert
        } else if any(&["transfer"]) {
            if moves_amounts(history) { ModelChoice::Ledger } else { ModelChoice::Bank }
        } else if any(&["enqueue", "dequeue"]) {
            ModelChoice::Queue
        } else if any(&["acquire", "release"]) {
            ModelChoice::Mutex
        } else if any(&["txn", "append"]) {
            ModelChoice::Kv
        } else if any(&["inc", "dec", "increment", "decrement"]) {
            ModelChoice::Counter
        } else if any(&["remove", "contains"]) {
            ModelChoice::Set
        } else if any(&["add"]) {
            if reads_a_number(history) { ModelChoice::Counter } else { ModelChoice::Set }
        } else if history.operations.iter().any(|operation| operation.f == Function::Cas) {
            ModelChoice::CasRegister
        } else {
            ModelChoice::Register
        }
    }
}

/// Returns whether the first non-empty transaction consists of sends and polls.
fn has_log_transactions(history: &History) -> bool {
    let transactions = history.operations.iter().filter(|it| history.function(it) == "txn");
    let mut values = transactions.map(|transaction| history.value(transaction.argument));
    values.find(|value| value.starts_with("[[")).is_some_and(|value| is_log_transaction(&value))
}

/// Returns whether every operation is a signed transfer into or out of a single account.
fn moves_amounts(history: &History) -> bool {
    history.operations.iter().all(|operation| match Value::of(history, operation.argument) {
        Value::Integer(_) => operation.f != Function::Read,
        pair => pair.pair().is_some_and(|(_, amount)| amount.integer().is_some()),
    })
}

/// Returns whether the first non-null read is a number, which distinguishes a counter from a set.
fn reads_a_number(history: &History) -> bool {
    let seen = history
        .operations
        .iter()
        .filter(|operation| operation.f == Function::Read && operation.outcome == Outcome::Ok)
        .filter_map(|operation| operation.observed())
        .map(|seen| history.value(seen))
        .find(|seen| seen != "null");
    seen.is_some_and(|seen| seen.starts_with(|first: char| first == '-' || first.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guess(operations: &[(&str, &str)]) -> &'static str {
        let lines: Vec<String> = (0_u64..)
            .zip(operations)
            .flat_map(|(place, (f, seen))| {
                let line = |time: u64, kind: &str| {
                    format!(
                        r#"{{"time":{time},"type":"{kind}","process":0,"f":"{f}","value":{seen}}}"#
                    )
                };
                [line(2 * place, "invoke"), line(2 * place + 1, "ok")]
            })
            .collect();
        ModelChoice::guessed(&History::read(lines.join("\n").as_bytes()).unwrap()).name()
    }

    #[test]
    fn the_functions_tell_the_model() {
        assert_eq!(guess(&[("enqueue", "1")]), "queue");
        assert_eq!(guess(&[("dequeue", "1")]), "queue");
        assert_eq!(guess(&[("enqueue", "1"), ("drain", "[1]")]), "unordered-queue");
        assert_eq!(guess(&[("generate", "1")]), "unique-ids");
        assert_eq!(
            guess(&[
                ("read", r#"{"a": 1}"#),
                ("transfer", r#"{"from": "a", "to": "b", "amount": 1}"#)
            ]),
            "bank"
        );
        assert_eq!(guess(&[("acquire", "null")]), "mutex");
        assert_eq!(guess(&[("txn", "[]")]), "kv");
        assert_eq!(guess(&[("append", "\"x\""), ("read", "\"x\"")]), "kv");
        assert_eq!(guess(&[("inc", "null"), ("read", "[1]")]), "counter");
        assert_eq!(guess(&[("remove", "1"), ("read", "[1]")]), "set");
        assert_eq!(guess(&[("write", "1"), ("read", "1")]), "register");
        assert_eq!(guess(&[("write", "1"), ("cas", "[1,2]")]), "cas-register");
        assert_eq!(guess(&[("frobnicate", "1")]), "register");
        assert_eq!(guess(&[]), "register");
    }

    #[test]
    fn what_the_reads_saw_tells_a_set_from_a_counter() {
        assert_eq!(guess(&[("add", "1"), ("read", "null"), ("read", "[1]")]), "set");
        assert_eq!(guess(&[("add", "1"), ("read", r#"{"set":[1]}"#)]), "set");
        assert_eq!(guess(&[("add", "1"), ("read", "null"), ("read", "1")]), "counter");
        assert_eq!(guess(&[("add", "1")]), "set");
    }
}
