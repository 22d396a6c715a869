//! Applies the rules of [`invariants`](crate::invariants) to each key of a history, and reports the
//! outcome as a [`ModelResult`], like the linearizability checks of the other models.

use super::{
    CounterexampleConfirmation, InconclusiveSearch, ModelResult, ModelVerdict, Refutation,
    check_model,
};
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::operation::{KeyId, Operation};
use crate::invariants::object::{self, ObjectHistory};
use crate::invariants::{InvariantRule, InvariantViolation};
use crate::linearizability::{Options, SearchCutoff};
use crate::model::ModelChoice;
use crate::parallel;

/// Algorithm name that reports show for invariant checks.
const ALGORITHM: &str = "invariant";

/// Checks every object of a history against the model's invariant, in key order. Returns no results
/// for a model that needs a linearizability search.
pub(crate) fn check(
    history: &History,
    choice: ModelChoice,
    options: &Options<'_>,
) -> Vec<ModelResult> {
    if choice == ModelChoice::PlainCounter {
        return check_model(history, ModelChoice::Counter, options);
    }
    let Some(rule) = InvariantRule::for_model(choice) else { return Vec::new() };
    check_rule(history, rule, choice, options)
}

/// Like [`check`], with a `rule` whose violations are also those of the model's own invariant.
pub(crate) fn check_rule(
    history: &History,
    rule: &InvariantRule,
    choice: ModelChoice,
    options: &Options<'_>,
) -> Vec<ModelResult> {
    let by_key = OperationsByKey::new(history);
    let keys: Vec<Option<KeyId>> = by_key.keys().collect();
    // An unsupported operation without a key may have changed any object.
    let is_keyless_unsupported = |operation: &&Operation| {
        operation.key.is_none() && rule.is_unsupported_operation(history, operation)
    };
    let keyless = history.operations.iter().find(is_keyless_unsupported).filter(|_| keys.len() > 1);
    let weight = |key: &Option<KeyId>| by_key.indices(*key).len() as u64;
    parallel::map(&keys, options.threads, weight, |&key| {
        let indices = by_key.indices(key);
        let answer = if options.stop.is_some_and(|stop| stop()) {
            unknown_verdict(SearchCutoff::Stopped.to_string(), Some(SearchCutoff::Stopped))
        } else if let Some(operation) = keyless {
            unknown_verdict(
                format!(
                    "{}, and it has no key, so it may have changed any object",
                    object::unsupported_reason(history, operation)
                ),
                None,
            )
        } else {
            match rule.check_object_history(&ObjectHistory { history, indices }, choice) {
                Ok(None) => ModelVerdict::Valid(Vec::new()),
                Ok(Some(violation)) => {
                    ModelVerdict::Invalid(Box::new(build_counterexample(history, &violation)))
                }
                Err(reason) => unknown_verdict(reason, None),
            }
        };
        ModelResult {
            key,
            name: key.and_then(|key| history.keys.get(key.index())).unwrap_or_default().to_owned(),
            places: indices.to_vec(),
            algorithm: ALGORITHM,
            answer,
        }
    })
}

/// Describes how an object violates its invariant, after [`check`] has found it invalid. This
/// repeats the object's check. Storing all descriptions would be wasteful, since millions of
/// objects may be invalid and only one is reported.
pub(crate) fn describe_violation(
    history: &History,
    choice: ModelChoice,
    result: &ModelResult,
) -> Option<InvariantViolation> {
    let object = ObjectHistory { history, indices: &result.places };
    InvariantRule::for_model(choice)?.check_object_history(&object, choice).ok()?
}

fn build_counterexample(history: &History, violation: &InvariantViolation) -> Refutation {
    Refutation {
        prefix: Vec::new(),
        stuck: violation.failing_operation.0,
        certain_ns: violation.certain_at_ns(history),
        window: violation.witnesses.iter().map(|witness| witness.index).collect(),
        values: None,
        confirmed: CounterexampleConfirmation::Not,
    }
}

fn unknown_verdict(reason: String, cutoff: Option<SearchCutoff>) -> ModelVerdict {
    ModelVerdict::Unknown(InconclusiveSearch {
        reason,
        end: cutoff,
        prefix: Vec::new(),
        proved_ns: 0,
        window: None,
        concurrency: 0,
        unknown: 0,
    })
}
