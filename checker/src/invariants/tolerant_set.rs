//! Checks Jepsen's `set` workload: `add` (or Maelstrom's `broadcast`) inserts an element, and
//! `read` returns all of them. Only final reads are checked: the last successful one, and those
//! marked `final?`.
//!
//! A final read must contain every element whose `add` completed before the read's invocation, and
//! no element whose `add` was not invoked by the read's completion. Other reads may be arbitrarily
//! stale; the `set` model checks them too. The element of a failed `add` must be absent, although
//! Jepsen's own checker allows it.
//!
//! `set-full` also requires a final read to contain every element that an earlier read returned,
//! and forbids any read to list an element twice or before its `add` was invoked.

use rustc_hash::{FxHashMap, FxHashSet};

use super::object::{ObjectHistory, TimedOperation};
use super::violation::{OperationFormatter, display_value, pluralise};
use super::{
    InvariantResult, InvariantRule, InvariantViolation, WitnessOperation, first_violation,
};
use crate::history::final_reads::{FinalReadBasis, FinalReads, RunExtent};
use crate::history::mark::HarnessEvent;
use crate::history::operation::OpFunction;
use crate::history::values::ValueId;
use crate::model::ModelValue;
use crate::sorting::LightSort as _;

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: &["add", "broadcast", "read"],
    check: |object, _| check_replicas(object, false),
    is_observation: |act| act.f == "read" && act.is_ok() && act.result_id() != ValueId::NULL,
    valid_message: "contained every acknowledged element at the last read, and no unexpected element",
    vacuous_message: "the set was never read",
    count_duplicates: None,
};

/// The guarantee `durable`. Where no nodes are named, each session may read from its own replica.
pub(crate) static DURABLE_SET: InvariantRule =
    InvariantRule { check: |object, _| check_replicas(object, true), ..RULE };

pub(super) static FULL: InvariantRule = InvariantRule {
    check: |object, _| check_all_set_reads(object),
    valid_message: "contained every acknowledged or previously read element at the last read, and no \
         unexpected element",
    ..RULE
};

const ADDS: [&str; 2] = ["add", "broadcast"];

fn is_add(op: &TimedOperation<'_>) -> bool {
    ADDS.contains(&op.f)
}

const LOST_ELEMENT: &str = "lost an element";

/// Returns the final reads of the named nodes, or else those of the sessions that name none.
fn final_reads<'a>(object: &ObjectHistory<'a>, of_nodes: bool) -> FinalReads<TimedOperation<'a>> {
    let (history, indices) = (object.history, object.indices.iter().map(|it| *it as usize));
    let reads = indices.filter(|at| history.operations[*at].f == OpFunction::Read);
    let reads = reads.map(|at| TimedOperation::new(history, at)).filter(RULE.is_observation);
    let reads = Vec::from_iter(reads.filter(|it| it.operation.node.is_some() == of_nodes));
    // A single read has no other to be compared with, which saves a pass over the adds.
    let is_compared = reads.len() > 1;
    let adds =
        object.non_failed_ops().take_while(|_| is_compared).filter(|it| is_add(it) && it.is_ok());
    let reads = reads.into_iter().filter(|_| is_compared).map(|it| (it.operation, it));
    FinalReads::select(history, reads, adds.map(|it| it.end_ns).max())
}

/// Returns an acknowledged add, a read that lacks its element, and a read that has it.
fn find_disagreement<'a>(
    object: &ObjectHistory<'a>,
    finals: &[TimedOperation<'a>],
) -> Option<[TimedOperation<'a>; 3]> {
    finals.get(1)?;
    let members = |read: &TimedOperation<'_>| Some(read.result().members()?.into_iter().collect());
    let members: Vec<FxHashSet<ModelValue>> = finals.iter().map(members).collect::<Option<_>>()?;
    let mut disagreement = None;
    for add in object.non_failed_ops().filter(|it| is_add(it) && it.is_ok()) {
        let read = |has: bool| members.iter().position(|it| it.contains(&add.argument()) == has);
        // An element that all lack is lost, which makes the others irrelevant.
        let having = finals[read(true)?];
        disagreement = disagreement.or(read(false).map(|lacking| [add, finals[lacking], having]));
    }
    disagreement
}

/// Finds an element that nobody added in the last reads of several replicas. No lag explains it.
fn find_unexpected_element(object: &ObjectHistory<'_>) -> Option<InvariantViolation> {
    let finals = [true, false].map(|of_nodes| final_reads(object, of_nodes).reads).concat();
    finals.get(1)?;
    object.non_failed_ops().find(|it| is_add(it) && it.is_ok())?;
    let added =
        FxHashSet::from_iter(object.non_failed_ops().filter(is_add).map(|it| it.argument()));
    finals.iter().rev().filter(|_| !added.contains(&ModelValue::Null)).find_map(|read| {
        let element =
            read.result().members()?.into_iter().filter(|it| !added.contains(it)).min()?;
        Some(unexpected_element_violation(object, read, "", &element))
    })
}

/// Checks the final reads, with the same verdict in whichever order the nodes were read. If
/// `compares_sessions`, sessions stand for the nodes of a history that has neither names nor marks.
fn check_replicas(object: &ObjectHistory<'_>, compares_sessions: bool) -> InvariantResult {
    if let Some(violation) = find_unexpected_element(object) {
        return Ok(Some(violation));
    }
    let of_nodes = !compares_sessions || !object.history.nodes.is_empty();
    let FinalReads { reads, basis, .. } = final_reads(object, of_nodes);
    let is_marked = matches!(basis, FinalReadBasis::Phase | FinalReadBasis::Marks);
    if (of_nodes || !is_marked)
        && let Some(disagreement) = find_disagreement(object, &reads)
    {
        return report_disagreement(object, disagreement, is_marked);
    }
    let violation = check_final_set_reads(object)?;
    if violation.as_ref().is_some_and(|it| it.summary == LOST_ELEMENT) {
        // Without nodes, any two marked reads may be of different replicas.
        let FinalReads { reads, earlier, basis, .. } = final_reads(object, false);
        if basis == FinalReadBasis::Marks
            && let Some(disagreement) = find_disagreement(object, &[reads, earlier].concat())
        {
            return report_disagreement(object, disagreement, true);
        }
    }
    Ok(violation)
}

fn report_disagreement(
    object: &ObjectHistory<'_>,
    [add, lacking, having]: [TimedOperation<'_>; 3],
    is_marked: bool,
) -> InvariantResult {
    let phrases = OperationFormatter::new(object.history, &[lacking.index, having.index]);
    let other = format!("{} returned it", phrases.describe_read(having.index));
    let mut violation = lost_add_violation(object, (&lacking, "which is a final read"), &add, 0);
    if is_marked {
        violation.notes.push(format!("the final reads disagree: {other}"));
        return Ok(Some(InvariantViolation { summary: "did not converge", ..violation }));
    }
    let (lacking, element) = (phrases.describe_read(lacking.index), display_value(&add.argument()));
    Err(format!("the last reads disagree: {lacking} lacks {element}, but {other}"))
}

fn check_all_set_reads(object: &ObjectHistory<'_>) -> InvariantResult {
    if let Some(violation) = check_final_set_reads(object)? {
        return Ok(Some(violation));
    }
    let mut reads: Vec<TimedOperation<'_>> =
        object.non_failed_ops().filter(|op| (RULE.is_observation)(op)).collect();
    reads.light_sort_by_key(|read| (read.end_ns, read.result_line_number()));
    let Some(last) = reads.last() else { return Ok(None) };
    let members = |read: &TimedOperation<'_>| {
        read.result().members().ok_or_else(|| read.describe_invalid_value())
    };
    let mut finals = vec![(*last, "which is the last read")];
    let is_other = |(read, _): &(TimedOperation<'_>, &str)| {
        read.index != last.index && (RULE.is_observation)(read)
    };
    finals.extend(object.final_reads().into_iter().filter(is_other));
    let mut final_members: Vec<FxHashSet<ModelValue>> = Vec::new();
    for (read, _) in &finals {
        final_members.push(members(read)?.into_iter().collect());
    }
    let mut first_add_ns: FxHashMap<ModelValue, i64> = FxHashMap::default();
    for add in object.non_failed_ops().filter(is_add) {
        let start_ns = first_add_ns.entry(add.argument()).or_insert(add.start_ns);
        *start_ns = add.start_ns.min(*start_ns);
    }
    for read in &reads {
        let mut known = FxHashSet::default();
        for element in members(read)? {
            if first_add_ns.get(&element).is_none_or(|&start_ns| start_ns > read.end_ns) {
                return Ok(Some(unexpected_element_violation(object, read, "", &element)));
            }
            for (last, final_members) in finals.iter().zip(&final_members) {
                if read.end_ns < last.0.start_ns && !final_members.contains(&element) {
                    return Ok(Some(vanished_element_violation(object, last, read, &element)));
                }
            }
            if let Some(element) = known.replace(element) {
                return Ok(Some(duplicate_element_violation(object, read, &element)));
            }
        }
    }
    Ok(None)
}

fn vanished_element_violation(
    object: &ObjectHistory<'_>,
    (final_read, why_final): &(TimedOperation<'_>, &str),
    earlier_read: &TimedOperation<'_>,
    element: &ModelValue,
) -> InvariantViolation {
    let phrases = OperationFormatter::new(object.history, &[earlier_read.index, final_read.index]);
    let name = display_value(element);
    let add = object.non_failed_ops().find(|op| is_add(op) && op.argument() == *element);
    let witnesses = add.into_iter().map(|add| WitnessOperation::new(add.index)).chain([
        WitnessOperation::with_result_excerpt(earlier_read.index, &[element.to_string()]),
        WitnessOperation::with_result_excerpt(final_read.index, &[]),
    ]);
    InvariantViolation {
        summary: LOST_ELEMENT,
        explanation: format!(
            "{}, {why_final}, is missing {name}, although {} had returned that element",
            phrases.describe_read(final_read.index),
            phrases.describe_read(earlier_read.index)
        ),
        notes: Vec::new(),
        witnesses: witnesses.collect(),
        failing_operation: (final_read.index, format!("{name} was read earlier")),
    }
}

fn duplicate_element_violation(
    object: &ObjectHistory<'_>,
    read: &TimedOperation<'_>,
    element: &ModelValue,
) -> InvariantViolation {
    let phrases = OperationFormatter::new(object.history, &[read.index]);
    let (name, json) = (display_value(element), element.to_string());
    InvariantViolation {
        summary: "contains the same element twice",
        explanation: format!("{} returned {name} twice", phrases.describe_read(read.index)),
        notes: Vec::new(),
        witnesses: vec![WitnessOperation::with_result_excerpt(read.index, &[json.clone(), json])],
        failing_operation: (read.index, format!("{name} appears twice")),
    }
}

fn check_final_set_reads(object: &ObjectHistory<'_>) -> InvariantResult {
    let is_null_add = |op: &TimedOperation<'_>| is_add(op) && op.argument() == ModelValue::Null;
    if let Some(add) = object.non_failed_ops().find(is_null_add) {
        return Err(add.describe_invalid_value());
    }
    first_violation(object.final_reads().into_iter().map(|read| check_final_read(object, read)))
}

fn check_final_read(
    object: &ObjectHistory<'_>,
    (read, why_final): (TimedOperation<'_>, &str),
) -> InvariantResult {
    let adds = || object.non_failed_ops().filter(is_add);
    let is_acknowledged = |add: &TimedOperation<'_>| add.end_ns < read.start_ns;
    let result = read.result();
    if result == ModelValue::Null {
        // Null means either an empty set or a client that does not record its result.
        let is_ambiguous = adds().any(|add| is_acknowledged(&add));
        let reason = || {
            format!(
                "the read on line {}, {why_final}, has no recorded result",
                read.result_line_number()
            )
        };
        return if is_ambiguous { Err(reason()) } else { Ok(None) };
    }
    let members: FxHashSet<ModelValue> =
        result.members().ok_or_else(|| read.describe_invalid_value())?.into_iter().collect();
    let lost: Vec<TimedOperation<'_>> =
        adds().filter(|add| is_acknowledged(add) && !members.contains(&add.argument())).collect();
    // A run with checkpoints repeats a final read that misses something, unless it is stopped first.
    let was_cut_short = object.history.has_event(|it| matches!(it, HarnessEvent::Checkpoint(_)))
        && RunExtent::from_history(object.history).is_some_and(|run| !run.is_complete);
    let may_be_stale =
        !lost.is_empty() && (was_cut_short || object.precedes_unfinished_final_reads(read.index));
    // The best example is an element that no other replica has either.
    let others = [true, false].into_iter().filter(|_| lost.len() > 1);
    let others =
        others.flat_map(|it| final_reads(object, it).reads).filter(|it| it.index != read.index);
    let kept = FxHashSet::from_iter(others.filter_map(|it| it.result().members()).flatten());
    let first_lost =
        lost.iter().min_by_key(|add| (kept.contains(&add.argument()), add.end_ns, add.index));
    if let Some(first) = first_lost.filter(|_| !may_be_stale) {
        return Ok(Some(lost_add_violation(object, (&read, why_final), first, lost.len() - 1)));
    }
    let invoked: FxHashSet<ModelValue> =
        adds().filter(|add| add.start_ns <= read.end_ns).map(|add| add.argument()).collect();
    let unexpected = members.into_iter().filter(|member| !invoked.contains(member)).min();
    if may_be_stale && unexpected.is_none() {
        return Err("the run ended before the final read of the set".into());
    }
    Ok(unexpected.map(|element| {
        unexpected_element_violation(object, &read, &format!(", {why_final},"), &element)
    }))
}

fn lost_add_violation(
    object: &ObjectHistory<'_>,
    (read, why_final): (&TimedOperation<'_>, &str),
    add: &TimedOperation<'_>,
    n_other_lost_adds: usize,
) -> InvariantViolation {
    let phrases = OperationFormatter::new(object.history, &[read.index, add.index]);
    let name = display_value(&add.argument());
    let n_other_lost_adds = (n_other_lost_adds > 0).then(|| {
        format!(
            "the same read is also missing {}",
            pluralise(n_other_lost_adds, "other acknowledged element")
        )
    });
    InvariantViolation {
        summary: LOST_ELEMENT,
        explanation: format!(
            "{}, {why_final}, is missing {name}, although {} had finished adding that element at {}",
            phrases.describe_read(read.index),
            phrases.format_process(add.index),
            phrases.completed_at(add.index)
        ),
        notes: n_other_lost_adds.into_iter().collect(),
        witnesses: vec![
            WitnessOperation::new(add.index),
            WitnessOperation::with_result_excerpt(read.index, &[]),
        ],
        failing_operation: (read.index, format!("{name} is missing")),
    }
}

/// Builds the violation for a read that returned an element which had not been added. The message
/// puts `read_clause` after the read; it is empty or a clause such as `, which is the last read,`.
fn unexpected_element_violation(
    object: &ObjectHistory<'_>,
    read: &TimedOperation<'_>,
    read_clause: &str,
    element: &ModelValue,
) -> InvariantViolation {
    let failed = ADDS.iter().find_map(|f| object.find_failed_op(f, element));
    let later = object.non_failed_ops().find(|op| is_add(op) && op.argument() == *element);
    let related = failed.or(later).map(|add| add.index);
    let indices: Vec<usize> = related.into_iter().chain([read.index]).collect();
    let phrases = OperationFormatter::new(object.history, &indices);
    let name = display_value(element);
    let why = match (failed, later) {
        (Some(add), _) => {
            format!(
                "although the add of that element by {} had failed",
                phrases.format_process(add.index)
            )
        }
        (None, Some(add)) => format!(
            "before {} began to add it at {}",
            phrases.format_process(add.index),
            phrases.format_invocation_time(add.index)
        ),
        (None, None) => "which no client added".to_owned(),
    };
    let read_witness = WitnessOperation::with_result_excerpt(read.index, &[element.to_string()]);
    InvariantViolation {
        summary: "contains an element that was never added",
        explanation: format!(
            "{}{read_clause} returned {name}, {why}",
            phrases.describe_read(read.index)
        ),
        notes: Vec::new(),
        witnesses: related.into_iter().map(WitnessOperation::new).chain([read_witness]).collect(),
        failing_operation: (read.index, format!("{name} was never added")),
    }
}
