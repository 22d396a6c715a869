//! Builds the content of a report as data. It is serialised as `report.json` and rendered as
//! `report.html`.

mod card;
mod headline;
mod rules;
pub(super) mod setting;
mod suggestions;

use serde::Serialize;
use squall_checker::check::assertions::AssertionOutcome;
use squall_checker::check::evidence::RunEvidence;
use squall_checker::check::{CheckResult, Rule, ViolationClass, checked_history, crash_times};
use squall_checker::history::History;
use squall_checker::history::timeline::{InjectionRecord, Timeline};
use squall_checker::linearizability::LinearizabilityWitness;
use squall_checker::note::Note;
use squall_checker::seconds::seconds;
use squall_checker::transactions::IsolationReport;
use squall_checker::verdict::Verdict;

pub(crate) use self::card::RunListEntry;
use self::rules::RuleResultRow;
use self::setting::ConfigurationAdvice;
use self::suggestions::SuggestedCommand;
use super::axis::ViolationInterval;
use super::cause::{HistoryDamage, ViolationDiagnosis};
use super::outages::Outages;
use super::page::to_sentence;
use super::stats::{FaultStats, LatencyRow, OutcomeCounts};
use super::stats_text::describe_fault_target;
use super::violation_time::violation_span_ns;
use super::witness::{ConflictingOperations, find_conflicting_operations};
use super::{HtmlReportInputs, Report, debug_build};
use crate::support::codec;

/// Format version of `report.json`. Fields may be added without changing it.
const FORMAT_VERSION: u32 = 1;
/// Maximum number of violating objects that get a witness; the rest are only listed by name.
const WITNESSES_MAX: usize = 50;
/// Maximum number of violating objects listed by name.
const NAMED_MAX: usize = 1_000;

/// The content of a report, as written to `report.json`.
#[derive(Debug, Serialize)]
pub(super) struct ReportContent<'a> {
    squall_report: u32,
    /// A short summary of the run. It must be the first nested object in `report.json`, so that
    /// listing runs needs to read only the start of each file.
    run: RunListEntry,
    pub(super) verdict: Verdict,
    #[serde(skip_serializing_if = "HistoryDamage::is_empty")]
    damage: &'a HistoryDamage,
    #[serde(skip_serializing_if = "Option::is_none")]
    class: Option<ViolationClass>,
    pub(super) interrupted: bool,
    exit_code: u8,
    /// One-sentence explanation of the verdict, written for database operators.
    pub(super) sentence: String,
    /// The damage, the other violations and the cause, for the summary of a job.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    summary: Vec<String>,
    /// Name and message of the violated rule that decided the verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rule: Option<String>,
    #[serde(skip_serializing_if = "ViolationDiagnosis::is_empty")]
    pub(super) cause: &'a ViolationDiagnosis,
    /// A sentence that lists the faults that were active when the violation occurred.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) meanwhile: Option<String>,
    /// The store setting that allows the anomaly, and the one that prevents it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) setting: Option<ConfigurationAdvice>,
    /// The objects (such as keys) that have a violation. The one whose violation became certain
    /// first leads the list.
    pub(super) violations: Vec<ObjectViolation>,
    /// Number of further objects with a violation, which did not fit in `violations`.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) more_violations: usize,
    pub(super) rules: Vec<RuleResultRow>,
    /// The assertions of drivers and nodes.
    #[serde(skip_serializing_if = "<[AssertionOutcome]>::is_empty")]
    pub(super) assertions: &'a [AssertionOutcome],
    /// Suggested follow-up commands.
    pub(super) next: Vec<SuggestedCommand>,
    notes: &'a [Note],
    /// What a valid run did not test.
    #[serde(skip_serializing_if = "Option::is_none")]
    not_tested: Option<&'a [String]>,
    /// Unrecognised fields in a history from another tool.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    ignored_fields: &'a [String],
    /// What the run was able to verify, and what it could not observe. Present only if Squall
    /// recorded the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) account: Option<&'a RunEvidence>,
    pub(super) outages: Outages,
    pub(super) outcomes: &'a OutcomeCounts,
    pub(super) faults: &'a [FaultStats],
    pub(super) latency: &'a [LatencyRow],
    /// Whether an unoptimised build measured the latencies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) debug_build: bool,
    /// The time range of each violation, to be marked on the report's timeline.
    #[serde(skip)]
    pub(super) broken: Vec<ViolationInterval>,
}

/// An object whose history violates its consistency model.
#[derive(Debug, Serialize)]
pub(super) struct ObjectViolation {
    /// The object's name, such as `key k3`.
    pub(super) object: String,
    /// One sentence that explains the violation; `None` if the report lists the object only by
    /// name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sentence: Option<String>,
    /// Line number, in the history file, at which the non-linearizable operation was invoked.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<u64>,
    #[serde(skip)]
    pub(super) witness: Option<LinearizabilityWitness>,
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

impl<'a> ReportContent<'a> {
    /// Builds the summary of a checked history.
    pub(super) fn new(
        report: &'a Report,
        inputs: &HtmlReportInputs<'_>,
        timeline: &Timeline,
    ) -> ReportContent<'a> {
        let history = inputs.history;
        let result = &report.judgement;
        let cause = &report.evidence.cause;
        let witnesses = collect_witnesses(history, result, &cause.damage);
        let conflicts: Vec<Option<ConflictingOperations<'_>>> =
            witnesses.iter().map(|witness| find_conflicting_operations(history, witness)).collect();
        // A lost write is not a stale read, although the counterexample looks the same.
        let older = |at: usize| if cause.is_stale_read && at == 0 { "stale" } else { "older" };
        let violations =
            witnesses.into_iter().zip(&conflicts).enumerate().map(|(at, (witness, conflict))| {
                ObjectViolation {
                    object: witness.key_name().replace('`', ""),
                    sentence: Some(headline::describe_witness(
                        history,
                        &witness,
                        *conflict,
                        older(at),
                    )),
                    line: conflict.map(|conflict| conflict.impossible.invoke_line()),
                    witness: Some(witness),
                }
            });
        let mut violations: Vec<ObjectViolation> = violations.collect();
        let more_violations = list_remaining_violations_by_name(history, result, &mut violations);
        let mut broken = violation_time_ranges(history, result, &violations, &conflicts);
        let windows = cause.damage.windows().map(|window| ViolationInterval {
            from_ns: window.from_ns,
            to_ns: window.to_ns,
            label: window.label.clone(),
            operation_index: None,
        });
        // A lost write happened in its window, and not at the read that found it.
        let at = if cause.damage.has_lost_writes() { 0 } else { broken.len().min(1) };
        broken.splice(at..at, windows);
        // The evidence of these violations already lists their faults.
        let meanwhile = broken.first().map(|broken| describe_active_faults(timeline, broken));
        let reported = report.evidence.reported_violations.iter();
        broken.extend(reported.map(|(rule, at_ns)| ViolationInterval {
            from_ns: *at_ns,
            to_ns: *at_ns,
            label: rule.to_string(),
            operation_index: None,
        }));
        broken.extend(unwitnessed_violations(history, timeline, result, broken.is_empty()));
        let decisive = result.most_severe_finding();
        let explanation = violations.first().and_then(|violation| violation.sentence.clone());
        let plain = headline::describe_verdict(report, timeline);
        let sentence = explanation.filter(|_| result.verdict == Verdict::Invalid).unwrap_or(plain);
        ReportContent {
            squall_report: FORMAT_VERSION,
            run: RunListEntry::from_report(history, report, &sentence),
            verdict: result.verdict,
            damage: &cause.damage,
            class: decisive.and_then(|finding| finding.class),
            interrupted: result.interrupted,
            exit_code: report.exit_code(),
            summary: report.summarize_violation(&sentence),
            sentence,
            rule: decisive
                .filter(|finding| finding.verdict == Verdict::Invalid)
                .map(|finding| format!("{}: {}", finding.rule, finding.message)),
            cause,
            meanwhile,
            setting: report.evidence.setting.clone(),
            violations,
            more_violations,
            rules: rules::rule_rows(history, report, timeline),
            assertions: &report.evidence.assertions,
            next: suggestions::suggest_commands(report, inputs.named, inputs.folder),
            notes: &result.notes,
            not_tested: report.untested(),
            ignored_fields: &report.evidence.ignored_fields,
            account: report.evidence.run_evidence.as_ref(),
            outages: report.evidence.outages,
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

/// Returns one witness per object that has a violation, at most [`WITNESSES_MAX`]. The witness that
/// the verdict cites comes first, and those of the other kinds of damage follow it.
fn collect_witnesses(
    history: &History,
    result: &CheckResult,
    damage: &HistoryDamage,
) -> Vec<LinearizabilityWitness> {
    let Some(first) = &result.witness else { return Vec::new() };
    let cited: Vec<_> = std::iter::once(first).chain(damage.further_witnesses()).collect();
    let examination = &result.examination;
    let own = checked_history(history, examination);
    let history = &*own;
    let invalid = examination.objects.iter().filter(|object| object.verdict() == Verdict::Invalid);
    let others = invalid
        .take(WITNESSES_MAX)
        .filter_map(|object| object.witness(history, examination.model))
        .filter(|witness| {
            cited.iter().all(|it| witness.object_type_and_name() != it.object_type_and_name())
        });
    cited.iter().copied().cloned().chain(others).take(WITNESSES_MAX).collect()
}

/// Appends, by name only, the invalid objects for which the report has no witness. Returns how many
/// were left out because the list was full.
fn list_remaining_violations_by_name(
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

/// Returns the time range and label of each violation, to be marked on the report's timeline.
fn violation_time_ranges(
    history: &History,
    result: &CheckResult,
    violations: &[ObjectViolation],
    conflicts: &[Option<ConflictingOperations<'_>>],
) -> Vec<ViolationInterval> {
    let from_witnesses = violations.iter().zip(conflicts).filter_map(|(violation, conflict)| {
        let Some(conflict) = conflict else {
            // The verdict's counterexample needs a marker even if no single operation is to blame.
            violation.witness.as_ref().filter(|it| result.witness.as_ref() == Some(it))?;
            let (from_ns, to_ns) = violation_span_ns(result)?;
            let label = violation.object.clone();
            return Some(ViolationInterval { from_ns, to_ns, label, operation_index: None });
        };
        let line = conflict.impossible.invoke_line();
        Some(ViolationInterval {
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
            ViolationInterval {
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
        Some(ViolationInterval {
            from_ns: times().min()?,
            to_ns: times().max()?,
            label,
            operation_index: None,
        })
    });
    from_witnesses.chain(from_isolation).chain(from_traces).collect()
}

/// Returns a marker for each crash and each node that did not return. If `is_unmarked` and there
/// is none of those, the marker is that of the verdict's finding.
fn unwitnessed_violations(
    history: &History,
    timeline: &Timeline,
    result: &CheckResult,
    is_unmarked: bool,
) -> Vec<ViolationInterval> {
    let Some(finding) = result.most_severe_finding().filter(|it| it.verdict == Verdict::Invalid)
    else {
        return Vec::new();
    };
    let marker = |(from_ns, to_ns), label| ViolationInterval {
        from_ns,
        to_ns,
        label,
        operation_index: None,
    };
    let mut markers = Vec::new();
    for (node, at_ns) in crash_times(history, timeline) {
        markers.push(marker((at_ns, at_ns), format!("crash of {node}")));
    }
    if result.findings.iter().any(|it| it.rule == Rule::Readiness && it.verdict == Verdict::Invalid)
    {
        for wait in timeline.readiness.iter().filter(|it| !it.ok) {
            let from_ns = wait.time_ns.saturating_sub(wait.waited_ms.saturating_mul(1_000_000));
            markers.push(marker((from_ns, wait.time_ns), format!("{} is not ready", wait.node)));
        }
    }
    if is_unmarked && markers.is_empty() {
        // The other rules judge the state after the last fault.
        let end_ns = history.marks.last().map_or(0, |it| it.event.time);
        let healed_ns = timeline.injections.iter().filter_map(|it| it.heal_asked_ns).max();
        let span_ns = violation_span_ns(result).unwrap_or((healed_ns.unwrap_or(0), end_ns));
        markers.push(marker(span_ns, finding.rule.to_string()));
    }
    markers
}

/// Describes the faults active during a violation or, if there were none, the last fault before it.
fn describe_active_faults(timeline: &Timeline, violation: &ViolationInterval) -> String {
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
            let span = match end_ns(fault) {
                to_ns if to_ns < violation.to_ns => {
                    format!("from {} to {}", seconds(from_ns), seconds(to_ns))
                }
                _ => format!("since {}", seconds(from_ns)),
            };
            active.push(format!("{} {span}", name(fault)));
        } else if last.is_none_or(|last| end_ns(last) < end_ns(fault)) {
            last = Some(fault);
        }
    }
    match (active.is_empty(), last) {
        (false, _) => to_sentence(&format!("faults active at that time: {}", active.join(", "))),
        (true, None) => format!("No fault had begun by {}.", seconds(violation.to_ns)),
        (true, Some(last)) => format!(
            "No fault was active. The previous fault, {}, was healed at {}.",
            name(last),
            seconds(end_ns(last))
        ),
    }
}
