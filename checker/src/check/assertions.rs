//! Checks the assertions that drivers and nodes reported. Each assertion is a rule of its own, so
//! that campaigns tell their failures apart.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::escape::printable;
use crate::finding::{Rule, RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::driver_events::{AssertionKind, AssertionReport, DriverEnding};
use crate::history::mark::HarnessEvent;
use crate::history::timeline::Timeline;
use crate::seconds::seconds;
use crate::verdict::Verdict;

/// Maximum length of an assertion's message in a rule's name or a sentence, in characters.
const MESSAGE_CHARS_MAX: usize = 160;

/// Maximum number of faults or assertions that a sentence lists.
const LISTED_MAX: usize = 4;

/// The outcome of one assertion in one run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssertionOutcome {
    /// The text that identifies the assertion.
    pub message: String,
    /// The kind of the assertion, such as `always`.
    pub kind: AssertionKind,
    /// Whether a catalog listed the assertion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub declared: bool,
    /// Whether a program reached the assertion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hit: bool,
    /// Whether an evaluation was as the assertion demands.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub satisfied: bool,
    /// Whether an evaluation violated the assertion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
}

impl AssertionOutcome {
    /// Returns the outcome of each assertion in `history`, ordered by message. They are followed by
    /// one for each test command, so that a job can tell which commands none of its runs reached.
    pub fn from_history(history: &History) -> Vec<AssertionOutcome> {
        let (mut all, mut tests) = (AssertionOutcome::from_reports(history), BTreeMap::new());
        for (_, event) in history.events() {
            match event {
                HarnessEvent::TestCommands { commands, .. } => {
                    tests.extend(commands.iter().map(|test| (test, (false, false))));
                }
                HarnessEvent::DriverExit(exit) if exit.ending == DriverEnding::Exited => {
                    if let Some((passed, failed)) =
                        exit.test.as_ref().and_then(|it| tests.get_mut(&it))
                    {
                        *if exit.code == 0 { passed } else { failed } = true;
                    }
                }
                _ => {}
            }
        }
        all.extend(tests.into_iter().map(|(test, (satisfied, failed))| {
            let (message, kind) = (format!("{test} exits with 0"), AssertionKind::Always);
            AssertionOutcome {
                message,
                kind,
                declared: true,
                hit: satisfied || failed,
                satisfied,
                failed,
            }
        }));
        all
    }

    pub(super) fn from_reports(history: &History) -> Vec<AssertionOutcome> {
        let mut all: BTreeMap<(String, AssertionKind), AssertionOutcome> = BTreeMap::new();
        for (_, report) in reports(history) {
            let (message, kind) = (report.message.clone(), report.kind);
            let outcome = all.entry((message.clone(), kind)).or_insert(AssertionOutcome {
                message,
                kind,
                declared: false,
                hit: false,
                satisfied: false,
                failed: false,
            });
            outcome.declared |= report.condition.is_none();
            outcome.hit |= report.condition.is_some();
            outcome.failed |= report.is_failure();
            outcome.satisfied |= !report.is_failure()
                && report.condition.is_some_and(|it| it || kind == AssertionKind::Reachable);
        }
        all.into_values().collect()
    }

    /// Returns whether the assertion is a claim about a campaign, which one run cannot violate.
    pub fn is_coverage_goal(&self) -> bool {
        matches!(self.kind, AssertionKind::Sometimes | AssertionKind::Reachable)
    }

    /// Returns whether the assertion should have been reached or satisfied, but was not.
    pub fn is_untested(&self) -> bool {
        (self.is_coverage_goal() && !self.satisfied)
            || (self.kind == AssertionKind::Always && !self.hit)
    }

    /// Describes the outcome in a few words.
    pub fn describe(&self) -> &'static str {
        match (self.hit, self.is_coverage_goal(), self.satisfied) {
            _ if self.failed => "failed",
            (false, ..) => "never reached",
            (true, false, _) => "held",
            (true, true, true) => "satisfied",
            (true, true, false) => "never true",
        }
    }
}

/// Returns the rule of the assertion with this message. Failure names are separated by `: `, so its
/// name has none.
pub fn assertion_rule(message: &str) -> Rule {
    let shown = printable(message, MESSAGE_CHARS_MAX);
    let is_ambiguous = shown != message || shown.contains(": ");
    let suffix = if is_ambiguous { format!(" {:08x}", fnv1a(message)) } else { String::new() };
    Rule::Assertion(format!("assertion \"{}\"{suffix}", shown.replace(": ", " ")).into())
}

fn fnv1a(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// Returns each assertion report with its time.
pub(super) fn reports(history: &History) -> impl Iterator<Item = (u64, AssertionReport)> {
    history.events().filter_map(|(time_ns, event)| match event {
        HarnessEvent::Assertion(report) => Some((time_ns, report.clone())),
        _ => None,
    })
}

/// Returns a finding with its time for the first failure of each assertion, and for each program
/// whose lines may be lost.
pub(super) fn check_assertions(history: &History, timeline: &Timeline) -> Vec<(u64, RuleFinding)> {
    let mut seen = BTreeSet::new();
    let findings = history.events().filter_map(|(at_ns, event)| {
        let finding = match event {
            HarnessEvent::Assertion(report) if report.is_failure() => {
                describe_failure(report, at_ns, timeline)
            }
            HarnessEvent::AssertionsLost { source, reason } => {
                let message = format!("a failed assertion of {source} may be lost: {reason}");
                RuleFinding::new(Rule::LostAssertions, Verdict::Unknown, message)
            }
            _ => return None,
        };
        seen.insert((finding.rule.clone(), finding.message.clone())).then_some((at_ns, finding))
    });
    findings.collect()
}

fn describe_failure(report: &AssertionReport, at_ns: u64, timeline: &Timeline) -> RuleFinding {
    let quoted = quote_message(&report.message);
    let message = match report.kind {
        AssertionKind::Unreachable => format!("unreachable code was reached: {quoted}"),
        _ => format!("assertion failed: {quoted}"),
    };
    let location = Some(&report.location).filter(|it| !it.is_empty());
    let location = location.map(|it| format!(", from {it}")).unwrap_or_default();
    let evidence = [
        Some(format!("reported by {} at {}{location}", report.source, seconds(at_ns))),
        Some(describe_faults_before(timeline, at_ns)),
        (!report.details.is_null()).then(|| format!("details: {}", report.details)),
    ];
    RuleFinding::violation(assertion_rule(&report.message), ViolationClass::Safety, message)
        .with_evidence(evidence.into_iter().flatten())
}

/// Formats an assertion's message for a sentence.
pub fn quote_message(message: &str) -> String {
    format!("`{}`", printable(message, MESSAGE_CHARS_MAX).replace('`', "'"))
}

/// Lists the latest faults that had begun at `at_ns`. It blames none of them, because a program may
/// notice damage long after it was done.
pub(super) fn describe_faults_before(timeline: &Timeline, at_ns: u64) -> String {
    let mut begun: Vec<_> = (timeline.injected().filter(|it| it.was_applied()))
        .filter_map(|it| Some((it.began_ns().filter(|began_ns| *began_ns <= at_ns)?, it)))
        .collect();
    begun.sort_by_key(|(began_ns, _)| std::cmp::Reverse(*began_ns));
    let described = begun.iter().map(|(began_ns, fault)| {
        let (name, began) = (fault.name(), seconds(*began_ns));
        match fault.healed_ns.filter(|healed_ns| *healed_ns <= at_ns) {
            Some(healed_ns) => format!("{name} from {began} to {}", seconds(healed_ns)),
            None => format!("{name} active since {began}"),
        }
    });
    match list_some(described.collect()) {
        Some(list) => format!("faults before it, latest first: {list}"),
        None => "no fault had begun".into(),
    }
}

fn list_some(mut items: Vec<String>) -> Option<String> {
    let n_more = items.drain(LISTED_MAX.min(items.len())..).count();
    items.extend((n_more > 0).then(|| format!("and {n_more} more")));
    (!items.is_empty()).then(|| items.join(", "))
}

/// Returns notes on the assertions that the run did not test or record.
pub(super) fn assertion_notes(history: &History) -> Vec<String> {
    let outcomes = AssertionOutcome::from_reports(history);
    let untested = ["never reached", "never true"].into_iter().filter_map(|how| {
        let all = outcomes.iter().filter(|it| it.is_untested() && it.describe() == how);
        let list = list_some(all.map(|it| quote_message(&it.message)).collect())?;
        Some(format!("{how} in this run: {list}"))
    });
    let omitted = history.events().filter_map(|(_, event)| match event {
        HarnessEvent::AssertionsOmitted { limit } => Some(format!(
            "after {limit} reports, only failed assertions were recorded; keep each message \
             constant, and put values into `details`"
        )),
        _ => None,
    });
    untested.chain(omitted).collect()
}
