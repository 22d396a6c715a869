//! Runs a plan, for real or in the simulator, to test whether a given violation reproduces.

use std::ffi::OsString;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::thread;

use anyhow::Result;
use squall_checker::verdict::Verdict;

use super::TargetFailure;
use super::drive::{ChildRunSpec, FinishedRun, JobDriver, RunRequest};
use super::target_failure::comparable_key;
use crate::jobs::checking;
use crate::jobs::sim::explore;
use crate::plan::RunPlan;
use crate::results::RunDirectory;
use crate::results::failure_key::FailureKey;
use crate::results::run_outcome::RunOutcome;
use crate::support::console::formatting::plural;
use crate::support::seed::seed_for_run;

/// Runs reproduction attempts for one target violation.
pub(crate) struct Reproducer<'a> {
    pub(crate) driver: &'a mut JobDriver,
    /// Parent of the attempts' run directories.
    scratch: PathBuf,
    /// Extra arguments passed to every run.
    run_args: Vec<OsString>,
    /// Whether runs are simulated instead of spawned as processes.
    simulated: bool,
    target: TargetFailure,
    /// Number of attempts completed so far.
    pub(crate) runs: u32,
}

/// The outcome of one reproduction attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AttemptOutcome {
    /// The target violation reproduced.
    Hit,
    /// A different violation occurred.
    Other(FailureKey),
    /// The run's verdict was `VALID`: it showed no violation.
    Clean,
    /// The run was inconclusive or left no verdict.
    Inconclusive,
}

impl AttemptOutcome {
    /// Decides whether a run reproduced `target`. Without a target, any violation does.
    pub(crate) fn new(run: &RunOutcome, target: Option<&TargetFailure>) -> AttemptOutcome {
        match (run.violations.first(), target) {
            (Some(other), Some(target)) if target.find_in(run).is_none() => AttemptOutcome::Other(
                comparable_key(&other.key.without_needs().in_system_of(&target.key)),
            ),
            (Some(_), _) => AttemptOutcome::Hit,
            (None, _) if run.verdict == Some(Verdict::Valid) => AttemptOutcome::Clean,
            (None, _) => AttemptOutcome::Inconclusive,
        }
    }
}

/// A finished reproduction attempt. Its directory is deleted when the next attempt starts.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct FinishedAttempt {
    pub(crate) outcome: AttemptOutcome,
    pub(crate) run: FinishedRun,
}

impl<'a> Reproducer<'a> {
    /// Prepares attempts to reproduce `target`. They run in numbered subdirectories of `scratch`.
    pub(crate) fn new(
        driver: &'a mut JobDriver,
        scratch: PathBuf,
        run_args: Vec<OsString>,
        target: TargetFailure,
    ) -> Reproducer<'a> {
        Reproducer { driver, scratch, run_args, simulated: false, target, runs: 0 }
    }

    /// Switches to the simulator, where each attempt gets its own seed.
    pub(crate) fn with_simulator(self) -> Reproducer<'a> {
        Reproducer { simulated: true, ..self }
    }

    /// Replaces the extra arguments of later runs, to test a different program.
    pub(crate) fn set_run_args(&mut self, run_args: Vec<OsString>) {
        self.run_args = run_args;
    }

    /// Runs `plan` once. Returns `None` if the driver has stopped.
    ///
    /// # Errors
    /// Fails if the run cannot be started.
    pub(crate) fn run(&mut self, plan: &RunPlan) -> Result<Option<FinishedAttempt>> {
        Ok(self.run_concurrently(plan, 1)?.and_then(|mut attempts| attempts.pop()))
    }

    /// Runs `plan` `jobs` times concurrently and waits for all runs, since stopping at the first
    /// violation would overestimate its rate. Returns `None` if the driver has stopped.
    ///
    /// # Errors
    /// Fails if a run cannot be started.
    pub(crate) fn run_concurrently(
        &mut self,
        plan: &RunPlan,
        jobs: u32,
    ) -> Result<Option<Vec<FinishedAttempt>>> {
        self.remove_run_dirs();
        let outs: Vec<PathBuf> = (0..jobs).map(|job| self.scratch.join(job.to_string())).collect();
        if self.driver.poll_stop()? {
            return Ok(None);
        }
        let runs =
            if self.simulated { self.simulate(plan, outs)? } else { self.spawn(plan, outs)? };
        // Otherwise only the runs that fail early would count.
        if runs.len() < jobs as usize || runs.iter().any(|run| run.was_cut_short) {
            return Ok(None);
        }
        self.runs += jobs;
        let classify = |run: FinishedRun| FinishedAttempt {
            outcome: AttemptOutcome::new(&run.outcome, Some(&self.target)),
            run,
        };
        Ok(Some(runs.into_iter().map(classify).collect()))
    }

    fn spawn(&mut self, plan: &RunPlan, outs: Vec<PathBuf>) -> Result<Vec<FinishedRun>> {
        let spec =
            ChildRunSpec { plan: Some(plan.to_json()), ..ChildRunSpec::from_args(&self.run_args) };
        self.driver
            .run_all(outs.into_iter().map(|out| RunRequest::new(out, spec.clone())).collect())
    }

    fn simulate(&self, plan: &RunPlan, outs: Vec<PathBuf>) -> Result<Vec<FinishedRun>> {
        self.driver.progress().set_status(plural(self.runs.into(), "simulated run"));
        let seeds = (0..).map(|index| seed_for_run(plan.seed, u64::from(self.runs) + index));
        thread::scope(|scope| {
            let start = |(out, seed): (PathBuf, u64)| {
                let plan = plan.with_seed(seed);
                scope.spawn(move || simulate_run(out, &plan))
            };
            let runs: Vec<_> = outs.into_iter().zip(seeds).map(start).collect();
            runs.into_iter().map(|run| run.join().unwrap_or_else(|it| resume_unwind(it))).collect()
        })
    }

    /// Deletes the directories of the previous attempts.
    pub(crate) fn remove_run_dirs(&self) {
        RunDirectory::remove_numbered_unless_needed(&self.scratch);
    }
}

/// Simulates a run and, if it has a violation, writes a run directory as a real run would.
fn simulate_run(out: PathBuf, plan: &RunPlan) -> Result<FinishedRun> {
    let outcome = explore::simulate_to_outcome(plan);
    let mut dir = None;
    if !outcome.violations.is_empty() {
        dir = Some(checking::simulate_and_check(&out, plan)?);
    }
    Ok(FinishedRun { out, dir, outcome, counts: true, ..FinishedRun::default() })
}
