//! Finds the parts of a history that no proof covers, for which `--verify` must report `unknown`.

use std::time::{Duration, Instant};

use squall_checker::check::{CheckOptions, NodeTraceAvailability, Rule, RuleFinding};
use squall_checker::files::check_interpretations;
use squall_checker::formats::HistoryInterpretations;
use squall_checker::history::History;
use squall_checker::history::operation::OpFunction;
use squall_checker::model::ModelChoice;
use squall_checker::transactions::{IsolationLevel, convert_operations};
use squall_checker::verdict::Verdict;

use crate::plan::options::checking::CheckerArgs;
use crate::support::console::formatting::{escape_text, plural};

/// How long the checker may search while it looks for what a proof does not cover.
const SEARCH_TIME: Duration = Duration::from_secs(10);

/// Returns a description of each part of the history that the proof does not cover, such as change
/// feeds. These parts stay unverified even if the proof is valid.
pub(in crate::cli) fn coverage_gaps(history: &History) -> Vec<String> {
    let doubt = history.doubts.first().map(|doubt| escape_text(&doubt.reason).to_string());
    let gaps =
        [describe_change_feeds_not_covered(history), describe_unmatched_completion(history), doubt];
    gaps.into_iter().flatten().chain(describe_workloads_not_covered(history)).collect()
}

/// Describes the compare-and-sets that an isolation proof cannot cover, if any. It cannot cover one
/// whose outcome is unknown, or one that failed without reporting the value it found.
pub(in crate::cli) fn describe_cas_not_covered(
    history: &History,
    store_starts_empty: bool,
) -> Option<String> {
    history.operations.iter().find(|operation| operation.f == OpFunction::Cas)?;
    let read = convert_operations(history, store_starts_empty).ok()?;
    let refused = plural(read.n_silent as u64, "failed compare-and-set");
    read.open.or_else(|| {
        (read.n_silent > 0).then(|| {
            format!("{refused} with no record of the value that the register held at the time")
        })
    })
}

fn describe_change_feeds_not_covered(history: &History) -> Option<String> {
    let feeds = &history.feeds;
    let events = plural(feeds.event_count() as u64, "event");
    let openings = plural(feeds.openings.len() as u64, "subscription");
    (!feeds.openings.is_empty()).then(|| format!("change feeds ({events} in {openings})"))
}

fn describe_unmatched_completion(history: &History) -> Option<String> {
    let first = history.marks.iter().find(|mark| mark.is_other_tools_operation())?;
    Some(format!("line {} completes an operation that was never invoked", first.line))
}

fn describe_workloads_not_covered(history: &History) -> impl Iterator<Item = String> {
    let all_parts = history.header.as_ref().and_then(|it| it.workload_parts()).unwrap_or_default();
    all_parts.iter().filter(|part| part.unpromised).filter_map(|part| {
        let n_operations = history.extract_workload(part).operations.len() as u64;
        let (name, operations) = (escape_text(&part.workload), plural(n_operations, "operation"));
        (n_operations > 0).then(|| {
            format!("the workload {name}, for which the store declares no guarantee ({operations})")
        })
    })
}

/// Returns why `squall check` does not give the verdict `proved`, if it does not. A proof covers
/// only the order of the operations, and only in the most likely reading of the file.
pub(in crate::cli) fn describe_other_verdict(
    interpretations: &HistoryInterpretations,
    model: Option<ModelChoice>,
    level: Option<IsolationLevel>,
    proved: Verdict,
) -> Option<String> {
    let deadline = Instant::now() + SEARCH_TIME;
    let stop = || Instant::now() >= deadline;
    let options = CheckOptions { model, ..CheckerArgs::default().to_check_options(&stop) };
    let traces = NodeTraceAvailability::Missing;
    let result = check_interpretations(interpretations, traces, &options, level);
    // The proof replaces a search that gave up.
    let gave_up = |finding: &&RuleFinding| {
        finding.verdict == Verdict::Unknown
            && (finding.rule == Rule::Linearizability || finding.rule == Rule::Isolation && stop())
    };
    let finding = result.findings.iter().find(|it| !gave_up(it))?;
    let is_open = result.verdict == Verdict::Unknown
        && result.findings.first().is_some_and(|it| gave_up(&it));
    let agrees = finding.verdict == proved
        || is_open && (finding.verdict == Verdict::Valid || proved == Verdict::Invalid);
    (!agrees).then(|| {
        format!("`squall check` says {}: {}", finding.verdict, escape_text(&finding.message))
    })
}
