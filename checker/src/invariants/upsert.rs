//! Checks that upserts create no duplicates. `upsert` creates a record if it is missing and returns
//! its id; `read` returns the ids of all records.
//!
//! Upserts with the same argument must refer to the same record, so a read that contains two of
//! their ids proves a duplicate. An id that no upsert returned is ignored: its record may come from
//! an indeterminate upsert, or may have existed before.

use rustc_hash::FxHashMap;

use super::object::{ObjectHistory, TimedOperation};
use super::violation::{OperationFormatter, display_value};
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};
use crate::history::values::ValueId;
use crate::model::ModelValue;
use crate::sorting::LightSort as _;

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: &["upsert", "read"],
    check: |object, _| check_upserts(object),
    is_observation: |act| act.f == "read" && act.is_ok() && act.result_id() != ValueId::NULL,
    valid_message: "created no duplicate record",
    vacuous_message: "the records were never read",
    count_duplicates: None,
};

fn check_upserts(object: &ObjectHistory<'_>) -> InvariantResult {
    // Several upserts may return the same id. Keep the first one for each distinct argument.
    let mut upserts_by_id: FxHashMap<ModelValue, Vec<TimedOperation<'_>>> = FxHashMap::default();
    for upsert in object.non_failed_ops().filter(|op| op.f == "upsert" && op.is_ok()) {
        // A result that only echoes the argument is not an id.
        if upsert.result_id() != ValueId::NULL && upsert.result() != upsert.argument() {
            let upserts_by_id = upserts_by_id.entry(upsert.result()).or_default();
            if upserts_by_id.iter().all(|other| other.argument() != upsert.argument()) {
                upserts_by_id.push(upsert);
            }
        }
    }
    let mut reads: Vec<TimedOperation<'_>> =
        object.non_failed_ops().filter(|op| (RULE.is_observation)(op)).collect();
    reads.light_sort_by_key(|read| (read.end_ns, read.index));
    for read in reads {
        let ids = read.result().members().ok_or_else(|| read.describe_invalid_value())?;
        let mut id_by_argument: FxHashMap<ModelValue, (&ModelValue, &TimedOperation<'_>)> =
            FxHashMap::default();
        for id in &ids {
            for upsert in upserts_by_id.get(id).into_iter().flatten() {
                if let Some((first, by)) = id_by_argument.insert(upsert.argument(), (id, upsert))
                    && first != id
                {
                    return Ok(Some(duplicate_record_violation(
                        object,
                        &read,
                        (first, by),
                        (id, upsert),
                    )));
                }
            }
        }
    }
    Ok(None)
}

fn duplicate_record_violation(
    object: &ObjectHistory<'_>,
    read: &TimedOperation<'_>,
    first: (&ModelValue, &TimedOperation<'_>),
    second: (&ModelValue, &TimedOperation<'_>),
) -> InvariantViolation {
    let indices = [first.1.index, second.1.index, read.index];
    let phrases = OperationFormatter::new(object.history, &indices);
    let (one, other) = (display_value(first.0), display_value(second.0));
    let witnesses = vec![
        WitnessOperation::new(indices[0]),
        WitnessOperation::new(indices[1]),
        WitnessOperation::with_result_excerpt(
            read.index,
            &[first.0.to_string(), second.0.to_string()],
        ),
    ];
    InvariantViolation {
        summary: "contains a duplicate record",
        explanation: format!(
            "{} returned two records for the same upsert: {} had received the id {one}, and {} \
             the id {other}",
            phrases.describe_read(read.index),
            phrases.format_process(indices[0]),
            phrases.format_process(indices[1])
        ),
        notes: Vec::new(),
        witnesses,
        failing_operation: (read.index, "expected one record".to_owned()),
    }
}
