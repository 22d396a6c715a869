//! Defines the proof of an object's verdict under any model: a linearization, a claim, or a window
//! small enough to check by brute force.

use serde::{Deserialize, Serialize};

use super::verify::{self, TOO_LARGE, WINDOW_MAX};
use super::{Answer, Claim, Confirmed, ModelResult, Options, Refusal, check_model_of};
use crate::history::History;
use crate::invariants;
use crate::linearizability::replay::related;
use crate::model::{Echoes, Model, ModelChoice, ReturningCounter, Value};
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
    pub claim: Option<Claim>,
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
    pub fn of(history: &History, choice: ModelChoice, result: &ModelResult) -> ModelProof {
        let mut proof = ModelProof {
            object: result.name.clone(),
            verdict: result.answer.verdict(),
            order: None,
            claim: None,
            window: None,
            reason: None,
        };
        match &result.answer {
            Answer::Valid(order) => proof.order = Some(order.clone()),
            Answer::Invalid(refusal) => {
                // A plain counter ignores the numbers that adds return, and so does its proof.
                let is_plain = choice == ModelChoice::PlainCounter;
                let choice = if is_plain { ModelChoice::Counter } else { choice };
                proof.claim = Claim::of(history, choice, &result.places, refusal);
                let both = (choice == ModelChoice::Counter && !is_plain)
                    .then(|| of_both_readings(history, result, refusal));
                let refusal = both.as_ref().unwrap_or(refusal);
                proof.window = proof.claim.is_none().then(|| WindowProof {
                    operations: refusal.window.clone(),
                    values: refusal
                        .values
                        .as_ref()
                        .map(|values| values.iter().map(Value::to_string).collect()),
                    certain_ns: refusal.certain_ns,
                });
            }
            Answer::Unknown(undecided) => proof.reason = Some(undecided.reason.clone()),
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
fn of_both_readings(history: &History, result: &ModelResult, refusal: &Refusal) -> Refusal {
    let mut both = refusal.clone();
    if !Echoes::has_number(history, &result.places) {
        return both;
    }
    for after in [true, false] {
        let all =
            check_model_of(history, &ReturningCounter::of(history, after), &Options::default());
        let own = all.into_iter().find(|other| other.key == result.key);
        if let Some(ModelResult { answer: Answer::Invalid(refusal), .. }) = own {
            both.certain_ns = both.certain_ns.max(refusal.certain_ns);
            both.window.extend(refusal.window);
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
pub(in crate::linearizability) fn claims_and_windows<M: Model>(
    history: &History,
    model: &M,
    choice: ModelChoice,
    proof: &ModelProof,
) -> Result<Option<String>, String> {
    let named = proof.operations().ok_or(
        "the proof must contain either a `claim` or a `window` of operations, but not both",
    )?;
    let first = named.first().and_then(|&place| history.operations.get(place));
    let key = first.ok_or("the proof refers to no operation of this history")?.key;
    let places: Vec<u32> = if choice == ModelChoice::Kv {
        related(history, model, &named)
    } else {
        let own = (0..).zip(&history.operations).filter(|(_, operation)| operation.key == key);
        own.map(|(place, _)| place).collect()
    };
    if let Some(claim) = &proof.claim {
        let is_plain = choice == ModelChoice::PlainCounter;
        let choice = if is_plain { ModelChoice::Counter } else { choice };
        return verify::claim(history, choice, &places, claim)
            .map(|()| None)
            .map_err(|error| error.to_string());
    }
    let window = proof.window.as_ref().ok_or(
        "the proof contains no evidence: it has neither a `claim` nor a `window` of operations",
    )?;
    let mut values: Option<Vec<Value>> = window
        .values
        .as_ref()
        .map(|values| values.iter().map(|value| Value::of_json(value)).collect());
    values.iter_mut().for_each(|values| values.sort());
    let refusal = Refusal {
        prefix: Vec::new(),
        stuck: *window
            .operations
            .last()
            .ok_or("the proof's counterexample (`window`) contains no operations")?,
        certain_ns: window.certain_ns,
        window: window.operations.clone(),
        values,
        confirmed: Confirmed::Not,
    };
    let has_numbers = choice == ModelChoice::Counter && Echoes::has_number(history, &places);
    let refuted = if has_numbers {
        // Two returned numbers may conflict regardless of the order.
        if invariants::contradiction(history, &places).is_some() {
            return Ok(None);
        }
        [true, false].into_iter().try_for_each(|after| {
            let model = ReturningCounter::of(history, after);
            verify::invalid(history, &model, &places, &refusal, WINDOW_MAX)
        })
    } else {
        verify::invalid(history, model, &places, &refusal, WINDOW_MAX)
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
