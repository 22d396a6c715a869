//! Defines the proof of an object's verdict under any model: a linearization, a claim, or a window
//! small enough to check by brute force.

use serde::{Deserialize, Serialize};

use super::verify::{self, TOO_LARGE, WINDOW_CONFIGURATIONS_MAX};
use super::{
    CounterexampleConfirmation, ModelResult, ModelVerdict, Options, Refutation, ViolationClaim,
    check_custom_model,
};
use crate::history::History;
use crate::invariants;
use crate::linearizability::verify_proof::operations_on_same_objects;
use crate::model::{
    AdditionResultClassifier, FetchAddCounterModel, Model, ModelChoice, ModelValue,
};
use crate::verdict::Verdict;

/// An object's verdict and its evidence. The verdict determines which optional field is set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ModelProof {
    /// Name of the checked object: its keys (`a, b`), or a key and a set element (`a/5`). Empty if
    /// the operations have no keys.
    pub object: String,
    /// The claimed verdict: valid, invalid or unknown.
    pub verdict: Verdict,
    /// For a valid object, a linearization of the operations that took effect, as indices into
    /// [`History::operations`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<Vec<usize>>,
    /// A direct explanation of why the object is not linearizable, such as "this value was dequeued
    /// too often". A proof of a violation has either this field or `window`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<ViolationClaim>,
    /// A counterexample: a subset of the object's operations that is not linearizable by itself. A
    /// proof of a violation has either this field or `claim`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<CounterexampleProof>,
    /// If the verdict is unknown, the reason why the checker could not decide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A set of operations that is not linearizable, in the form stored in a proof file. It is built
/// from a [`Refutation`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CounterexampleProof {
    /// Indices into [`History::operations`].
    pub operations: Vec<usize>,
    /// The values (such as set elements) that matter to the counterexample, as JSON text; all
    /// others are ignored. `None` if no value is ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<Vec<String>>,
    /// The time at which the violation became certain. Operations that return later need not take
    /// effect.
    pub certain_ns: u64,
}

impl ModelProof {
    /// Builds the proof of one object's `result`.
    pub fn from_result(history: &History, choice: ModelChoice, result: &ModelResult) -> ModelProof {
        let mut proof = ModelProof {
            object: result.name.clone(),
            verdict: result.answer.verdict(),
            order: None,
            claim: None,
            window: None,
            reason: None,
        };
        match &result.answer {
            ModelVerdict::Valid(order) => proof.order = Some(order.clone()),
            ModelVerdict::Invalid(refutation) => {
                // A plain counter ignores the numbers that adds return, and so does its proof.
                let is_plain = choice == ModelChoice::PlainCounter;
                let choice = if is_plain { ModelChoice::Counter } else { choice };
                proof.claim = ViolationClaim::from_counterexample(
                    history,
                    choice,
                    &result.places,
                    refutation,
                );
                let both = (choice == ModelChoice::Counter && !is_plain).then(|| {
                    extend_counterexample_for_increment_results(history, result, refutation)
                });
                let refutation = both.as_ref().unwrap_or(refutation);
                proof.window = proof.claim.is_none().then(|| CounterexampleProof {
                    operations: refutation.window.clone(),
                    values: refutation
                        .values
                        .as_ref()
                        .map(|values| values.iter().map(ModelValue::to_string).collect()),
                    certain_ns: refutation.certain_ns,
                });
            }
            ModelVerdict::Unknown(undecided) => proof.reason = Some(undecided.reason.clone()),
        }
        proof
    }

    /// Returns the indices of the operations that the proof cites as evidence of a violation.
    /// Returns `None` unless exactly one of the fields `claim` and `window` is set.
    pub(in crate::linearizability) fn operations(&self) -> Option<Vec<usize>> {
        match (&self.claim, &self.window) {
            (Some(claim), None) => Some(claim.operations()),
            (None, Some(window)) => Some(window.operations.clone()),
            _ => None,
        }
    }
}

/// Extends a counter's counterexample to cover both meanings of an increment's result. The returned
/// number may be the counter's value before the increment or after it, and the proof must hold
/// either way.
pub(in crate::linearizability) fn extend_counterexample_for_increment_results(
    history: &History,
    result: &ModelResult,
    refutation: &Refutation,
) -> Refutation {
    let mut both = refutation.clone();
    if !AdditionResultClassifier::any_op_returned_counter_value(history, &result.places) {
        return both;
    }
    for after in [true, false] {
        let all = check_custom_model(
            history,
            &FetchAddCounterModel::new(history, after),
            &Options::default(),
        );
        let own = all.into_iter().find(|other| other.key == result.key);
        if let Some(ModelResult { answer: ModelVerdict::Invalid(refutation), .. }) = own {
            both.certain_ns = both.certain_ns.max(refutation.certain_ns);
            both.window.extend(refutation.window);
        }
    }
    both.window.sort_unstable();
    both.window.dedup();
    both
}

/// Verifies a proof that an object is not linearizable.
///
/// Returns `Ok(None)` if the proof is correct. Returns `Ok(Some(reason))` if it could not be
/// checked, because it has too many operations for brute force.
///
/// # Errors
/// If the proof is wrong.
pub(in crate::linearizability) fn verify_violation<M: Model>(
    history: &History,
    model: &M,
    choice: ModelChoice,
    proof: &ModelProof,
) -> Result<Option<String>, String> {
    let cited = proof.operations().ok_or(
        "the proof must contain either a `claim` or a `window` of operations, but not both",
    )?;
    let first = cited.first().and_then(|&index| history.operations.get(index));
    let key = first.ok_or("the proof refers to no operation of this history")?.key;
    let indices: Vec<u32> = if choice == ModelChoice::Kv {
        operations_on_same_objects(history, model, &cited)
    } else {
        let own = (0..).zip(&history.operations).filter(|(_, operation)| operation.key == key);
        own.map(|(index, _)| index).collect()
    };
    if let Some(claim) = &proof.claim {
        let is_plain = choice == ModelChoice::PlainCounter;
        let choice = if is_plain { ModelChoice::Counter } else { choice };
        return verify::verify_claim(history, choice, &indices, claim)
            .map(|()| None)
            .map_err(|error| error.to_string());
    }
    let window = proof.window.as_ref().ok_or(
        "the proof contains no evidence: it has neither a `claim` nor a `window` of operations",
    )?;
    let mut values: Option<Vec<ModelValue>> = window
        .values
        .as_ref()
        .map(|values| values.iter().map(|value| ModelValue::from_json(value)).collect());
    values.iter_mut().for_each(|values| values.sort());
    let refutation = Refutation {
        prefix: Vec::new(),
        stuck: *window
            .operations
            .last()
            .ok_or("the proof's counterexample (`window`) contains no operations")?,
        certain_ns: window.certain_ns,
        window: window.operations.clone(),
        values,
        confirmed: CounterexampleConfirmation::Not,
    };
    let has_numbers = choice == ModelChoice::Counter
        && AdditionResultClassifier::any_op_returned_counter_value(history, &indices);
    let refuted = if has_numbers {
        // Two returned numbers may conflict regardless of the order.
        if invariants::find_counter_violation(history, &indices).is_some() {
            return Ok(None);
        }
        [true, false].into_iter().try_for_each(|after| {
            let model = FetchAddCounterModel::new(history, after);
            verify::verify_refutation(
                history,
                &model,
                &indices,
                &refutation,
                WINDOW_CONFIGURATIONS_MAX,
            )
        })
    } else {
        verify::verify_refutation(history, model, &indices, &refutation, WINDOW_CONFIGURATIONS_MAX)
    };
    match refuted {
        Ok(()) => Ok(None),
        Err(error) if error == TOO_LARGE => Ok(Some(format!(
            "the proof for `{}` lists too many operations to verify by trying every order",
            proof.object
        ))),
        Err(error) => Err(error.to_string()),
    }
}
