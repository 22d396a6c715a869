//! Detects histories whose operations carry more information than the base model uses, and checks
//! them with a richer model: counters whose adds return a number, sets whose updates say whether
//! they changed anything, and stores of lists.

use super::Options;
use super::general::{ModelResult, check_custom_model};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation};
use crate::model::{
    AdditionResultClassifier, FetchAddCounterModel, ListAppendModel, ModelCall, ModelChoice,
    ReportingSetModel, has_set_change_results, is_list_append_txn, result_differs_from_argument,
};
use crate::verdict::Verdict;

/// Checks `history` with a variant of the chosen model, or returns `None` if it needs no variant.
pub(super) fn check_with_model_variant(
    history: &History,
    choice: ModelChoice,
    options: &Options<'_>,
) -> Option<Vec<ModelResult>> {
    match choice {
        ModelChoice::Counter if do_additions_return_values(history) => {
            Some(check_fetch_and_add_counter(history, options))
        }
        ModelChoice::Set if has_set_change_results(history) => {
            Some(check_custom_model(history, &ReportingSetModel, options))
        }
        ModelChoice::Kv if has_lists(history) => {
            Some(check_custom_model(history, &ListAppendModel, options))
        }
        _ => None,
    }
}

fn any_non_register_call(history: &History, predicate: fn(&ModelCall<'_>) -> bool) -> bool {
    let other = |operation: &&Operation| matches!(operation.f, OpFunction::Other(_));
    history
        .operations
        .iter()
        .filter(other)
        .any(|operation| predicate(&ModelCall::from_operation(history, operation)))
}

/// Returns whether any transaction appends to a list.
pub(crate) fn has_lists(history: &History) -> bool {
    history.functions.find("txn").is_some() && any_non_register_call(history, is_list_append_txn)
}

/// Returns whether adds report the counter's value, as in fetch-and-add. An add that merely returns
/// its own argument does not count.
pub(super) fn do_additions_return_values(history: &History) -> bool {
    any_non_register_call(history, result_differs_from_argument)
        || !AdditionResultClassifier::from_operations(history, [].iter())
            .functions_returning_counter_value()
            .is_empty()
}

/// Checks a fetch-and-add counter. An add may return the value before or after it, so both
/// conventions are tried. The history is invalid only if it fits neither.
fn check_fetch_and_add_counter(history: &History, options: &Options<'_>) -> Vec<ModelResult> {
    let check =
        |after| check_custom_model(history, &FetchAddCounterModel::new(history, after), options);
    let worst =
        |results: &[ModelResult]| results.iter().map(|result| result.answer.verdict()).max();
    let after = check(true);
    if worst(&after) <= Some(Verdict::Valid) {
        return after;
    }
    let before = check(false);
    if worst(&before) < worst(&after) { before } else { after }
}
