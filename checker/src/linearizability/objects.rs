//! Checks every object of a history against the requested model: registers with their own
//! algorithms, and everything else with [`general`].

use std::borrow::Cow;

use super::general::{self, ModelResult, ModelVerdict};
use super::scheduler::check_with_growing_budgets;
use super::{KeyResult, LinearizabilityWitness, Options, SearchCutoff, check_key, index_history};
use crate::escape::printable;
use crate::history::operation::{KeyId, OpFunction, Operation, Outcome};
use crate::history::{AmbiguousOperation, History};
use crate::model::ModelChoice;
use crate::seconds::digits_to_distinguish;
use crate::verdict::Verdict;

/// Result of checking one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectResult {
    /// The result for a single-key register.
    Register(KeyResult),
    /// The result for any other kind of object.
    Other(ModelResult),
}

/// Checks every object of a history against a model, in the order of their first operations.
/// Concurrent checks together stay within the budget's memory.
pub fn check_objects(
    history: &History,
    choice: ModelChoice,
    options: &Options<'_>,
) -> Vec<ObjectResult> {
    let other = |results: Vec<ModelResult>| results.into_iter().map(ObjectResult::Other).collect();
    if let Some(results) = super::model_variants::check_with_model_variant(history, choice, options)
    {
        return other(results);
    }
    match choice {
        ModelChoice::Register => mark_cas_keys_unknown(history, check_registers(history, options)),
        ModelChoice::CasRegister => check_registers(history, options),
        ModelChoice::Kv
            if ["txn", "append"].iter().all(|f| history.functions.find(f).is_none()) =>
        {
            check_registers(history, options)
        }
        ModelChoice::Kv => general::check_kv(history, options),
        _ => other(general::check_model(history, choice, options)),
    }
}

/// Checks each key as a separate register. If the history has an operation with an unsupported
/// function and no key, every key's verdict is unknown, because that operation may have changed any
/// of them.
fn check_registers(history: &History, options: &Options<'_>) -> Vec<ObjectResult> {
    let is_unsupported = |operation: &&Operation| {
        operation.key.is_none()
            && matches!(operation.f, OpFunction::Other(_))
            && operation.outcome != Outcome::Fail
    };
    // Such an operation exists only if the history has custom function names.
    let unsupported = (!history.functions.is_empty())
        .then(|| history.operations.iter().find(is_unsupported))
        .flatten();
    let reason_for = |operation: &Operation| {
        let f = printable(history.function(operation), FUNCTION_CHARS_MAX);
        format!(
            "`{f}` on line {} is not an operation of a register and has no key, so it may have \
             changed any key",
            operation.invoke_line()
        )
    };
    let (facts, by_key) = index_history(history, options.threads);
    let keys: Vec<Option<KeyId>> = by_key.keys().collect();
    let check_one = |key: &Option<KeyId>, options: &Options<'_>| {
        check_key(&facts, *key, by_key.indices(*key), options)
    };
    let weight = |key: &Option<KeyId>| by_key.indices(*key).len() as u64;
    let results = check_with_growing_budgets(&keys, options, weight, check_one, |it, _| it.cutoff)
        .into_iter();
    let results = results.map(|result| match unsupported {
        Some(operation) if result.key.is_some() => mark_unknown(result, reason_for(operation)),
        _ => result,
    });
    results.map(ObjectResult::Register).collect()
}

/// Maximum characters of a function name quoted in an unknown verdict's reason.
const FUNCTION_CHARS_MAX: usize = 40;

fn mark_unknown(result: KeyResult, reason: String) -> KeyResult {
    KeyResult {
        verdict: Verdict::Unknown,
        reason: Some(reason),
        cutoff: None,
        certificate: None,
        certain_ns: None,
        ..result
    }
}

/// Sets the verdict of every key that has a compare-and-set to unknown. Used for the read/write
/// register model, which has no such operation.
fn mark_cas_keys_unknown(history: &History, results: Vec<ObjectResult>) -> Vec<ObjectResult> {
    let mut first_cas: Vec<Option<u64>> = vec![None; history.keys.len() + 1];
    for operation in history.operations.iter().filter(|operation| operation.f == OpFunction::Cas) {
        first_cas[operation.key.map_or(0, |key| key.index() + 1)]
            .get_or_insert(operation.invoke_line());
    }
    let results = results.into_iter().map(|result| match result {
        ObjectResult::Register(result) => ObjectResult::Register(match first_cas[
            result.key.map_or(0, |key| key.index() + 1)
        ] {
            None => result,
            Some(line) => mark_unknown(
                result,
                format!("`cas` on line {line} is not an operation of a register; use `--model cas-register`"),
            ),
        }),
        other => other,
    });
    results.collect()
}

/// Returns the invalid object whose violation became certain first.
pub fn first_object_violation(results: &[ObjectResult]) -> Option<&ObjectResult> {
    let invalid = results.iter().filter(|result| result.verdict() == Verdict::Invalid);
    invalid.min_by_key(|result| result.violation_time_ns())
}

impl ObjectResult {
    /// Returns the limit at which the search gave up, if it did.
    pub(crate) fn cutoff(&self) -> Option<SearchCutoff> {
        match self {
            ObjectResult::Register(result) => result.cutoff,
            ObjectResult::Other(result) => match &result.answer {
                ModelVerdict::Unknown(search) => search.end,
                _ => None,
            },
        }
    }

    /// Changes a valid verdict to unknown if this object is affected by `ambiguous`, an operation
    /// that the file describes in a way that has two meanings. An invalid verdict is kept: the
    /// check treated the operation as indeterminate.
    pub(crate) fn mark_unknown_if_affected_by(
        &mut self,
        history: &History,
        ambiguous: &AmbiguousOperation,
    ) {
        let key = history.operations.get(ambiguous.place).and_then(|operation| operation.key);
        if self.verdict() != Verdict::Valid {
            return;
        }
        match self {
            ObjectResult::Register(result) if key.is_none() || result.key == key => {
                result.verdict = Verdict::Unknown;
                result.reason = Some(ambiguous.reason.clone());
            }
            ObjectResult::Other(result) if result.places.contains(&(ambiguous.place as u32)) => {
                result.answer = ModelVerdict::Unknown(general::InconclusiveSearch {
                    reason: ambiguous.reason.clone(),
                    end: None,
                    prefix: Vec::new(),
                    proved_ns: 0,
                    window: None,
                    concurrency: 0,
                    unknown: 0,
                });
            }
            _ => {}
        }
    }

    /// Returns [`Valid`](Verdict::Valid), [`Unknown`](Verdict::Unknown) or
    /// [`Invalid`](Verdict::Invalid).
    pub fn verdict(&self) -> Verdict {
        match self {
            ObjectResult::Register(result) => result.verdict,
            ObjectResult::Other(result) => result.answer.verdict(),
        }
    }

    /// Returns the object's key, or `None` if its operations have no key. If multi-key operations
    /// combine several keys into one object, returns the first.
    pub fn key(&self) -> Option<KeyId> {
        match self {
            ObjectResult::Register(result) => result.key,
            ObjectResult::Other(result) => result.key,
        }
    }

    /// Returns the number of operations on the object, whatever their outcome.
    pub fn n_operations(&self) -> usize {
        match self {
            ObjectResult::Register(result) => result.operations,
            ObjectResult::Other(result) => result.places.len(),
        }
    }

    /// Returns the name of the algorithm that decided the object.
    pub fn algorithm(&self) -> &'static str {
        match self {
            ObjectResult::Register(result) => result.algorithm,
            ObjectResult::Other(result) => result.algorithm,
        }
    }

    /// Returns the time at which the violation became certain, if the object is invalid.
    pub fn violation_time_ns(&self) -> Option<u64> {
        match self {
            ObjectResult::Register(result) => result.certain_ns,
            ObjectResult::Other(ModelResult { answer: ModelVerdict::Invalid(refusal), .. }) => {
                Some(refusal.certain_ns)
            }
            ObjectResult::Other(_) => None,
        }
    }

    /// Returns the unescaped name: a key, `a, b` for joined keys, or `a/5` for a set element.
    /// `None` for keyless operations.
    pub fn name<'a>(&'a self, history: &'a History) -> Option<Cow<'a, str>> {
        let key = || self.key().and_then(|key| history.keys.get(key.index())).map(Cow::Borrowed);
        match self {
            ObjectResult::Other(result) if !result.name.is_empty() => {
                Some(Cow::Borrowed(&result.name))
            }
            _ => key(),
        }
    }

    /// Returns the reason for an unknown verdict: what stopped the search, where, and up to which
    /// point the object is known to be linearizable. The text is in lower case, without a full
    /// stop.
    pub fn reason(&self, history: &History) -> Option<String> {
        match self {
            ObjectResult::Register(result) => result.reason.clone(),
            ObjectResult::Other(ModelResult {
                answer: ModelVerdict::Unknown(undecided), ..
            }) => Some(explain_unknown_verdict(history, undecided)),
            ObjectResult::Other(_) => None,
        }
    }

    /// Returns the human-readable evidence for an invalid object.
    pub fn witness(
        &self,
        history: &History,
        choice: ModelChoice,
    ) -> Option<LinearizabilityWitness> {
        match self {
            ObjectResult::Register(result) => {
                LinearizabilityWitness::from_key_result(history, result)
            }
            ObjectResult::Other(result) => {
                LinearizabilityWitness::from_model_result(history, choice, result)
            }
        }
    }
}

fn explain_unknown_verdict(history: &History, undecided: &general::InconclusiveSearch) -> String {
    let (Some(_), Some((index, since_ns))) = (undecided.end, undecided.window) else {
        return printable(&undecided.reason, usize::MAX);
    };
    let operation = &history.operations[index];
    let line = operation.complete_line().unwrap_or(operation.invoke_line());
    let until_ns = operation.returned_ns().unwrap_or(undecided.proved_ns);
    let digits = digits_to_distinguish(&[since_ns, until_ns]);
    let until = history.format_time(until_ns, digits);
    format!(
        "{} between {} and {until} (line {line}), where up to {} operations were concurrent and \
         {} had an unknown outcome; the operations that returned before {until} have a valid order",
        undecided.reason,
        history.format_time(since_ns, digits),
        undecided.concurrency,
        undecided.unknown
    )
}
