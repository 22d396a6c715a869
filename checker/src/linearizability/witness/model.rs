//! Builds the witness for any model from the operations of its claim or, if no claim applies, of
//! its window.

use std::collections::BTreeSet;

use super::{
    LinearizabilityWitness, WitnessContext, WitnessRow, claims, format_processes_and_times,
};
use crate::history::History;
use crate::history::operation::{Operation, Outcome};
use crate::invariants;
use crate::invariants::is_invariant;
use crate::linearizability::general::extend_counterexample_for_increment_results;
use crate::linearizability::general::{
    EXTERNAL_ALGORITHM, ModelResult, ModelVerdict, Refutation, ViolationClaim, invariant,
};
use crate::model::{
    AdditionResultClassifier, CounterModel, CounterOp, Model, ModelCall, ModelChoice, ModelValue,
};
use crate::sorting::LightSort as _;

impl LinearizabilityWitness {
    /// Builds the witness for one object's check `result` under the model `choice`. Returns `None`
    /// if the check found no violation, or if it used an external model.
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
        let key = result.key.and_then(|key| history.keys.get(key.index()));
        let describe =
            |it| LinearizabilityWitness::from_violation(history, choice, (key, &result.name), it);
        if is_invariant(choice) {
            return invariant::describe_violation(history, choice, result).map(describe);
        }
        if choice == ModelChoice::Counter
            && let Some(violation) = invariants::find_counter_violation(history, &result.places)
        {
            return Some(describe(violation));
        }
        let is_plain = choice == ModelChoice::PlainCounter;
        let choice = if is_plain { ModelChoice::Counter } else { choice };
        let claim =
            ViolationClaim::from_counterexample(history, choice, &result.places, refutation);
        let explainer =
            claims::ViolationExplainer::new(history, &result.places, refutation, claim.as_ref());
        let mut operations = match &claim {
            Some(ViolationClaim::OutOfBounds { read }) => {
                rows_for_counter_violation(history, &result.places, *read)
            }
            Some(claim) => {
                let shown_elements = set_elements_in_violation(claim);
                let indices = explainer.supporting_operations(claim).into_iter();
                indices
                    .map(|index| build_witness_row(history, index, shown_elements.as_deref()))
                    .collect()
            }
            None if choice == ModelChoice::Counter && !is_plain => {
                let indices = counterexample_indices(history, result, refutation).into_iter();
                indices.map(|index| build_witness_row(history, index, None)).collect()
            }
            None => counterexample_rows(history, choice, refutation),
        };
        assign_processes_to_merged_rows(&mut operations);
        operations.light_sort_by_key(|operation: &WitnessRow| {
            (operation.invoked_ns, operation.invoke_line)
        });
        format_processes_and_times(history, &mut operations, explainer.digits);
        Some(LinearizabilityWitness {
            key: key.map(str::to_owned),
            object_label: Some(object_kind_and_name(choice, key, &result.name)),
            violation: has_multi_key_transactions(history, choice)
                .then_some("is not strictly serializable"),
            heart: Some(explainer.failing_operation()),
            context: WitnessContext::new(history, choice, &operations),
            operations,
            sentence: explainer.explain(),
            because: explainer.supporting_facts(),
            time_decimals: explainer.digits,
            clock_error_ns: history.clock_error_ns(),
            edn_notations: Vec::new(),
            value_returning_functions: if is_plain {
                Vec::new()
            } else {
                functions_returning_counter_value(history, choice)
            },
            descriptions: Default::default(),
        })
    }
}

/// Returns the names of the functions, such as `add`, whose result in this history is the counter's
/// value. The list is empty if `model` is not a counter.
pub(super) fn functions_returning_counter_value(
    history: &History,
    model: ModelChoice,
) -> Vec<&'static str> {
    match model {
        ModelChoice::Counter | ModelChoice::TolerantCounter => {
            AdditionResultClassifier::from_operations(history, history.operations.iter())
                .functions_returning_counter_value()
        }
        _ => Vec::new(),
    }
}

/// Returns the indices of the counterexample's operations.
///
/// If a counter's `add` returns a number, that may be the value before or after the addition. The
/// counterexamples for both interpretations are then included.
fn counterexample_indices(
    history: &History,
    result: &ModelResult,
    refutation: &Refutation,
) -> BTreeSet<usize> {
    extend_counterexample_for_increment_results(history, result, refutation)
        .window
        .into_iter()
        .collect()
}

/// Gives an unused process number to each row that merges several operations, such as a sum of
/// counter adds. Such a row belongs to no single process.
pub(super) fn assign_processes_to_merged_rows(rows: &mut [WitnessRow]) {
    let free = rows.iter().map(|operation| operation.process).max().unwrap_or_default();
    let folded = rows.iter_mut().filter(|operation| operation.folded > 0);
    for (process, folded) in (free.saturating_add(1)..).zip(folded) {
        folded.process = process;
    }
}

/// Returns whether the history has multi-key transactions, for which the property checked is strict
/// serializability.
pub(crate) fn has_multi_key_transactions(history: &History, choice: ModelChoice) -> bool {
    choice == ModelChoice::Kv && history.functions.find("txn").is_some()
}

/// Returns the noun and name by which reports refer to the checked object, as in "queue `q`" or
/// "group of keys `a, b`". The caller must escape the name.
pub(super) fn object_kind_and_name(
    model: ModelChoice,
    key: Option<&str>,
    group_keys: &str,
) -> (&'static str, Option<String>) {
    match model {
        ModelChoice::Kv if group_keys.contains(", ") => {
            ("group of keys", Some(group_keys.to_owned()))
        }
        ModelChoice::Kv if !group_keys.is_empty() => ("key", Some(group_keys.to_owned())),
        _ => (model.object_noun(), key.map(str::to_owned)),
    }
}

/// Returns the elements involved in a set violation, or `None` for other violations. The witness
/// omits all other elements from its reads.
fn set_elements_in_violation(violation: &ViolationClaim) -> Option<Vec<ModelValue>> {
    let values: Vec<&String> = match violation {
        ViolationClaim::NeverAdded { value, .. }
        | ViolationClaim::Missing { value, .. }
        | ViolationClaim::ListedTwice { value, .. } => vec![value],
        ViolationClaim::Overtaken { lacks, saw, .. } => vec![lacks, saw],
        ViolationClaim::Forked { only_one, only_other, .. } => vec![only_one, only_other],
        _ => return None,
    };
    Some(values.into_iter().map(|value| ModelValue::from_json(value)).collect())
}

fn counterexample_rows(
    history: &History,
    choice: ModelChoice,
    refutation: &Refutation,
) -> Vec<WitnessRow> {
    let shown_elements = refutation.values.as_deref().filter(|_| choice == ModelChoice::Set);
    refutation
        .window
        .iter()
        .map(|&index| build_witness_row(history, index, shown_elements))
        .collect()
}

/// Builds the witness row for the operation at `index`. If `shown_elements` is given, a set read
/// lists only those elements.
pub(super) fn build_witness_row(
    history: &History,
    index: usize,
    shown_elements: Option<&[ModelValue]>,
) -> WitnessRow {
    let operation = &history.operations[index];
    let observed = operation.observed().map(|seen| ModelValue::from_id(history, seen));
    let seen = observed.map_or_else(
        || "null".to_owned(),
        |seen| format_filtered_result(operation, history, seen, shown_elements),
    );
    let seen = history.display_json(&seen).into_owned();
    // Elsewhere, null is no value at all, and does not stand for the initial one.
    let asked = match history.function(operation) {
        "write" | "put" | "cas" | "txn" => history.display_value(operation.argument),
        _ => history.value(operation.argument),
    };
    let failed = operation.outcome == Outcome::Fail;
    WitnessRow {
        key: history.key(operation).map(str::to_owned),
        f: history.function(operation).to_owned(),
        asked: Some(asked.into_owned()),
        seen: (failed && operation.observed().is_some()).then(|| seen.clone()),
        value: seen,
        ..WitnessRow::from_operation(history, operation)
    }
}

fn format_filtered_result(
    operation: &Operation,
    history: &History,
    result: ModelValue,
    shown_elements: Option<&[ModelValue]>,
) -> String {
    match (shown_elements, result.members()) {
        (Some(shown_elements), Some(items)) if history.function(operation) == "read" => {
            let items: Vec<String> = items
                .iter()
                .filter(|item| shown_elements.contains(item))
                .map(ModelValue::to_string)
                .collect();
            format!("[{}]", items.join(","))
        }
        _ => result.to_string(),
    }
}

/// Returns up to three witness rows for a counter read that is out of range:
///
/// - the read;
/// - the sum of the adds that succeeded before the read began;
/// - the sum of the concurrent or indeterminate adds. This has only the negative ones if the read
///   is too low, and only the positive ones if it is too high.
fn rows_for_counter_violation(history: &History, indices: &[u32], read: usize) -> Vec<WitnessRow> {
    let latest_effect_ns = |operation: &Operation| {
        operation.returned_ns().map(|ns| ns.saturating_add(history.clock_error_ns()))
    };
    let read_op = &history.operations[read];
    let (mut certain, mut possible) =
        (CounterAddSum::default(), [CounterAddSum::default(), CounterAddSum::default()]);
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
    let mut operations = vec![build_witness_row(history, read, None)];
    operations.extend(certain.to_witness_row(history, true));
    operations.extend(possible.to_witness_row(history, false));
    operations
}

/// Returns one witness row for the sum of the counter adds at `index` and `other_indices`.
pub(super) fn merge_adds_into_row(
    history: &History,
    index: usize,
    other_indices: &[usize],
) -> WitnessRow {
    let (mut sum, mut certain) = (CounterAddSum::default(), true);
    for &index in other_indices.iter().chain([&index]) {
        let operation = &history.operations[index];
        let op = CounterModel.read(&ModelCall::from_operation(history, operation)).ok().flatten();
        if let Some(CounterOp::Add(amount)) = op {
            sum.push(index, operation, amount);
            certain &= operation.outcome == Outcome::Ok;
        }
    }
    sum.to_witness_row(history, certain).unwrap_or_else(|| build_witness_row(history, index, None))
}

/// Accumulates counter adds that the witness shows as one operation.
#[derive(Default)]
struct CounterAddSum {
    indices: Vec<usize>,
    sum: i128,
    invoked_ns: Option<u64>,
    returned_ns: Option<u64>,
}

impl CounterAddSum {
    fn push(&mut self, index: usize, operation: &Operation, amount: i64) {
        self.indices.push(index);
        self.sum += i128::from(amount);
        self.invoked_ns =
            Some(self.invoked_ns.map_or(operation.invoked_ns, |ns| ns.min(operation.invoked_ns)));
        self.returned_ns = self.returned_ns.max(operation.returned_ns());
    }

    /// Returns a witness row that shows all the adds as one `add` of their sum, or `None` if there
    /// are none. If there is only one add, its row is returned unchanged.
    fn to_witness_row(&self, history: &History, is_acknowledged: bool) -> Option<WitnessRow> {
        let first = build_witness_row(history, *self.indices.first()?, None);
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
            returned_ns: self.returned_ns.filter(|_| is_acknowledged),
            outcome: if is_acknowledged { Outcome::Ok } else { Outcome::Unknown },
            complete_line: complete_line.filter(|_| is_acknowledged),
            ..first
        })
    }
}
