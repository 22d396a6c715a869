//! Builds the witness of an invariant violation from the operations that prove it by themselves.

use super::model::{
    assign_processes_to_merged_rows, build_witness_row, functions_returning_counter_value,
    merge_adds_into_row, object_kind_and_name,
};
use super::{
    FailingOperation, LinearizabilityWitness, WitnessContext, WitnessRow,
    format_processes_and_times,
};
use crate::history::History;
use crate::invariants::{InvariantViolation, WitnessOperation};
use crate::model::ModelChoice;
use crate::seconds::digits_to_distinguish;
use crate::sorting::LightSort as _;

impl LinearizabilityWitness {
    /// Builds the witness for a `violation` of the object with this key and name.
    pub(crate) fn from_violation(
        history: &History,
        choice: ModelChoice,
        (key, name): (Option<&str>, &str),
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
        let (index, label) = violation.failing_operation;
        LinearizabilityWitness {
            key: key.map(str::to_owned),
            object_label: Some(object_kind_and_name(choice, key, name)),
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
            context: WitnessContext::new(history, choice, &operations),
            descriptions: Default::default(),
            operations,
        }
    }
}
