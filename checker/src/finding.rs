//! Defines the result that a single rule reports for a history.

use serde::{Deserialize, Serialize};

use crate::history::crashes::CrashIdentity;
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
}

impl ViolationKind {
    pub(crate) fn new(name: Option<&str>, example: Option<String>) -> ViolationKind {
        ViolationKind { name: name.map(str::to_owned), example, crash: None }
    }

    /// A history of an earlier release has no `crash`, and keeps its kind.
    pub(crate) fn from_crash(
        crash: Option<&CrashIdentity>,
        earlier_kind: Option<String>,
    ) -> ViolationKind {
        let Some(crash) = crash else { return ViolationKind::new(earlier_kind.as_deref(), None) };
        let naming = CrashNaming { earlier_kind, has_place: crash.frame.is_some() };
        ViolationKind { name: Some(crash.key.clone()), example: None, crash: Some(naming) }
    }
}

/// The result of one rule for one history. Keys, values and log lines are stored unescaped, so code
/// that prints a finding must escape them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleFinding {
    /// The rule's name: `linearizability`, `crash`, `readiness`, …
    pub rule: String,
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
    /// Tells this violation from others of the rule; see [`crate::check::kinds`].
    #[serde(skip)]
    pub kinds: Vec<ViolationKind>,
}

impl RuleFinding {
    /// Creates a finding with no violation class and no evidence.
    pub fn new(rule: &str, verdict: Verdict, message: impl Into<String>) -> RuleFinding {
        RuleFinding {
            rule: rule.to_owned(),
            verdict,
            class: None,
            message: message.into(),
            evidence: Vec::new(),
            neighbourhood: None,
            kinds: Vec::new(),
        }
    }

    /// Creates a [`Verdict::Invalid`] finding of the given class.
    pub fn violation(rule: &str, class: ViolationClass, message: impl Into<String>) -> RuleFinding {
        RuleFinding { class: Some(class), ..RuleFinding::new(rule, Verdict::Invalid, message) }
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

/// Prefix of the evidence line that tells the user how to fix a vacuous run, in which a rule had
/// nothing to check.
pub const REMEDY_PREFIX: &str = "remedy: ";

/// Creates a `VACUOUS` finding, which says that the rule had nothing to check. `remedy` tells the
/// user how to change that.
pub(crate) fn vacuous_finding(rule: &str, message: &str, remedy: &str) -> RuleFinding {
    RuleFinding::new(rule, Verdict::Vacuous, message)
        .with_evidence([format!("{REMEDY_PREFIX}{remedy}")])
}
