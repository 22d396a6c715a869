//! Drives a bisection: builds the revisions that the search picks and runs the plan on them.

use std::path::PathBuf;

use anyhow::Result;

use super::tree::revisions;
use super::{Built, Next, Revision, Search, Tree};
use crate::campaign::{Seen, Trials};
use crate::options::program;
use crate::plan::Plan;
use crate::report::stdout;

/// Reproductions required on the bad revision before the search starts, to estimate the failure
/// rate.
const HITS_FIRST: u32 = 2;

/// Maximum number of runs for the initial reproductions. Bisecting a rate below 5 % would take
/// days.
const RUNS_FIRST: u32 = 40;

/// Number of consecutive inconclusive runs after which a revision is skipped.
const NOTHING_MAX: u32 = 3;

/// The violation, revision range and build command of a bisection.
pub(crate) struct Options {
    pub(crate) plan: Plan,
    /// Name of the failure group that counts as a reproduction.
    pub(crate) wanted: String,
    pub(crate) repository: PathBuf,
    pub(crate) good: String,
    pub(crate) bad: String,
    /// The shell command that builds a revision.
    pub(crate) build: String,
    /// Path of the built binary, relative to the worktree.
    pub(crate) program: Option<PathBuf>,
    /// Directory for the worktree and the runs.
    pub(crate) to: PathBuf,
}

/// The result of a bisection.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Bisected {
    /// One of the revisions in `first` introduced the violation, with probability `certainty`.
    Found { first: Vec<Revision>, certainty: f64, runs: u32, skipped: Vec<(Revision, String)> },
    /// The bad revision could not be tested or reproduced too rarely, for the given reason.
    NotBad(String),
    /// The user interrupted the bisection.
    Interrupted,
}

/// Searches for the revision that introduced a violation.
///
/// # Errors
/// If a revision is unknown, git fails, or runs cannot be started.
pub(crate) fn play(options: &Options) -> Result<Bisected> {
    let revisions = revisions(&options.repository, &options.good, &options.bad)?;
    stdout::note(&format!("bisecting {} revisions", revisions.len()));
    let trials = Trials::new(&options.to, Vec::new(), options.wanted.clone())?;
    let tree =
        Tree::create(&options.repository, &options.to, &options.build, options.program.as_deref())?;
    let search = Search::new(revisions.len());
    let mut player = Player {
        plan: &options.plan,
        revisions,
        trials,
        tree,
        search,
        at_hand: None,
        skipped: Vec::new(),
    };
    let bisected = player.play();
    player.trials.clean();
    bisected
}

struct Player<'a> {
    plan: &'a Plan,
    revisions: Vec<Revision>,
    trials: Trials,
    tree: Tree,
    search: Search,
    /// Index of the revision that is currently built.
    at_hand: Option<usize>,
    skipped: Vec<(Revision, String)>,
}

/// The result of testing one revision once.
enum Step {
    Ran(Seen),
    Skipped,
    Interrupted,
}

impl Player<'_> {
    fn play(&mut self) -> Result<Bisected> {
        let bad = self.revisions.len() - 1;
        let mut hits = 0;
        while hits < HITS_FIRST {
            match self.step(bad)? {
                Step::Interrupted => return Ok(Bisected::Interrupted),
                Step::Skipped => {
                    let why = self.skipped.pop().map(|(_, why)| why).unwrap_or_default();
                    return Ok(Bisected::NotBad(format!(
                        "the bad revision cannot be tested: {why}"
                    )));
                }
                Step::Ran(seen) => hits += u32::from(seen == Seen::Hit),
            }
            if self.trials.runs >= RUNS_FIRST && hits < HITS_FIRST {
                let runs = self.trials.runs;
                let what = format!(
                    "the violation reproduced in only {hits} of {runs} runs of the bad revision, \
                     so it is too rare to bisect"
                );
                return Ok(Bisected::NotBad(what));
            }
        }
        loop {
            let place = match self.search.next(self.at_hand) {
                Next::Run(place) => place,
                Next::Found(first, certainty) => {
                    return Ok(Bisected::Found {
                        first: self.revisions[first].to_vec(),
                        certainty,
                        runs: self.trials.runs,
                        skipped: std::mem::take(&mut self.skipped),
                    });
                }
            };
            if matches!(self.step(place)?, Step::Interrupted) {
                return Ok(Bisected::Interrupted);
            }
        }
    }

    /// Builds a revision if necessary, and runs it until a run is conclusive.
    fn step(&mut self, place: usize) -> Result<Step> {
        let revision = self.revisions[place].clone();
        let name = revision.name();
        if self.at_hand != Some(place) {
            self.at_hand = None;
            stdout::note(&format!("building {name}"));
            match self.tree.build(&revision, &self.plan.system, self.trials.signals())? {
                Built::Interrupted => return Ok(Step::Interrupted),
                Built::Not(why) => return Ok(self.skip(place, why)),
                Built::Program(built) => {
                    self.trials.set_words(vec![program::word(&built.path).into()]);
                    self.at_hand = Some(place);
                }
            }
        }
        let mut last_words = String::new();
        for _ in 0..NOTHING_MAX {
            let Some(trial) = self.trials.run(self.plan)? else { return Ok(Step::Interrupted) };
            if trial.seen == Seen::Nothing {
                last_words = trial.last_words;
                continue;
            }
            self.search.take(place, trial.seen == Seen::Hit);
            let what = match &trial.seen {
                Seen::Hit => "the violation reproduced".to_owned(),
                Seen::Other(group) => format!("a different violation ({group})"),
                Seen::Clean | Seen::Nothing => "no violation".to_owned(),
            };
            stdout::note(&format!("run {}: {name}: {what}", self.trials.runs));
            return Ok(Step::Ran(trial.seen));
        }
        let why = format!("{NOTHING_MAX} runs were inconclusive: {last_words}");
        Ok(self.skip(place, why))
    }

    fn skip(&mut self, place: usize, why: String) -> Step {
        let revision = self.revisions[place].clone();
        stdout::note(&format!("skipped {}: {why}", revision.name()));
        self.search.skip(place);
        self.skipped.push((revision, why));
        Step::Skipped
    }
}

impl Revision {
    /// Returns the short hash and the subject, as in `1a2b3c4d5e (fix the parser)`.
    pub(crate) fn name(&self) -> String {
        let short = self.hash.get(..10).unwrap_or(&self.hash);
        format!("{short} ({})", self.subject)
    }
}
