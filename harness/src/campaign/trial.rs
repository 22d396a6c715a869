//! Runs a plan, for real or in the simulator, to test whether a given violation reproduces.

use std::ffi::OsString;
use std::fs;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread;

use anyhow::Result;
use squall_checker::verdict::Verdict;

use super::{Order, Pool};
use crate::judging;
use crate::plan::Plan;
use crate::results::group;
use crate::results::left::Left;
use crate::results::left::last_words;
use crate::results::{self, LATEST, RunFolder};
use crate::seed::derived_seed;
use crate::sim::explore;
use crate::supervise::Signals;

/// Runs reproduction attempts for one target violation.
pub(crate) struct Trials {
    pool: Pool<()>,
    /// Parent of the attempts' run directories.
    out: PathBuf,
    /// Extra arguments passed to every run.
    words: Vec<OsString>,
    /// Whether runs are simulated instead of spawned as processes.
    simulated: bool,
    wanted: Wanted,
    /// Number of attempts completed so far.
    pub(crate) runs: u32,
}

/// The failure group (see [`group`]) that counts as a reproduction.
struct Wanted {
    name: String,
    /// Whether a run has reported exactly this name. Until then the name may be in the wording of an
    /// earlier release, and only its [`group::identity`] can be compared.
    is_current: bool,
}

impl Wanted {
    fn matches(&self, name: &str) -> bool {
        name == self.name
            || (!self.is_current && group::identity(name) == group::identity(&self.name))
    }

    /// Classifies a run by its stored verdict.
    fn classify(&mut self, left: Option<&Left>, system: &str) -> Seen {
        let Some(left) = left else { return Seen::Nothing };
        let groups = left.violations().map(|it| group::name(system, &it.rule, &it.message));
        let groups: Vec<String> = groups.collect();
        self.is_current |= groups.contains(&self.name);
        if groups.iter().any(|group| self.matches(group)) {
            return Seen::Hit;
        }
        let root = group::of(system, left).map(|(group, _)| group);
        match (root, left.verdict) {
            (Some(other), _) => Seen::Other(other),
            (None, Verdict::Valid) => Seen::Clean,
            (None, _) => Seen::Nothing,
        }
    }
}

/// The outcome of one reproduction attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Seen {
    /// The target violation reproduced.
    Hit,
    /// A different violation occurred, in the named failure group.
    Other(String),
    /// The run was valid.
    Clean,
    /// The run was inconclusive or left no verdict.
    Nothing,
}

/// A finished reproduction attempt. Its directory is deleted when the next attempt starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Trial {
    pub(crate) seen: Seen,
    pub(crate) folder: Option<RunFolder>,
    /// The run's final error message, or an empty string.
    pub(crate) last_words: String,
}

impl Trials {
    /// Prepares attempts under `out` to reproduce the failure group `target`.
    ///
    /// # Errors
    /// Fails if signal handling cannot be set up.
    pub(crate) fn new(out: &Path, words: Vec<OsString>, wanted: String) -> Result<Trials> {
        let out = out.join("running");
        let wanted = Wanted { name: wanted, is_current: false };
        Ok(Trials { pool: Pool::new()?, out, words, simulated: false, wanted, runs: 0 })
    }

    /// Switches to the simulator, where each attempt gets its own seed.
    pub(crate) fn simulated(self) -> Trials {
        Trials { simulated: true, ..self }
    }

    /// Returns the signal listener, so that work between runs can react to Ctrl-C.
    pub(crate) fn signals(&self) -> &Signals {
        self.pool.signals()
    }

    /// Hands over the signal listener, for runs that are not reproduction attempts.
    pub(crate) fn into_signals(self) -> Signals {
        self.pool.into_signals()
    }

    /// Replaces the extra arguments of later runs, to test a different program.
    pub(crate) fn set_words(&mut self, words: Vec<OsString>) {
        self.words = words;
    }

    /// Runs `plan` once. Returns `None` if the user interrupted it.
    ///
    /// # Errors
    /// Fails if the run cannot be started.
    pub(crate) fn run(&mut self, plan: &Plan) -> Result<Option<Trial>> {
        Ok(self.run_at_once(plan, 1)?.and_then(|mut trials| trials.pop()))
    }

    /// Runs `plan` `jobs` times concurrently and waits for all runs, since stopping at the first
    /// violation would overestimate its rate. Returns `None` if the user interrupted them.
    ///
    /// # Errors
    /// Fails if a run cannot be started.
    pub(crate) fn run_at_once(&mut self, plan: &Plan, jobs: u32) -> Result<Option<Vec<Trial>>> {
        self.clean();
        let outs: Vec<PathBuf> = (0..jobs).map(|job| self.out.join(job.to_string())).collect();
        if self.simulated {
            return self.simulate_at_once(plan, &outs);
        }
        for out in &outs {
            let order =
                Order { words: self.words.clone(), plan: Some(plan.to_json()), ..Order::default() };
            self.pool.start((), out.clone(), order)?;
        }
        let mut interrupted = false;
        while let Some(done) = self.pool.next()? {
            interrupted |= done.interrupted;
        }
        if interrupted {
            return Ok(None);
        }
        self.runs += jobs;
        Ok(Some(outs.iter().map(|out| self.read(out, plan)).collect()))
    }

    fn simulate_at_once(&mut self, plan: &Plan, outs: &[PathBuf]) -> Result<Option<Vec<Trial>>> {
        if self.pool.signals().came()? > 0 {
            return Ok(None);
        }
        let seeds = (0..).map(|place| derived_seed(plan.seed, u64::from(self.runs) + place));
        let ended: Vec<Simulated> = thread::scope(|scope| {
            let start = |(out, seed): (&PathBuf, u64)| {
                let (out, plan) = (out.clone(), plan.with_seed(seed));
                scope.spawn(move || simulate(&out, &plan))
            };
            let runs: Vec<_> = outs.iter().zip(seeds).map(start).collect();
            let ended =
                runs.into_iter().map(|run| run.join().unwrap_or_else(|it| resume_unwind(it)));
            ended.collect::<Result<_>>()
        })?;
        self.runs += u32::try_from(outs.len()).unwrap_or(u32::MAX);
        let trials = ended.into_iter().map(|(left, folder, last_words)| {
            let seen = self.wanted.classify(left.as_ref(), plan.system.name());
            Trial { seen, folder, last_words }
        });
        Ok(Some(trials.collect()))
    }

    fn read(&mut self, out: &Path, plan: &Plan) -> Trial {
        let run = results::open(Path::new(LATEST), out).ok();
        let folder = run.and_then(|run| run.folder().cloned());
        let left = folder.as_ref().and_then(Left::in_folder);
        let seen = self.wanted.classify(left.as_ref(), plan.system.name());
        Trial { seen, folder, last_words: last_words(out) }
    }

    /// Deletes the directories of the previous attempts.
    pub(crate) fn clean(&self) {
        let _ = fs::remove_dir_all(&self.out);
    }
}

/// The verdict, run directory and error message of a simulated run.
type Simulated = (Option<Left>, Option<RunFolder>, String);

/// Simulates a run and, if it has a violation, writes a run directory as a real run would.
fn simulate(out: &Path, plan: &Plan) -> Result<Simulated> {
    let (left, last_words) = match explore::leaves(plan) {
        Ok(left) => (Some(left), String::new()),
        Err(why) => (None, why),
    };
    let has_failed = left.as_ref().is_some_and(|left| left.root().is_some());
    let folder = has_failed.then(|| judging::of_simulated(out, plan)).transpose()?;
    Ok((left, folder, last_words))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::left::Finding;

    fn left(verdict: Verdict, rule: &str, message: &str) -> Left {
        let finding = Finding {
            rule: rule.into(),
            verdict,
            class: None,
            message: message.into(),
            evidence: Vec::new(),
            neighbourhood: None,
        };
        Left { verdict, findings: vec![finding], broke_ns: None }
    }

    #[test]
    fn a_hit_breaks_the_same_rule_in_the_same_words() {
        let name = group::name("raft", "trace T8", "n1 committed entry 31 of term 7");
        let mut wanted = Wanted { name, is_current: false };
        let mut seen = |left: &Left| wanted.classify(Some(left), "raft");
        let again = left(Verdict::Invalid, "trace T8", "n2 committed entry 4 of term 12");
        assert_eq!(seen(&again), Seen::Hit);
        let other = left(Verdict::Invalid, "trace T8", "n2 lost entry 4");
        assert_eq!(seen(&other), Seen::Other("raft: trace T8: n# lost entry #".into()));
        assert_eq!(seen(&left(Verdict::Valid, "linearizability", "all hold")), Seen::Clean);
        assert_eq!(seen(&left(Verdict::Vacuous, "vacuity", "nothing")), Seen::Nothing);
        assert_eq!(wanted.classify(None, "raft"), Seen::Nothing);
    }

    #[test]
    fn a_violation_stored_in_an_earlier_wording_is_reproduced_in_the_current_one() {
        let stored = r#"{"verdict":"invalid","findings":[{"rule":"crash","verdict":"invalid",
            "message":"node n2 ended by itself at 1.500 s: signal 6 (SIGABRT)"}]}"#;
        let stored: Left = crate::codec::from_json(stored).unwrap();
        let (name, _) = group::of("raft", &stored).unwrap();
        let mut wanted = Wanted { name, is_current: false };
        let mut is_hit = |rule, message| {
            wanted.classify(Some(&left(Verdict::Invalid, rule, message)), "raft") == Seen::Hit
        };
        for _ in 0..2 {
            assert!(is_hit("crash", "node n1 exited unexpectedly at 0.2 s: signal 6 (SIGABRT)"));
            assert!(!is_hit("crash", "node n1 exited unexpectedly at 0.2 s: signal 11 (SIGSEGV)"));
            assert!(!is_hit("linearizability", "key `k0` is not linearizable"));
        }
    }
}
