//! One plan, run to see whether a certain violation comes again.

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

/// Runs of plans, and the violation that is looked for.
pub(crate) struct Trials {
    pool: Pool<()>,
    /// Where runs put their folders.
    out: PathBuf,
    /// Further words of every run.
    words: Vec<OsString>,
    /// Whether no process is started: all runs are simulated.
    simulated: bool,
    wanted: Wanted,
    /// Runs so far.
    pub(crate) runs: u32,
}

/// The group of failures ([`group`]) that counts as a hit.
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

    /// Classifies a run by the verdict that it left.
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

/// What a run showed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Seen {
    /// The violation that is looked for.
    Hit,
    /// Another one, by the name of its group.
    Other(String),
    /// None, in a run that proves something.
    Clean,
    /// Nothing either way.
    Nothing,
}

/// A run that has ended. Its folder goes when the next one begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Trial {
    pub(crate) seen: Seen,
    pub(crate) folder: Option<RunFolder>,
    /// The error that it ended with, if it said one.
    pub(crate) last_words: String,
}

impl Trials {
    /// Prepares runs below `out` that look for this group of failures.
    ///
    /// # Errors
    /// If signals cannot be read.
    pub(crate) fn new(out: &Path, words: Vec<OsString>, wanted: String) -> Result<Trials> {
        let out = out.join("running");
        let wanted = Wanted { name: wanted, is_current: false };
        Ok(Trials { pool: Pool::new()?, out, words, simulated: false, wanted, runs: 0 })
    }

    /// The same in the simulator, where each run has a seed of its own.
    pub(crate) fn simulated(self) -> Trials {
        Trials { simulated: true, ..self }
    }

    /// What heeds ctrl-C, for what is done between two runs.
    pub(crate) fn signals(&self) -> &Signals {
        self.pool.signals()
    }

    /// The same, for runs of another kind.
    pub(crate) fn into_signals(self) -> Signals {
        self.pool.into_signals()
    }

    /// Runs another program from now on.
    pub(crate) fn set_words(&mut self, words: Vec<OsString>) {
        self.words = words;
    }

    /// Runs a plan once; `None` if a person ended it.
    ///
    /// # Errors
    /// If the run cannot be started.
    pub(crate) fn run(&mut self, plan: &Plan) -> Result<Option<Trial>> {
        Ok(self.run_at_once(plan, 1)?.and_then(|mut trials| trials.pop()))
    }

    /// Runs a plan several times at once, and awaits all ends: who stopped at the first violation
    /// would see it too often. `None` if a person ended them.
    ///
    /// # Errors
    /// If a run cannot be started.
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

    /// Removes what the last runs left.
    pub(crate) fn clean(&self) {
        let _ = fs::remove_dir_all(&self.out);
    }
}

/// The verdict of a simulated run, its folder, and the error that it ended with.
type Simulated = (Option<Left>, Option<RunFolder>, String);

/// Simulates a run; one with a violation gets a folder, like a real one.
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
