//! Checks histories in which several workloads ran concurrently. Each workload is checked against
//! its own model, and the worst verdict counts.

use std::borrow::Cow;

use super::linearizable::{CheckOptions, ModelCheckReport, ModelChoiceSource, select_model};
use super::timeline::Timeline;
use super::{CheckAssumptions, ClientCheckResult, check_client_operations};
use crate::escape::printable;
use crate::finding::RuleFinding;
use crate::history::History;
use crate::history::parts::{
    ConcurrentWorkload, PARTS, SEATS, covers_all_operations, skipped_workloads, workload_parts,
};
use crate::model::ModelChoice;
use crate::verdict::Verdict;

const RULE: &str = "workloads";

/// Maximum length of a reason in a note, in characters.
const REASON_CHARS_MAX: usize = 200;

/// Checks a history in which several workloads ran at once, one workload at a time. Returns `None`
/// if the history has only one workload.
///
/// A model that the user chose applies to just one workload.
pub(super) fn check_mixed_workloads(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    timeline: &Timeline,
) -> Option<ClientCheckResult> {
    let header = history.header.as_ref().filter(|header| header.extra.contains_key(PARTS))?;
    let Some(parts) = workload_parts(header).filter(|parts| covers_all_operations(parts, history))
    else {
        let message = format!(
            "the header fields `{PARTS}` and `{SEATS}` do not assign exactly one workload to each \
             client, so the model is unknown"
        );
        return Some(ClientCheckResult {
            report: ModelCheckReport::empty_for_isolation_check(config),
            findings: vec![RuleFinding::new(RULE, Verdict::Unknown, message)],
            witness: None,
            levels: None,
        });
    };
    let target = workload_for_model(&parts, config.model);
    let mut results: Vec<(ConcurrentWorkload, ClientCheckResult)> = Vec::new();
    for (index, part) in parts.into_iter().enumerate() {
        let sub_history = part.extract_history(history);
        if !sub_history.operations.is_empty() {
            let config =
                CheckOptions { model: config.model.filter(|_| index == target), ..*config };
            results.push((
                part,
                check_client_operations(&sub_history, &config, assumptions, timeline),
            ));
        }
    }
    let findings = merge_workload_findings(&mut results);
    // Pick the first workload with the worst verdict; its witness is the one shown.
    let index =
        (0..results.len()).max_by_key(|index| (results[*index].1.verdict(), usize::MAX - index))?;
    let (_, main) = results.swap_remove(index);
    Some(ClientCheckResult { findings, ..main })
}

/// Returns the index of the workload with the data type of `model`, or else of the first.
fn workload_for_model(parts: &[ConcurrentWorkload], model: Option<ModelChoice>) -> usize {
    let find = |name: fn(ModelChoice) -> &'static str| {
        let fits = |part: &ConcurrentWorkload| {
            ModelChoice::from_name(&part.workload).map(name) == model.map(name)
        };
        parts.iter().position(fits)
    };
    find(ModelChoice::name).or_else(|| find(ModelChoice::object_noun)).unwrap_or(0)
}

/// Returns whether several workloads ran concurrently.
pub(super) fn has_multiple_workloads(history: &History) -> bool {
    history.header.as_ref().is_some_and(|header| header.extra.contains_key(PARTS))
}

/// Combines the findings of all workloads into one list, prefixing each with its workload's name.
/// All valid workloads share a single finding.
fn merge_workload_findings(
    results: &mut [(ConcurrentWorkload, ClientCheckResult)],
) -> Vec<RuleFinding> {
    let mut findings = Vec::new();
    let mut valid = Vec::new();
    for (ConcurrentWorkload { workload, unpromised, .. }, checked) in results {
        let has_violation =
            checked.findings.iter().any(|finding| finding.verdict == Verdict::Invalid);
        if *unpromised && has_violation {
            // The store makes no guarantee for this workload, so there is no violation to show.
            (checked.witness, checked.levels) = (None, None);
        }
        let is_valid = checked.findings.iter().all(|finding| finding.verdict == Verdict::Valid);
        for finding in &mut checked.findings {
            let message = format!("{workload}: {}", finding.message);
            if is_valid {
                valid.push((workload.clone(), message));
                continue;
            }
            if *unpromised {
                let verdict = Verdict::Valid;
                finding.message =
                    format!("{message}; the store makes no guarantee for this workload");
                findings.push(RuleFinding { verdict, class: None, ..finding.clone() });
                finding.verdict = verdict;
                continue;
            }
            findings.push(RuleFinding { message, ..finding.clone() });
        }
    }
    if !valid.is_empty() {
        let mut names: Vec<&str> = valid.iter().map(|(name, _)| name.as_str()).collect();
        names.dedup();
        let message = match &names[..] {
            [only] => format!("the workload {only} satisfies its consistency model"),
            names => format!(
                "{} workloads satisfy their consistency models: {}",
                names.len(),
                names.join(", ")
            ),
        };
        let evidence = valid.into_iter().map(|(_, message)| message);
        findings.push(RuleFinding::new(RULE, Verdict::Valid, message).with_evidence(evidence));
    }
    findings
}

/// Returns a note for each workload that was skipped.
pub(super) fn skipped_workload_notes(history: &History) -> impl Iterator<Item = String> {
    skipped_workloads(history).into_iter().map(|skipped| {
        let reason = printable(&skipped.reason, REASON_CHARS_MAX);
        format!(
            "the workload {} was skipped because the store did not serve it: {reason}",
            skipped.workload
        )
    })
}

/// Returns the operations that `report` is about. That is the whole history or, if several
/// workloads ran, only the workload that decided the verdict.
pub fn checked_history<'a>(history: &'a History, report: &ModelCheckReport) -> Cow<'a, History> {
    let parts = history.header.as_ref().and_then(workload_parts).unwrap_or_default();
    let mut sub_histories = parts.iter().map(|part| part.extract_history(history));
    let matches_model = |sub_history: &History| {
        !sub_history.operations.is_empty() && select_model(sub_history, None).0 == report.model
    };
    let asked = parts.get(workload_for_model(&parts, Some(report.model)));
    let first = || asked.filter(|_| report.chosen == ModelChoiceSource::Asked);
    let sub_history =
        sub_histories.find(matches_model).or_else(|| Some(first()?.extract_history(history)));
    sub_history.map_or(Cow::Borrowed(history), Cow::Owned)
}
