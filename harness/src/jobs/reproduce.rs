//! Runs a plan, for real or in the simulator, to test whether a given violation reproduces.

use std::ffi::OsString;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use squall_checker::verdict::Verdict;

use super::target_failure::comparable_key;
use super::{ChildRunSpec, RunPool, TargetFailure};
use crate::host::supervise::SignalReceiver;
use crate::jobs::checking;
use crate::jobs::sim::explore;
use crate::plan::RunPlan;
use crate::results::failure_key::FailureKey;
use crate::results::run_outcome::RunOutcome;
use crate::results::{self, LATEST, RunDirectory};
use crate::support::seed::seed_for_run;

/// Runs reproduction attempts for one target violation.
pub(crate) struct Reproducer {
    pool: RunPool<()>,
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FinishedAttempt {
    pub(crate) outcome: AttemptOutcome,
    pub(crate) dir: Option<RunDirectory>,
    pub(crate) run: RunOutcome,
}

impl Reproducer {
    /// Prepares attempts to reproduce `target`. They run in numbered subdirectories of `scratch`.
    ///
    /// # Errors
    /// Fails if signal handling cannot be set up.
    pub(crate) fn new(
        scratch: PathBuf,
        run_args: Vec<OsString>,
        target: TargetFailure,
    ) -> Result<Reproducer> {
        Ok(Reproducer {
            pool: RunPool::new()?,
            scratch,
            run_args,
            simulated: false,
            target,
            runs: 0,
        })
    }

    /// Switches to the simulator, where each attempt gets its own seed.
    pub(crate) fn with_simulator(self) -> Reproducer {
        Reproducer { simulated: true, ..self }
    }

    /// Stops the runs that are in progress at the time `at`, and kills them after `grace`.
    pub(crate) fn cut_off_at(&mut self, at: Instant, grace: Duration) {
        self.pool.cut_off_at(at, grace);
    }

    pub(crate) fn is_past_cut_off(&self) -> bool {
        self.pool.is_past_cut_off()
    }

    /// Returns the signal listener, so that work between runs can react to Ctrl-C.
    pub(crate) fn signals(&self) -> &SignalReceiver {
        self.pool.signals()
    }

    /// Hands over the signal listener, for runs that are not reproduction attempts.
    pub(crate) fn into_signals(self) -> SignalReceiver {
        self.pool.into_signals()
    }

    /// Replaces the extra arguments of later runs, to test a different program.
    pub(crate) fn set_run_args(&mut self, run_args: Vec<OsString>) {
        self.run_args = run_args;
    }

    /// Runs `plan` once. Returns `None` if the user interrupted it.
    ///
    /// # Errors
    /// Fails if the run cannot be started.
    pub(crate) fn run(&mut self, plan: &RunPlan) -> Result<Option<FinishedAttempt>> {
        Ok(self.run_concurrently(plan, 1)?.and_then(|mut attempts| attempts.pop()))
    }

    /// Runs `plan` `jobs` times concurrently and waits for all runs, since stopping at the first
    /// violation would overestimate its rate. Returns `None` if the user interrupted them.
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
        if self.simulated {
            return self.simulate_concurrently(plan, &outs);
        }
        for out in &outs {
            let order = ChildRunSpec {
                args: self.run_args.clone(),
                plan: Some(plan.to_json()),
                ..ChildRunSpec::default()
            };
            self.pool.spawn((), out.clone(), order)?;
        }
        let mut interrupted = false;
        while let Some(done) = self.pool.wait_next()? {
            interrupted |= done.interrupted;
        }
        if interrupted {
            return Ok(None);
        }
        self.runs += jobs;
        let attempts = outs.iter().map(|out| {
            let dir =
                results::open(Path::new(LATEST), out).ok().and_then(|it| it.run_dir().cloned());
            self.classify(RunOutcome::from_latest_run(out), dir)
        });
        Ok(Some(attempts.collect()))
    }

    fn simulate_concurrently(
        &mut self,
        plan: &RunPlan,
        out_dirs: &[PathBuf],
    ) -> Result<Option<Vec<FinishedAttempt>>> {
        if self.pool.signals().drain_termination_signals()? > 0 {
            return Ok(None);
        }
        let seeds = (0..).map(|index| seed_for_run(plan.seed, u64::from(self.runs) + index));
        let ended: Vec<_> = thread::scope(|scope| {
            let start = |(out, seed): (&PathBuf, u64)| {
                let (out, plan) = (out.clone(), plan.with_seed(seed));
                scope.spawn(move || simulate_run(&out, &plan))
            };
            let runs: Vec<_> = out_dirs.iter().zip(seeds).map(start).collect();
            let ended =
                runs.into_iter().map(|run| run.join().unwrap_or_else(|it| resume_unwind(it)));
            ended.collect::<Result<_>>()
        })?;
        self.runs += u32::try_from(out_dirs.len()).unwrap_or(u32::MAX);
        Ok(Some(ended.into_iter().map(|(run, dir)| self.classify(run, dir)).collect()))
    }

    fn classify(&self, run: RunOutcome, dir: Option<RunDirectory>) -> FinishedAttempt {
        FinishedAttempt { outcome: AttemptOutcome::new(&run, Some(&self.target)), dir, run }
    }

    /// Deletes the directories of the previous attempts.
    pub(crate) fn remove_run_dirs(&self) {
        RunDirectory::remove_numbered_unless_needed(&self.scratch);
    }
}

/// Simulates a run and, if it has a violation, writes a run directory as a real run would.
fn simulate_run(out_dir: &Path, plan: &RunPlan) -> Result<(RunOutcome, Option<RunDirectory>)> {
    let run = explore::simulate_to_outcome(plan);
    let dir = run.violations.first().map(|_| checking::simulate_and_check(out_dir, plan));
    Ok((run, dir.transpose()?))
}
