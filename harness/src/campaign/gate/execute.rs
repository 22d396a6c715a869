//! Runs the checks of a release gate one after another and collects their results.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;
use squall_checker::history::mark::HistoryHeader;

use super::evaluate::{GateCheckMeasurements, GateOutcome, RequirementResult, evaluate_check};
use super::file::{ExpectedVerdict, GateCheck, GateFile, TestedVersion};
use super::progress;
use crate::campaign::compare::{RunMeasurements, measure_latest_run};
use crate::campaign::{ChildRunSpec, RunPool};
use crate::codec;
use crate::report::{RunListEntry, stdout};
use crate::results::{LATEST, RunDirectory};
use crate::systems::program::TestedProgram;

/// The result of one gate check, with the measurements of its runs.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct GateCheckResult {
    pub(crate) name: String,
    pub(crate) run: String,
    /// The shell command that repeats the check's first run.
    pub(crate) command: String,
    /// The system under test with its settings, such as `etcd 3.5.1, linearizable reads, 3 nodes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) system: Option<String>,
    /// The program under test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) program: Option<TestedProgram>,
    pub(crate) outcome: GateOutcome,
    /// Explanation of the outcome, one sentence per requirement.
    pub(crate) reasons: Vec<String>,
    /// The outcome and measurement of each of the check's requirements.
    pub(crate) answers: Vec<RequirementResult>,
    /// Sentences that name the faults that were left out or not verified.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) caveats: Vec<String>,
    /// The runs whose directories were kept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) examples: Vec<GateExampleRun>,
    pub(crate) runs: Vec<RunMeasurements>,
    /// The corresponding runs of the old version, if the check uses one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) old: Vec<RunMeasurements>,
}

/// A run whose directory was kept: it had a violation, did not start, or is a demo's control.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct GateExampleRun {
    /// Path of the run directory.
    pub(crate) run: PathBuf,
    /// The run's result, in one sentence.
    pub(crate) sentence: String,
}

impl GateExampleRun {
    fn from_dir(run: &Path) -> GateExampleRun {
        let dir = RunDirectory::from_path(run);
        // Use the real path, since `latest` changes when the run is repeated.
        let run = dir.display_path();
        let sentence =
            RunListEntry::from_run_dir(&dir).map(|card| card.sentence).unwrap_or_default();
        GateExampleRun { run, sentence }
    }
}

impl GateCheckResult {
    /// Creates the result of a check that the user interrupted before it finished.
    pub(super) fn interrupted(check: &GateCheck, seed: u64) -> GateCheckResult {
        GateCheckResult {
            name: check.name.clone(),
            run: match &check.plan {
                Some(plan) => format!("--plan {}", plan.display()),
                None => check.run.clone(),
            },
            command: check.command_line(seed, TestedVersion::New),
            system: None,
            program: None,
            outcome: GateOutcome::Unknown,
            reasons: vec!["interrupted before this check finished".into()],
            answers: Vec::new(),
            caveats: Vec::new(),
            examples: Vec::new(),
            runs: Vec::new(),
            old: Vec::new(),
        }
    }
}

/// What a gate's checks are run for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GatePurpose {
    /// To decide whether a version may ship.
    Release,
    /// To show a published bug. Every check keeps a run, and none is announced as passed.
    Demo,
}

/// The state that the runs of all checks share.
struct GateExecutor {
    pool: RunPool<()>,
    seed: u64,
    purpose: GatePurpose,
    /// The time after which no run starts.
    deadline: Option<Instant>,
    /// The largest number of runs of a check, which sets the width of the progress labels.
    runs_max: u32,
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
    purpose: GatePurpose,
) -> Result<(Vec<GateCheckResult>, bool)> {
    // A budget too long for a `Duration` counts as unlimited.
    let budget = gate
        .budget_minutes
        .and_then(|minutes| Duration::try_from_secs_f64(minutes.max(0.0) * 60.0).ok());
    let mut executor = GateExecutor {
        pool: RunPool::new()?,
        seed,
        purpose,
        deadline: budget.and_then(|budget| Instant::now().checked_add(budget)),
        runs_max: gate.checks.iter().map(GateCheck::n_runs).max().unwrap_or(0),
    };
    let interrupted = |check| GateCheckResult::interrupted(check, seed);
    let mut results = Vec::new();
    for (index, check) in gate.checks.iter().enumerate() {
        let position = format!("check {} of {}", index + 1, gate.checks.len());
        stdout::print_note(&format!("{position}: {}", check.name));
        let Some(runs) = executor.execute_runs(check, &out.join((index + 1).to_string()))? else {
            results.extend(gate.checks[index..].iter().map(interrupted));
            return Ok((results, true));
        };
        let (outcome, answers) = evaluate_check(check, &runs);
        if purpose == GatePurpose::Release {
            stdout::print_note(&format!(
                "{}: {}",
                format!("{outcome:?}").to_lowercase(),
                check.name
            ));
        }
        results.push(GateCheckResult {
            program: runs
                .programs
                .into_iter()
                .next()
                .map(|it| with_version(it, runs.system.as_deref())),
            system: runs.system,
            outcome,
            reasons: answers.iter().map(RequirementResult::reason).collect(),
            caveats: check
                .describe_untested_claims(seed, runs.new.len() as u32)
                .into_iter()
                .chain(RunMeasurements::describe_unverified_faults(runs.new.iter()))
                .collect(),
            answers,
            examples: runs.examples.iter().map(|run| GateExampleRun::from_dir(run)).collect(),
            runs: runs.new,
            old: runs.old,
            ..interrupted(check)
        });
    }
    Ok((results, false))
}

impl GateExecutor {
    /// Executes the runs of one check. Returns `None` if the user interrupted them.
    fn execute_runs(
        &mut self,
        check: &GateCheck,
        out_dir: &Path,
    ) -> Result<Option<GateCheckMeasurements>> {
        let mut runs = GateCheckMeasurements::default();
        // A version that fails to start gets a second attempt.
        for number in 0..check.n_runs().max(2) {
            if number == check.n_runs() && runs.new.iter().any(|run| run.unstarted.is_none()) {
                break;
            }
            if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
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
                let Some(measured) = self.execute_run(check, number, version, &dir)? else {
                    return Ok(None);
                };
                let latest = dir.join(LATEST);
                if version == TestedVersion::New {
                    let run = RunDirectory::from_path(&latest);
                    runs.programs.extend(TestedProgram::from_run_directory(&run));
                    runs.system = runs.system.take().or_else(|| read_system_description(&run));
                }
                runs.record_run(version, measured, &latest);
                let is_shown_by_demo = self.purpose == GatePurpose::Demo
                    && (number + 1, version) == (check.n_runs(), TestedVersion::New);
                if is_shown_by_demo && runs.examples.is_empty() && latest.exists() {
                    runs.examples.push(latest.clone());
                }
                if !runs.examples.contains(&latest) {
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

    /// Executes and measures the run with this 0-based `number`. Returns `None` if the user
    /// interrupted it.
    fn execute_run(
        &mut self,
        check: &GateCheck,
        number: u32,
        version: TestedVersion,
        dir: &Path,
    ) -> Result<Option<RunMeasurements>> {
        let seed = check.seed_of_run(self.seed, number);
        let mut run = check.run_options(seed, version);
        // Continuing after the violation wastes time, unless the check has limits to measure.
        run.mode.stop_on_violation =
            check.expect == ExpectedVerdict::Invalid && !check.has_limits();
        let spec = ChildRunSpec {
            args: run.to_args().into_iter().map(Into::into).collect(),
            programs_dir: check.programs.clone().filter(|_| version == TestedVersion::New),
            squall: check.squall.clone(),
            ..ChildRunSpec::default()
        };
        let width = self.runs_max.to_string().len();
        let n_runs = check.n_runs().max(number + 1);
        let label = format!("run {:>width$} of {n_runs:<width$}", number + 1);
        let of_version = if version == TestedVersion::Old { "old version, " } else { "" };
        progress::print_line(&label, Duration::ZERO, &format!("started: {of_version}seed {seed}"));
        // A run that fails early must not be mistaken for the last one of an earlier gate.
        let _ = fs::remove_file(dir.join(LATEST));
        self.pool.spawn((), dir.to_owned(), spec)?;
        let exited = progress::while_reporting(&label, dir, || self.pool.wait_next())?;
        Ok(exited.filter(|exited| !exited.interrupted).map(|exited| {
            let measured = measure_latest_run(dir);
            progress::print_verdict(&label, exited.elapsed, &measured);
            measured
        }))
    }
}

/// Gives a program without a version the one in the description of its system.
fn with_version(program: TestedProgram, system: Option<&str>) -> TestedProgram {
    match system.and_then(version_in_description).filter(|_| program.version.is_empty()) {
        Some(version) => TestedProgram { version: version.to_owned(), ..program },
        None => program,
    }
}

fn read_system_description(dir: &RunDirectory) -> Option<String> {
    let line = BufReader::new(File::open(dir.history()).ok()?).lines().next()?.ok()?;
    codec::from_json::<HistoryHeader>(&line).ok().map(|header| header.system)
}

/// Returns the output of a cluster file's `version` command, from a description such as
/// `store (Store 1.2), 3 nodes`.
fn version_in_description(system: &str) -> Option<&str> {
    let (name, rest) = system.split_once(" (")?;
    rest.rsplit_once("), ").map(|(version, _)| version).filter(|_| !name.contains(", "))
}
