//! Detects histories whose operations carry more information than the base model uses, and checks
//! them with a richer model: counters whose adds return a number, and stores of lists.

use super::Options;
use super::general::{ModelResult, check_model_of};
use crate::history::History;
use crate::history::operation::{Function, Operation};
use crate::model::{Call, Echoes, Lists, ModelChoice, ReturningCounter, appends, returns_a_number};
use crate::verdict::Verdict;

/// Checks `history` with a richer variant of the model, or returns `None` if the base model
/// suffices.
pub(super) fn check(
    history: &History,
    choice: ModelChoice,
    options: &Options<'_>,
) -> Option<Vec<ModelResult>> {
    match choice {
        ModelChoice::Counter if returns_numbers(history) => Some(returning(history, options)),
        ModelChoice::Kv if has_lists(history) => Some(check_model_of(history, &Lists, options)),
        _ => None,
    }
}

fn any(history: &History, says: fn(&Call<'_>) -> bool) -> bool {
    let other = |operation: &&Operation| matches!(operation.f, Function::Other(_));
    history.operations.iter().filter(other).any(|operation| says(&Call::of(history, operation)))
}

/// Returns whether any transaction appends to a list.
pub(crate) fn has_lists(history: &History) -> bool {
    history.functions.find("txn").is_some() && any(history, appends)
}

/// Returns whether any counter add returned a number that is not just an echo of its argument.
pub(super) fn returns_numbers(history: &History) -> bool {
    any(history, returns_a_number) || !Echoes::among(history, [].iter()).numbered().is_empty()
}

/// Checks a counter whose adds all return the new value, or all the old one. The history is invalid
/// only if it fits neither convention.
fn returning(history: &History, options: &Options<'_>) -> Vec<ModelResult> {
    let check = |after| check_model_of(history, &ReturningCounter::of(history, after), options);
    let worst =
        |results: &[ModelResult]| results.iter().map(|result| result.answer.verdict()).max();
    let after = check(true);
    if worst(&after) <= Some(Verdict::Valid) {
        return after;
    }
    let before = check(false);
    if worst(&before) < worst(&after) { before } else { after }
}
