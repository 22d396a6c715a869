//! Rules that need no order of operations: what went into a queue came out, no id was given twice,
//! a bank's money stays the same.
//!
//! | model | broken if |
//! |---|---|
//! | `unordered-queue` | an element came out more often than it went in, or a complete drain missed one ([`queue`]) |
//! | `total-queue` | an element that went in never came out, or one came out that never went in ([`queue`]) |
//! | `ordered-queue` | the same, or a newer element came out before an older one |
//! | `unique-ids` | an id was given twice ([`unique_ids`]) |
//! | `tolerant-set` | a final read lacks an acknowledged element, or holds one that was never added ([`tolerant_set`]) |
//! | `long-fork` | two reads of the same keys saw two writes in different orders ([`long_fork`]) |
//! | `lock` | two clients held it at once ([`lock`]) |
//! | `owner-lock`, `reentrant-lock`, `fenced-lock`, `reentrant-fenced-lock` | two clients held it at once, or one released what it did not hold ([`owned_lock`]) |
//! | `semaphore-2` | more clients held a permit than there are ([`semaphore`]) |
//! | `tolerant-counter` | a final read is not a sum of the additions ([`tolerant_counter`]) |
//! | `set-full` | as `tolerant-set`, and an element that was seen is lost ([`tolerant_set`]) |
//! | `ledger` | more was taken out of an account than was put in ([`ledger`]) |
//! | `upsert` | a read shows two records where one was to be made ([`upsert`]) |
//! | `log` | a message was shown twice, out of order or at another offset, was lost, or was read before its commit ([`log`]) |
//! | `bank`, `overdraft-bank` | the total changed, or a balance is missing or below 0 ([`bank`]) |
//!
//! These are the promises of Jepsen's own workloads. They are weaker than linearizability, so
//! [`linearizability`](crate::linearizability) does not judge them and its words are not used for
//! them. A rule is a pure function of one object's operations, in time O(n log n), and it names a
//! few operations that prove a violation by themselves. Each key is one object.
//!
//! An operation of unknown outcome may have happened at any time after its invocation, or never; a
//! failed one did not happen. What a rule does not know makes its object unknown, and every object
//! if it names no key.

mod bank;
mod breach;
mod ledger;
mod lock;
mod log;
mod long_fork;
mod numbers;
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

pub(crate) use self::bank::transfer_accounts;
pub(crate) use self::breach::{Breach, Exhibit};
pub(crate) use self::log::{SEEK_TO_BEGINNING, is_log_transaction, unpolled_messages};
pub(crate) use self::numbers::{contradiction, may_be_foreign};
pub(crate) use self::object::has_flag;
use self::object::{Act, Object};
pub(crate) use self::owned_lock::{gives_numbers, gives_older_number};
pub(crate) use self::semaphore::most_held;
use crate::history::History;
use crate::history::operation::{Operation, Outcome};
use crate::model::ModelChoice;

#[doc(hidden)]
pub use crate::linearizability::general::invariant::check;

/// What a rule says of an object: nothing, a violation, or why nobody can tell (lower case, without
/// a full stop).
type Ruling = Result<Option<Breach>, String>;

/// The first violation among these rulings; without one, the first doubt.
fn first_breach(rulings: impl Iterator<Item = Ruling>) -> Ruling {
    let mut result = Ok(None);
    for ruling in rulings {
        match ruling {
            Ok(Some(_)) => return ruling,
            Err(_) if result.is_ok() => result = ruling,
            _ => {}
        }
    }
    result
}

/// The rule of one model.
pub(crate) struct Rule {
    /// What its objects can do.
    functions: &'static [&'static str],
    judge: fn(&Object<'_>, ModelChoice) -> Ruling,
    /// Whether an operation saw something that the rule could have forbidden.
    observes: fn(&Act<'_>) -> bool,
    /// What an object did that keeps the rule. It follows the object's name.
    pub(crate) kept: &'static str,
    /// What did not happen where no operation observes anything.
    pub(crate) unseen: &'static str,
    /// How many elements came out too often, where the model allows that.
    repeated: Option<fn(&Object<'_>) -> usize>,
}

impl Rule {
    /// The rule of a model; `None` for one whose objects need an order.
    pub(crate) fn of(choice: ModelChoice) -> Option<&'static Rule> {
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

    /// Whether an operation of these saw something that the rule could have forbidden. Without one,
    /// a kept rule proves nothing.
    pub(crate) fn is_observed(&self, history: &History, places: &[u32]) -> bool {
        Object { history, places }.acts().any(|act| (self.observes)(&act))
    }

    /// How many elements came out too often, which the model allows and a person wants to know.
    pub(crate) fn repeated(&self, history: &History, places: &[u32]) -> usize {
        self.repeated.map_or(0, |repeated| repeated(&Object { history, places }))
    }

    /// Whether its objects can do all that happened or may have happened.
    pub(crate) fn knows(&self, history: &History) -> bool {
        !history.operations.iter().any(|operation| self.is_foreign(history, operation))
    }

    pub(crate) fn is_foreign(&self, history: &History, operation: &Operation) -> bool {
        operation.outcome != Outcome::Fail && !self.functions.contains(&history.function(operation))
    }

    pub(crate) fn ruling(&self, object: &Object<'_>, choice: ModelChoice) -> Ruling {
        let operations =
            object.places.iter().map(|&place| &object.history.operations[place as usize]);
        let mut foreign = operations.filter(|operation| self.is_foreign(object.history, operation));
        match foreign.next() {
            Some(operation) => Err(object::foreign(object.history, operation)),
            None => (self.judge)(object, choice),
        }
    }
}

impl ModelChoice {
    /// Whether its objects need no order of operations, so that linearizability is not asked.
    pub fn is_invariant(self) -> bool {
        Rule::of(self).is_some()
    }
}
