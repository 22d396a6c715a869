//! Runs a plan, for real or in the simulator, to test whether a given violation reproduces.

use std::ffi::OsString;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use squall_checker::verdict::Verdict;

use super::{ChildRunSpec, RunPool, TargetSymptom};
use crate::checking;
use crate::plan::RunPlan;
use crate::results::group;
use crate::results::saved_verdict::SavedVerdict;
use crate::results::saved_verdict::read_last_error_line;
use crate::results::{self, LATEST, RunDirectory};
use crate::seed::seed_for_run;
use crate::sim::explore;
use crate::supervise::SignalReceiver;

/// Runs reproduction attempts for one target violation.
pub(crate) struct Reproducer {
    pool: RunPool<()>,
    /// Parent of the attempts' run directories.
    out: PathBuf,
    /// Extra arguments passed to every run.
    run_args: Vec<OsString>,
    /// Whether runs are simulated instead of spawned as processes.
    simulated: bool,
    target: TargetFailure,
    symptom: TargetSymptom,
    /// Number of attempts completed so far.
    pub(crate) runs: u32,
}

/// The failure group (see [`group`]) that counts as a reproduction.
struct TargetFailure {
    name: String,
    /// Whether some run has reported a failure with exactly this `name`.
    ///
    /// Until then, failures are matched by [`group::stable_group_id`] only, because `name` may come
    /// from an earlier release that worded it differently.
    is_name_confirmed: bool,
}

impl TargetFailure {
    fn matches(&self, name: &str) -> bool {
        name == self.name
            || (!self.is_name_confirmed
                && group::stable_group_id(name) == group::stable_group_id(&self.name))
    }

    /// Decides from a run's saved verdict whether the run reproduced the target failure.
    fn classify_run(
        &mut self,
        verdict_file: Option<&SavedVerdict>,
        system: &str,
    ) -> AttemptOutcome {
        let Some(verdict_file) = verdict_file else { return AttemptOutcome::Inconclusive };
        let groups =
            verdict_file.violations().map(|it| group::group_name(system, &it.rule, &it.message));
        let groups: Vec<String> = groups.collect();
        self.is_name_confirmed |= groups.contains(&self.name);
        if groups.iter().any(|group| self.matches(group)) {
            return AttemptOutcome::Hit;
        }
        let root = group::classify_failure(system, verdict_file).map(|(group, _)| group);
        match (root, verdict_file.verdict) {
            (Some(other), _) => AttemptOutcome::Other(other),
            (None, Verdict::Valid) => AttemptOutcome::Clean,
            (None, _) => AttemptOutcome::Inconclusive,
        }
    }
}

/// The outcome of one reproduction attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AttemptOutcome {
    /// The target violation reproduced.
    Hit,
    /// A different violation occurred, in the named failure group.
    Other(String),
    /// The run's verdict was `VALID`: it showed no violation.
    Clean,
    /// The run was inconclusive or left no verdict.
    Inconclusive,
}

/// A finished reproduction attempt. Its directory is deleted when the next attempt starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FinishedAttempt {
    pub(crate) outcome: AttemptOutcome,
    pub(crate) dir: Option<RunDirectory>,
    /// The run's final error message, or an empty string.
    pub(crate) last_error: String,
}

impl Reproducer {
    /// Prepares attempts under `out` to reproduce the failure group `target` with `symptom`.
    ///
    /// # Errors
    /// Fails if signal handling cannot be set up.
    pub(crate) fn new(
        out: &Path,
        run_args: Vec<OsString>,
        target: String,
        symptom: TargetSymptom,
    ) -> Result<Reproducer> {
        let out = out.join("running");
        let target = TargetFailure { name: target, is_name_confirmed: false };
        Ok(Reproducer {
            pool: RunPool::new()?,
            out,
            run_args,
            simulated: false,
            target,
            symptom,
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
        let outs: Vec<PathBuf> = (0..jobs).map(|job| self.out.join(job.to_string())).collect();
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
        Ok(Some(outs.iter().map(|out| self.load_attempt_result(out, plan)).collect()))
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
        let ended: Vec<SimulatedRunResult> = thread::scope(|scope| {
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
        let attempts = ended.into_iter().map(|(left, dir, last_error)| {
            let outcome = self.target.classify_run(left.as_ref(), plan.system.name());
            FinishedAttempt { outcome, dir, last_error }
        });
        Ok(Some(attempts.collect()))
    }

    fn load_attempt_result(&mut self, out_dir: &Path, plan: &RunPlan) -> FinishedAttempt {
        let run = results::open(Path::new(LATEST), out_dir).ok();
        let dir = run.and_then(|run| run.run_dir().cloned());
        let stored = dir.as_ref().and_then(SavedVerdict::from_run_dir);
        let outcome = self.target.classify_run(stored.as_ref(), plan.system.name());
        let outcome = match (outcome, self.symptom.mismatch(dir.as_ref())) {
            (AttemptOutcome::Hit, Some(other)) => {
                AttemptOutcome::Other(other.append_to(&self.target.name))
            }
            (outcome, _) => outcome,
        };
        FinishedAttempt { outcome, dir, last_error: read_last_error_line(out_dir) }
    }

    /// Deletes the directories of the previous attempts.
    pub(crate) fn remove_run_dirs(&self) {
        RunDirectory::remove_all_unless_needed(&self.out);
    }
}

/// The verdict, run directory and error message of a simulated run.
type SimulatedRunResult = (Option<SavedVerdict>, Option<RunDirectory>, String);

/// Simulates a run and, if it has a violation, writes a run directory as a real run would.
fn simulate_run(out_dir: &Path, plan: &RunPlan) -> Result<SimulatedRunResult> {
    let (stored, last_error) = match explore::simulate_to_saved_verdict(plan) {
        Ok(stored) => (Some(stored), String::new()),
        Err(why) => (None, why),
    };
    let has_failed = stored.as_ref().is_some_and(|stored| stored.root_cause().is_some());
    let dir = has_failed.then(|| checking::simulate_and_check(out_dir, plan)).transpose()?;
    Ok((stored, dir, last_error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::saved_verdict::SavedFinding;

    fn stored_verdict(verdict: Verdict, rule: &str, message: &str) -> SavedVerdict {
        let finding = SavedFinding {
            rule: rule.into(),
            verdict,
            class: None,
            message: message.into(),
            evidence: Vec::new(),
            neighbourhood: None,
        };
        SavedVerdict { verdict, findings: vec![finding], broke_ns: None }
    }

    #[test]
    fn a_hit_has_the_same_rule_and_message_shape() {
        let name = group::group_name("raft", "trace T8", "n1 committed entry 31 of term 7");
        let mut target = TargetFailure { name, is_name_confirmed: false };
        let mut seen = |left: &SavedVerdict| target.classify_run(Some(left), "raft");
        let again = stored_verdict(Verdict::Invalid, "trace T8", "n2 committed entry 4 of term 12");
        assert_eq!(seen(&again), AttemptOutcome::Hit);
        let other = stored_verdict(Verdict::Invalid, "trace T8", "n2 lost entry 4");
        assert_eq!(seen(&other), AttemptOutcome::Other("raft: trace T8: n# lost entry #".into()));
        assert_eq!(
            seen(&stored_verdict(Verdict::Valid, "linearizability", "all hold")),
            AttemptOutcome::Clean
        );
        assert_eq!(
            seen(&stored_verdict(Verdict::Vacuous, "vacuity", "nothing")),
            AttemptOutcome::Inconclusive
        );
        assert_eq!(target.classify_run(None, "raft"), AttemptOutcome::Inconclusive);
    }

    #[test]
    fn a_violation_stored_in_an_earlier_wording_is_reproduced_in_the_current_one() {
        let stored = r#"{"verdict":"invalid","findings":[{"rule":"crash","verdict":"invalid",
            "message":"node n2 ended by itself at 1.500 s: signal 6 (SIGABRT)"}]}"#;
        let stored: SavedVerdict = crate::codec::from_json(stored).unwrap();
        let (name, _) = group::classify_failure("raft", &stored).unwrap();
        let mut target = TargetFailure { name, is_name_confirmed: false };
        let mut is_hit = |rule, message| {
            target.classify_run(Some(&stored_verdict(Verdict::Invalid, rule, message)), "raft")
                == AttemptOutcome::Hit
        };
        for _ in 0..2 {
            assert!(is_hit("crash", "node n1 exited unexpectedly at 0.2 s: signal 6 (SIGABRT)"));
            assert!(!is_hit("crash", "node n1 exited unexpectedly at 0.2 s: signal 11 (SIGSEGV)"));
            assert!(!is_hit("linearizability", "key `k0` is not linearizable"));
        }
    }
}
