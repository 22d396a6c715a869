//! Defines the result that a single rule reports for a history.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
pub use squall_record::rule::Rule;

use crate::escape::printable;
use crate::history::crashes::CrashIdentity;
use crate::history::responses::ResponseDeclarations;
use crate::trace::neighbourhood::SpaceTimeDiagram;
use crate::verdict::Verdict;

/// The kind of guarantee that a violation breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ViolationClass {
    /// Something happened that must never happen.
    Safety,
    /// Something that must happen did not happen within its time bound.
    Liveness,
    /// A node process exited unexpectedly.
    Crash,
}

impl ViolationClass {
    /// Returns the lower-case name used in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            ViolationClass::Safety => "safety",
            ViolationClass::Liveness => "liveness",
            ViolationClass::Crash => "crash",
        }
    }
}

/// One kind of violation of a rule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ViolationKind {
    /// `None` for the violations that the rule does not tell apart.
    pub name: Option<String>,
    /// Describes one such violation, if the finding may be about another.
    pub example: Option<String>,
    /// Set if the kind is the key of a recorded crash.
    pub crash: Option<CrashNaming>,
}

/// Relates the key of a crash to the names in older corpora and triage files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrashNaming {
    /// The kind that releases up to 0.2.2 would have given it.
    pub earlier_kind: Option<String>,
    /// Whether the crash has a known place in the code.
    pub has_place: bool,
    /// Other keys that release 0.2.3 may have given it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_keys: Vec<String>,
}

impl ViolationKind {
    pub(crate) fn new(name: Option<&str>, example: Option<String>) -> ViolationKind {
        ViolationKind { name: name.map(str::to_owned), example, crash: None }
    }

    /// Cuts off an aside such as `(G2-item)`, which varies for one anomaly.
    pub fn without_aside(name: &str) -> &str {
        name.split_once(" (").map_or(name, |(name, _)| name)
    }

    /// A history of an earlier release has no `crash`, and keeps its kind.
    pub(crate) fn from_crash(
        crash: Option<&CrashIdentity>,
        earlier_kind: Option<String>,
    ) -> ViolationKind {
        let Some(crash) = crash else { return ViolationKind::new(earlier_kind.as_deref(), None) };
        let naming = CrashNaming {
            earlier_kind,
            has_place: crash.frame.is_some(),
            earlier_keys: crash.earlier_keys.clone(),
        };
        ViolationKind { name: Some(crash.key.clone()), example: None, crash: Some(naming) }
    }
}

/// The result of one rule for one history. Keys, values and log lines are stored unescaped, so code
/// that prints a finding must escape them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleFinding {
    /// The rule that made the finding.
    pub rule: Rule,
    /// The rule's verdict.
    pub verdict: Verdict,
    /// The kind of violation; only set with [`Verdict::Invalid`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<ViolationClass>,
    /// One sentence, lower case, without a full stop.
    pub message: String,
    /// Minimal supporting evidence, one fact per line.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<String>,
    /// The surrounding events, for a diagram; only set for a violation in Raft traces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub neighbourhood: Option<SpaceTimeDiagram>,
    /// Tells this violation from others of the rule. Corpora and triage files store the names.
    #[serde(skip)]
    pub kinds: Vec<ViolationKind>,
    /// The workload that the finding is about, if several ran.
    #[serde(skip)]
    pub workload: Option<String>,
    /// The step that would give a verdict. The evidence has it in words.
    #[serde(skip)]
    pub remedy: Option<Remedy>,
    /// Whether this is a violation that lacks proof, rather than a question left undecided.
    #[serde(skip)]
    pub is_suspected: bool,
    /// The facts behind the message that reports need.
    #[serde(skip)]
    pub detail: Option<FindingDetail>,
}

impl RuleFinding {
    /// Creates a finding with no violation class and no evidence.
    pub fn new(rule: Rule, verdict: Verdict, message: impl Into<String>) -> RuleFinding {
        RuleFinding {
            rule,
            verdict,
            class: None,
            message: message.into(),
            evidence: Vec::new(),
            neighbourhood: None,
            kinds: Vec::new(),
            workload: None,
            remedy: None,
            is_suspected: false,
            detail: None,
        }
    }

    /// Creates a [`Verdict::Invalid`] finding of the given class.
    pub fn violation(rule: Rule, class: ViolationClass, message: impl Into<String>) -> RuleFinding {
        RuleFinding { class: Some(class), ..RuleFinding::new(rule, Verdict::Invalid, message) }
    }

    /// Creates a [`Verdict::Unknown`] finding.
    pub(crate) fn unknown(rule: Rule, message: impl Into<String>) -> RuleFinding {
        RuleFinding::new(rule, Verdict::Unknown, message)
    }

    /// Turns a violation into a suspicion, which lacks proof because of `obstacle`.
    pub(crate) fn unproved(self, obstacle: impl fmt::Display) -> RuleFinding {
        let message = format!("{}, but {obstacle}", self.message);
        RuleFinding { verdict: Verdict::Unknown, class: None, message, is_suspected: true, ..self }
    }

    /// Returns whether the verdict is unknown or vacuous.
    pub fn is_inconclusive(&self) -> bool {
        matches!(self.verdict, Verdict::Unknown | Verdict::Vacuous)
    }

    /// Says which of several workloads the finding is about.
    pub(crate) fn in_workload(self, workload: &str) -> RuleFinding {
        let message = format!("{workload}: {}", self.message);
        RuleFinding { message, workload: Some(workload.to_owned()), ..self }
    }

    pub(crate) fn with_detail(self, detail: FindingDetail) -> RuleFinding {
        RuleFinding { detail: Some(detail), ..self }
    }

    /// Sets the remedy, and appends its lines to the evidence.
    pub(crate) fn with_remedy(mut self, remedy: Remedy) -> RuleFinding {
        self.evidence.extend(remedy.lines());
        self.remedy = Some(remedy);
        self
    }

    /// Sets a remedy that consists of one sentence.
    pub(crate) fn with_advice(self, advice: impl Into<String>) -> RuleFinding {
        self.with_remedy(Remedy::Advice(advice.into()))
    }

    pub(crate) fn remove_remedy(&mut self) {
        let lines = self.remedy.take().map(|it| it.lines()).unwrap_or_default();
        self.evidence.retain(|line| !lines.contains(line));
    }

    /// Returns the message, with the lines of a cluster file that would settle it.
    pub fn message_with_choices(&self) -> String {
        let Some(Remedy::DeclareResponse(lines)) = &self.remedy else {
            return self.message.clone();
        };
        let [table, definite, unknown] =
            [&lines.table, &lines.definite, &lines.unknown].map(|it| printable(it, LINE_CHARS_MAX));
        format!(
            "{}; set one of these lines in `[{table}]`: `{definite}` if that guess is always right, \
             or `{unknown}` otherwise",
            self.message
        )
    }

    /// Sets the kinds to the first of each name in `kinds`, unless there are none.
    pub(crate) fn name_kinds(&mut self, mut kinds: Vec<ViolationKind>) {
        let mut seen = BTreeSet::new();
        kinds.retain(|it| seen.insert(it.name.clone()));
        if !kinds.is_empty() {
            self.kinds = kinds;
        }
    }

    /// Adds a kind of violation.
    pub(crate) fn with_kind(mut self, kind: ViolationKind) -> RuleFinding {
        self.kinds.push(kind);
        self
    }

    /// Appends `lines` to the evidence.
    pub fn with_evidence(mut self, lines: impl IntoIterator<Item = String>) -> RuleFinding {
        self.evidence.extend(lines);
        self
    }
}

const LINE_CHARS_MAX: usize = 2_000;

/// The step with which the user can get a verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    /// One sentence of advice.
    Advice(String),
    /// Pass `--model`, for which there is no likeliest value.
    ChooseModel,
    /// Paste the lines in the evidence into the cluster file.
    PasteLines,
    /// Check the file again with this value of `--fields`, and with the assumption that the verdict
    /// then needs.
    MapFields(String, Option<Assumption>),
    /// Check the file again with the likeliest answer to a question that it leaves open.
    Assume(Assumption),
    /// Say in the cluster file what a response means.
    DeclareResponse(ResponseDeclarations),
}

/// The longest value of `--fields` that a remedy shows.
const FIELDS_CHARS_MAX: usize = 1_000;

/// An option of `squall check` that states what only the user knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assumption {
    /// What the option states, as a clause after "if".
    pub condition: String,
    /// The option's name, with its dashes.
    pub option: &'static str,
    /// The option's value, without quotes for a shell.
    pub value: String,
}

impl Remedy {
    /// Returns what the remedy's command assumes.
    pub fn assumption(&self) -> Option<&Assumption> {
        match self {
            Remedy::Assume(assumption) => Some(assumption),
            Remedy::MapFields(_, assumption) => assumption.as_ref(),
            _ => None,
        }
    }

    /// Returns the lines that the remedy adds to the evidence.
    pub fn lines(&self) -> Vec<String> {
        match self {
            Remedy::Advice(advice) => vec![format!("remedy: {advice}")],
            Remedy::ChooseModel | Remedy::Assume(_) | Remedy::PasteLines => Vec::new(),
            Remedy::MapFields(items, _) => {
                vec![format!("remedy: set `--fields` to `{}`", printable(items, FIELDS_CHARS_MAX))]
            }
            Remedy::DeclareResponse(ResponseDeclarations { table, definite, unknown }) => {
                let lines = [
                    format!("set one of these lines in `[{table}]`:"),
                    format!("  {definite}  # if that guess is always right"),
                    match unknown.strip_prefix("# ") {
                        Some(advice) => format!("otherwise, {advice}"),
                        None => format!("  {unknown}  # otherwise"),
                    },
                ];
                lines.iter().map(|line| printable(line, LINE_CHARS_MAX)).collect()
            }
        }
    }
}

/// A fact behind the message of a finding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FindingDetail {
    /// A guarantee held. It is given in a few words, such as `linearizable`.
    Held(String),
    /// Each of several workloads kept its guarantee.
    WorkloadsHeld(Vec<WorkloadGuarantee>),
    /// The name of the anomaly that violates an isolation level.
    Anomaly(String),
    /// Why an isolation level could not be decided.
    Undecided(String),
    /// The model cannot interpret an operation.
    UnsupportedOperation,
    /// The run shared a file or port with another.
    Overlap,
    /// No write was acknowledged after the last heal.
    NoLateWrites,
    /// A node did not become ready, and this was its last output or response.
    LastWords(String),
}

/// The guarantee that one of several workloads kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadGuarantee {
    /// The workload's name.
    pub workload: String,
    /// The guarantee in a few words.
    pub guarantee: String,
}

/// Creates a `VACUOUS` finding, which says that the rule had nothing to check. `remedy` tells the
/// user how to change that.
pub(crate) fn vacuous_finding(rule: Rule, message: &str, remedy: &str) -> RuleFinding {
    RuleFinding::new(rule, Verdict::Vacuous, message).with_advice(remedy)
}
