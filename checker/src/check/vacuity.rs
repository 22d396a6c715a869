//! Decides which operations count as evidence, and checks that a history contains some.
//!
//! A recorded run must show much more; see [`evidence`](super::evidence).

use super::{assertions, outages};
use crate::finding::{Rule, RuleFinding, vacuous_finding};
use crate::history::History;
use crate::history::micro_operations::contains_read;
use crate::history::operation::{Operation, Outcome};
use crate::history::values::ValueId;
use crate::model::ModelValue;
use crate::note::Note;
use crate::verdict::Verdict;

/// Returns a finding with the verdict `Vacuous` if the history has no feed event and no operation
/// that observed the store's state. Used for external histories and interrupted runs.
pub(crate) fn check_has_observations(history: &History) -> Vec<RuleFinding> {
    if history.feeds.event_count() > 0
        || assertions::reports(history).any(|(_, report)| report.condition.is_some())
        || history.operations.iter().any(|operation| observes_state(history, operation))
    {
        return Vec::new();
    }
    if history.header.as_ref().is_some_and(|header| header.has_only_drivers()) {
        return vec![RuleFinding::new(
            Rule::Vacuity,
            Verdict::Vacuous,
            "no assertion was evaluated",
        )];
    }
    vec![vacuous_finding(
        Rule::Vacuity,
        "no operation in this history returned a result that can be checked",
        RECORD_READS_REMEDY,
    )]
}

/// Returns whether an operation reveals something about the store's state. An acknowledged write
/// does not, since any store can return `ok`. A granted lock or a successful compare-and-set does.
pub(super) fn observes_state(history: &History, operation: &Operation) -> bool {
    let returned_more = |seen: ValueId| seen != ValueId::NULL && seen != operation.argument;
    match (operation.outcome, history.function(operation)) {
        (Outcome::Unknown, _) => false,
        (Outcome::Fail, _) => operation.observed().is_some(),
        (Outcome::Ok, "write") => false,
        // A successful withdrawal shows that the account had the money.
        (Outcome::Ok, "transfer")
            if is_withdrawal(&ModelValue::from_id(history, operation.argument)) =>
        {
            true
        }
        (
            Outcome::Ok,
            "release" | "add" | "remove" | "append" | "enqueue" | "inc" | "dec" | "increment"
            | "decrement" | "transfer",
        ) => operation.observed().is_some_and(returned_more),
        (Outcome::Ok, "txn") => {
            operation.observed().is_some_and(|seen| contains_read(&history.value(seen)))
        }
        (Outcome::Ok, _) => true,
    }
}

/// Returns whether a transfer's amount, given alone or with its account, is negative.
fn is_withdrawal(transfer: &ModelValue) -> bool {
    let amount = transfer.pair().map(|(_, amount)| amount);
    amount.as_ref().unwrap_or(transfer).integer().is_some_and(|amount| amount < 0)
}

/// Returns notes on what an external history leaves untested, even if it is valid.
pub(super) fn notes_on_coverage_gaps(history: &History) -> Vec<Note> {
    if history.is_recorded_by_squall() {
        return Vec::new();
    }
    unobserved_keys_note(history).into_iter().chain(outages::outage_notes(history)).collect()
}

/// Returns a note that counts the keys whose operations never observed their state.
fn unobserved_keys_note(history: &History) -> Option<Note> {
    if history.keys.len() < 2 || history.has_multi_key_operations() {
        return None;
    }
    let (mut used, mut observed) =
        (vec![false; history.keys.len()], vec![false; history.keys.len()]);
    for operation in &history.operations {
        if let Some(key) = operation.key {
            used[key.index()] = true;
            observed[key.index()] |= observes_state(history, operation);
        }
    }
    let (n_used, n_unobserved) = (
        used.iter().filter(|used| **used).count(),
        used.iter().zip(&observed).filter(|(used, observed)| **used && !**observed).count(),
    );
    if n_unobserved == 0 || n_unobserved == n_used {
        return None;
    }
    Some(Note::UnobservedKeys { n_unobserved, n_used })
}

/// Advice for a history in which nothing was observed.
pub(super) const RECORD_READS_REMEDY: &str =
    "the history needs successful reads, including the values they returned";

/// Returns whether an operation's result says something about the data: it succeeded, or it failed
/// and reported the value that it found (`{"kind": "mismatch", "seen": 5}`). A failure without such
/// a value proves nothing.
pub fn is_conclusive(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Ok => true,
        Outcome::Fail => operation.observed().is_some(),
        Outcome::Unknown => false,
    }
}
