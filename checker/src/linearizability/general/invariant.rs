//! Applies the rules of [`invariants`](crate::invariants) to each key of a history, and reports the
//! outcome as a [`ModelResult`], like the linearizability checks of the other models.

use super::{Answer, Confirmed, ModelResult, Refusal, Undecided, check_model};
use crate::history::History;
use crate::history::by_key::ByKey;
use crate::history::operation::{KeyId, Operation};
use crate::invariants::object::{self, Object};
use crate::invariants::{Breach, Rule};
use crate::linearizability::{Ended, Options};
use crate::model::ModelChoice;
use crate::parallel;

/// Algorithm name that reports show for invariant checks.
const ALGORITHM: &str = "invariant";

/// Checks every object of a history against the model's invariant, in key order. Returns no results
/// for a model that needs a linearizability search.
pub fn check(history: &History, choice: ModelChoice, options: &Options<'_>) -> Vec<ModelResult> {
    if choice == ModelChoice::PlainCounter {
        return check_model(history, ModelChoice::Counter, options);
    }
    let Some(rule) = Rule::of(choice) else { return Vec::new() };
    let by_key = ByKey::of(history);
    let keys: Vec<Option<KeyId>> = by_key.keys().collect();
    // An unsupported operation without a key may have changed any object.
    let is_stranger =
        |operation: &&Operation| operation.key.is_none() && rule.is_foreign(history, operation);
    let stranger = history.operations.iter().find(is_stranger).filter(|_| keys.len() > 1);
    let weight = |key: &Option<KeyId>| by_key.places(*key).len() as u64;
    parallel::map(&keys, options.threads, weight, |&key| {
        let places = by_key.places(key);
        let answer = if options.stop.is_some_and(|stop| stop()) {
            unknown(Ended::Stopped.to_string(), Some(Ended::Stopped))
        } else if let Some(operation) = stranger {
            unknown(
                format!(
                    "{}, and it has no key, so it may have changed any object",
                    object::foreign(history, operation)
                ),
                None,
            )
        } else {
            match rule.ruling(&Object { history, places }, choice) {
                Ok(None) => Answer::Valid(Vec::new()),
                Ok(Some(breach)) => Answer::Invalid(Box::new(refusal(history, &breach))),
                Err(reason) => unknown(reason, None),
            }
        };
        ModelResult {
            key,
            name: key.and_then(|key| history.keys.get(key.index())).unwrap_or_default().to_owned(),
            places: places.to_vec(),
            algorithm: ALGORITHM,
            answer,
        }
    })
}

/// Describes the violation of an object that [`check`] found invalid. Runs the check again instead
/// of storing descriptions, because only one of possibly millions of invalid objects is reported.
pub(crate) fn breach(
    history: &History,
    choice: ModelChoice,
    result: &ModelResult,
) -> Option<Breach> {
    let object = Object { history, places: &result.places };
    Rule::of(choice)?.ruling(&object, choice).ok()?
}

fn refusal(history: &History, breach: &Breach) -> Refusal {
    Refusal {
        prefix: Vec::new(),
        stuck: breach.heart.0,
        certain_ns: breach.certain_ns(history),
        window: breach.exhibits.iter().map(|exhibit| exhibit.place).collect(),
        values: None,
        confirmed: Confirmed::Not,
    }
}

fn unknown(reason: String, end: Option<Ended>) -> Answer {
    Answer::Unknown(Undecided {
        reason,
        end,
        prefix: Vec::new(),
        proved_ns: 0,
        window: None,
        concurrency: 0,
        unknown: 0,
    })
}
