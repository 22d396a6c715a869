//! Defines the serialisable, replayable proof of an object's verdict under any model.

use serde::{Deserialize, Serialize};

use super::effect::RegisterHistory;
use super::general::{ModelProof, ModelVerdict};
use super::scheduler::check_with_growing_budgets;
use super::{
    Budget, KeyResult, ObjectResult, Options, RegisterProof, SearchCutoff, index_history, key,
};
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::model::ModelChoice;
use crate::verdict::Verdict;

/// One object's verdict and its evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ObjectProof {
    /// The proof for a single-key register.
    Register(RegisterProof),
    /// The proof for any other kind of object.
    Other(ModelProof),
}

impl ObjectProof {
    /// Builds the proofs for the results in `objects`. Register linearizations are recomputed,
    /// which costs as much as the check; all other evidence is already available.
    pub fn from_results(
        history: &History,
        choice: ModelChoice,
        objects: &[ObjectResult],
        options: &Options<'_>,
    ) -> Vec<ObjectProof> {
        let (facts, by_key) = index_history(history, options.threads);
        let build = |object: &ObjectResult, options: &Options<'_>| match object {
            ObjectResult::Register(result) => {
                ObjectProof::Register(build_register_proof(&facts, &by_key, result, options))
            }
            ObjectResult::Other(result) => {
                let mut proof = ModelProof::from_result(history, choice, result);
                if matches!(result.answer, ModelVerdict::Unknown(_)) {
                    proof.reason = object.reason(history);
                }
                ObjectProof::Other(proof)
            }
        };
        let prove = |object: &ObjectResult, options: &Options<'_>| {
            let proof = build(object, options);
            let lacks_order = object.verdict() == Verdict::Valid
                && matches!(&proof, ObjectProof::Register(it) if it.order.is_none());
            (proof, lacks_order)
        };
        // Report a missing order as a memory cutoff, so that the object is retried once with the
        // full budget.
        let cutoff = |(_, lacks_order): &(ObjectProof, bool), budget: &Budget| {
            lacks_order.then_some(SearchCutoff::Bytes(budget.bytes))
        };
        let proofs = check_with_growing_budgets(
            objects,
            options,
            |object| object.n_operations() as u64,
            prove,
            cutoff,
        );
        proofs.into_iter().map(|(proof, _)| proof).collect()
    }

    /// Returns the verdict that the proof claims.
    pub fn verdict(&self) -> Verdict {
        match self {
            ObjectProof::Register(proof) => proof.verdict,
            ObjectProof::Other(proof) => proof.verdict,
        }
    }

    /// Returns the linearization of a valid object.
    pub(super) fn order(&self) -> Option<&[usize]> {
        match self {
            ObjectProof::Register(proof) => proof.order.as_deref(),
            ObjectProof::Other(proof) => proof.order.as_deref(),
        }
    }

    /// Returns the reason for an unknown verdict.
    pub(super) fn reason(&self) -> Option<&str> {
        match self {
            ObjectProof::Register(proof) => proof.reason.as_deref(),
            ObjectProof::Other(proof) => proof.reason.as_deref(),
        }
    }

    /// Returns the object's unescaped name for use in messages.
    pub(super) fn name(&self) -> String {
        match self {
            ObjectProof::Register(RegisterProof { key: Some(name), .. }) => format!("key `{name}`"),
            ObjectProof::Other(proof) if !proof.object.is_empty() => format!("`{}`", proof.object),
            _ => "the object without a key".to_owned(),
        }
    }
}

/// Reason recorded for a valid key whose linearization could not be recomputed.
const ORDER_MISSING_REASON: &str = "the object is linearizable, but the check was stopped before a linearization order was \
     recorded";

fn build_register_proof(
    facts: &RegisterHistory<'_>,
    by_key: &OperationsByKey,
    result: &KeyResult,
    options: &Options<'_>,
) -> RegisterProof {
    let history = facts.history();
    let is_valid = result.verdict == Verdict::Valid;
    let order = if is_valid {
        key::compute_linearization(facts, by_key.indices(result.key), options)
    } else {
        None
    };
    let is_order_missing = is_valid && order.is_none();
    RegisterProof {
        key: result.key.and_then(|key| history.keys.get(key.index())).map(str::to_owned),
        verdict: if is_order_missing { Verdict::Unknown } else { result.verdict },
        order,
        certificate: result.certificate.clone(),
        reason: if is_order_missing {
            Some(ORDER_MISSING_REASON.to_owned())
        } else {
            result.reason.clone()
        },
    }
}
