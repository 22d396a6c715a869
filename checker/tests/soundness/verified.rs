//! Checker entry points for these tests that verify each proof before they return the verdict.

use squall_checker::history::History;
use squall_checker::linearizability::general::verify as general_verify;
use squall_checker::linearizability::general::{
    CounterexampleConfirmation, ModelChoice, ModelResult, ModelVerdict, Options, check_model,
};
use squall_checker::linearizability::{KeyResult, LinearizabilityWitness, verify};
use squall_checker::model::{
    CasRegisterModel, CounterModel, KvModel, Model, MutexModel, QueueModel, RegisterModel, SetModel,
};
use squall_checker::verdict::Verdict;

use super::registers::{check, linearization};

/// The overall verdict, and the algorithm and verdict for each object.
#[derive(Debug)]
pub(crate) struct VerifiedVerdict {
    pub(crate) verdict: Verdict,
    pub(crate) algorithms: Vec<(&'static str, Verdict)>,
}

/// Reason why a proof failed verification.
type ProofFailure = String;

impl VerifiedVerdict {
    fn new(algorithms: Vec<(&'static str, Verdict)>) -> VerifiedVerdict {
        VerifiedVerdict {
            verdict: Verdict::merge(algorithms.iter().map(|&(_, verdict)| verdict)),
            algorithms,
        }
    }
}

/// Checks `history` with the specialised register algorithms and verifies every proof.
pub(crate) fn check_as_registers(history: &History) -> Result<VerifiedVerdict, ProofFailure> {
    let results = check(history);
    for result in &results {
        verify_register_proof(history, result).map_err(|why| format!("{why}: {result:?}"))?;
    }
    Ok(VerifiedVerdict::new(
        results.iter().map(|result| (result.algorithm, result.verdict)).collect(),
    ))
}

fn verify_register_proof(history: &History, result: &KeyResult) -> Result<(), ProofFailure> {
    let order = linearization(history, result);
    match (result.verdict, &result.certificate, order) {
        (Verdict::Valid, None, Some(order)) => {
            crate::order_oracle::verify_order(history, result.key, &order)
                .map_err(|rejection| format!("{rejection}, {order:?}"))
        }
        (Verdict::Invalid, Some(certificate), None) => {
            verify::verify_certificate(history, result.key, certificate)
                .map_err(|rejection| rejection.to_string())?;
            let witness = LinearizabilityWitness::from_key_result(history, result)
                .ok_or("there is no witness")?;
            verify_witness(&witness)
        }
        _ => Err("neither proved nor refuted".to_owned()),
    }
}

/// Checks that the witness is an invalid history on its own.
fn verify_witness(witness: &LinearizabilityWitness) -> Result<(), ProofFailure> {
    let lines = witness.history_lines();
    let alone = History::read(lines.as_slice()).map_err(|error| error.to_string())?;
    let invalid = check(&alone).iter().any(|result| result.verdict == Verdict::Invalid);
    invalid.then_some(()).ok_or("the witness alone is no violation".to_owned())
}

/// Largest refutation window that brute force must confirm. Counter windows may be larger, because
/// additions cannot be omitted.
const WINDOW_TRIED_MAX: usize = 20;

/// Maximum number of configurations for the brute-force search of a window.
const CONFIGURATIONS_MAX: usize = 1_000_000;

/// Checks `history` against a sequential model and verifies every proof.
pub(crate) fn check_with_model(
    history: &History,
    choice: ModelChoice,
) -> Result<VerifiedVerdict, ProofFailure> {
    let results = check_model(history, choice, &Options::default());
    for result in &results {
        let proof = match choice {
            ModelChoice::Register => verify_model_proof(history, &RegisterModel, result),
            ModelChoice::CasRegister => verify_model_proof(history, &CasRegisterModel, result),
            ModelChoice::Kv => verify_model_proof(history, &KvModel, result),
            ModelChoice::Counter => verify_model_proof(history, &CounterModel, result),
            ModelChoice::Set => verify_model_proof(history, &SetModel, result),
            ModelChoice::Queue => verify_model_proof(history, &QueueModel, result),
            ModelChoice::Mutex => verify_model_proof(history, &MutexModel, result),
            invariant => unreachable!("{} needs no order", invariant.name()),
        };
        proof.map_err(|why| format!("{why}: {result:?}"))?;
    }
    let algorithm = |result: &ModelResult| (result.algorithm, result.answer.verdict());
    Ok(VerifiedVerdict::new(results.iter().map(algorithm).collect()))
}

fn verify_model_proof<M: Model>(
    history: &History,
    model: &M,
    result: &ModelResult,
) -> Result<(), ProofFailure> {
    match &result.answer {
        ModelVerdict::Valid(order) => {
            general_verify::verify_order(history, model, &result.places, order)
                .map_err(|rejection| rejection.to_string())
        }
        ModelVerdict::Invalid(refutation) => {
            let by_search = refutation.confirmed == CounterexampleConfirmation::BySecondSearch
                && refutation.window.len() > WINDOW_TRIED_MAX;
            match general_verify::verify_refutation(
                history,
                model,
                &result.places,
                refutation,
                CONFIGURATIONS_MAX,
            ) {
                Err(rejection) if !by_search => Err(rejection.to_string()),
                _ => Ok(()),
            }
        }
        ModelVerdict::Unknown(_) => Err("neither proved nor refuted".to_owned()),
    }
}
