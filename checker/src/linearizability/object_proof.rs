//! Defines the serialisable, replayable proof of an object's verdict under any model.

use serde::{Deserialize, Serialize};

use super::general::{Answer, ModelProof};
use super::meaning::Facts;
use super::shared::judged;
use super::{Budget, Ended, KeyResult, ObjectResult, Options, Proof, key, prepared};
use crate::history::History;
use crate::history::by_key::ByKey;
use crate::model::ModelChoice;
use crate::verdict::Verdict;

/// One object's verdict and its evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ObjectProof {
    /// The proof for a single-key register.
    Register(Proof),
    /// The proof for any other kind of object.
    Other(ModelProof),
}

impl ObjectProof {
    /// Builds the proofs for the results in `objects`. Register linearizations are recomputed,
    /// which costs as much as the check; all other evidence is already available.
    pub fn of_all(
        history: &History,
        choice: ModelChoice,
        objects: &[ObjectResult],
        options: &Options<'_>,
    ) -> Vec<ObjectProof> {
        let (facts, by_key) = prepared(history, options.threads);
        let of = |object: &ObjectResult, options: &Options<'_>| match object {
            ObjectResult::Register(result) => {
                ObjectProof::Register(of_register(&facts, &by_key, result, options))
            }
            ObjectResult::Other(result) => {
                let mut proof = ModelProof::of(history, choice, result);
                if matches!(result.answer, Answer::Unknown(_)) {
                    proof.reason = object.reason(history);
                }
                ObjectProof::Other(proof)
            }
        };
        // Report a missing order as a memory cutoff, so that the object is retried once with the
        // full budget.
        let lost = |proof: &ObjectProof, budget: &Budget| {
            (proof.reason() == Some(LOST)).then_some(Ended::Bytes(budget.bytes))
        };
        judged(objects, options, |object| object.operations() as u64, of, lost)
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
            ObjectProof::Register(Proof { key: Some(name), .. }) => format!("key `{name}`"),
            ObjectProof::Other(proof) if !proof.object.is_empty() => format!("`{}`", proof.object),
            _ => "the object without a key".to_owned(),
        }
    }
}

/// Reason recorded for a valid key whose linearization could not be recomputed.
const LOST: &str = "the object is linearizable, but the check was stopped before a linearization order was \
     recorded";

fn of_register(
    facts: &Facts<'_>,
    by_key: &ByKey,
    result: &KeyResult,
    options: &Options<'_>,
) -> Proof {
    let history = facts.history();
    let is_valid = result.verdict == Verdict::Valid;
    let order = if is_valid { key::order(facts, by_key.places(result.key), options) } else { None };
    let lost = is_valid && order.is_none();
    Proof {
        key: result.key.and_then(|key| history.keys.get(key.index())).map(str::to_owned),
        verdict: if lost { Verdict::Unknown } else { result.verdict },
        order,
        certificate: result.certificate.clone(),
        reason: if lost { Some(LOST.to_owned()) } else { result.reason.clone() },
    }
}
