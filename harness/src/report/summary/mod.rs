//! Builds the content of a report as data. It is serialised as `report.json` and rendered as
//! `report.html`.

mod card;
mod headline;
mod rules;
mod setting;
mod suggestions;

use serde::Serialize;
use squall_checker::check::evidence::RunEvidence;
use squall_checker::check::timeline::{InjectionRecord, Timeline};
use squall_checker::check::{CheckResult, ViolationClass, checked_history};
use squall_checker::history::History;
use squall_checker::linearizability::LinearizabilityWitness;
use squall_checker::seconds::seconds;
use squall_checker::transactions::IsolationReport;
use squall_checker::verdict::Verdict;

pub use self::card::RunCard;
use self::rules::RuleRow;
use self::setting::SettingAdvice;
use self::suggestions::SuggestedCommand;
use super::axis::ViolationSpan;
use super::outages::Outages;
use super::page::to_sentence;
use super::stats::{FaultStats, LatencyRow, OutcomeCounts};
use super::stats_text::describe_fault_target;
use super::witness::{ResolvedConflict, resolve_conflict};
use super::{PageInputs, Report, debug_build};
use crate::codec;
use crate::plan::Plan;

/// Format version of `report.json`. Fields may be added without changing it.
const FORMAT_VERSION: u32 = 1;
/// Maximum number of violating objects that get a witness; the rest are only listed by name.
const WITNESSES_MAX: usize = 50;
/// Maximum number of violating objects listed by name.
const NAMED_MAX: usize = 1_000;

/// The content of a report, as written to `report.json`.
#[derive(Debug, Serialize)]
pub(super) struct ReportSummary<'a> {
    squall_report: u32,
    /// Must be the first JSON object, so that a run list needs to read only the start of the file.
    run: RunCard,
    pub(super) verdict: Verdict,
    #[serde(skip_serializing_if = "Option::is_none")]
    class: Option<ViolationClass>,
    pub(super) interrupted: bool,
    exit_code: u8,
    /// One-sentence explanation of the verdict, written for database operators.
    pub(super) sentence: String,
    /// Name and message of the violated rule that decided the verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rule: Option<String>,
    /// A sentence naming the faults that were active during the violation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) meanwhile: Option<String>,
    /// The store setting that allows the anomaly, and the one that prevents it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) setting: Option<SettingAdvice>,
    /// The violating objects, starting with the one whose violation was certain earliest.
    pub(super) violations: Vec<ObjectViolation>,
    /// Number of violating objects omitted from `violations`.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) more_violations: usize,
    pub(super) rules: Vec<RuleRow>,
    /// Suggested follow-up commands.
    pub(super) next: Vec<SuggestedCommand>,
    pub(super) notes: &'a [String],
    /// Unrecognised fields in a history from another tool.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    ignored_fields: &'a [String],
    /// Summary of what a recorded run confirmed and what it could not observe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) account: Option<&'a RunEvidence>,
    pub(super) outages: Outages,
    pub(super) outcomes: &'a OutcomeCounts,
    pub(super) faults: &'a [FaultStats],
    pub(super) latency: &'a [LatencyRow],
    /// Whether an unoptimised build measured the latencies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) debug_build: bool,
    /// Time ranges of the violations, for the time-axis chart.
    #[serde(skip)]
    pub(super) broken: Vec<ViolationSpan>,
}

/// An object whose history violates its consistency model.
#[derive(Debug, Serialize)]
pub(super) struct ObjectViolation {
    /// The object's name, such as `key k3`.
    pub(super) object: String,
    /// Plain-language explanation; `None` if the object has no witness in the report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sentence: Option<String>,
    /// History line of the invocation of the operation that cannot be linearized.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<u64>,
    #[serde(skip)]
    pub(super) witness: Option<LinearizabilityWitness>,
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

impl<'a> ReportSummary<'a> {
    /// Builds the summary of a checked history.
    pub(super) fn new(
        report: &'a Report,
        inputs: &PageInputs<'_>,
        timeline: &Timeline,
    ) -> ReportSummary<'a> {
        let history = inputs.history;
        let plan = inputs.folder.and_then(|folder| codec::read_file(folder.plan()).ok());
        let plan = plan.and_then(|text| Plan::from_json(&text).ok());
        let result = &report.judgement;
        let witnesses = collect_witnesses(history, result);
        let conflicts: Vec<Option<ResolvedConflict<'_>>> =
            witnesses.iter().map(|witness| resolve_conflict(history, witness)).collect();
        let first = conflicts.first().copied().flatten();
        let violations =
            witnesses.into_iter().zip(&conflicts).map(|(witness, conflict)| ObjectViolation {
                object: witness.key_name().replace('`', ""),
                sentence: Some(headline::describe_witness(history, &witness, *conflict)),
                line: conflict.map(|conflict| conflict.impossible.invoke_line()),
                witness: Some(witness),
            });
        let mut violations: Vec<ObjectViolation> = violations.collect();
        let more_violations = append_unwitnessed(history, result, &mut violations);
        let broken = violation_spans(history, result, &violations, &conflicts);
        let decisive = result.decisive_finding();
        let explanation = violations.first().and_then(|violation| violation.sentence.clone());
        let plain = headline::describe_verdict(report, timeline);
        let sentence = explanation.filter(|_| result.verdict == Verdict::Invalid).unwrap_or(plain);
        ReportSummary {
            squall_report: FORMAT_VERSION,
            run: RunCard::from_report(history, report, &sentence),
            verdict: result.verdict,
            class: decisive.and_then(|finding| finding.class),
            interrupted: result.interrupted,
            exit_code: report.exit_code(),
            sentence,
            rule: decisive
                .filter(|finding| finding.verdict == Verdict::Invalid)
                .map(|finding| format!("{}: {}", finding.rule, finding.message)),
            meanwhile: broken.first().map(|broken| describe_active_faults(timeline, broken)),
            setting: first.and_then(|conflict| {
                setting::advice_for_stale_read(plan.as_ref()?, history, &conflict)
            }),
            violations,
            more_violations,
            rules: rules::rule_rows(history, report, timeline),
            next: suggestions::suggest_commands(report, inputs.named, inputs.folder),
            notes: &result.notes,
            ignored_fields: &report.objects.evidence.ignored_fields,
            account: report.objects.evidence.account.as_ref(),
            outages: report.objects.evidence.outages,
            outcomes: &report.numbers.outcomes,
            faults: &report.numbers.faults,
            latency: &report.numbers.latency,
            debug_build: debug_build::is_from_debug_build(report.header.as_ref()),
            broken,
        }
    }

    /// Returns the contents of `report.json`.
    pub(super) fn to_json(&self) -> String {
        let mut text = codec::to_pretty_json(self);
        text.push('\n');
        text
    }
}

/// Returns a witness for each violating object, up to the limit, with the decisive one first.
fn collect_witnesses(history: &History, result: &CheckResult) -> Vec<LinearizabilityWitness> {
    let Some(first) = &result.witness else { return Vec::new() };
    let examination = &result.examination;
    let own = checked_history(history, examination);
    let history = &*own;
    let invalid = examination.objects.iter().filter(|object| object.verdict() == Verdict::Invalid);
    let others = invalid
        .take(WITNESSES_MAX)
        .filter_map(|object| object.witness(history, examination.model))
        .filter(|witness| witness.subject() != first.subject());
    std::iter::once(first.clone()).chain(others).take(WITNESSES_MAX).collect()
}

/// Appends the violating objects that have no witness. Returns how many exceeded the limit.
fn append_unwitnessed(
    history: &History,
    result: &CheckResult,
    violations: &mut Vec<ObjectViolation>,
) -> usize {
    let examination = &result.examination;
    let mut n_omitted = 0;
    for object in examination.objects.iter().filter(|object| object.verdict() == Verdict::Invalid) {
        let name = examination.name(history, object).replace('`', "");
        if violations.len() >= NAMED_MAX {
            n_omitted += 1;
        } else if violations.iter().all(|violation| violation.object != name) {
            violations.push(ObjectViolation {
                object: name,
                sentence: None,
                line: None,
                witness: None,
            });
        }
    }
    n_omitted
}

/// Returns the time range and label of each violation, for the time-axis chart.
fn violation_spans(
    history: &History,
    result: &CheckResult,
    violations: &[ObjectViolation],
    conflicts: &[Option<ResolvedConflict<'_>>],
) -> Vec<ViolationSpan> {
    let from_witnesses = violations.iter().zip(conflicts).filter_map(|(violation, conflict)| {
        let conflict = conflict.as_ref()?;
        let line = conflict.impossible.invoke_line();
        Some(ViolationSpan {
            from_ns: conflict.span_ns.0,
            to_ns: conflict.span_ns.1,
            label: violation.object.clone(),
            operation_index: history
                .operations
                .binary_search_by_key(&line, |operation| operation.invoke_line())
                .ok(),
        })
    });
    let from_isolation =
        result.levels.as_ref().and_then(IsolationReport::primary_violation).map(|violation| {
            let (from_ns, to_ns) = violation.span_ns();
            ViolationSpan {
                from_ns,
                to_ns,
                label: violation.anomaly.to_owned(),
                operation_index: None,
            }
        });
    let from_isolation = from_isolation.filter(|_| result.verdict == Verdict::Invalid);
    let from_traces = result.findings.iter().filter_map(|finding| {
        let events = &finding.neighbourhood.as_ref()?.events;
        let times = || {
            let violating = events.iter().filter(|event| event.breaks);
            violating.map(|event| u64::try_from(event.time_ns).unwrap_or(0))
        };
        let label = format!("{}: {}", finding.rule, finding.message);
        Some(ViolationSpan {
            from_ns: times().min()?,
            to_ns: times().max()?,
            label,
            operation_index: None,
        })
    });
    from_witnesses.chain(from_isolation).chain(from_traces).collect()
}

/// Describes the faults active during a violation or, if there were none, the last fault before it.
fn describe_active_faults(timeline: &Timeline, violation: &ViolationSpan) -> String {
    let end_ns =
        |fault: &InjectionRecord| fault.heal_asked_ns.or(fault.healed_ns).unwrap_or(u64::MAX);
    let name = |fault: &InjectionRecord| {
        let on = describe_fault_target(&fault.kind, fault.asked.as_ref(), fault.resolved.as_ref());
        format!("{} ({on})", fault.kind)
    };
    let mut active: Vec<String> = Vec::new();
    let mut last: Option<&InjectionRecord> = None;
    for fault in timeline.injected() {
        let Some(from_ns) = fault.applied_ns.filter(|from_ns| *from_ns <= violation.to_ns) else {
            continue;
        };
        if end_ns(fault) >= violation.from_ns {
            active.push(format!("{} since {}", name(fault), seconds(from_ns)));
        } else if last.is_none_or(|last| end_ns(last) < end_ns(fault)) {
            last = Some(fault);
        }
    }
    match (active.is_empty(), last) {
        (false, _) => to_sentence(&format!("faults active at that time: {}", active.join(", "))),
        (true, None) => "No fault was active before or during the violation.".to_owned(),
        (true, Some(last)) => format!(
            "No fault was active. The previous fault, {}, was healed at {}.",
            name(last),
            seconds(end_ns(last))
        ),
    }
}
