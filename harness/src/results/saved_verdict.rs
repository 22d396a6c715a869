//! Reads back the verdict and findings that a finished run saved in its directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use squall_checker::check::Rule;
use squall_checker::verdict::Verdict;

use super::run_outcome::{RunOutcome, put_root_cause_first};
use super::symptom::RunSymptom;
use crate::results::{self, LATEST, RunDirectory};
use crate::stored::failure_names::violations_in_verdict;
use crate::support::codec;

/// The fields of `verdict.json` that other commands base decisions on.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct SavedVerdict {
    pub(crate) verdict: Verdict,
    #[serde(default)]
    pub(crate) findings: Vec<SavedFinding>,
    /// Start and end, in nanoseconds, of the violation that made the run fail; `None` if unknown.
    #[serde(default)]
    pub(crate) broke_ns: Option<(u64, u64)>,
    /// Earlier releases wrote none.
    #[serde(default)]
    outcome: Option<RunOutcome>,
    #[serde(default)]
    symptoms: Vec<RunSymptom>,
    #[serde(default)]
    pub(crate) seed: Option<u64>,
    #[serde(default)]
    pub(crate) witness: Option<SavedWitness>,
    #[serde(default)]
    damage: SavedDamage,
    #[serde(default)]
    cause: SavedCause,
    #[serde(default)]
    numbers: SavedNumbers,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct SavedDamage {
    lost_writes: SavedLosses,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct SavedLosses {
    windows: Vec<SavedLossWindow>,
    counterexample: Option<SavedWitness>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct SavedLossWindow {
    count: u64,
    found_ns: Option<u64>,
    #[serde(flatten)]
    suspects: SavedSuspects,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct SavedCause {
    fault: Option<String>,
    stage: Vec<String>,
    #[serde(flatten)]
    suspects: SavedSuspects,
}

/// The faults that may have caused some damage. Only their presence matters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct SavedSuspects {
    likely_fault: Option<Value>,
    candidate_faults: Option<Value>,
}

impl SavedSuspects {
    fn is_empty(&self) -> bool {
        self.likely_fault.is_none() && self.candidate_faults.is_none()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct SavedNumbers {
    outcomes: Option<BTreeMap<String, u64>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct SavedWitness {
    pub(crate) n_operations: u64,
    pub(crate) sentence: String,
    pub(crate) key: Option<String>,
}

/// The result of one checker rule, as read from `verdict.json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct SavedFinding {
    pub(crate) rule: Rule,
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

    pub(crate) fn n_operations(&self) -> Option<u64> {
        Some(self.numbers.outcomes.as_ref()?.values().sum())
    }

    /// Says in which stage of an upgrade the violation occurred.
    pub(crate) fn violation_stage(&self) -> Vec<String> {
        self.cause.stage.clone()
    }

    /// Counts the lost writes in the windows for which no fault is even a candidate.
    pub(crate) fn lost_without_fault(&self) -> u64 {
        let windows = self.damage.lost_writes.windows.iter();
        windows.filter(|it| it.suspects.is_empty()).map(|it| it.count).sum()
    }

    /// Returns the number in the plan of the fault that the report names as the likely cause.
    pub(crate) fn likely_fault_id(&self) -> Option<u64> {
        self.cause.suspects.likely_fault.as_ref()?["id"].as_u64()
    }

    /// Returns the number of the likely cause, or else of the candidate that fits best.
    pub(crate) fn best_suspect_id(&self) -> Option<u64> {
        let first_candidate = || self.cause.suspects.candidate_faults.as_ref()?[0]["id"].as_u64();
        self.likely_fault_id().or_else(first_candidate)
    }

    pub(crate) fn has_begun_before_faults(&self) -> bool {
        self.cause.fault.is_some() && self.cause.suspects.is_empty()
            || self.lost_without_fault() > 0
    }

    /// Returns when a read first revealed the loss that the witness proves.
    pub(crate) fn loss_found_ns(&self) -> Option<u64> {
        let lost = &self.damage.lost_writes;
        let shown = self.witness.as_ref().map(|it| &it.sentence);
        if lost.counterexample.as_ref().map(|it| &it.sentence) != shown {
            return None;
        }
        lost.windows.first()?.found_ns
    }

    pub(crate) fn into_outcome(mut self) -> RunOutcome {
        let outcome = self.outcome.take().unwrap_or_else(|| {
            let mut violations = violations_in_verdict(self.violations(), &self.symptoms);
            let of_rule = |rule: &Rule| self.violations().find(|it| it.rule == *rule);
            put_root_cause_first(&mut violations, |rule| of_rule(rule)?.first_violation_ns());
            RunOutcome { violations, ..RunOutcome::default() }
        });
        RunOutcome { verdict: Some(self.verdict), ..outcome }
    }
}

impl SavedFinding {
    /// Returns the time of the first violating trace event.
    fn first_violation_ns(&self) -> Option<i64> {
        let events = self.neighbourhood.iter().flat_map(|around| &around.events);
        events.filter(|event| event.breaks).map(|event| event.time_ns).min()
    }
}

/// Reads the one-sentence summary of a run's witness, if it has one.
pub(crate) fn read_witness_summary(run_dir: &RunDirectory) -> Option<String> {
    Some(SavedVerdict::from_run_dir(run_dir)?.witness?.sentence)
}

/// Name of the file, beside a run directory, that captures the run's output.
pub(crate) const OUTPUT_FILE: &str = "says.txt";

/// Returns the message of the last `error:` line in [`OUTPUT_FILE`], which explains why a run has no verdict.
pub(crate) fn read_last_error_line(out_dir: &Path) -> String {
    let output = fs::read_to_string(out_dir.join(OUTPUT_FILE)).unwrap_or_default();
    let error = output.lines().rev().find_map(|line| line.strip_prefix("error: "));
    error.unwrap_or_default().to_owned()
}
