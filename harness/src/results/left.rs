//! Reads back the verdict and findings that a finished run saved in its directory.

use std::fs;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use squall_checker::verdict::Verdict;

use crate::codec;
use crate::results::{self, LATEST, RunFolder};

/// The fields of `verdict.json` that other commands base decisions on.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Left {
    pub(crate) verdict: Verdict,
    pub(crate) findings: Vec<Finding>,
    /// Start and end of the violation that decided the verdict, if known.
    #[serde(default)]
    pub(crate) broke_ns: Option<(u64, u64)>,
}

/// A checker finding, as read from `verdict.json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Finding {
    pub(crate) rule: String,
    pub(crate) verdict: Verdict,
    #[serde(default)]
    pub(crate) class: Option<String>,
    #[serde(default)]
    pub(crate) message: String,
    #[serde(default)]
    pub(crate) evidence: Vec<String>,
    /// The trace events around the violation, if the nodes wrote traces.
    #[serde(default)]
    pub(crate) neighbourhood: Option<Around>,
}

/// The trace events around a saved finding, reduced to what dates the violation.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Around {
    pub(crate) events: Vec<Event>,
}

/// A trace event near a violation, as read from `verdict.json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Event {
    pub(crate) time_ns: i64,
    /// Whether the event violates the rule.
    pub(crate) breaks: bool,
}

impl Left {
    /// Reads the verdict of the latest run in `out_dir`, or returns `None` if it has none.
    pub(crate) fn by_last_run_in(out: &Path) -> Option<Left> {
        Left::in_folder(results::open(Path::new(LATEST), out).ok()?.folder()?)
    }

    /// Reads a run's `verdict.json`, or returns `None` if it is missing or invalid.
    pub(crate) fn in_folder(folder: &RunFolder) -> Option<Left> {
        codec::from_json(&fs::read_to_string(folder.verdict()).ok()?).ok()
    }

    pub(crate) fn violations(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.verdict == Verdict::Invalid)
    }

    /// Returns the last log line of a node that never became ready at startup, if there is one.
    pub(crate) fn unstarted(&self) -> Option<&str> {
        self.findings.iter().find_map(Finding::unstarted)
    }

    /// Returns the likely root cause: a crash, else the earliest trace violation, else the first
    /// violation.
    pub(crate) fn root(&self) -> Option<&Finding> {
        let crash = self.violations().find(|finding| finding.rule == "crash");
        let of_traces = || self.violations().filter(|finding| finding.is_of_traces());
        crash
            .or_else(|| of_traces().min_by_key(|finding| finding.broke_ns()))
            .or_else(|| self.violations().next())
    }
}

impl Finding {
    /// Returns whether the finding comes from node traces, which third-party stores do not write.
    pub(crate) fn is_of_traces(&self) -> bool {
        self.rule.starts_with("trace")
    }

    /// Returns the node's last log line if this finding is a failed startup, before any fault.
    pub(crate) fn unstarted(&self) -> Option<&str> {
        let is_it = self.rule == "readiness" && self.verdict == Verdict::HarnessError;
        let said = self.evidence.last().filter(|_| is_it)?;
        // Strip the node name prefix.
        Some(said.split_once(": ").map_or(said.as_str(), |(_, words)| words))
    }

    /// Returns the time of the first violating trace event.
    fn broke_ns(&self) -> Option<i64> {
        let events = self.neighbourhood.iter().flat_map(|around| &around.events);
        events.filter(|event| event.breaks).map(|event| event.time_ns).min()
    }
}

/// Reads the one-sentence summary of a run's witness, if it has one.
pub(crate) fn witness(folder: &RunFolder) -> Option<String> {
    let verdict: Value = codec::from_json(&fs::read_to_string(folder.verdict()).ok()?).ok()?;
    verdict["witness"]["sentence"].as_str().map(str::to_owned)
}

/// Name of the file, beside a run directory, that captures the run's output.
pub(crate) const SAYS: &str = "says.txt";

/// Returns the last `error:` line in [`OUTPUT_FILE`], which explains why a run has no verdict.
pub(crate) fn last_words(out: &Path) -> String {
    let said = fs::read_to_string(out.join(SAYS)).unwrap_or_default();
    let error = said.lines().rev().find(|line| line.starts_with("error:"));
    error.unwrap_or_default().to_owned()
}
