//! Decides which operations count as evidence, and checks that a history contains some.
//!
//! A recorded run must show much more; see [`evidence`](super::evidence).

use super::fruitless;
use crate::finding::{RuleFinding, vacuous};
use crate::formats::interpret::has_ranges;
use crate::history::History;
use crate::history::micro_operations::has_read;
use crate::history::operation::{Operation, Outcome};
use crate::history::values::ValueId;
use crate::model::Value;

pub(super) const RULE: &str = "vacuity";

/// Returns a vacuous finding if nothing in the history can be checked. Used for external histories
/// and interrupted runs.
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

/// Returns whether an operation reveals something about the store's state. An acknowledged write
/// does not, since any store can return `ok`. A granted lock or a successful compare-and-set does.
pub(super) fn observes(history: &History, operation: &Operation) -> bool {
    let returned_more = |seen: ValueId| seen != ValueId::NULL && seen != operation.argument;
    match (operation.outcome, history.function(operation)) {
        (Outcome::Unknown, _) => false,
        (Outcome::Fail, _) => operation.observed().is_some(),
        (Outcome::Ok, "write") => false,
        // A successful withdrawal shows that the account had the money.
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

/// Returns whether a transfer's amount, given alone or with its account, is negative.
fn takes_out(transfer: &Value) -> bool {
    let amount = transfer.pair().map(|(_, amount)| amount);
    amount.as_ref().unwrap_or(transfer).integer().is_some_and(|amount| amount < 0)
}

/// Returns notes on what an external history leaves untested, even if it is valid.
pub(super) fn unobserved(history: &History) -> Vec<String> {
    if history.is_recorded() {
        return Vec::new();
    }
    unobserved_keys(history).into_iter().chain(fruitless::faults(history)).collect()
}

/// Returns a note that counts the keys whose operations never observed their state.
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

/// Advice for a history in which nothing was observed.
pub(super) const RECORD_READS: &str =
    "the history needs successful reads, including the values they returned";

/// Returns whether an operation succeeded, or failed and reported the value that it found
/// (`{"kind": "mismatch", "seen": 5}`). A plain rejection proves nothing.
pub fn is_conclusive(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Ok => true,
        Outcome::Fail => operation.observed().is_some(),
        Outcome::Unknown => false,
    }
}
