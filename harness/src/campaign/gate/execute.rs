//! Runs the checks of a release gate one after another and collects their results.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;

use super::evaluate::{GateCheckMeasurements, GateOutcome, RequirementResult, evaluate_check};
use super::file::{ExpectedVerdict, GateCheck, GateFile, TestedVersion};
use crate::campaign::compare::{RunMeasurements, measure_latest_run};
use crate::campaign::{ChildRunSpec, RunPool};
use crate::report::{RunListEntry, stdout};
use crate::results::{self, LATEST, RunDirectory};
use crate::seed::seed_for_run;
use crate::systems::program::TestedProgram;

/// The result of one gate check, with the measurements of its runs.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct GateCheckResult {
    pub(crate) name: String,
    pub(crate) run: String,
    /// The program under test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) program: Option<TestedProgram>,
    pub(crate) outcome: GateOutcome,
    /// Explanation of the outcome, one sentence per requirement.
    pub(crate) reasons: Vec<String>,
    /// The outcome and measurement of each of the check's requirements.
    pub(crate) answers: Vec<RequirementResult>,
    /// Example runs that had a violation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) examples: Vec<ViolatingRun>,
    pub(crate) runs: Vec<RunMeasurements>,
    /// The corresponding runs of the old version, if the check uses one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) old: Vec<RunMeasurements>,
}

/// An example run that had a violation.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct ViolatingRun {
    /// Path of the run directory.
    pub(crate) run: PathBuf,
    /// Summary of the run's violation, in one sentence.
    pub(crate) sentence: String,
}

impl ViolatingRun {
    fn from_dir(run: &Path) -> ViolatingRun {
        let dir = RunDirectory::from_path(run);
        // Use the real path, since `latest` changes when the run is repeated.
        let run = dir.display_path();
        let sentence =
            RunListEntry::from_run_dir(&dir).map(|card| card.sentence).unwrap_or_default();
        ViolatingRun { run, sentence }
    }
}

impl GateCheckResult {
    /// Creates the result of a check that the user interrupted before it finished.
    fn interrupted(check: &GateCheck) -> GateCheckResult {
        GateCheckResult {
            name: check.name.clone(),
            run: match &check.plan {
                Some(plan) => format!("--plan {}", plan.display()),
                None => check.run.clone(),
            },
            program: None,
            outcome: GateOutcome::Unknown,
            reasons: vec!["the release gate was interrupted before this check finished".into()],
            answers: Vec::new(),
            examples: Vec::new(),
            runs: Vec::new(),
            old: Vec::new(),
        }
    }
}

/// Runs the checks of a release gate. Returns one result per check, and `true` if the user
/// interrupted them.
///
/// # Errors
/// Fails if runs cannot be started.
pub(crate) fn run_checks(
    gate: &GateFile,
    seed: u64,
    out: &Path,
) -> Result<(Vec<GateCheckResult>, bool)> {
    let mut pool = RunPool::new()?;
    let started = Instant::now();
    // A budget too long for a `Duration` counts as unlimited.
    let budget = gate
        .budget_minutes
        .and_then(|minutes| Duration::try_from_secs_f64(minutes.max(0.0) * 60.0).ok());
    let is_out_of_time = || budget.is_some_and(|budget| started.elapsed() >= budget);
    let mut results = Vec::new();
    for (index, check) in gate.checks.iter().enumerate() {
        let dir = out.join((index + 1).to_string());
        let Some(runs) = execute_runs_of_check(check, seed, &dir, &mut pool, &is_out_of_time)?
        else {
            results.extend(gate.checks[index..].iter().map(GateCheckResult::interrupted));
            return Ok((results, true));
        };
        let (outcome, answers) = evaluate_check(check, &runs);
        let reasons = answers.iter().map(RequirementResult::reason).collect();
        stdout::print_note(&format!("{outcome:?}: {}", check.name).to_lowercase());
        let GateCheckMeasurements { new, old, programs, examples, .. } = runs;
        let examples = examples.iter().map(|run| ViolatingRun::from_dir(run)).collect();
        let program = programs.into_iter().next();
        let base = GateCheckResult::interrupted(check);
        let (runs, base) = (new, GateCheckResult { program, outcome, reasons, answers, ..base });
        results.push(GateCheckResult { examples, runs, old, ..base });
    }
    Ok((results, false))
}

/// Executes the runs of one check. Returns `None` if the user interrupted them.
fn execute_runs_of_check(
    check: &GateCheck,
    seed: u64,
    out_dir: &Path,
    pool: &mut RunPool<()>,
    is_out_of_time: &impl Fn() -> bool,
) -> Result<Option<GateCheckMeasurements>> {
    let mut runs = GateCheckMeasurements::default();
    // A version that fails to start gets a second attempt.
    for number in 0..check.n_runs().max(2) {
        if number == check.n_runs() && runs.new.iter().any(|run| run.unstarted.is_none()) {
            break;
        }
        if is_out_of_time() {
            runs.timed_out_after = Some(number);
            break;
        }
        // Interleave the versions and alternate their order, to cancel drift in machine speed.
        let mut versions = vec![TestedVersion::New];
        versions.extend(check.old_version_program().map(|_| TestedVersion::Old));
        if number % 2 == 1 {
            versions.reverse();
        }
        for version in versions {
            let dir = out_dir.join(format!("{}-{version:?}", number + 1).to_lowercase());
            let Some(measured) =
                execute_and_measure_run(check, (seed, number), version, &dir, pool)?
            else {
                return Ok(None);
            };
            runs.programs.extend(tested_program(&dir).filter(|_| version == TestedVersion::New));
            runs.record_run(version, measured, &dir.join(LATEST));
            if !runs.examples.iter().any(|example| example.starts_with(&dir)) {
                let _ = fs::remove_dir_all(&dir);
            }
        }
        // One detection of an expected bug is enough.
        let is_found = check.expect == ExpectedVerdict::Invalid && runs.has_violation();
        if is_found || runs.has_repeated_start_failure() {
            break;
        }
    }
    // This only succeeds if no example run was kept in the directory.
    let _ = fs::remove_dir(out_dir);
    Ok(Some(runs))
}

/// Returns the program that the nodes of the latest run in `out` were started from.
fn tested_program(out: &Path) -> Option<TestedProgram> {
    TestedProgram::from_run_directory(results::open(Path::new(LATEST), out).ok()?.run_dir()?)
}

/// Executes and measures one run. Returns `None` if the user interrupted it.
fn execute_and_measure_run(
    check: &GateCheck,
    (seed, run_number): (u64, u32),
    version: TestedVersion,
    dir: &Path,
    pool: &mut RunPool<()>,
) -> Result<Option<RunMeasurements>> {
    let mut args = check.run_args(seed_for_run(seed, run_number.into()), version);
    // Continuing after the violation wastes time, unless the check has limits to measure.
    if check.expect == ExpectedVerdict::Invalid && !check.has_limits() {
        args.push("--stop-on-violation".into());
    }
    let order = ChildRunSpec {
        args: args.into_iter().map(Into::into).collect(),
        programs_dir: check.programs.clone().filter(|_| version == TestedVersion::New),
        squall: check.squall.clone(),
        ..ChildRunSpec::default()
    };
    pool.spawn((), dir.to_owned(), order)?;
    let is_complete = pool.wait_next()?.is_some_and(|done| !done.interrupted);
    Ok(is_complete.then(|| measure_latest_run(dir)))
}
