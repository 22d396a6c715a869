//! Counts the results that the updates of a history cannot explain, in any order.
//!
//! The count only ranks proposals. It misses many violations, and never decides a verdict.

use squall_history::History;
use squall_history::operation::{Operation, Outcome};
use squall_history::values::ValueId;

use super::columns::written_value;

/// Each result is compared with all updates, so only the start of a history is examined.
const OPERATIONS_MAX: usize = 1_000;

/// Counts the contradictions in registers, counters and queues, without the operations whose index
/// `is_left_out`.
pub(super) fn count_contradictions(
    history: &History,
    is_left_out: impl Fn(usize) -> bool,
) -> usize {
    let mut operations = Vec::new();
    for (index, operation) in history.operations.iter().enumerate().take(OPERATIONS_MAX) {
        if operation.outcome != Outcome::Fail && !is_left_out(index) {
            operations.push(operation);
        }
    }
    // A later result may come from an update that is not examined.
    let unexamined = history.operations.iter().skip(OPERATIONS_MAX);
    let horizon_ns = unexamined.map(|it| it.invoked_ns).min().unwrap_or(u64::MAX);
    operations.sort_by_key(|it| it.key.map(|key| key.index()));
    let mut count = 0;
    for of_key in operations.chunk_by(|one, other| one.key == other.key) {
        let object = KeyOperations::new(history, of_key);
        let answered = of_key.iter().filter(|it| it.outcome == Outcome::Ok);
        count +=
            answered.filter(|it| it.returned_ns <= horizon_ns && object.contradicts(it)).count();
    }
    count
}

/// The updates of one key.
struct KeyOperations<'h> {
    history: &'h History,
    /// Each write or `enqueue`, with its value.
    writes: Vec<(&'h Operation, ValueId)>,
    /// Each change of a counter, with its amount.
    steps: Vec<(&'h Operation, i64)>,
    dequeues: Vec<&'h Operation>,
    /// Whether some update has an effect that is not modelled here.
    has_other_updates: bool,
}

impl<'h> KeyOperations<'h> {
    fn new(history: &'h History, operations: &[&'h Operation]) -> KeyOperations<'h> {
        let mut object = KeyOperations {
            history,
            writes: Vec::new(),
            steps: Vec::new(),
            dequeues: Vec::new(),
            has_other_updates: false,
        };
        for &operation in operations {
            let amount = operation.argument.integer().unwrap_or(1);
            match (history.function(operation), written_value(history, operation)) {
                ("read" | "get", _) => {}
                ("add" | "inc" | "increment", _) => object.steps.push((operation, amount)),
                ("dec" | "decrement", _) => object.steps.push((operation, amount.saturating_neg())),
                ("dequeue", _) => object.dequeues.push(operation),
                (_, Some(value)) => object.writes.push((operation, value)),
                _ => object.has_other_updates = true,
            }
        }
        object
    }

    fn contradicts(&self, operation: &Operation) -> bool {
        let Some(result) = operation.observed() else { return false };
        match self.history.function(operation) {
            _ if self.has_other_updates => false,
            "dequeue" => self.is_taken_too_often(operation, result),
            "read" | "get" if self.steps.is_empty() => !self.may_be_latest(operation, result),
            "read" | "get" if self.writes.is_empty() => {
                result.integer().is_some_and(|total| !self.may_add_up_to(operation, total))
            }
            _ => false,
        }
    }

    fn is_taken_too_often(&self, dequeue: &Operation, element: ValueId) -> bool {
        let n_added = self.writes.iter().filter(|it| it.1 == element).count();
        let is_earlier = |other: &&&Operation| {
            other.observed() == Some(element) && other.invoke_line < dequeue.invoke_line
        };
        element != ValueId::NULL && self.dequeues.iter().filter(is_earlier).count() >= n_added
    }

    fn may_be_latest(&self, read: &Operation, value: ValueId) -> bool {
        let finished = self.writes.iter().filter(|it| it.0.returned_ns < read.invoked_ns);
        let Some(newest_ns) = finished.map(|it| it.0.invoked_ns).max() else {
            // The initial value is unknown.
            return true;
        };
        self.writes.iter().any(|(write, written)| {
            *written == value
                && write.returned_ns >= newest_ns
                && write.invoked_ns <= read.returned_ns
        })
    }

    fn may_add_up_to(&self, read: &Operation, total: i64) -> bool {
        let mut least = 0_i128;
        let mut most = 0_i128;
        for &(step, amount) in self.steps.iter().filter(|it| it.0.invoked_ns <= read.returned_ns) {
            let is_finished = step.returned_ns < read.invoked_ns;
            if is_finished || amount < 0 {
                least += i128::from(amount);
            }
            if is_finished || amount > 0 {
                most += i128::from(amount);
            }
        }
        (least..=most).contains(&i128::from(total))
    }
}
