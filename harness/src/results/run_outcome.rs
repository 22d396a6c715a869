//! What a run tells the job that started it: how it ended, and a key for each violation. Jobs decide
//! from these, and only pass the messages on.

use std::path::Path;

use serde::{Deserialize, Serialize};
use squall_checker::check::Rule;
use squall_checker::verdict::Verdict;

use super::failure_key::FailureKey;
use super::saved_verdict::{SavedVerdict, read_last_error_line};

/// How a run ended. A run that ended badly may have found violations too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RunEnding {
    /// The run reached its end, and every rule was decided.
    Complete,
    /// The run ended early, or a rule was left undecided.
    #[default]
    Incomplete,
    /// The run is inconclusive, and a node stopped serving in it.
    StoppedServing,
    /// A violation rests on a guess, such as what a response or an exit code means. No other run
    /// can make up for that.
    RestsOnGuess,
    /// The run shared a file or port with another, and so proves nothing.
    Overlapped,
    /// A node never became ready.
    NotStarted,
    /// A running cluster served no request, so it got no fault.
    ClusterUnhealthy,
    DiskFull,
    HarnessFailed,
    /// The run was refused or killed. An ending of a later release is read as this one.
    #[serde(other)]
    NoVerdict,
}

/// The field `outcome` of `verdict.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunOutcome {
    /// Stored beside the outcome.
    #[serde(skip)]
    pub(crate) verdict: Option<Verdict>,
    pub(crate) ending: RunEnding,
    /// Explains the ending, or else the verdict.
    #[serde(default)]
    pub(crate) message: String,
    /// The last output or response of the node that never became ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_output: Option<String>,
    /// The likeliest root cause comes first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) violations: Vec<RunViolation>,
    /// A sentence that must accompany every summary of the violations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) caveat: Option<String>,
    /// The sentences that explain the violation in the run's report.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) causes: Vec<String>,
}

/// One of the distinct violations of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunViolation {
    /// Its symptom lists every candidate that the run leaves open.
    pub(crate) key: FailureKey,
    #[serde(default)]
    pub(crate) message: String,
    /// Its extent, such as `14 acknowledged writes lost`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) damage: Option<String>,
    /// Whether the run's report opens with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_reported: bool,
    /// The failure as which a campaign counts it; `None` if it only accompanies one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<FailureKey>,
    /// The name under which an earlier release recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) earlier_name: Option<String>,
}

impl RunViolation {
    /// Returns whether the run's report is about it, or about what clients saw of it.
    pub(crate) fn is_in_report(&self) -> bool {
        self.is_reported || self.key.rule.is_about_traces()
    }
}

impl RunOutcome {
    /// Reads the outcome of the latest run in `out`.
    pub(crate) fn from_latest_run(out: &Path) -> RunOutcome {
        SavedVerdict::from_latest_run(out).map(SavedVerdict::into_outcome).unwrap_or_else(|| {
            let message = read_last_error_line(out);
            RunOutcome { ending: RunEnding::NoVerdict, message, ..RunOutcome::default() }
        })
    }

    /// Returns the message of the root cause, and of the violation that the report shows.
    pub(crate) fn describe(&self) -> String {
        let Some((root, others)) = self.violations.split_first() else {
            return self.message.clone();
        };
        let shown = others.iter().find(|it| it.is_reported && !it.key.rule.is_about_traces());
        root.message.clone() + &String::from_iter(shown.map(|it| format!("; {}", it.message)))
    }
}

/// Moves the likeliest root cause to the front: a crash, or else the violation of a trace rule that
/// `began_ns` first.
pub(crate) fn put_root_cause_first(
    violations: &mut [RunViolation],
    began_ns: impl Fn(&Rule) -> Option<i64>,
) {
    let rank = |key: &FailureKey| match &key.rule {
        Rule::Crash => (0, None),
        rule if rule.is_about_traces() => (1, began_ns(rule)),
        _ => (2, None),
    };
    if let Some(root) = (0..violations.len()).min_by_key(|at| rank(&violations[*at].key)) {
        violations[..=root].rotate_right(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_or_else_the_earliest_trace_violation_is_the_root_cause() {
        let describe = |rules: &[&str]| {
            let mut violations = Vec::from_iter(rules.iter().map(|&rule| RunViolation {
                key: FailureKey { rule: rule.into(), ..FailureKey::default() },
                message: rule.into(),
                is_reported: rule == rules[0],
                ..RunViolation::default()
            }));
            put_root_cause_first(&mut violations, |rule| {
                Some(if rule.as_str() == "trace T6" { 4 } else { 9 })
            });
            RunOutcome { violations, ..RunOutcome::default() }.describe()
        };
        assert_eq!(describe(&["isolation", "trace T4", "trace T6"]), "trace T6; isolation");
        assert_eq!(describe(&["isolation", "trace T6", "crash"]), "crash; isolation");
        assert_eq!(describe(&["isolation", "log"]), "isolation");
    }
}
