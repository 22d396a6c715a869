//! Defines the sequential specification of a FIFO queue.

use std::collections::VecDeque;

use super::{Model, ModelCall, ModelValue, UnsupportedOperation};

/// A FIFO queue that starts empty. `enqueue` adds a value; `dequeue` returns the oldest, or null if
/// the queue is empty.
///
/// `drain` is not atomic, so this model cannot check a history that contains one.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueueModel;

/// An operation on a [`QueueModel`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum QueueOp {
    /// Adds this value at the back.
    Enqueue(ModelValue),
    /// A dequeue that returned this value.
    Dequeue(ModelValue),
    /// A dequeue that found the queue empty.
    Empty,
    /// A dequeue whose result is unknown.
    DequeueUnseen,
}

impl Model for QueueModel {
    type Op = QueueOp;
    type State = VecDeque<ModelValue>;

    fn name(&self) -> &'static str {
        "queue"
    }

    fn read(&self, call: &ModelCall<'_>) -> Result<Option<QueueOp>, UnsupportedOperation> {
        Ok(Some(match (call.f, &call.seen) {
            // An empty queue returns null, so a null element would be ambiguous.
            ("enqueue", _) if call.argument == ModelValue::Null => {
                return Err(UnsupportedOperation);
            }
            ("enqueue", _) => QueueOp::Enqueue(call.argument.clone()),
            ("dequeue", None) => QueueOp::DequeueUnseen,
            ("dequeue", Some(ModelValue::Null)) => QueueOp::Empty,
            ("dequeue", Some(seen)) => QueueOp::Dequeue(seen.clone()),
            _ => return Err(UnsupportedOperation),
        }))
    }

    fn initial(&self) -> VecDeque<ModelValue> {
        VecDeque::new()
    }

    fn step(&self, state: &VecDeque<ModelValue>, op: &QueueOp) -> Option<VecDeque<ModelValue>> {
        let taken = || {
            let mut rest = state.clone();
            rest.pop_front();
            rest
        };
        match op {
            QueueOp::Enqueue(value) => {
                let mut longer = state.clone();
                longer.push_back(value.clone());
                Some(longer)
            }
            QueueOp::Dequeue(value) => (state.front() == Some(value)).then(taken),
            QueueOp::Empty => state.is_empty().then(VecDeque::new),
            // On an empty queue this removes nothing, as if it had never run.
            QueueOp::DequeueUnseen => Some(taken()),
        }
    }

    fn advance(&self, state: &mut VecDeque<ModelValue>, op: &QueueOp) -> bool {
        match op {
            QueueOp::Enqueue(value) => state.push_back(value.clone()),
            QueueOp::Dequeue(value) => return state.pop_front().as_ref() == Some(value),
            QueueOp::Empty => return state.is_empty(),
            QueueOp::DequeueUnseen => drop(state.pop_front()),
        }
        true
    }

    fn observes(&self, op: &QueueOp) -> bool {
        *op == QueueOp::Empty
    }

    fn values(&self, op: &QueueOp) -> Vec<ModelValue> {
        match op {
            QueueOp::Enqueue(value) | QueueOp::Dequeue(value) => vec![value.clone()],
            QueueOp::Empty | QueueOp::DequeueUnseen => Vec::new(),
        }
    }

    /// Returns `op` if `kept` accepts all its values, and `None` otherwise.
    ///
    /// A dequeue with an unknown result has no values, so it always stays. That is safe: if its
    /// value was removed from the history, the search can treat it as never having happened.
    fn project(&self, op: &QueueOp, kept: &dyn Fn(&ModelValue) -> bool) -> Option<QueueOp> {
        self.values(op).iter().all(kept).then(|| op.clone())
    }

    fn state_bytes(&self, state: &VecDeque<ModelValue>) -> usize {
        size_of_val(state) + state.capacity() * size_of::<ModelValue>()
    }
}
