//! Builds the witness of an invariant violation from the operations that prove it by themselves.

use super::model::{
    assign_processes_to_merged_rows, build_witness_row, functions_returning_counter_value,
    merge_adds_into_row, object_kind_and_name,
};
use super::{FailingOperation, LinearizabilityWitness, WitnessRow, format_processes_and_times};
use crate::history::History;
use crate::history::operation::Operation;
use crate::invariants::{InvariantViolation, SEEK_TO_BEGINNING, WitnessOperation, has_flag};
use crate::linearizability::general::{ModelResult, invariant};
use crate::model::ModelChoice;
use crate::seconds::digits_to_distinguish;
use crate::sorting::LightSort as _;

impl LinearizabilityWitness {
    /// Builds the witness for an object that was checked against an invariant. Returns `None` if
    /// the invariant holds.
    pub(super) fn from_invariant_result(
        history: &History,
        choice: ModelChoice,
        result: &ModelResult,
    ) -> Option<LinearizabilityWitness> {
        let violation = invariant::describe_violation(history, choice, result)?;
        Some(LinearizabilityWitness::from_violation(history, choice, result, violation))
    }

    /// Builds the witness for an invariant `violation` of the object in `result`.
    pub(super) fn from_violation(
        history: &History,
        choice: ModelChoice,
        result: &ModelResult,
        violation: InvariantViolation,
    ) -> LinearizabilityWitness {
        let operation = |cited: &WitnessOperation| {
            let base = match cited.summed_indices[..] {
                [] => build_witness_row(history, cited.index, None),
                _ => merge_adds_into_row(history, cited.index, &cited.summed_indices),
            };
            WitnessRow { value: cited.result_excerpt.clone().unwrap_or(base.value), ..base }
        };
        let mut operations: Vec<WitnessRow> = violation.witnesses.iter().map(operation).collect();
        assign_processes_to_merged_rows(&mut operations);
        operations.light_sort_by_key(|operation| (operation.invoked_ns, operation.invoke_line));
        let times_ns = operations
            .iter()
            .flat_map(|operation| [Some(operation.invoked_ns), operation.returned_ns]);
        let times_ns: Vec<u64> = times_ns.flatten().collect();
        let digits = digits_to_distinguish(&times_ns);
        format_processes_and_times(history, &mut operations, digits);
        let key = result.key.and_then(|key| history.keys.get(key.index()));
        let cited_operations =
            violation.witnesses.iter().map(|cited| &history.operations[cited.index]);
        let seeks = cited_operations.filter(|it| has_flag(history, it, SEEK_TO_BEGINNING));
        let (index, label) = violation.failing_operation;
        LinearizabilityWitness {
            key: key.map(str::to_owned),
            object_label: Some(object_kind_and_name(choice, key, &result.name)),
            violation: Some(violation.summary),
            heart: Some(FailingOperation {
                line: history.operations[index].invoke_line(),
                words: label,
                gap: None,
            }),
            sentence: violation.explanation,
            because: violation.notes,
            time_decimals: digits,
            clock_error_ns: history.clock_error_ns(),
            edn_notations: Vec::new(),
            value_returning_functions: functions_returning_counter_value(history, choice),
            seek_to_beginning_lines: seeks.map(Operation::invoke_line).collect(),
            descriptions: Default::default(),
            operations,
        }
    }
}
