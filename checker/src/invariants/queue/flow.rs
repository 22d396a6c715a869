//! Collects the enqueues and dequeues of a queue, grouped by element.

use rustc_hash::FxHashMap;

use super::super::object::{ObjectHistory, TimedOperation};
use crate::model::ModelValue;

/// Results that Jepsen records for a drain when it logs each drained element as a separate dequeue.
const EXHAUSTED: [&str; 2] = [":exhausted", "exhausted"];

/// Returns whether an error or result says that the queue was empty.
fn indicates_empty(text: &str) -> bool {
    let text = text.to_lowercase();
    ["empty", "exhausted"].into_iter().any(|word| text.contains(word))
}

/// An operation that added one element to the queue or removed one from it.
#[derive(Debug, Clone, Copy)]
pub(super) struct EnqueueOrDequeue {
    /// Index into [`QueueOperations::elements`].
    pub(super) element: u32,
    pub(super) start_ns: i64,
    pub(super) end_ns: i64,
    /// Index of the operation in the history.
    pub(super) index: usize,
}

/// All enqueues and dequeues of one queue.
#[derive(Default)]
pub(super) struct QueueOperations {
    /// The distinct elements.
    pub(super) elements: Vec<ModelValue>,
    /// All enqueues, sorted by element and then by invocation time.
    pub(super) enqueues: Vec<EnqueueOrDequeue>,
    /// All dequeues, sorted by element and then by completion time.
    pub(super) dequeues: Vec<EnqueueOrDequeue>,
    /// The invocation time and index of each indeterminate dequeue, which may have removed one
    /// element.
    pub(super) unknown_dequeues: Vec<(i64, usize)>,
    /// When the first drain was invoked whose elements are not recorded.
    pub(super) first_unlisted_drain_ns: Option<i64>,
    /// Whether an indeterminate drain may have removed any number of elements.
    pub(super) has_unknown_drain: bool,
    /// The successful drain that was invoked last.
    pub(super) last_drain: Option<SuccessfulDrain>,
    /// The last-invoked dequeue that succeeded or found the queue empty.
    pub(super) last_dequeue: Option<DefiniteDequeue>,
    /// Line number in the history of a drain whose result is null, so that the elements it removed
    /// are not recorded there.
    pub(super) unlisted_drain_line: Option<u64>,
}

/// A dequeue that returned an element or found the queue empty.
#[derive(Clone, Copy)]
pub(super) struct DefiniteDequeue {
    pub(super) index: usize,
    pub(super) start_ns: i64,
    /// The dequeued element, or `None` if the queue was empty.
    pub(super) element: Option<u32>,
}

pub(super) struct SuccessfulDrain {
    pub(super) index: usize,
    pub(super) start_ns: i64,
}

impl QueueOperations {
    /// Collects the enqueues, dequeues and drains of `object`.
    ///
    /// # Errors
    /// Returns the reason for an unknown verdict if a value is not valid for a queue.
    pub(super) fn from_object(object: &ObjectHistory<'_>) -> Result<QueueOperations, String> {
        let mut flow = QueueOperations::default();
        let mut ids: FxHashMap<ModelValue, u32> = FxHashMap::default();
        for op in object.non_failed_ops() {
            let mut to_move = |element: ModelValue| {
                let next = ids.len() as u32;
                EnqueueOrDequeue {
                    element: *ids.entry(element).or_insert(next),
                    start_ns: op.start_ns,
                    end_ns: op.end_ns,
                    index: op.index,
                }
            };
            match (op.f, op.is_ok()) {
                // An empty queue returns null, so a null element would be ambiguous.
                ("enqueue", _) if op.argument() == ModelValue::Null => {
                    return Err(op.describe_invalid_value());
                }
                ("enqueue", _) => flow.enqueues.push(to_move(op.argument())),
                ("dequeue", true) => {
                    let taken =
                        Some(op.result()).filter(|result| *result != ModelValue::Null).map(to_move);
                    let element = taken.map(|taken| taken.element);
                    let (index, start_ns) = (op.index, op.start_ns);
                    if flow.last_dequeue.is_none_or(|last| last.start_ns < start_ns) {
                        flow.last_dequeue = Some(DefiniteDequeue { index, start_ns, element });
                    }
                    flow.dequeues.extend(taken);
                }
                ("dequeue", false) => flow.unknown_dequeues.push((op.start_ns, op.index)),
                (_, true) => {
                    let drained = flow.record_drain(&op)?;
                    flow.dequeues.extend(drained.into_iter().map(to_move));
                }
                (_, false) => flow.has_unknown_drain = true,
            }
            if op.f == "drain" && op.result() == ModelValue::Null {
                let first_ns = flow.first_unlisted_drain_ns.get_or_insert(op.start_ns);
                *first_ns = op.start_ns.min(*first_ns);
            }
        }
        // Some clients report an empty queue as a failure.
        for op in object.ops_including_failed().filter(|op| op.f == "dequeue" && op.is_failed()) {
            let is_empty =
                op.error().is_some_and(indicates_empty) || indicates_empty(&op.result_json());
            if is_empty && flow.last_dequeue.is_none_or(|last| last.start_ns < op.start_ns) {
                flow.last_dequeue =
                    Some(DefiniteDequeue { index: op.index, start_ns: op.start_ns, element: None });
            }
        }
        flow.enqueues
            .sort_unstable_by_key(|enqueue| (enqueue.element, enqueue.start_ns, enqueue.index));
        flow.unknown_dequeues.sort_unstable();
        flow.dequeues.sort_unstable_by_key(|out| (out.element, out.end_ns, out.index));
        let mut elements: Vec<(u32, ModelValue)> =
            ids.into_iter().map(|(element, id)| (id, element)).collect();
        elements.sort_unstable_by_key(|&(id, _)| id);
        flow.elements = elements.into_iter().map(|(_, element)| element).collect();
        Ok(flow)
    }

    /// Records a successful drain and returns the elements that it removed.
    fn record_drain(&mut self, drain: &TimedOperation<'_>) -> Result<Vec<ModelValue>, String> {
        let last = self.last_drain.as_ref().map(|last| last.start_ns);
        if last.is_none_or(|last_ns| last_ns < drain.start_ns) {
            self.last_drain =
                Some(SuccessfulDrain { index: drain.index, start_ns: drain.start_ns });
        }
        let result = drain.result();
        if result == ModelValue::Null {
            self.unlisted_drain_line = Some(drain.result_line_number());
        }
        let is_exhausted = |text: String| EXHAUSTED.contains(&text.as_str());
        match result.members() {
            Some(elements) => Ok(elements),
            None if result == ModelValue::Null || result.text().is_some_and(is_exhausted) => {
                Ok(Vec::new())
            }
            None => Err(drain.describe_invalid_value()),
        }
    }

    /// Yields `(enqueues, dequeues)` for each distinct element.
    pub(super) fn enqueues_and_dequeues_by_element(
        &self,
    ) -> impl Iterator<Item = (&[EnqueueOrDequeue], &[EnqueueOrDequeue])> {
        let (mut enqueues, mut dequeues) = (&self.enqueues[..], &self.dequeues[..]);
        let elements = 0..self.elements.len() as u32;
        elements.map(move |element| {
            (
                take_leading_ops_on_element(&mut enqueues, element),
                take_leading_ops_on_element(&mut dequeues, element),
            )
        })
    }
}

/// Removes the leading operations on `element` from `ops` and returns them.
fn take_leading_ops_on_element<'a>(
    ops: &mut &'a [EnqueueOrDequeue],
    element: u32,
) -> &'a [EnqueueOrDequeue] {
    let (own, rest) = ops.split_at(ops.iter().take_while(|one| one.element == element).count());
    *ops = rest;
    own
}
