//! Checks a history as the program does, and unwraps the results and proofs of its registers.

use crate::history::History;
use crate::linearizability::{KeyResult, ObjectProof, ObjectResult, Options, check_objects};
use crate::model::ModelChoice;

const MODEL: ModelChoice = ModelChoice::CasRegister;

/// Checks every key with the default budget, in order of first appearance.
pub(crate) fn check(history: &History) -> Vec<KeyResult> {
    check_with(history, &Options::default())
}

pub(crate) fn check_with(history: &History, options: &Options<'_>) -> Vec<KeyResult> {
    let unwrap_register = |result| match result {
        ObjectResult::Register(result) => result,
        ObjectResult::Other(result) => panic!("not a register: {result:?}"),
    };
    check_objects(history, MODEL, options).into_iter().map(unwrap_register).collect()
}

/// Returns the order of operations in the proof of `result`, which only a valid key has.
pub(crate) fn linearization(history: &History, result: &KeyResult) -> Option<Vec<usize>> {
    linearization_with(history, result, &Options::default())
}

pub(crate) fn linearization_with(
    history: &History,
    result: &KeyResult,
    options: &Options<'_>,
) -> Option<Vec<usize>> {
    let objects = [ObjectResult::Register(result.clone())];
    match ObjectProof::from_results(history, MODEL, &objects, options).remove(0) {
        ObjectProof::Register(proof) => proof.order,
        ObjectProof::Other(proof) => panic!("not a register: {proof:?}"),
    }
}
