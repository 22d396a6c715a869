//! Builds the explanations and witnesses of queue violations.

use super::super::object::ObjectHistory;
use super::super::violation::{OperationFormatter, display_value, pluralise};
use super::super::{InvariantViolation, WitnessOperation};
use super::flow::{EnqueueOrDequeue, QueueOperations};
use super::order::EnqueueDequeuePair;

/// Maximum number of lost elements that a witness lists.
const LISTED_MAX: usize = 5;

/// Builds the violation for an element that was dequeued more often than it was enqueued. The last
/// of `dequeues` is the offending one, and `enqueues` are those invoked before it completed.
pub(super) fn excess_dequeue_violation(
    object: &ObjectHistory<'_>,
    queue: &QueueOperations,
    enqueues: &[EnqueueOrDequeue],
    dequeues: &[EnqueueOrDequeue],
) -> InvariantViolation {
    let last = dequeues[dequeues.len() - 1];
    let value = &queue.elements[last.element as usize];
    let name = display_value(value);
    let failed = object.find_failed_op("enqueue", value).map(|enqueue| enqueue.index);
    let later = queue
        .enqueues
        .iter()
        .find(|enqueue| enqueue.element == last.element)
        .map(|enqueue| enqueue.index);
    let related = failed.or(later).filter(|_| enqueues.is_empty());
    let mut indices: Vec<usize> =
        enqueues.iter().chain(dequeues).map(|one| one.index).chain(related).collect();
    indices.sort_unstable();
    indices.dedup();
    let phrases = OperationFormatter::new(object.history, &indices);
    let dequeued = format!(
        "{} dequeued {name} at {}",
        phrases.format_process(last.index),
        phrases.completed_at(last.index)
    );
    let (summary, why, label) = match (enqueues.len(), failed, later) {
        (0, Some(failed), _) => (
            "returned an element whose enqueue had failed",
            format!(
                ", although the enqueue of that element by {} had failed",
                phrases.format_process(failed)
            ),
            format!("enqueue {name} had failed"),
        ),
        (0, None, Some(later)) => (
            "returned an element before it was enqueued",
            format!(
                ", before {} began to enqueue it at {}",
                phrases.format_process(later),
                phrases.format_invocation_time(later)
            ),
            "enqueued only later".to_owned(),
        ),
        (0, None, None) => (
            "returned an element that was never enqueued",
            ", but no client had enqueued it".to_owned(),
            format!("{name} was never enqueued"),
        ),
        (begun, ..) => (
            "returned an element more often than it was enqueued",
            format!(
                "; by then that element had been dequeued {} times, but clients had begun only {} \
                 of that element",
                dequeues.len(),
                pluralise(begun, "enqueue")
            ),
            format!("{name} already dequeued"),
        ),
    };
    let witness_at = |index: usize| {
        let n_taken = dequeues.iter().filter(|out| out.index == index).count();
        to_witness_operation(object, index, &vec![value.to_string(); n_taken])
    };
    InvariantViolation {
        summary,
        explanation: dequeued + &why,
        notes: Vec::new(),
        witnesses: indices.iter().copied().map(witness_at).collect(),
        failing_operation: (last.index, label),
    }
}

/// Builds the violation for two elements that were dequeued in the opposite order to their
/// enqueues.
pub(super) fn fifo_violation(
    object: &ObjectHistory<'_>,
    queue: &QueueOperations,
    enqueued_first: EnqueueDequeuePair,
    enqueued_second: EnqueueDequeuePair,
) -> InvariantViolation {
    let name = |transit: EnqueueDequeuePair| {
        display_value(&queue.elements[transit.enqueue.element as usize])
    };
    let indices = [
        enqueued_first.enqueue,
        enqueued_second.enqueue,
        enqueued_second.dequeue,
        enqueued_first.dequeue,
    ]
    .map(|step| step.index);
    let phrases = OperationFormatter::new(object.history, &indices);
    let [(old, new), (in_first, in_second), (out_first, out_second)] = [
        (name(enqueued_first), name(enqueued_second)),
        (phrases.completed_at(indices[0]), phrases.format_invocation_time(indices[1])),
        (phrases.completed_at(indices[2]), phrases.format_invocation_time(indices[3])),
    ];
    let items = |transit: EnqueueDequeuePair| {
        [queue.elements[transit.enqueue.element as usize].to_string()]
    };
    let witnesses = vec![
        WitnessOperation::new(indices[0]),
        WitnessOperation::new(indices[1]),
        to_witness_operation(object, indices[2], &items(enqueued_second)),
        to_witness_operation(object, indices[3], &items(enqueued_first)),
    ];
    InvariantViolation {
        summary: "returned elements out of FIFO order",
        explanation: format!(
            "the enqueue of {old} finished at {in_first}, before the enqueue of {new} began at \
             {in_second}, but {new} was dequeued first: its dequeue finished at {out_first}, and \
             the dequeue of {old} only began at {out_second}"
        ),
        notes: Vec::new(),
        witnesses,
        failing_operation: (indices[2], format!("{old} was enqueued first")),
    }
}

/// Builds the violation for elements that never left the queue, each with a later element that did.
/// Indeterminate dequeues can explain all but one of them.
pub(super) fn skipped_element_violation(
    object: &ObjectHistory<'_>,
    queue: &QueueOperations,
    skipped: &[(EnqueueOrDequeue, EnqueueDequeuePair)],
) -> InvariantViolation {
    let (enqueue, overtaker) = skipped[skipped.len() - 1];
    let listed = &skipped[skipped.len().saturating_sub(LISTED_MAX)..];
    let is_listed = |step: &&EnqueueOrDequeue| {
        listed.iter().any(|(left, by)| [left.element, by.enqueue.element].contains(&step.element))
    };
    let steps: Vec<_> = queue.enqueues.iter().chain(&queue.dequeues).filter(is_listed).collect();
    let unknown = queue.unknown_dequeues.iter().take(listed.len() - 1).map(|(_, index)| *index);
    let mut indices: Vec<usize> = steps.iter().map(|step| step.index).chain(unknown).collect();
    indices.sort_unstable();
    indices.dedup();
    let phrases = OperationFormatter::new(object.history, &indices);
    let element = |step: &EnqueueOrDequeue| &queue.elements[step.element as usize];
    let [old, new] = [enqueue, overtaker.enqueue].map(|step| display_value(element(&step)));
    let witness = |index: &usize| {
        let own = steps.iter().filter(|step| step.index == *index);
        to_witness_operation(
            object,
            *index,
            &own.map(|it| element(it).to_string()).collect::<Vec<_>>(),
        )
    };
    let excused = (skipped.len() > 1).then(|| {
        format!(
            "{} were skipped by then, and dequeues with an unknown outcome can account for only {}",
            pluralise(skipped.len(), "element"),
            skipped.len() - 1
        )
    });
    InvariantViolation {
        summary: "skipped an element",
        explanation: format!(
            "the enqueue of {old} finished at {}, before the enqueue of {new} began at {}, but \
             {new} was dequeued at {}, and no dequeue accounts for that {old}",
            phrases.completed_at(enqueue.index),
            phrases.format_invocation_time(overtaker.enqueue.index),
            phrases.completed_at(overtaker.dequeue.index)
        ),
        notes: excused.into_iter().collect(),
        witnesses: indices.iter().map(witness).collect(),
        failing_operation: (overtaker.dequeue.index, format!("{old} was enqueued first")),
    }
}

/// Builds the violation for lost elements. `missing` holds the enqueues that were never dequeued.
/// They must outnumber the indeterminate dequeues, each of which could explain one of them.
pub(super) fn lost_element_violation(
    object: &ObjectHistory<'_>,
    queue_ops: &QueueOperations,
    missing: &[EnqueueOrDequeue],
) -> InvariantViolation {
    // An indeterminate dequeue may have removed any of the missing elements, so proving a loss
    // takes one more element than there are such dequeues.
    let listed =
        &missing[..missing.len().min(queue_ops.unknown_dequeues.len() + 1).min(LISTED_MAX)];
    let drain = queue_ops.last_drain.as_ref().map(|drain| drain.index);
    let indices: Vec<usize> = listed.iter().map(|enqueue| enqueue.index).chain(drain).collect();
    let last_dequeue =
        if drain.is_none() { last_dequeue_evidence(queue_ops, listed) } else { Vec::new() };
    let phrases = OperationFormatter::new(object.history, &indices);
    let before = drain.map(|drain| {
        format!(
            " before {} began to drain the queue at {}",
            phrases.format_process(drain),
            phrases.format_invocation_time(drain)
        )
    });
    let before = before.unwrap_or_default();
    let first = listed[0];
    let name = display_value(&queue_ops.elements[first.element as usize]);
    let others = missing.len() - 1;
    let mut notes = Vec::new();
    let explanation = if !queue_ops.unknown_dequeues.is_empty() {
        notes.push(format!(
            "dequeues with an unknown outcome can account for at most {} of the missing elements",
            queue_ops.unknown_dequeues.len()
        ));
        format!(
            "{} had been enqueued{before}, but never left the queue",
            pluralise(missing.len(), "element")
        )
    } else {
        notes.extend(
            (others > 0)
                .then(|| format!("the queue also lost {}", pluralise(others, "other element"))),
        );
        let before = drain.map(|_| format!(",{before}")).unwrap_or_default();
        let (by, ended) = (phrases.format_process(first.index), phrases.completed_at(first.index));
        format!(
            "{by} finished enqueuing {name} at {ended}{before}, but that element was never \
             dequeued"
        )
    };
    if drain.is_none() {
        notes.push(
            "the history has no `drain`, so this model assumes that the queue is empty at the end"
                .to_owned(),
        );
    }
    InvariantViolation {
        summary: "lost an element",
        explanation,
        notes,
        witnesses: indices
            .iter()
            .chain(&last_dequeue)
            .map(|&index| to_witness_operation(object, index, &[]))
            .collect(),
        failing_operation: (drain.unwrap_or(first.index), format!("{name} is missing")),
    }
}

/// Returns the operations which show that consumers were still emptying the queue: the last
/// dequeue, and all operations on the element that it returned. The `lost` enqueues are left out.
fn last_dequeue_evidence(queue: &QueueOperations, lost: &[EnqueueOrDequeue]) -> Vec<usize> {
    let Some(dequeue) = queue.last_dequeue else { return Vec::new() };
    // An empty result is evidence only for earlier elements. Later ones are due because some dequeue
    // returned an element.
    let is_too_early = lost.iter().any(|enqueue| enqueue.end_ns >= dequeue.start_ns);
    let mut element = dequeue.element;
    if element.is_none() && is_too_early {
        element = queue.dequeues.first().map(|it| it.element);
    }
    let moves = queue.enqueues.iter().chain(&queue.dequeues);
    let element_moves = moves.filter(|step| Some(step.element) == element);
    let mut indices: Vec<usize> =
        element_moves.map(|step| step.index).chain([dequeue.index]).collect();
    indices.retain(|index| lost.iter().all(|enqueue| enqueue.index != *index));
    indices.sort_unstable();
    indices.dedup();
    indices
}

/// Returns the operation at `op_index` for display in a witness. For a drain, only `shown_elements`
/// appear instead of its full result.
fn to_witness_operation(
    object: &ObjectHistory<'_>,
    op_index: usize,
    shown_elements: &[String],
) -> WitnessOperation {
    match object.history.function(&object.history.operations[op_index]) {
        "drain" => WitnessOperation::with_result_excerpt(op_index, shown_elements),
        _ => WitnessOperation::new(op_index),
    }
}
