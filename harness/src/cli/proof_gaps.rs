//! Finds the parts of a history that no proof covers, for which `--verify` must report `unknown`.

use squall_checker::formats::Interpretations;
use squall_checker::history::History;
use squall_checker::history::operation::Function;
use squall_checker::history::parts::parts;
use squall_checker::judge::{Judging, Traces, judge_interpretations_at};
use squall_checker::model::ModelChoice;
use squall_checker::transactions::{Level, of_operations};
use squall_checker::verdict::Verdict;

use crate::report::words::{plural, shown};

/// Describes each part of the history that stays unverified even if the proof's orders are valid.
pub(super) fn gaps(
    all: &Interpretations,
    model: Option<ModelChoice>,
    level: Option<Level>,
) -> Vec<String> {
    let history = &all.main.history;
    let doubt = history.doubts.first().map(|doubt| shown(&doubt.reason).to_string());
    let gaps = [feeds(history), strangers(history), doubt, other_readings(all, model, level)];
    gaps.into_iter().flatten().chain(unpromised_workloads(history)).collect()
}

/// Describes the compare-and-sets that an isolation proof misses because they form no complete
/// transaction.
pub(super) fn left_out_of_transactions(history: &History, begins_empty: bool) -> Option<String> {
    history.operations.iter().find(|operation| operation.f == Function::Cas)?;
    let read = of_operations(history, begins_empty).ok()?;
    let refused = plural(read.n_silent as u64, "failed compare-and-set");
    read.open.or_else(|| {
        (read.n_silent > 0).then(|| {
            format!("{refused} with no record of the value that the register held at the time")
        })
    })
}

fn feeds(history: &History) -> Option<String> {
    let feeds = &history.feeds;
    let events = plural(feeds.event_count() as u64, "event");
    let openings = plural(feeds.openings.len() as u64, "subscription");
    (!feeds.openings.is_empty()).then(|| format!("change feeds ({events} in {openings})"))
}

fn strangers(history: &History) -> Option<String> {
    let first = history.marks.iter().find(|mark| mark.is_operation_of_stranger())?;
    Some(format!("line {} completes an operation that was never invoked", first.line))
}

fn unpromised_workloads(history: &History) -> impl Iterator<Item = String> {
    let all = history.header.as_ref().and_then(parts).unwrap_or_default();
    all.into_iter().filter(|part| part.unpromised).filter_map(|part| {
        let n_operations = part.of(history).operations.len() as u64;
        let (name, operations) = (shown(&part.workload), plural(n_operations, "operation"));
        (n_operations > 0).then(|| {
            format!("the workload {name}, for which the store declares no guarantee ({operations})")
        })
    })
}

/// Checks the alternative interpretations of a file, since a proof covers only the likeliest one.
fn other_readings(
    all: &Interpretations,
    model: Option<ModelChoice>,
    level: Option<Level>,
) -> Option<String> {
    all.others.first()?;
    let judging = Judging { model, ..Judging::default() };
    let judgement = judge_interpretations_at(all, Traces::Missing, &judging, level);
    let finding = judgement.decisive().filter(|it| it.verdict == Verdict::Unknown)?;
    Some(shown(&finding.message).to_string())
}
