//! Drives a bisection: builds the revisions that the search picks and runs the plan on them.

use std::path::PathBuf;

use anyhow::Result;

use super::worktree::TREE;
use super::{
    BayesianBisection, BisectAction, BuildOutcome, BuildWorktree, GitRevision, list_revisions,
};
use crate::jobs::drive::{JobDriver, JobKind, JobTerms, RunTime};
use crate::jobs::{AttemptOutcome, Reproducer, TargetFailure};
use crate::plan::RunPlan;
use crate::plan::options::program;
use crate::results::OutputFolder;
use crate::results::ownership::RUNNING;
use crate::results::run_outcome::RunEnding;
use crate::stores::SystemPlan;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;

/// Number of times that the violation must reproduce on the bad revision before bisecting starts.
/// These runs give a first estimate of how often it reproduces.
const INITIAL_REPRODUCTIONS: u32 = 2;

/// Maximum number of runs to confirm that the bad revision shows the violation. If it reproduces in
/// fewer than 5 % of runs, bisecting would take days.
const INITIAL_RUNS_MAX: u32 = 40;

/// Number of consecutive inconclusive runs after which a revision is skipped.
const INCONCLUSIVE_MAX: u32 = 3;

/// The violation, revision range and build command of a bisection.
pub(crate) struct BisectOptions {
    pub(crate) plan: RunPlan,
    pub(crate) target: TargetFailure,
    pub(crate) repository: PathBuf,
    pub(crate) good: String,
    pub(crate) bad: String,
    /// The shell command that builds a revision.
    pub(crate) build: String,
    /// Path of the built binary, relative to the worktree.
    pub(crate) program: Option<PathBuf>,
    /// Directory for the worktree and the runs.
    pub(crate) out_dir: PathBuf,
}

/// The result of a bisection.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum BisectOutcome {
    /// The violation was introduced by one of the `candidates`, with probability `certainty`.
    Found {
        candidates: Vec<GitRevision>,
        certainty: f64,
        runs: u32,
        skipped: Vec<(GitRevision, String)>,
    },
    /// The revision given as bad could not be tested or showed the violation too rarely, or the
    /// good one may have it too. The string explains which.
    NotReproduced(String),
    /// The user interrupted the bisection after `runs` runs.
    Interrupted {
        runs: u32,
        /// The oldest revision on which the violation has reproduced.
        oldest_bad: Option<GitRevision>,
    },
}

/// Searches for the revision that introduced a violation.
///
/// # Errors
/// If a revision is unknown, git fails, or runs cannot be started.
pub(crate) fn run_bisection(options: &BisectOptions) -> Result<BisectOutcome> {
    let revisions = list_revisions(&options.repository, &options.good, &options.bad)?;
    stdout::print_note(&format!("bisecting {}", plural(revisions.len() as u64 - 1, "revision")));
    let folder = OutputFolder::for_job(&options.out_dir, "--to", &[RUNNING, TREE])?;
    let terms = JobTerms::new(JobKind::Comparison, RunTime::from_plan(&options.plan));
    let mut driver = JobDriver::new(terms)?;
    let scratch = folder.create_dir(RUNNING)?;
    let trials = Reproducer::new(&mut driver, scratch, Vec::new(), options.target.clone());
    let tree = BuildWorktree::create(
        &options.repository,
        &folder,
        &options.build,
        options.program.as_deref(),
    )?;
    let search = BayesianBisection::new(revisions.len());
    let mut bisection = Bisection {
        system: &options.plan.system,
        plan: options.plan.clone(),
        revisions,
        trials,
        tree,
        search,
        built_index: None,
        skipped: Vec::new(),
    };
    let bisected = bisection.run();
    folder.remove(RUNNING);
    bisected
}

struct Bisection<'a> {
    system: &'a SystemPlan,
    /// The plan that tests the revision that is currently built.
    plan: RunPlan,
    revisions: Vec<GitRevision>,
    trials: Reproducer<'a>,
    tree: BuildWorktree<'a>,
    search: BayesianBisection,
    /// Index of the revision that is currently built.
    built_index: Option<usize>,
    skipped: Vec<(GitRevision, String)>,
}

/// The result of testing one revision once.
enum RevisionTestResult {
    Ran(AttemptOutcome),
    Skipped,
    Interrupted,
}

impl Bisection<'_> {
    fn run(&mut self) -> Result<BisectOutcome> {
        let bad = self.revisions.len() - 1;
        let mut hits = 0;
        while hits < INITIAL_REPRODUCTIONS {
            match self.test_revision(bad)? {
                RevisionTestResult::Interrupted => return Ok(self.interrupted()),
                RevisionTestResult::Skipped => {
                    let reason = self.skipped.pop().map(|(_, reason)| reason).unwrap_or_default();
                    return Ok(BisectOutcome::NotReproduced(format!(
                        "the bad revision cannot be tested: {reason}"
                    )));
                }
                RevisionTestResult::Ran(seen) => hits += u32::from(seen == AttemptOutcome::Hit),
            }
            if self.trials.runs >= INITIAL_RUNS_MAX && hits < INITIAL_REPRODUCTIONS {
                let runs = self.trials.runs;
                let message = format!(
                    "the violation reproduced in only {hits} of {runs} runs of the bad revision, \
                     so it is too rare to bisect"
                );
                return Ok(BisectOutcome::NotReproduced(message));
            }
        }
        loop {
            let index = match self.search.next_action(self.built_index) {
                BisectAction::Run(index) => index,
                BisectAction::Found(first, _) if first.contains(&0) => {
                    let (good, oldest) = (&self.revisions[0], self.revisions[*first.end()].label());
                    let why = match self.skipped.iter().find(|(it, _)| it == good) {
                        Some((_, why)) => format!("cannot be tested ({why}), and {oldest} has"),
                        None => "has".to_owned(),
                    };
                    return Ok(BisectOutcome::NotReproduced(format!(
                        "the good revision {} {why} the violation too; choose an older `--good`",
                        good.label()
                    )));
                }
                BisectAction::Found(first, certainty) => {
                    return Ok(BisectOutcome::Found {
                        candidates: self.revisions[first].to_vec(),
                        certainty,
                        runs: self.trials.runs,
                        skipped: std::mem::take(&mut self.skipped),
                    });
                }
            };
            if matches!(self.test_revision(index)?, RevisionTestResult::Interrupted) {
                return Ok(self.interrupted());
            }
        }
    }

    fn interrupted(&self) -> BisectOutcome {
        let oldest_bad = self.search.oldest_bad().map(|index| self.revisions[index].clone());
        BisectOutcome::Interrupted { runs: self.trials.runs, oldest_bad }
    }

    /// Tests the revision at `index`, building it first if necessary. A run that gives no verdict
    /// is repeated, up to [`INCONCLUSIVE_MAX`] runs in all.
    fn test_revision(&mut self, index: usize) -> Result<RevisionTestResult> {
        let revision = self.revisions[index].clone();
        let name = revision.label();
        if self.built_index != Some(index) {
            self.built_index = None;
            stdout::print_note(&format!("building {name}"));
            self.trials.driver.progress().set_status(format!("building {name}"));
            let (system, args) =
                match self.tree.build(&revision, self.system, self.trials.driver.signals())? {
                    BuildOutcome::Interrupted => return Ok(RevisionTestResult::Interrupted),
                    BuildOutcome::Failed(reason) => return Ok(self.skip_revision(index, reason)),
                    BuildOutcome::Program(built) => {
                        (self.system.clone(), vec![program::program_arg(&built.path).into()])
                    }
                    BuildOutcome::Files(system) => (*system, Vec::new()),
                };
            self.trials.set_run_args(args);
            (self.plan.system, self.built_index) = (system, Some(index));
        }
        let mut last_output = String::new();
        for _ in 0..INCONCLUSIVE_MAX {
            let Some(trial) = self.trials.run(&self.plan)? else {
                return Ok(RevisionTestResult::Interrupted);
            };
            if trial.run.outcome.ending == RunEnding::RestsOnGuess {
                return Ok(self.skip_revision(index, trial.run.outcome.message));
            }
            if trial.outcome == AttemptOutcome::Inconclusive {
                last_output = trial.run.outcome.message;
                continue;
            }
            self.search.record_run(index, trial.outcome == AttemptOutcome::Hit);
            let message = match &trial.outcome {
                AttemptOutcome::Hit => "the violation reproduced".to_owned(),
                AttemptOutcome::Other(group) => format!("a different violation ({group})"),
                AttemptOutcome::Clean | AttemptOutcome::Inconclusive => "no violation".to_owned(),
            };
            stdout::print_note(&format!("run {}: {name}: {message}", self.trials.runs));
            return Ok(RevisionTestResult::Ran(trial.outcome));
        }
        let reason = format!("{INCONCLUSIVE_MAX} runs were inconclusive: {last_output}");
        Ok(self.skip_revision(index, reason))
    }

    fn skip_revision(&mut self, index: usize, reason: String) -> RevisionTestResult {
        let revision = self.revisions[index].clone();
        stdout::print_note(&format!("skipped {}: {reason}", revision.label()));
        self.search.skip(index);
        self.skipped.push((revision, reason));
        RevisionTestResult::Skipped
    }
}

impl GitRevision {
    /// Returns the short hash and the subject, as in `1a2b3c4d5e (fix the parser)`.
    pub(crate) fn label(&self) -> String {
        let short = self.hash.get(..10).unwrap_or(&self.hash);
        format!("{short} ({})", self.subject)
    }
}
