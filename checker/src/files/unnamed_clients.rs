//! Withdraws a verdict that depends on which client did what, if the file does not say that.

use crate::check::CheckResult;
use crate::finding::{Rule, RuleFinding};
use crate::model::ModelChoice;
use crate::transactions::{IsolationLevel, OrderConstraint};
use crate::verdict::Verdict;

pub(super) fn has_owners(model: ModelChoice) -> bool {
    use ModelChoice::{FencedLock, Lock, OwnerLock, ReentrantFencedLock, ReentrantLock};
    matches!(model, Lock | OwnerLock | ReentrantLock | FencedLock | ReentrantFencedLock)
}

/// Returns whether the result might differ if some operations were those of one client.
fn depends_on_clients(result: &CheckResult) -> bool {
    let Some(levels) = &result.levels else {
        return matches!(result.verdict, Verdict::Valid | Verdict::Invalid)
            && has_owners(result.examination.model);
    };
    // Real-time order includes the order of every session.
    let needs_sessions = |level: IsolationLevel| {
        let mut in_real_time = level;
        in_real_time.order = OrderConstraint::RealTime;
        level.order == OrderConstraint::Session && levels.holds(in_real_time) != Some(true)
    };
    result.verdict == Verdict::Valid && levels.promised.or(levels.asked).is_some_and(needs_sessions)
}

pub(super) fn doubt_unnamed_clients(result: CheckResult) -> CheckResult {
    if !depends_on_clients(&result) {
        return result;
    }
    let message = "this guarantee depends on each operation's client, but no field names it";
    let mut remedy =
        "record the client, and map its field with `--fields process=FIELD`".to_owned();
    if result.levels.is_none() {
        remedy.push_str("; `--model mutex` checks a lock that never expires without clients");
    }
    result.withdrawn(RuleFinding::unknown(Rule::Interpretation, message).with_evidence([remedy]))
}
