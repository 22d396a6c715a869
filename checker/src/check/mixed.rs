//! Checks histories in which several workloads ran concurrently. Each workload is checked against
//! its own model, and the worst verdict counts.

use std::borrow::Cow;

use super::linearizable::{CheckOptions, ModelCheckReport, ModelChoiceSource, select_model};
use super::timeline::Timeline;
use super::{CheckAssumptions, CheckResult, ClientCheckResult, check_client_operations};
use crate::escape::printable;
use crate::finding::RuleFinding;
use crate::history::History;
use crate::history::operation::Operation;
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

/// A workload of a history, with the model against which it was checked.
pub(super) struct WorkloadScope<'a> {
    /// The workload and the number of all clients; `None` if the history has no other.
    part: Option<(ConcurrentWorkload, u64)>,
    pub(super) model: ModelChoice,
    pub(super) options: CheckOptions<'a>,
}

/// Lists the workloads of a history. If it has only one, that was checked against `model`.
pub(super) fn checked_workloads<'a>(
    history: &History,
    config: &CheckOptions<'a>,
    model: ModelChoice,
) -> Vec<WorkloadScope<'a>> {
    let Some(header) = history.header.as_ref().filter(|it| it.extra.contains_key(PARTS)) else {
        return vec![WorkloadScope { part: None, model, options: *config }];
    };
    let n_clients = header.extra.get(SEATS).and_then(serde_json::Value::as_u64).unwrap_or(1);
    let parts = workload_parts(header).unwrap_or_default();
    let target = workload_for_model(&parts, config.model);
    let workloads = parts.into_iter().enumerate().map(|(index, part)| {
        let options = CheckOptions { model: config.model.filter(|_| index == target), ..*config };
        let model = select_model(&part.extract_history(history), options.model).0;
        WorkloadScope { part: Some((part, n_clients)), model, options }
    });
    workloads.collect()
}

impl WorkloadScope<'_> {
    pub(super) fn ran(&self, operation: &Operation) -> bool {
        self.part.as_ref().is_none_or(|(it, n)| it.is_run_by_process(operation.process, *n))
    }

    pub(super) fn is_alone(&self) -> bool {
        self.part.is_none()
    }

    pub(super) fn is_unpromised(&self) -> bool {
        self.part.as_ref().is_some_and(|(it, _)| it.unpromised)
    }

    pub(super) fn own_history<'h>(&self, history: &'h History) -> Cow<'h, History> {
        let part = self.part.as_ref().map(|(it, _)| it.extract_history(history));
        part.map_or(Cow::Borrowed(history), Cow::Owned)
    }

    /// Returns the position of the workload's violation among the findings of `result`.
    pub(super) fn violation(&self, result: &CheckResult) -> Option<usize> {
        let prefix = self.part.as_ref().map(|(it, _)| format!("{}: ", it.workload));
        let is_own = |it: &RuleFinding| it.message.starts_with(prefix.as_deref().unwrap_or(""));
        result.findings.iter().position(|it| it.verdict == Verdict::Invalid && is_own(it))
    }

    /// Makes `result` show the violation of this workload first. Returns false if it has none.
    pub(super) fn take_the_lead(
        &self,
        history: &History,
        result: &mut CheckResult,
        assumptions: CheckAssumptions,
    ) -> bool {
        let Some(at) = self.violation(result).filter(|at| *at > 0) else {
            return self.violation(result).is_some();
        };
        let (own, timeline) = (self.own_history(history), Timeline::from_history(history));
        let own = check_client_operations(&own, &self.options, assumptions, &timeline);
        let is_confirmed = own.verdict() == Verdict::Invalid;
        if is_confirmed {
            (result.examination, result.witness, result.levels) =
                (own.report, own.witness, own.levels);
            result.findings[..=at].rotate_right(1);
        }
        is_confirmed
    }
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
