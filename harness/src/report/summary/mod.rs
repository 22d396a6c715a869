//! Builds the content of a report as data. It is serialised as `report.json` and rendered as
//! `report.html`.

mod card;
mod next;
mod plain;
mod rules;
mod setting;

use serde::Serialize;
use squall_checker::history::History;
use squall_checker::judge::account::Account;
use squall_checker::judge::timeline::{Injection, Timeline};
use squall_checker::judge::{Class, Judgement, examined};
use squall_checker::linearizability::Witness;
use squall_checker::seconds::seconds;
use squall_checker::transactions::Levels;
use squall_checker::verdict::Verdict;

pub use self::card::Card;
use self::next::Next;
use self::rules::Rule;
use self::setting::Setting;
use super::axis::Broken;
use super::numbers::{FaultRow, LatencyRow, Outcomes};
use super::numbers_text::target;
use super::outages::Outages;
use super::page::sentence;
use super::witness::{Clash, clash};
use super::{Material, Report, debug_build};
use crate::codec;
use crate::plan::Plan;

/// Format version of `report.json`. Fields may be added without changing it.
const FORMAT: u32 = 1;
/// Maximum number of violating objects that get a witness; the rest are only listed by name.
const WITNESSES_MAX: usize = 50;
/// Maximum number of violating objects listed by name.
const NAMED_MAX: usize = 1_000;

/// The content of a report, as written to `report.json`.
#[derive(Debug, Serialize)]
pub(super) struct Summary<'a> {
    squall_report: u32,
    /// Must be the first JSON object, so that a run list needs to read only the start of the file.
    run: Card,
    pub(super) verdict: Verdict,
    #[serde(skip_serializing_if = "Option::is_none")]
    class: Option<Class>,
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
    pub(super) setting: Option<Setting>,
    /// The violating objects, starting with the one whose violation was certain earliest.
    pub(super) violations: Vec<Violation>,
    /// Number of violating objects omitted from `violations`.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) more_violations: usize,
    pub(super) rules: Vec<Rule>,
    /// Suggested follow-up commands.
    pub(super) next: Vec<Next>,
    pub(super) notes: &'a [String],
    /// Unrecognised fields in a history from another tool.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    ignored_fields: &'a [String],
    /// Summary of what a recorded run confirmed and what it could not observe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) account: Option<&'a Account>,
    pub(super) outages: Outages,
    pub(super) outcomes: &'a Outcomes,
    pub(super) faults: &'a [FaultRow],
    pub(super) latency: &'a [LatencyRow],
    /// Whether an unoptimised build measured the latencies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) debug_build: bool,
    /// Time ranges of the violations, for the time-axis chart.
    #[serde(skip)]
    pub(super) broken: Vec<Broken>,
}

/// An object whose history violates its consistency model.
#[derive(Debug, Serialize)]
pub(super) struct Violation {
    /// The object's name, such as `key k3`.
    pub(super) object: String,
    /// Plain-language explanation; `None` if the object has no witness in the report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sentence: Option<String>,
    /// History line of the invocation of the operation that cannot be linearized.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<u64>,
    #[serde(skip)]
    pub(super) witness: Option<Witness>,
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

impl<'a> Summary<'a> {
    /// Builds the summary of a checked history.
    pub(super) fn of(report: &'a Report, of: &Material<'_>, timeline: &Timeline) -> Summary<'a> {
        let history = of.history;
        let plan = of.folder.and_then(|folder| codec::read_file(folder.plan()).ok());
        let plan = plan.and_then(|text| Plan::from_json(&text).ok());
        let judgement = &report.judgement;
        let witnesses = witnesses(history, judgement);
        let clashes: Vec<Option<Clash<'_>>> =
            witnesses.iter().map(|witness| clash(history, witness)).collect();
        let first = clashes.first().copied().flatten();
        let violations = witnesses.into_iter().zip(&clashes).map(|(witness, clash)| Violation {
            object: witness.key_name().replace('`', ""),
            sentence: Some(plain::of_witness(history, &witness, *clash)),
            line: clash.map(|clash| clash.impossible.invoke_line()),
            witness: Some(witness),
        });
        let mut violations: Vec<Violation> = violations.collect();
        let more_violations = name_others(history, judgement, &mut violations);
        let broken = broken(history, judgement, &violations, &clashes);
        let decisive = judgement.decisive();
        let told = violations.first().and_then(|violation| violation.sentence.clone());
        let plain = plain::of_verdict(report, timeline);
        let sentence = told.filter(|_| judgement.verdict == Verdict::Invalid).unwrap_or(plain);
        Summary {
            squall_report: FORMAT,
            run: Card::of(history, report, &sentence),
            verdict: judgement.verdict,
            class: decisive.and_then(|finding| finding.class),
            interrupted: judgement.interrupted,
            exit_code: report.exit_code(),
            sentence,
            rule: decisive
                .filter(|finding| finding.verdict == Verdict::Invalid)
                .map(|finding| format!("{}: {}", finding.rule, finding.message)),
            meanwhile: broken.first().map(|broken| meanwhile(timeline, broken)),
            setting: first.and_then(|clash| setting::of(plan.as_ref()?, history, &clash)),
            violations,
            more_violations,
            rules: rules::of(history, report, timeline),
            next: next::of(report, of.named, of.folder),
            notes: &judgement.notes,
            ignored_fields: &report.objects.evidence.ignored_fields,
            account: report.objects.evidence.account.as_ref(),
            outages: report.objects.evidence.outages,
            outcomes: &report.numbers.outcomes,
            faults: &report.numbers.faults,
            latency: &report.numbers.latency,
            debug_build: debug_build::recorded(report.header.as_ref()),
            broken,
        }
    }

    /// Returns the contents of `report.json`.
    pub(super) fn json(&self) -> String {
        let mut text = codec::pretty(self);
        text.push('\n');
        text
    }
}

/// Returns a witness for each violating object, up to the limit, with the decisive one first.
fn witnesses(history: &History, judgement: &Judgement) -> Vec<Witness> {
    let Some(first) = &judgement.witness else { return Vec::new() };
    let examination = &judgement.examination;
    let own = examined(history, examination);
    let history = &*own;
    let invalid = examination.objects.iter().filter(|object| object.verdict() == Verdict::Invalid);
    let others = invalid
        .take(WITNESSES_MAX)
        .filter_map(|object| object.witness(history, examination.model))
        .filter(|witness| witness.subject() != first.subject());
    std::iter::once(first.clone()).chain(others).take(WITNESSES_MAX).collect()
}

/// Appends the violating objects that have no witness. Returns how many exceeded the limit.
fn name_others(history: &History, judgement: &Judgement, named: &mut Vec<Violation>) -> usize {
    let examination = &judgement.examination;
    let mut more = 0;
    for object in examination.objects.iter().filter(|object| object.verdict() == Verdict::Invalid) {
        let name = examination.name(history, object).replace('`', "");
        if named.len() >= NAMED_MAX {
            more += 1;
        } else if named.iter().all(|violation| violation.object != name) {
            named.push(Violation { object: name, sentence: None, line: None, witness: None });
        }
    }
    more
}

/// Returns the time range and label of each violation, for the time-axis chart.
fn broken(
    history: &History,
    judgement: &Judgement,
    violations: &[Violation],
    clashes: &[Option<Clash<'_>>],
) -> Vec<Broken> {
    let of_clients = violations.iter().zip(clashes).filter_map(|(violation, clash)| {
        let clash = clash.as_ref()?;
        let line = clash.impossible.invoke_line();
        Some(Broken {
            from_ns: clash.span_ns.0,
            to_ns: clash.span_ns.1,
            label: violation.object.clone(),
            place: history
                .operations
                .binary_search_by_key(&line, |operation| operation.invoke_line())
                .ok(),
        })
    });
    let of_transactions = judgement.levels.as_ref().and_then(Levels::decisive).map(|violation| {
        let (from_ns, to_ns) = violation.span_ns();
        Broken { from_ns, to_ns, label: violation.anomaly.to_owned(), place: None }
    });
    let of_transactions = of_transactions.filter(|_| judgement.verdict == Verdict::Invalid);
    let of_nodes = judgement.findings.iter().filter_map(|finding| {
        let events = &finding.neighbourhood.as_ref()?.events;
        let times = || {
            let breaking = events.iter().filter(|event| event.breaks);
            breaking.map(|event| u64::try_from(event.time_ns).unwrap_or(0))
        };
        let label = format!("{}: {}", finding.rule, finding.message);
        Some(Broken { from_ns: times().min()?, to_ns: times().max()?, label, place: None })
    });
    of_clients.chain(of_transactions).chain(of_nodes).collect()
}

/// Describes the faults active during a violation or, if there were none, the last fault before it.
fn meanwhile(timeline: &Timeline, broken: &Broken) -> String {
    let end_ns = |fault: &Injection| fault.heal_asked_ns.or(fault.healed_ns).unwrap_or(u64::MAX);
    let name = |fault: &Injection| {
        let on = target(&fault.kind, fault.asked.as_ref(), fault.resolved.as_ref());
        format!("{} ({on})", fault.kind)
    };
    let mut active: Vec<String> = Vec::new();
    let mut last: Option<&Injection> = None;
    for fault in timeline.injected() {
        let Some(from_ns) = fault.applied_ns.filter(|from_ns| *from_ns <= broken.to_ns) else {
            continue;
        };
        if end_ns(fault) >= broken.from_ns {
            active.push(format!("{} since {}", name(fault), seconds(from_ns)));
        } else if last.is_none_or(|last| end_ns(last) < end_ns(fault)) {
            last = Some(fault);
        }
    }
    match (active.is_empty(), last) {
        (false, _) => sentence(&format!("faults active at that time: {}", active.join(", "))),
        (true, None) => "No fault was active before or during the violation.".to_owned(),
        (true, Some(last)) => format!(
            "No fault was active. The previous fault, {}, was healed at {}.",
            name(last),
            seconds(end_ns(last))
        ),
    }
}
