//! Builds the explanations and witnesses of queue violations.

use super::super::object::ObjectHistory;
use super::super::violation::{OperationPhrases, display_value, pluralise};
use super::super::{InvariantViolation, WitnessOperation};
use super::flow::{ElementMove, QueueFlow};
use super::order::ElementTransit;

/// Maximum number of lost elements that a witness lists.
const LISTED_MAX: usize = 5;

/// Builds the violation for the last of `dequeues`, which completed when only `enqueues` had been
/// invoked.
pub(super) fn excess_dequeue_violation(
    object: &ObjectHistory<'_>,
    flow: &QueueFlow,
    enqueues: &[ElementMove],
    dequeues: &[ElementMove],
) -> InvariantViolation {
    let last = dequeues[dequeues.len() - 1];
    let value = &flow.elements[last.element as usize];
    let name = display_value(value);
    let failed = object.find_failed("enqueue", value).map(|enqueue| enqueue.index);
    let later = flow
        .enqueues
        .iter()
        .find(|enqueue| enqueue.element == last.element)
        .map(|enqueue| enqueue.index);
    let related = failed.or(later).filter(|_| enqueues.is_empty());
    let mut indices: Vec<usize> =
        enqueues.iter().chain(dequeues).map(|one| one.index).chain(related).collect();
    indices.sort_unstable();
    indices.dedup();
    let phrases = OperationPhrases::new(object.history, &indices);
    let dequeued = format!(
        "{} dequeued {name} at {}",
        phrases.process(last.index),
        phrases.completed_at(last.index)
    );
    let (summary, why, label) = match (enqueues.len(), failed, later) {
        (0, Some(failed), _) => (
            "returned an element whose enqueue had failed",
            format!(
                ", although the enqueue of that element by {} had failed",
                phrases.process(failed)
            ),
            format!("enqueue {name} had failed"),
        ),
        (0, None, Some(later)) => (
            "returned an element before it was enqueued",
            format!(
                ", before {} began to enqueue it at {}",
                phrases.process(later),
                phrases.invoked_at(later)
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
        queue_witness(object, index, &vec![value.to_string(); n_taken])
    };
    InvariantViolation {
        summary,
        explanation: dequeued + &why,
        notes: Vec::new(),
        witnesses: indices.iter().copied().map(witness_at).collect(),
        failing_operation: (last.index, label),
    }
}

/// Builds the violation for `overtaker`, which was enqueued after `element` but dequeued before it.
pub(super) fn fifo_violation(
    object: &ObjectHistory<'_>,
    flow: &QueueFlow,
    element: ElementTransit,
    overtaker: ElementTransit,
) -> InvariantViolation {
    let name =
        |transit: ElementTransit| display_value(&flow.elements[transit.enqueue.element as usize]);
    let indices = [element.enqueue, overtaker.enqueue, overtaker.dequeue, element.dequeue]
        .map(|step| step.index);
    let phrases = OperationPhrases::new(object.history, &indices);
    let [(old, new), (in_first, in_second), (out_first, out_second)] = [
        (name(element), name(overtaker)),
        (phrases.completed_at(indices[0]), phrases.invoked_at(indices[1])),
        (phrases.completed_at(indices[2]), phrases.invoked_at(indices[3])),
    ];
    let items =
        |transit: ElementTransit| [flow.elements[transit.enqueue.element as usize].to_string()];
    let witnesses = vec![
        WitnessOperation::new(indices[0]),
        WitnessOperation::new(indices[1]),
        queue_witness(object, indices[2], &items(overtaker)),
        queue_witness(object, indices[3], &items(element)),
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

/// Builds the violation for lost elements. `missing` holds the enqueues of all elements that were
/// never dequeued, which are more than indeterminate dequeues can explain.
pub(super) fn lost_element_violation(
    object: &ObjectHistory<'_>,
    flow: &QueueFlow,
    missing: &[ElementMove],
) -> InvariantViolation {
    // An indeterminate dequeue may have removed any of the missing elements, so proving a loss
    // takes one more element than there are such dequeues.
    let listed = &missing[..missing.len().min(flow.n_unknown_dequeues + 1).min(LISTED_MAX)];
    let drain = flow.last_drain.as_ref().map(|drain| drain.index);
    let indices: Vec<usize> = listed.iter().map(|enqueue| enqueue.index).chain(drain).collect();
    let last_dequeue =
        if drain.is_none() { last_dequeue_witnesses(flow, &indices) } else { Vec::new() };
    let phrases = OperationPhrases::new(object.history, &indices);
    let before = drain.map(|drain| {
        format!(
            " before {} began to drain the queue at {}",
            phrases.process(drain),
            phrases.invoked_at(drain)
        )
    });
    let before = before.unwrap_or_default();
    let first = listed[0];
    let name = display_value(&flow.elements[first.element as usize]);
    let others = missing.len() - 1;
    let mut notes = Vec::new();
    let explanation = if flow.n_unknown_dequeues > 0 {
        notes.push(format!(
            "dequeues with an unknown outcome can account for at most {} of the missing elements",
            flow.n_unknown_dequeues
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
        let (by, ended) = (phrases.process(first.index), phrases.completed_at(first.index));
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
            .map(|&index| queue_witness(object, index, &[]))
            .collect(),
        failing_operation: (drain.unwrap_or(first.index), format!("{name} is missing")),
    }
}

/// Returns witnesses that the queue was consumed: the last dequeue and every operation on its
/// element, except those already in `lost`.
fn last_dequeue_witnesses(flow: &QueueFlow, lost: &[usize]) -> Vec<usize> {
    let Some(dequeue) = flow.last_dequeue else { return Vec::new() };
    let moves = flow.enqueues.iter().chain(&flow.dequeues);
    let element_moves = moves.filter(|step| Some(step.element) == dequeue.element);
    let mut indices: Vec<usize> =
        element_moves.map(|step| step.index).chain([dequeue.index]).collect();
    indices.retain(|index| !lost.contains(index));
    indices.sort_unstable();
    indices.dedup();
    indices
}

/// Creates a witness that shows only `elements` for a drain, and the full result otherwise.
fn queue_witness(
    object: &ObjectHistory<'_>,
    index: usize,
    elements: &[String],
) -> WitnessOperation {
    match object.history.function(&object.history.operations[index]) {
        "drain" => WitnessOperation::with_items(index, elements),
        _ => WitnessOperation::new(index),
    }
}
