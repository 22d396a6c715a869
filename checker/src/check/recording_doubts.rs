//! Withdraws a violation that the way in which the history was recorded could explain.

use super::CheckResult;
use super::cut_row::CutRow;
use super::doubt::{Doubt, Recheck, reconsider};
use crate::finding::{Rule, RuleFinding};
use crate::history::History;
use crate::history::annotations::RoundingError;
use crate::history::operation::{NEVER_NS, Operation};
use crate::verdict::Verdict;

/// Returns what remains of `result` if rounded times or a cut last row may explain its violation.
pub(crate) fn doubt_recording(
    history: &History,
    result: CheckResult,
    check: Recheck<'_>,
) -> CheckResult {
    let result = reconsider(history, result, &RoundedTimes, check);
    match CutRow::from_history(history) {
        Some(row) if result.verdict == Verdict::Invalid => {
            let widened = with_widest_intervals(history);
            reconsider(widened.as_ref().unwrap_or(history), result, &row, check)
        }
        _ => result,
    }
}

/// Returns the finding for a flaw of the file that would explain the `withdrawn` violations.
pub(super) fn describe_flaw(
    message: String,
    withdrawn: &[&RuleFinding],
    remedy: &str,
) -> RuleFinding {
    let violation = withdrawn.first().map(|it| format!("the violation: {}", it.message));
    RuleFinding::unknown(Rule::Interpretation, message)
        .with_evidence(violation)
        .with_evidence([remedy.to_owned()])
}

/// The doubt that operations lasted longer than their rounded times say.
struct RoundedTimes;

impl Doubt for RoundedTimes {
    const KEEPS_PROOF: bool = true;

    fn weaken(&self, history: &History) -> impl Iterator<Item = History> {
        with_widest_intervals(history).into_iter()
    }

    fn explain(&self, withdrawn: &[&RuleFinding], _: &History, _: Recheck<'_>) -> RuleFinding {
        describe_flaw(
            "the rounding of times and durations would explain a violation".to_owned(),
            withdrawn,
            "record each operation's start and end; if neither the times nor the durations are \
             rounded, type `--order time`",
        )
    }
}

/// Lets each operation last as long as rounding and the other operations of its client allow.
fn with_widest_intervals(history: &History) -> Option<History> {
    let rounding = history.annotations()?.rounding?;
    let mut widened = history.clone();
    widened.annotations_mut().has_client_ties = true;
    let operations = &mut widened.operations;
    let position = |index: &u32| history.client_position(&history.operations[*index as usize]);
    for own in history.operations_by_client() {
        let places = Vec::from_iter(own.chunk_by(|one, other| position(one) == position(other)));
        match rounding {
            RoundingError::EarlyEnds { by_ns } => delay_ends(operations, &places, by_ns),
            RoundingError::LateStarts { by_ns } => advance_starts(operations, &places, by_ns),
        }
    }
    Some(widened)
}

/// `places` are the indices of one client's operations in order, with concurrent twins together.
fn delay_ends(operations: &mut [Operation], places: &[&[u32]], by_ns: u64) {
    let mut next_ns = NEVER_NS;
    for twins in places.iter().rev() {
        for index in *twins {
            let end_ns = &mut operations[*index as usize].returned_ns;
            let latest_ns = if *end_ns <= next_ns { next_ns } else { NEVER_NS };
            *end_ns = end_ns.saturating_add(by_ns).min(latest_ns);
        }
        next_ns = operations[twins[0] as usize].invoked_ns;
    }
}

fn advance_starts(operations: &mut [Operation], places: &[&[u32]], by_ns: u64) {
    let mut previous_ns = 0;
    for twins in places {
        for index in *twins {
            let start_ns = &mut operations[*index as usize].invoked_ns;
            let earliest_ns = if previous_ns <= *start_ns { previous_ns } else { 0 };
            *start_ns = start_ns.saturating_sub(by_ns).max(earliest_ns);
        }
        previous_ns = operations[twins[0] as usize].returned_ns().unwrap_or(previous_ns);
    }
}
