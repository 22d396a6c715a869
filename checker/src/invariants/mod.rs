//! Checks invariants that need no search for an order of operations, such as "every enqueued
//! element is dequeued", "no id is issued twice" and "a bank's total is constant".
//!
//! | model | violated if |
//! |---|---|
//! | `unordered-queue` | an element was dequeued more often than enqueued, or a complete drain missed one (`queue`) |
//! | `total-queue` | an enqueued element was never dequeued, or a dequeued one never enqueued (`queue`) |
//! | `ordered-queue` | as `unordered-queue`, or a newer element was dequeued before an older one |
//! | `unique-ids` | an id was issued twice (`unique_ids`) |
//! | `tolerant-set` | a final read lacks an acknowledged element, or contains one that was never added (`tolerant_set`) |
//! | `long-fork` | two reads of the same keys saw two writes in different orders (`long_fork`) |
//! | `lock` | two clients held the lock at once (`lock`) |
//! | `owner-lock`, `reentrant-lock`, `fenced-lock`, `reentrant-fenced-lock` | two clients held the lock at once, or a client released it without holding it (`owned_lock`) |
//! | `semaphore-2` | more permits were held than exist (`semaphore`) |
//! | `tolerant-counter` | a final read is not a sum of the additions (`tolerant_counter`) |
//! | `set-full` | as `tolerant-set`, or an element that was read is later lost (`tolerant_set`) |
//! | `ledger` | more was withdrawn from an account than was deposited (`ledger`) |
//! | `upsert` | a read returns two records where only one was to be created (`upsert`) |
//! | `log` | a message was duplicated, reordered, seen at another offset, lost, or read before its commit (`log`) |
//! | `regular`, `durable`, `read-your-writes`, `monotonic-reads` | a register returned a value that is too old (`weak_register`) |
//! | `bank`, `overdraft-bank` | the total changed, or a balance is missing or negative (`bank`) |
//!
//! These are the guarantees that Jepsen's own workloads check. They are weaker than
//! linearizability, so [`linearizability`](crate::linearizability) does not check them and reports
//! avoid its terms. Each key is one object. An invariant is a pure O(n log n) function of one
//! object's operations, and returns a few operations that suffice to prove a violation.
//!
//! An indeterminate operation may have taken effect at any time after its invocation, or never; a
//! failed one had no effect. An operation that the model does not support makes the verdict unknown
//! for its object, or for every object if it has no key.

mod bank;
mod counter_results;
mod ledger;
mod lock;
mod log;
mod long_fork;
pub(crate) mod object;
mod owned_lock;
mod queue;
mod semaphore;
#[cfg(test)]
mod tests;
mod tolerant_counter;
mod tolerant_set;
mod unique_ids;
mod upsert;
mod violation;
mod weak_register;

pub(crate) use self::counter_results::{find_counter_violation, results_look_unrelated_to_counter};
pub(crate) use self::log::{SEEK_TO_BEGINNING, count_unpolled_messages};
use self::object::{ObjectHistory, TimedOperation};
pub(crate) use self::owned_lock::{has_fencing_tokens, has_stale_fencing_token};
pub(crate) use self::semaphore::max_permits_held;
pub(crate) use self::tolerant_set::DURABLE_SET;
pub(crate) use self::violation::{InvariantViolation, OperationFormatter, WitnessOperation};
pub(crate) use self::weak_register::lost_keys;
pub(crate) use self::weak_register::sessions::SESSION_VIOLATIONS;
pub use self::weak_register::unsettled_keys;
pub(crate) use self::weak_register::{
    describe_reliance_on_unknown_write, kept_guarantees, untested_guarantees,
};
use crate::history::History;
use crate::history::operation::{Operation, Outcome};
use crate::model::ModelChoice;

/// The violation found in an object, if any, or `Err` with the reason why the verdict is unknown
/// (lower case, no full stop).
type InvariantResult = Result<Option<InvariantViolation>, String>;

/// Returns the first violation among `results`, or else the first unknown verdict.
fn first_violation(results: impl Iterator<Item = InvariantResult>) -> InvariantResult {
    let mut result = Ok(None);
    for next in results {
        match next {
            Ok(Some(_)) => return next,
            Err(_) if result.is_ok() => result = next,
            _ => {}
        }
    }
    result
}

/// The invariant that one model enforces, with its wording for reports.
pub(crate) struct InvariantRule {
    /// Operation functions (`f`) that the model supports.
    functions: &'static [&'static str],
    check: fn(&ObjectHistory<'_>, ModelChoice) -> InvariantResult,
    /// Returns whether an operation's result could have violated the invariant.
    is_observation: fn(&TimedOperation<'_>) -> bool,
    /// Report text that follows the object's name when the invariant holds.
    pub(crate) valid_message: &'static str,
    /// Report text for a vacuous history, in which no operation tests the invariant.
    pub(crate) vacuous_message: &'static str,
    /// Counts the elements that were dequeued more often than enqueued. Set only for models that
    /// allow such duplicates.
    count_duplicates: Option<fn(&ObjectHistory<'_>) -> usize>,
}

impl InvariantRule {
    /// Returns the invariant of a model, or `None` if the model needs a linearizability search.
    pub(crate) fn for_model(choice: ModelChoice) -> Option<&'static InvariantRule> {
        match choice {
            ModelChoice::UnorderedQueue => Some(&queue::UNORDERED),
            ModelChoice::TotalQueue => Some(&queue::TOTAL),
            ModelChoice::OrderedQueue => Some(&queue::ORDERED),
            ModelChoice::Lock => Some(&lock::RULE),
            ModelChoice::UniqueIds => Some(&unique_ids::RULE),
            ModelChoice::Log => Some(&log::RULE),
            ModelChoice::TolerantSet => Some(&tolerant_set::RULE),
            ModelChoice::LongFork => Some(&long_fork::RULE),
            ModelChoice::Bank => Some(&bank::RULE),
            ModelChoice::OverdraftBank => Some(&bank::OVERDRAFT),
            ModelChoice::OwnerLock => Some(&owned_lock::OWNER),
            ModelChoice::ReentrantLock => Some(&owned_lock::REENTRANT),
            ModelChoice::FencedLock => Some(&owned_lock::FENCED),
            ModelChoice::ReentrantFencedLock => Some(&owned_lock::REENTRANT_FENCED),
            ModelChoice::Semaphore(_) => Some(&semaphore::RULE),
            ModelChoice::TolerantCounter => Some(&tolerant_counter::RULE),
            ModelChoice::SetFull => Some(&tolerant_set::FULL),
            ModelChoice::Ledger => Some(&ledger::RULE),
            ModelChoice::Upsert => Some(&upsert::RULE),
            ModelChoice::WeakRegister(_) => Some(&weak_register::RULE),
            ModelChoice::Register
            | ModelChoice::CasRegister
            | ModelChoice::Kv
            | ModelChoice::Counter
            | ModelChoice::PlainCounter
            | ModelChoice::Set
            | ModelChoice::Queue
            | ModelChoice::Mutex => None,
        }
    }

    /// Returns whether any of these operations could have violated the invariant. If none could,
    /// the check is vacuous.
    pub(crate) fn is_tested_by(&self, history: &History, indices: &[u32]) -> bool {
        ObjectHistory { history, indices }.non_failed_ops().any(|op| (self.is_observation)(&op))
    }

    /// Counts the elements that were dequeued more often than they were enqueued. The model allows
    /// such duplicates, but reports mention them.
    pub(crate) fn duplicate_count(&self, history: &History, indices: &[u32]) -> usize {
        self.count_duplicates.map_or(0, |count| count(&ObjectHistory { history, indices }))
    }

    /// Returns whether the model supports all operations in `history`, ignoring failed ones.
    pub(crate) fn supports_all_operations(&self, history: &History) -> bool {
        !history
            .operations
            .iter()
            .any(|operation| self.is_unsupported_operation(history, operation))
    }

    pub(crate) fn is_unsupported_operation(
        &self,
        history: &History,
        operation: &Operation,
    ) -> bool {
        operation.outcome != Outcome::Fail && !self.functions.contains(&history.function(operation))
    }

    pub(crate) fn check_object_history(
        &self,
        object: &ObjectHistory<'_>,
        model: ModelChoice,
    ) -> InvariantResult {
        let operations =
            object.indices.iter().map(|&index| &object.history.operations[index as usize]);
        let mut unsupported =
            operations.filter(|operation| self.is_unsupported_operation(object.history, operation));
        match unsupported.next() {
            Some(operation) => Err(object::unsupported_reason(object.history, operation)),
            None => (self.check)(object, model),
        }
    }
}

/// Returns whether histories of `model` are checked against a simple invariant, such as a bank's
/// constant total, instead of for linearizability.
pub fn is_invariant(model: ModelChoice) -> bool {
    InvariantRule::for_model(model).is_some()
}
