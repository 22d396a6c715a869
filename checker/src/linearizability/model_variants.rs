//! Detects histories whose operations carry more information than the base model uses, and checks
//! them with a richer model: counters whose adds return a number, and stores of lists.

use super::Options;
use super::general::{ModelResult, check_custom_model};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation};
use crate::model::{
    EchoFilter, ListAppendModel, ModelCall, ModelChoice, ReturningCounter, has_non_echo_result,
    is_list_append_txn,
};
use crate::verdict::Verdict;

/// Checks `history` with a richer variant of the model, or returns `None` if the base model
/// suffices.
pub(super) fn check_with_variant(
    history: &History,
    choice: ModelChoice,
    options: &Options<'_>,
) -> Option<Vec<ModelResult>> {
    match choice {
        ModelChoice::Counter if adds_return_numbers(history) => {
            Some(check_returning_counter(history, options))
        }
        ModelChoice::Kv if has_lists(history) => {
            Some(check_custom_model(history, &ListAppendModel, options))
        }
        _ => None,
    }
}

fn any_custom_call(history: &History, predicate: fn(&ModelCall<'_>) -> bool) -> bool {
    let other = |operation: &&Operation| matches!(operation.f, OpFunction::Other(_));
    history
        .operations
        .iter()
        .filter(other)
        .any(|operation| predicate(&ModelCall::from_operation(history, operation)))
}

/// Returns whether any transaction appends to a list.
pub(crate) fn has_lists(history: &History) -> bool {
    history.functions.find("txn").is_some() && any_custom_call(history, is_list_append_txn)
}

/// Returns whether any counter add returned a number that is not just an echo of its argument.
pub(super) fn adds_return_numbers(history: &History) -> bool {
    any_custom_call(history, has_non_echo_result)
        || !EchoFilter::from_operations(history, [].iter()).value_returning_functions().is_empty()
}

/// Checks a counter whose adds all return the new value, or all the old one. The history is invalid
/// only if it fits neither convention.
fn check_returning_counter(history: &History, options: &Options<'_>) -> Vec<ModelResult> {
    let check =
        |after| check_custom_model(history, &ReturningCounter::new(history, after), options);
    let worst =
        |results: &[ModelResult]| results.iter().map(|result| result.answer.verdict()).max();
    let after = check(true);
    if worst(&after) <= Some(Verdict::Valid) {
        return after;
    }
    let before = check(false);
    if worst(&before) < worst(&after) { before } else { after }
}
