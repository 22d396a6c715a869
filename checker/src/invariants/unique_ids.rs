//! Checks that `generate` never returns the same id twice.
//!
//! Ids are compared as JSON values, so `1` and `"1"` differ. Only successful operations count: an
//! id that no client received was not issued.

use rustc_hash::FxHashMap;

use super::object::{ObjectHistory, TimedOperation};
use super::violation::{OperationFormatter, display_value};
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};
use crate::history::values::ValueId;
use crate::sorting::LightSort as _;

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: &["generate"],
    check: |object, _| check_unique_ids(object),
    is_observation: |act| act.is_ok(),
    valid_message: "returned no duplicate id",
    vacuous_message: "no id was generated",
    count_duplicates: None,
};

fn check_unique_ids(object: &ObjectHistory<'_>) -> InvariantResult {
    let mut generated: Vec<TimedOperation<'_>> =
        object.non_failed_ops().filter(TimedOperation::is_ok).collect();
    if let Some(without_id) = generated.iter().find(|op| op.result_id() == ValueId::NULL) {
        return Err(format!(
            "`generate` on line {} has no recorded id",
            without_id.result_line_number()
        ));
    }
    // Sort by completion, so that the earliest duplicate is reported.
    generated.light_sort_by_key(|op| (op.end_ns, op.index));
    let mut owners: FxHashMap<ValueId, usize> = FxHashMap::default();
    let twice =
        generated.iter().find_map(|op| Some((owners.insert(op.result_id(), op.index)?, op)));
    Ok(twice.map(|(first, second)| {
        let phrases = OperationFormatter::new(object.history, &[first, second.index]);
        let id = display_value(&second.result());
        InvariantViolation {
            summary: "returned the same id twice",
            explanation: format!(
                "{} received the id {id} at {}, and {} received the same id at {}",
                phrases.format_process(first),
                phrases.completed_at(first),
                phrases.format_process(second.index),
                phrases.completed_at(second.index)
            ),
            notes: Vec::new(),
            witnesses: vec![WitnessOperation::new(first), WitnessOperation::new(second.index)],
            failing_operation: (second.index, format!("{id} already issued")),
        }
    }))
}
