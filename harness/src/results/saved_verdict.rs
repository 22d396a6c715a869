//! Reads back the verdict and findings that a finished run saved in its directory.

use std::fs;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use squall_checker::verdict::Verdict;

use super::older_names::violations_in_verdict;
use super::run_outcome::{RunOutcome, put_root_cause_first};
use super::symptom::RunSymptom;
use crate::codec;
use crate::results::{self, LATEST, RunDirectory};

/// The fields of `verdict.json` that other commands base decisions on.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct SavedVerdict {
    pub(crate) verdict: Verdict,
    pub(crate) findings: Vec<SavedFinding>,
    /// Start and end, in nanoseconds, of the violation that made the run fail; `None` if unknown.
    #[serde(default)]
    pub(crate) broke_ns: Option<(u64, u64)>,
    /// Earlier releases wrote none.
    #[serde(default)]
    outcome: Option<RunOutcome>,
    #[serde(default)]
    symptoms: Vec<RunSymptom>,
}

/// The result of one checker rule, as read from `verdict.json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct SavedFinding {
    pub(crate) rule: String,
    pub(crate) verdict: Verdict,
    #[serde(default)]
    pub(crate) class: Option<String>,
    #[serde(default)]
    pub(crate) message: String,
    #[serde(default)]
    pub(crate) evidence: Vec<String>,
    /// The events that the nodes logged just before and after the violation; `None` if they wrote
    /// no trace files.
    #[serde(default)]
    pub(crate) neighbourhood: Option<SavedTraceExcerpt>,
}

/// The node events around a violation, as read from `verdict.json`. Only the fields that tell when
/// the violation happened are loaded.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct SavedTraceExcerpt {
    pub(crate) events: Vec<SavedTraceEvent>,
}

/// A trace event near a violation, as read from `verdict.json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct SavedTraceEvent {
    pub(crate) time_ns: i64,
    /// Whether this event is part of the violation, rather than context around it.
    pub(crate) breaks: bool,
}

impl SavedVerdict {
    /// Reads the verdict of the latest run in `out_dir`, or returns `None` if it has none.
    pub(crate) fn from_latest_run(out_dir: &Path) -> Option<SavedVerdict> {
        SavedVerdict::from_run_dir(results::open(Path::new(LATEST), out_dir).ok()?.run_dir()?)
    }

    /// Reads a run's `verdict.json`, or returns `None` if it is missing or invalid.
    pub(crate) fn from_run_dir(run_dir: &RunDirectory) -> Option<SavedVerdict> {
        codec::from_json(&fs::read_to_string(run_dir.verdict()).ok()?).ok()
    }

    pub(crate) fn violations(&self) -> impl Iterator<Item = &SavedFinding> {
        self.findings.iter().filter(|finding| finding.verdict == Verdict::Invalid)
    }

    pub(crate) fn into_outcome(mut self) -> RunOutcome {
        let outcome = self.outcome.take().unwrap_or_else(|| {
            let mut violations = violations_in_verdict(self.violations(), &self.symptoms);
            let of_rule = |rule: &str| self.violations().find(|it| it.rule == rule);
            put_root_cause_first(&mut violations, |rule| of_rule(rule)?.first_violation_ns());
            RunOutcome { violations, ..RunOutcome::default() }
        });
        RunOutcome { verdict: Some(self.verdict), ..outcome }
    }
}

impl SavedFinding {
    /// Returns whether the rule checks the nodes' internal event traces rather than the client
    /// history. Third-party stores write no such traces.
    pub(crate) fn is_from_traces(&self) -> bool {
        self.rule.starts_with("trace")
    }

    /// If this finding says that a node failed to start at the beginning of the run, returns that
    /// node's last log line.
    pub(crate) fn startup_failure(&self) -> Option<&str> {
        let is_startup = self.rule == "readiness" && self.verdict == Verdict::HarnessError;
        let line = self.evidence.last().filter(|_| is_startup)?;
        // Strip the node name prefix.
        Some(line.split_once(": ").map_or(line.as_str(), |(_, message)| message))
    }

    /// Returns the time of the first violating trace event.
    fn first_violation_ns(&self) -> Option<i64> {
        let events = self.neighbourhood.iter().flat_map(|around| &around.events);
        events.filter(|event| event.breaks).map(|event| event.time_ns).min()
    }
}

/// Reads the one-sentence summary of a run's witness, if it has one.
pub(crate) fn read_witness_summary(run_dir: &RunDirectory) -> Option<String> {
    let verdict: Value = codec::from_json(&fs::read_to_string(run_dir.verdict()).ok()?).ok()?;
    verdict["witness"]["sentence"].as_str().map(str::to_owned)
}

/// Name of the file, beside a run directory, that captures the run's output.
pub(crate) const OUTPUT_FILE: &str = "says.txt";

/// Returns the message of the last `error:` line in [`OUTPUT_FILE`], which explains why a run has no verdict.
pub(crate) fn read_last_error_line(out_dir: &Path) -> String {
    let output = fs::read_to_string(out_dir.join(OUTPUT_FILE)).unwrap_or_default();
    let error = output.lines().rev().find_map(|line| line.strip_prefix("error: "));
    error.unwrap_or_default().to_owned()
}
