//! Builds the witness for any model from the operations of its claim or, if no claim applies, of
//! its window.

use std::collections::BTreeSet;

use super::{LinearizabilityWitness, WitnessRow, claims, fill_labels};
use crate::history::History;
use crate::history::operation::{Operation, Outcome};
use crate::invariants;
use crate::linearizability::Options;
use crate::linearizability::general::{
    EXTERNAL_ALGORITHM, ModelResult, ModelVerdict, Refutation, ViolationClaim, check_custom_model,
};
use crate::model::{
    CounterModel, CounterOp, EchoFilter, Model, ModelCall, ModelChoice, ModelValue,
    ReturningCounter,
};
use crate::sorting::LightSort as _;

impl LinearizabilityWitness {
    /// Builds the witness of an object checked against `choice`, or returns `None` unless it is
    /// invalid.
    pub fn from_model_result(
        history: &History,
        choice: ModelChoice,
        result: &ModelResult,
    ) -> Option<LinearizabilityWitness> {
        let ModelVerdict::Invalid(refutation) = &result.answer else { return None };
        // An external model's witness can be built only during the check.
        if result.algorithm == EXTERNAL_ALGORITHM {
            return None;
        }
        if choice.is_invariant() {
            return LinearizabilityWitness::from_invariant_result(history, choice, result);
        }
        if choice == ModelChoice::Counter
            && let Some(violation) = invariants::find_counter_violation(history, &result.places)
        {
            return Some(LinearizabilityWitness::from_violation(
                history, choice, result, violation,
            ));
        }
        let is_plain = choice == ModelChoice::PlainCounter;
        let choice = if is_plain { ModelChoice::Counter } else { choice };
        let claim = ViolationClaim::find(history, choice, &result.places, refutation);
        let explainer =
            claims::ClaimExplainer::new(history, &result.places, refutation, claim.as_ref());
        let mut operations = match &claim {
            Some(ViolationClaim::OutOfBounds { read }) => {
                counter_read_operations(history, &result.places, *read)
            }
            Some(claim) => {
                let kept = kept_values(claim);
                let indices = explainer.evidence(claim).into_iter();
                indices.map(|index| witness_operation(history, index, kept.as_deref())).collect()
            }
            None if choice == ModelChoice::Counter && !is_plain => {
                let indices = windows_for_both_conventions(history, result, refutation).into_iter();
                indices.map(|index| witness_operation(history, index, None)).collect()
            }
            None => window_operations(history, choice, refutation),
        };
        assign_fresh_processes(&mut operations);
        operations.light_sort_by_key(|operation: &WitnessRow| {
            (operation.invoked_ns, operation.invoke_line)
        });
        fill_labels(history, &mut operations, explainer.digits);
        let key = result.key.and_then(|key| history.keys.get(key.index()));
        Some(LinearizabilityWitness {
            key: key.map(str::to_owned),
            subject: Some(object_subject(choice, key, &result.name)),
            violation: is_transactional(history, choice).then_some("is not strictly serializable"),
            heart: Some(explainer.failing_operation()),
            operations,
            sentence: explainer.sentence(),
            because: explainer.supporting_facts(),
            digits: explainer.digits,
            clock_error_ns: history.clock_error_ns(),
            spellings: Vec::new(),
            seeks: Vec::new(),
            numbered: if is_plain { Vec::new() } else { numbered_functions(history, choice) },
            descriptions: Default::default(),
        })
    }
}

/// Returns the functions whose results the model treated as counter values.
pub(super) fn numbered_functions(history: &History, choice: ModelChoice) -> Vec<&'static str> {
    match choice {
        ModelChoice::Counter | ModelChoice::TolerantCounter => {
            EchoFilter::from_operations(history, history.operations.iter())
                .value_returning_functions()
        }
        _ => Vec::new(),
    }
}

/// Returns the operations that refute a counter whose adds return numbers, under both conventions:
/// returning the new value and returning the old one.
fn windows_for_both_conventions(
    history: &History,
    result: &ModelResult,
    refutation: &Refutation,
) -> BTreeSet<usize> {
    let mut indices: BTreeSet<usize> = refutation.window.iter().copied().collect();
    if EchoFilter::any_returns_value(history, &result.places) {
        for after in [true, false] {
            let all = check_custom_model(
                history,
                &ReturningCounter::new(history, after),
                &Options::default(),
            );
            let own = all.into_iter().find(|other| other.key == result.key);
            if let Some(ModelResult { answer: ModelVerdict::Invalid(refutation), .. }) = own {
                indices.extend(refutation.window);
            }
        }
    }
    indices
}

/// Gives each merged operation an unused process number, since it belongs to no single process.
pub(super) fn assign_fresh_processes(operations: &mut [WitnessRow]) {
    let free = operations.iter().map(|operation| operation.process).max().unwrap_or_default();
    let folded = operations.iter_mut().filter(|operation| operation.folded > 0);
    for (process, folded) in (free.saturating_add(1)..).zip(folded) {
        folded.process = process;
    }
}

/// Returns whether the history has multi-key transactions, for which the property checked is strict
/// serializability.
pub(crate) fn is_transactional(history: &History, choice: ModelChoice) -> bool {
    choice == ModelChoice::Kv && history.functions.find("txn").is_some()
}

/// Returns the noun and name for an object, as in "queue `q`" or "group of keys `a, b`". The caller
/// must escape the name.
pub(super) fn object_subject(
    choice: ModelChoice,
    key: Option<&str>,
    names: &str,
) -> (&'static str, Option<String>) {
    match choice {
        ModelChoice::Kv if names.contains(", ") => ("group of keys", Some(names.to_owned())),
        ModelChoice::Kv if !names.is_empty() => ("key", Some(names.to_owned())),
        _ => (choice.noun(), key.map(str::to_owned)),
    }
}

/// Returns the values that a set claim is about. The witness shows only these in each read.
fn kept_values(claim: &ViolationClaim) -> Option<Vec<ModelValue>> {
    let values: Vec<&String> = match claim {
        ViolationClaim::NeverAdded { value, .. }
        | ViolationClaim::Missing { value, .. }
        | ViolationClaim::ListedTwice { value, .. } => vec![value],
        ViolationClaim::Overtaken { lacks, saw, .. } => vec![lacks, saw],
        ViolationClaim::Forked { only_one, only_other, .. } => vec![only_one, only_other],
        _ => return None,
    };
    Some(values.into_iter().map(|value| ModelValue::from_json(value)).collect())
}

fn window_operations(
    history: &History,
    choice: ModelChoice,
    refutation: &Refutation,
) -> Vec<WitnessRow> {
    let kept = refutation.values.as_deref().filter(|_| choice == ModelChoice::Set);
    refutation.window.iter().map(|&index| witness_operation(history, index, kept)).collect()
}

/// Builds the witness operation at `index` with its argument and result. A set read shows only the
/// `kept` elements.
pub(super) fn witness_operation(
    history: &History,
    index: usize,
    kept: Option<&[ModelValue]>,
) -> WitnessRow {
    let operation = &history.operations[index];
    let observed = operation.observed().map(|seen| ModelValue::from_id(history, seen));
    let seen = observed.map_or_else(
        || "null".to_owned(),
        |seen| project_read_result(operation, history, seen, kept),
    );
    let seen = history.display_json(&seen).into_owned();
    let failed = operation.outcome == Outcome::Fail;
    WitnessRow {
        key: history.key(operation).map(str::to_owned),
        f: history.function(operation).to_owned(),
        asked: Some(history.value(operation.argument).into_owned()),
        seen: (failed && operation.observed().is_some()).then(|| seen.clone()),
        value: seen,
        ..WitnessRow::from_operation(history, operation)
    }
}

fn project_read_result(
    operation: &Operation,
    history: &History,
    seen: ModelValue,
    kept: Option<&[ModelValue]>,
) -> String {
    match (kept, seen.members()) {
        (Some(kept), Some(items)) if history.function(operation) == "read" => {
            let items: Vec<String> = items
                .iter()
                .filter(|item| kept.contains(item))
                .map(ModelValue::to_string)
                .collect();
            format!("[{}]", items.join(","))
        }
        _ => seen.to_string(),
    }
}

/// Returns a counter read and up to two merged adds that a person can sum: those that certainly
/// preceded the read, and the uncertain ones in the direction of its error.
fn counter_read_operations(history: &History, indices: &[u32], read: usize) -> Vec<WitnessRow> {
    let latest_effect_ns = |operation: &Operation| {
        operation.returned_ns().map(|ns| ns.saturating_add(history.clock_error_ns()))
    };
    let read_op = &history.operations[read];
    let (mut certain, mut possible) =
        (MergedAdds::default(), [MergedAdds::default(), MergedAdds::default()]);
    for &index in indices {
        let operation = &history.operations[index as usize];
        let op = CounterModel.read(&ModelCall::from_operation(history, operation)).ok().flatten();
        let begun = operation.outcome != Outcome::Fail
            && Some(operation.invoked_ns) <= latest_effect_ns(read_op);
        let Some(CounterOp::Add(amount)) = op.filter(|_| begun) else {
            continue;
        };
        let before = operation.outcome == Outcome::Ok
            && latest_effect_ns(operation) < Some(read_op.invoked_ns);
        let folded = if before { &mut certain } else { &mut possible[usize::from(amount > 0)] };
        folded.push(index as usize, operation, amount);
    }
    let seen = read_op
        .observed()
        .and_then(|seen| ModelValue::from_id(history, seen).integer())
        .unwrap_or_default();
    let [fewer, more] = possible;
    // For a read that is too low only negative uncertain adds matter; for one too high, only
    // positive ones.
    let possible = if i128::from(seen) < certain.sum + fewer.sum { fewer } else { more };
    let mut operations = vec![witness_operation(history, read, None)];
    operations.extend(certain.to_operation(history, true));
    operations.extend(possible.to_operation(history, false));
    operations
}

/// Merges the counter adds at `index` and `more` into one witness operation.
pub(super) fn merge_adds(history: &History, index: usize, more: &[usize]) -> WitnessRow {
    let (mut sum, mut certain) = (MergedAdds::default(), true);
    for &index in more.iter().chain([&index]) {
        let operation = &history.operations[index];
        let op = CounterModel.read(&ModelCall::from_operation(history, operation)).ok().flatten();
        if let Some(CounterOp::Add(amount)) = op {
            sum.push(index, operation, amount);
            certain &= operation.outcome == Outcome::Ok;
        }
    }
    sum.to_operation(history, certain).unwrap_or_else(|| witness_operation(history, index, None))
}

/// Accumulates counter adds that the witness shows as one operation.
#[derive(Default)]
struct MergedAdds {
    indices: Vec<usize>,
    sum: i128,
    invoked_ns: Option<u64>,
    returned_ns: Option<u64>,
}

impl MergedAdds {
    fn push(&mut self, index: usize, operation: &Operation, amount: i64) {
        self.indices.push(index);
        self.sum += i128::from(amount);
        self.invoked_ns =
            Some(self.invoked_ns.map_or(operation.invoked_ns, |ns| ns.min(operation.invoked_ns)));
        self.returned_ns = self.returned_ns.max(operation.returned_ns());
    }

    /// Returns the sum as one operation. A single add is returned unchanged, and no add gives
    /// `None`.
    fn to_operation(&self, history: &History, certain: bool) -> Option<WitnessRow> {
        let first = witness_operation(history, *self.indices.first()?, None);
        if self.indices.len() == 1 {
            return Some(first);
        }
        let lines = self.indices.iter().map(|&index| &history.operations[index]);
        let complete_line = lines.filter_map(Operation::complete_line).max();
        Some(WitnessRow {
            f: "add".to_owned(),
            asked: Some(self.sum.to_string()),
            value: self.sum.to_string(),
            folded: self.indices.len(),
            node: None,
            invoked_ns: self.invoked_ns.unwrap_or_default(),
            returned_ns: self.returned_ns.filter(|_| certain),
            outcome: if certain { Outcome::Ok } else { Outcome::Unknown },
            complete_line: complete_line.filter(|_| certain),
            ..first
        })
    }
}
