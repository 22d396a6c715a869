//! Guesses the model of a history that does not declare one, from the names of its functions and
//! the shapes of its values. The candidates include the models that `invariants` checks.

use std::collections::BTreeSet;

use super::{ModelChoice, ModelValue};
use crate::History;
use crate::micro_operations::parse_micro_ops;
use crate::operation::{OpFunction, Outcome};
use crate::value_text::unquote_name;

impl ModelChoice {
    /// Infers the model from function names and read results, defaulting to a register.
    pub fn infer(history: &History) -> ModelChoice {
        let names: BTreeSet<&str> = history.functions.iter().collect();
        let any = |candidates: &[&str]| candidates.iter().any(|name| names.contains(name));
        if any(&["send", "poll"]) || any(&["txn"]) && has_kafka_style_transactions(history) {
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
            if is_ledger_history(history) { ModelChoice::Ledger } else { ModelChoice::Bank }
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
            if first_read_returns_number(history) { ModelChoice::Counter } else { ModelChoice::Set }
        } else if history.operations.iter().any(|operation| operation.f == OpFunction::Cas) {
            ModelChoice::CasRegister
        } else {
            ModelChoice::Register
        }
    }
}

/// Returns whether the history's transactions use the `send` and `poll` of a Kafka-style log. Only
/// the first non-empty transaction is examined.
fn has_kafka_style_transactions(history: &History) -> bool {
    let transactions = history.operations.iter().filter(|it| history.function(it) == "txn");
    let mut values = transactions.map(|transaction| history.value(transaction.argument));
    values.find(|value| value.starts_with("[[")).is_some_and(|value| is_log_transaction(&value))
}

/// Returns whether the history is of a ledger rather than a bank. A ledger operation has an amount
/// and at most one account, whereas a bank transfer names two accounts.
fn is_ledger_history(history: &History) -> bool {
    history.operations.iter().all(|operation| {
        match ModelValue::from_id(history, operation.argument) {
            ModelValue::Integer(_) => operation.f != OpFunction::Read,
            pair => pair.pair().is_some_and(|(_, amount)| amount.integer().is_some()),
        }
    })
}

/// Returns whether the first non-null read is a number, which distinguishes a counter from a set.
fn first_read_returns_number(history: &History) -> bool {
    let seen = history
        .operations
        .iter()
        .filter(|operation| operation.f == OpFunction::Read && operation.outcome == Outcome::Ok)
        .filter_map(|operation| operation.observed())
        .map(|seen| history.value(seen))
        .find(|seen| seen != "null");
    seen.is_some_and(|seen| seen.starts_with(|first: char| first == '-' || first.is_ascii_digit()))
}

/// Returns whether a transaction's value is a list of sends and polls.
fn is_log_transaction(json: &str) -> bool {
    let is_log_step = |[f, ..]: &[&str; 3]| matches!(unquote_name(f), Some("send" | "poll"));
    parse_micro_ops(json).is_some_and(|steps| steps.iter().all(is_log_step))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inferred_model_name(operations: &[(&str, &str)]) -> &'static str {
        let lines: Vec<String> = (0_u64..)
            .zip(operations)
            .flat_map(|(index, (f, seen))| {
                let line = |time: u64, kind: &str| {
                    format!(
                        r#"{{"time":{time},"type":"{kind}","process":0,"f":"{f}","value":{seen}}}"#
                    )
                };
                [line(2 * index, "invoke"), line(2 * index + 1, "ok")]
            })
            .collect();
        ModelChoice::infer(&History::read(lines.join("\n").as_bytes()).unwrap()).name()
    }

    #[test]
    fn infers_model_from_function_names() {
        assert_eq!(inferred_model_name(&[("enqueue", "1")]), "queue");
        assert_eq!(inferred_model_name(&[("dequeue", "1")]), "queue");
        assert_eq!(inferred_model_name(&[("enqueue", "1"), ("drain", "[1]")]), "unordered-queue");
        assert_eq!(inferred_model_name(&[("generate", "1")]), "unique-ids");
        assert_eq!(
            inferred_model_name(&[
                ("read", r#"{"a": 1}"#),
                ("transfer", r#"{"from": "a", "to": "b", "amount": 1}"#)
            ]),
            "bank"
        );
        assert_eq!(inferred_model_name(&[("acquire", "null")]), "mutex");
        assert_eq!(inferred_model_name(&[("txn", "[]")]), "kv");
        assert_eq!(inferred_model_name(&[("append", "\"x\""), ("read", "\"x\"")]), "kv");
        assert_eq!(inferred_model_name(&[("inc", "null"), ("read", "[1]")]), "counter");
        assert_eq!(inferred_model_name(&[("remove", "1"), ("read", "[1]")]), "set");
        assert_eq!(inferred_model_name(&[("write", "1"), ("read", "1")]), "register");
        assert_eq!(inferred_model_name(&[("write", "1"), ("cas", "[1,2]")]), "cas-register");
        assert_eq!(inferred_model_name(&[("frobnicate", "1")]), "register");
        assert_eq!(inferred_model_name(&[]), "register");
    }

    #[test]
    fn read_results_distinguish_set_from_counter() {
        assert_eq!(inferred_model_name(&[("add", "1"), ("read", "null"), ("read", "[1]")]), "set");
        assert_eq!(inferred_model_name(&[("add", "1"), ("read", r#"{"set":[1]}"#)]), "set");
        assert_eq!(
            inferred_model_name(&[("add", "1"), ("read", "null"), ("read", "1")]),
            "counter"
        );
        assert_eq!(inferred_model_name(&[("add", "1")]), "set");
    }
}
