//! Finds the parts of a history that no proof covers, for which `--verify` must report `unknown`.

use squall_checker::check::{AvailableTraces, CheckOptions, check_interpretations_at};
use squall_checker::formats::InterpretationSet;
use squall_checker::history::History;
use squall_checker::history::operation::OpFunction;
use squall_checker::history::parts::workload_parts;
use squall_checker::model::ModelChoice;
use squall_checker::transactions::{IsolationLevel, convert_operations};
use squall_checker::verdict::Verdict;

use crate::report::formatting::{escape_text, plural};

/// Describes each part of the history that stays unverified even if the proof's orders are valid.
pub(super) fn coverage_gaps(
    interpretations: &InterpretationSet,
    model: Option<ModelChoice>,
    level: Option<IsolationLevel>,
) -> Vec<String> {
    let history = &interpretations.main.history;
    let doubt = history.doubts.first().map(|doubt| escape_text(&doubt.reason).to_string());
    let gaps = [
        change_feed_gap(history),
        unmatched_completion_gap(history),
        doubt,
        interpretation_gap(interpretations, model, level),
    ];
    gaps.into_iter().flatten().chain(unguaranteed_workload_gaps(history)).collect()
}

/// Describes the compare-and-sets that an isolation proof misses because they form no complete
/// transaction.
pub(super) fn transaction_gap(history: &History, begins_empty: bool) -> Option<String> {
    history.operations.iter().find(|operation| operation.f == OpFunction::Cas)?;
    let read = convert_operations(history, begins_empty).ok()?;
    let refused = plural(read.n_silent as u64, "failed compare-and-set");
    read.open.or_else(|| {
        (read.n_silent > 0).then(|| {
            format!("{refused} with no record of the value that the register held at the time")
        })
    })
}

fn change_feed_gap(history: &History) -> Option<String> {
    let feeds = &history.feeds;
    let events = plural(feeds.event_count() as u64, "event");
    let openings = plural(feeds.openings.len() as u64, "subscription");
    (!feeds.openings.is_empty()).then(|| format!("change feeds ({events} in {openings})"))
}

fn unmatched_completion_gap(history: &History) -> Option<String> {
    let first = history.marks.iter().find(|mark| mark.is_external_operation())?;
    Some(format!("line {} completes an operation that was never invoked", first.line))
}

fn unguaranteed_workload_gaps(history: &History) -> impl Iterator<Item = String> {
    let all_parts = history.header.as_ref().and_then(workload_parts).unwrap_or_default();
    all_parts.into_iter().filter(|part| part.unpromised).filter_map(|part| {
        let n_operations = part.extract_history(history).operations.len() as u64;
        let (name, operations) = (escape_text(&part.workload), plural(n_operations, "operation"));
        (n_operations > 0).then(|| {
            format!("the workload {name}, for which the store declares no guarantee ({operations})")
        })
    })
}

/// Checks the alternative interpretations of a file, since a proof covers only the likeliest one.
fn interpretation_gap(
    interpretations: &InterpretationSet,
    model: Option<ModelChoice>,
    level: Option<IsolationLevel>,
) -> Option<String> {
    interpretations.others.first()?;
    let check_options = CheckOptions { model, ..CheckOptions::default() };
    let result =
        check_interpretations_at(interpretations, AvailableTraces::Missing, &check_options, level);
    let finding = result.decisive_finding().filter(|it| it.verdict == Verdict::Unknown)?;
    Some(escape_text(&finding.message).to_string())
}
