//! Which operations are evidence, and the rule that a history must hold some.
//!
//! A recorded run has to show much more: see [`account`](super::account).

use super::fruitless;
use crate::finding::{RuleFinding, vacuous};
use crate::formats::interpret::has_ranges;
use crate::history::History;
use crate::history::micro_operations::has_read;
use crate::history::operation::{Operation, Outcome};
use crate::history::values::ValueId;
use crate::model::Value;

pub(super) const RULE: &str = "vacuity";

/// For a file without a recorded run, and for a run that a person ended early: vacuous only if
/// nothing in it concludes.
pub(super) fn of_nothing(history: &History) -> Vec<RuleFinding> {
    if history.feeds.event_count() > 0
        || history.operations.iter().any(|operation| observes(history, operation))
    {
        return Vec::new();
    }
    vec![vacuous(
        RULE,
        "no operation in this history returned a result that can be checked",
        RECORD_READS,
    )]
}

/// Whether an operation says something about the state that it found. A write that was acknowledged
/// does not: any store can answer `ok`. A lock that was granted was free, and a compare-and-set
/// that was done found what it expected.
pub(super) fn observes(history: &History, operation: &Operation) -> bool {
    let returned_more = |seen: ValueId| seen != ValueId::NULL && seen != operation.argument;
    match (operation.outcome, history.function(operation)) {
        (Outcome::Unknown, _) => false,
        (Outcome::Fail, _) => operation.observed().is_some(),
        (Outcome::Ok, "write") => false,
        // What was taken out of an account was there.
        (Outcome::Ok, "transfer") if takes_out(&Value::of(history, operation.argument)) => true,
        (
            Outcome::Ok,
            "release" | "add" | "remove" | "append" | "enqueue" | "inc" | "dec" | "increment"
            | "decrement" | "transfer",
        ) => operation.observed().is_some_and(returned_more),
        (Outcome::Ok, "txn") => {
            operation.observed().is_some_and(|seen| has_read(&history.value(seen)))
        }
        (Outcome::Ok, _) => true,
    }
}

/// Whether this is an amount below 0, by itself or with its account.
fn takes_out(transfer: &Value) -> bool {
    let amount = transfer.pair().map(|(_, amount)| amount);
    amount.as_ref().unwrap_or(transfer).integer().is_some_and(|amount| amount < 0)
}

/// For a file without a recorded run: what it does not prove, although it may be valid.
pub(super) fn unobserved(history: &History) -> Vec<String> {
    if history.is_recorded() {
        return Vec::new();
    }
    unobserved_keys(history).into_iter().chain(fruitless::faults(history)).collect()
}

/// How many keys have operations, and none that says what it saw.
pub(super) fn unobserved_keys(history: &History) -> Option<String> {
    if history.keys.len() < 2 || has_ranges(history) {
        return None;
    }
    let (mut done, mut seen) = (vec![false; history.keys.len()], vec![false; history.keys.len()]);
    for operation in &history.operations {
        if let Some(key) = operation.key {
            done[key.index()] = true;
            seen[key.index()] |= observes(history, operation);
        }
    }
    let (all, blind) = (
        done.iter().filter(|done| **done).count(),
        done.iter().zip(&seen).filter(|(done, seen)| **done && !**seen).count(),
    );
    (blind > 0 && blind < all).then(|| {
        format!(
            "{blind} of {all} keys were never observed: no operation on them returned a result \
             that can be checked"
        )
    })
}

/// The remedy for a history in which nothing was observed.
pub(super) const RECORD_READS: &str =
    "the history needs successful reads, including the values they returned";

/// Whether an operation says something about the system: it was done, or it failed and reports what
/// it saw instead (`{"kind": "mismatch", "seen": 5}`). A mere refusal proves nothing.
pub fn is_conclusive(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Ok => true,
        Outcome::Fail => operation.observed().is_some(),
        Outcome::Unknown => false,
    }
}
