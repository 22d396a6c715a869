//! Defines the proof of an object's verdict under any model: a linearization, a claim, or a window
//! small enough to check by brute force.

use serde::{Deserialize, Serialize};

use super::verify::{self, TOO_LARGE, WINDOW_CONFIGURATIONS_MAX};
use super::{
    ModelResult, ModelVerdict, Options, Refutation, ViolationClaim, WindowConfirmation,
    check_custom_model,
};
use crate::history::History;
use crate::invariants;
use crate::linearizability::replay::related_operations;
use crate::model::{EchoFilter, Model, ModelChoice, ModelValue, ReturningCounter};
use crate::verdict::Verdict;

/// An object's verdict and its evidence. The verdict determines which optional field is set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ModelProof {
    /// The object's keys or set element, or empty for keyless operations.
    pub object: String,
    /// The claimed verdict: valid, invalid or unknown.
    pub verdict: Verdict,
    /// For a valid object, a linearization of the operations that took effect, as indices into
    /// [`History::operations`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<Vec<usize>>,
    /// For an invalid object, the claim that explains the violation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<ViolationClaim>,
    /// For an invalid object without a claim, operations that have no linearization.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<WindowProof>,
    /// For an unknown object, the reason why it is undecided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A set of operations without a linearization: the serialised core of a [`Refutation`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WindowProof {
    /// Indices into [`History::operations`].
    pub operations: Vec<usize>,
    /// The values onto which the operations are projected, as JSON text, or `None` for all values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<Vec<String>>,
    /// End time of the window. Operations that return later are optional.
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
                proof.claim = ViolationClaim::find(history, choice, &result.places, refutation);
                let both = (choice == ModelChoice::Counter && !is_plain)
                    .then(|| refute_both_conventions(history, result, refutation));
                let refutation = both.as_ref().unwrap_or(refutation);
                proof.window = proof.claim.is_none().then(|| WindowProof {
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

    /// Returns the operations that the claim or window cites, or `None` unless exactly one is
    /// present.
    pub(in crate::linearizability) fn operations(&self) -> Option<Vec<usize>> {
        match (&self.claim, &self.window) {
            (Some(claim), None) => Some(claim.operations()),
            (None, Some(window)) => Some(window.operations.clone()),
            _ => None,
        }
    }
}

/// For a counter whose adds return numbers, extends the window to refute both conventions:
/// returning the new value and returning the old one.
fn refute_both_conventions(
    history: &History,
    result: &ModelResult,
    refutation: &Refutation,
) -> Refutation {
    let mut both = refutation.clone();
    if !EchoFilter::any_returns_value(history, &result.places) {
        return both;
    }
    for after in [true, false] {
        let all = check_custom_model(
            history,
            &ReturningCounter::new(history, after),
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

/// Verifies the claim or window of an invalid object. Returns `Ok(Some(reason))` if the window is
/// too large for brute force.
///
/// # Errors
/// If the evidence does not hold.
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
        related_operations(history, model, &cited)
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
        confirmed: WindowConfirmation::Not,
    };
    let has_numbers =
        choice == ModelChoice::Counter && EchoFilter::any_returns_value(history, &indices);
    let refuted = if has_numbers {
        // Two returned numbers may conflict regardless of the order.
        if invariants::find_counter_violation(history, &indices).is_some() {
            return Ok(None);
        }
        [true, false].into_iter().try_for_each(|after| {
            let model = ReturningCounter::new(history, after);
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
