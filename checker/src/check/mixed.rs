//! Checks histories in which several workloads ran concurrently. Each workload is checked against
//! its own model, and the worst verdict counts.

use std::borrow::Cow;

use super::linearizable::{CheckOptions, ModelCheckReport, ModelChoiceSource, select_model};
use super::{CheckAssumptions, CheckResult, check_client_operations};
use crate::escape::printable;
use crate::finding::{FindingDetail, WorkloadGuarantee};
use crate::finding::{Rule, RuleFinding};
use crate::history::History;
use crate::history::mark::ConcurrentWorkload;
use crate::history::operation::Operation;
use crate::history::parts::{covers_all_operations, skipped_workloads};
use crate::history::timeline::Timeline;
use crate::model::ModelChoice;
use crate::note::{Excuse, Note};
use crate::transactions::IsolationLevel;
use crate::verdict::Verdict;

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
) -> Option<CheckResult> {
    let header = history.header.as_ref().filter(|header| header.parts.is_some())?;
    let Some(parts) = header.workload_parts().filter(|parts| covers_all_operations(parts, history))
    else {
        let message = "the header fields `parts` and `seats` do not assign exactly one workload to each \
             client, so the model is unknown";
        return Some(CheckResult::new(
            ModelCheckReport::empty_for_isolation_check(config),
            vec![RuleFinding::new(Rule::Workloads, Verdict::Unknown, message)],
        ));
    };
    let target = workload_for_model(parts, config.model);
    let mut results: Vec<(ConcurrentWorkload, CheckResult)> = Vec::new();
    for (index, part) in parts.iter().enumerate() {
        let sub_history = history.extract_workload(part);
        if !sub_history.operations.is_empty() {
            let config =
                CheckOptions { model: config.model.filter(|_| index == target), ..*config };
            results.push((
                part.clone(),
                check_client_operations(&sub_history, &config, assumptions, timeline),
            ));
        }
    }
    let mut merged = MergedWorkloads::default();
    let mut main: Option<CheckResult> = None;
    for (part, checked) in results {
        let checked = merged.add(&part, checked);
        // The first workload with the worst verdict has the witness that is shown.
        if main.as_ref().is_none_or(|it| checked.verdict > it.verdict) {
            main = Some(checked);
        }
    }
    Some(merged.into_result(main?))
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
    let Some(header) = history.header.as_ref().filter(|it| it.parts.is_some()) else {
        return vec![WorkloadScope { part: None, model, options: *config }];
    };
    let n_clients = header.seats.unwrap_or(1);
    let parts = header.workload_parts().unwrap_or_default();
    let target = workload_for_model(parts, config.model);
    let workloads = parts.iter().enumerate().map(|(index, part)| {
        let options = CheckOptions { model: config.model.filter(|_| index == target), ..*config };
        let model = select_model(&history.extract_workload(part), options.model).0;
        WorkloadScope { part: Some((part.clone(), n_clients)), model, options }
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
        let part = self.part.as_ref().map(|(it, _)| history.extract_workload(it));
        part.map_or(Cow::Borrowed(history), Cow::Owned)
    }

    /// Returns the position of the workload's violation among the findings of `result`.
    pub(super) fn violation(&self, result: &CheckResult) -> Option<usize> {
        let name = self.part.as_ref().map(|(it, _)| &it.workload);
        result.violations().position(|it| it.workload.as_ref() == name)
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
        let own = self.own_history(history);
        let own = check_client_operations(&own, &self.options, assumptions, history.timeline());
        let is_confirmed = own.verdict == Verdict::Invalid;
        if is_confirmed {
            (result.examination, result.witness, result.levels) =
                (own.examination, own.witness, own.levels);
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
    history.header.as_ref().is_some_and(|header| header.parts.is_some())
}

/// The findings and notes of several workloads.
#[derive(Default)]
struct MergedWorkloads {
    findings: Vec<RuleFinding>,
    /// The findings of the valid workloads, which become one.
    valid: Vec<RuleFinding>,
    /// The workloads for which the store promises nothing, and which were not valid.
    unchecked: Vec<String>,
    notes: Vec<Note>,
}

impl MergedWorkloads {
    /// Adds the result of one workload, and returns it as far as the store promises it.
    fn add(&mut self, part: &ConcurrentWorkload, mut checked: CheckResult) -> CheckResult {
        let name = &part.workload;
        self.notes.append(&mut checked.notes);
        if checked.verdict == Verdict::Valid {
            self.valid.extend(checked.findings.iter().map(|it| it.clone().in_workload(name)));
            return checked;
        }
        if part.unlisted && checked.verdict == Verdict::Invalid {
            let doubt = describe_unlisted(name, &checked);
            checked = checked.withdrawn(doubt);
        } else if part.unpromised && !part.unlisted {
            for finding in checked.findings.iter().filter(|it| it.verdict != Verdict::Valid) {
                let observation = format!("{name}: {}", finding.message);
                self.notes.push(Note::excused(observation, Excuse::NothingPromised));
            }
            self.unchecked.push(name.clone());
            let examination = ModelCheckReport { objects: Vec::new(), ..checked.examination };
            return CheckResult::new(examination, Vec::new());
        }
        self.findings.extend(checked.findings.iter().map(|it| it.clone().in_workload(name)));
        checked
    }

    /// Returns the result of all workloads, with the details of `main`.
    fn into_result(mut self, mut main: CheckResult) -> CheckResult {
        self.findings.extend(describe_valid_workloads(&self.valid));
        if !self.unchecked.is_empty() {
            let message = format!("no guarantee was checked for {}", self.unchecked.join(", "));
            self.findings.push(RuleFinding::new(Rule::Workloads, Verdict::Valid, message));
        }
        main.notes = self.notes;
        main.with_findings(self.findings)
    }
}

/// Returns the finding for an anomaly in a workload about which the cluster file says nothing.
fn describe_unlisted(workload: &str, checked: &CheckResult) -> RuleFinding {
    let guarantee = match &checked.levels {
        Some(levels) => levels.promised.unwrap_or(IsolationLevel::STRICT_SERIALIZABLE).to_string(),
        None if workload == "queue" => "exactly-once".to_owned(),
        None if workload == "bank" => "si".to_owned(),
        None => "linearizable".to_owned(),
    };
    let advice = format!(
        "add `{workload} = \"{guarantee}\"` to the table `promises` of the cluster file, or \
         `\"nothing\"` if the store allows this"
    );
    let anomaly = checked.findings[0].clone();
    anomaly.unproved("the cluster file has no promise for this workload").with_advice(advice)
}

fn describe_valid_workloads(findings: &[RuleFinding]) -> Option<RuleFinding> {
    let mut held = Vec::new();
    for finding in findings {
        let guarantee = match &finding.detail {
            Some(FindingDetail::Held(guarantee)) => guarantee.clone(),
            _ => "consistent".to_owned(),
        };
        held.push(WorkloadGuarantee { workload: finding.workload.clone()?, guarantee });
    }
    let mut names = Vec::from_iter(held.iter().map(|it| it.workload.as_str()));
    names.dedup();
    let message = match &names[..] {
        [] => return None,
        [only] => format!("the workload {only} satisfies its consistency model"),
        names => {
            let listed = names.join(", ");
            format!("{} workloads satisfy their consistency models: {listed}", names.len())
        }
    };
    let finding = RuleFinding::new(Rule::Workloads, Verdict::Valid, message)
        .with_evidence(findings.iter().map(|it| it.message.clone()));
    Some(finding.with_detail(FindingDetail::WorkloadsHeld(held)))
}

/// Returns a note for each workload that was skipped, and that the user had not named.
pub(super) fn skipped_workload_notes(history: &History) -> impl Iterator<Item = Note> {
    skipped_workloads(history).into_iter().filter(|skipped| !skipped.is_named).map(|skipped| {
        let reason = printable(&skipped.reason, REASON_CHARS_MAX);
        Note::SkippedWorkload { workload: skipped.workload, reason }
    })
}

/// Returns the operations that `report` is about. That is the whole history or, if several
/// workloads ran, only the workload that decided the verdict.
pub fn checked_history<'a>(history: &'a History, report: &ModelCheckReport) -> Cow<'a, History> {
    let parts = history.header.as_ref().and_then(|it| it.workload_parts()).unwrap_or_default();
    let mut sub_histories = parts.iter().map(|part| history.extract_workload(part));
    let matches_model = |sub_history: &History| {
        !sub_history.operations.is_empty() && select_model(sub_history, None).0 == report.model
    };
    let asked = parts.get(workload_for_model(parts, Some(report.model)));
    let first = || asked.filter(|_| report.chosen == ModelChoiceSource::Asked);
    let sub_history =
        sub_histories.find(matches_model).or_else(|| Some(history.extract_workload(first()?)));
    sub_history.map_or(Cow::Borrowed(history), Cow::Owned)
}
