//! Runs the checks of a release gate one after another and collects their results.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;

use super::file::{Arm, Check, Expected, Gate};
use super::judge::{Answer, Outcome, Runs, judge};
use crate::campaign::compare::{Measured, measure};
use crate::campaign::{Order, Pool};
use crate::report::{Card, stdout};
use crate::results::{self, LATEST, RunFolder};
use crate::seed::derived_seed;
use crate::systems::program::Program;

/// The result of one gate check, with the measurements of its runs.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Checked {
    pub(crate) name: String,
    pub(crate) run: String,
    /// The program under test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) program: Option<Program>,
    pub(crate) outcome: Outcome,
    /// Explanation of the outcome, one sentence per requirement.
    pub(crate) reasons: Vec<String>,
    /// The structured form of `reasons`.
    pub(crate) answers: Vec<Answer>,
    /// Example runs that had a violation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) examples: Vec<Example>,
    pub(crate) runs: Vec<Measured>,
    /// The corresponding runs of the old version, if the check uses one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) old: Vec<Measured>,
}

/// An example run that had a violation.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Example {
    /// Path of the run directory.
    pub(crate) run: PathBuf,
    /// One-sentence description of the violation.
    pub(crate) sentence: String,
}

impl Example {
    fn of(run: &Path) -> Example {
        let folder = RunFolder::at(run);
        // Use the real path, since `latest` changes when the run is repeated.
        let run = folder.typed();
        let sentence = Card::in_folder(&folder).map(|card| card.sentence).unwrap_or_default();
        Example { run, sentence }
    }
}

impl Checked {
    /// Creates the result of a check that the user interrupted before it finished.
    fn not_made(check: &Check) -> Checked {
        Checked {
            name: check.name.clone(),
            run: match &check.plan {
                Some(plan) => format!("--plan {}", plan.display()),
                None => check.run.clone(),
            },
            program: None,
            outcome: Outcome::Unknown,
            reasons: vec!["the release gate was interrupted before this check finished".into()],
            answers: Vec::new(),
            examples: Vec::new(),
            runs: Vec::new(),
            old: Vec::new(),
        }
    }
}

/// Runs all checks. Returns their results and whether the user interrupted the gate.
///
/// # Errors
/// Fails if runs cannot be started.
pub(crate) fn play(gate: &Gate, seed: u64, out: &Path) -> Result<(Vec<Checked>, bool)> {
    let mut pool = Pool::new()?;
    let began = Instant::now();
    // A budget too long for a `Duration` counts as unlimited.
    let budget = gate
        .budget_minutes
        .and_then(|minutes| Duration::try_from_secs_f64(minutes.max(0.0) * 60.0).ok());
    let is_over = || budget.is_some_and(|budget| began.elapsed() >= budget);
    let mut all = Vec::new();
    for (place, check) in gate.checks.iter().enumerate() {
        let folder = out.join((place + 1).to_string());
        let Some(runs) = all_runs(check, seed, &folder, &mut pool, &is_over)? else {
            all.extend(gate.checks[place..].iter().map(Checked::not_made));
            return Ok((all, true));
        };
        let (outcome, answers) = judge(check, &runs);
        let reasons = answers.iter().map(Answer::reason).collect();
        stdout::note(&format!("{outcome:?}: {}", check.name).to_lowercase());
        let Runs { new, old, programs, examples, .. } = runs;
        let examples = examples.iter().map(|run| Example::of(run)).collect();
        let program = programs.into_iter().next();
        let made = Checked::not_made(check);
        let (runs, made) = (new, Checked { program, outcome, reasons, answers, ..made });
        all.push(Checked { examples, runs, old, ..made });
    }
    Ok((all, false))
}

/// Executes the runs of one check. Returns `None` if the user interrupted them.
fn all_runs(
    check: &Check,
    seed: u64,
    out: &Path,
    pool: &mut Pool<()>,
    is_over: &impl Fn() -> bool,
) -> Result<Option<Runs>> {
    let mut runs = Runs::default();
    // A version that fails to start gets a second attempt.
    for number in 0..check.runs().max(2) {
        if number == check.runs() && runs.new.iter().any(|run| run.unstarted.is_none()) {
            break;
        }
        if is_over() {
            runs.cut = Some(number);
            break;
        }
        // Interleave the versions and alternate their order, to cancel drift in machine speed.
        let mut arms = vec![Arm::New];
        arms.extend(check.old().map(|_| Arm::Old));
        if number % 2 == 1 {
            arms.reverse();
        }
        for arm in arms {
            let folder = out.join(format!("{}-{arm:?}", number + 1).to_lowercase());
            let Some(measured) = one_run(check, (seed, number), arm, &folder, pool)? else {
                return Ok(None);
            };
            runs.programs.extend(program_of(&folder).filter(|_| arm == Arm::New));
            runs.take(arm, measured, &folder.join(LATEST));
            if !runs.examples.iter().any(|example| example.starts_with(&folder)) {
                let _ = fs::remove_dir_all(&folder);
            }
        }
        // One detection of an expected bug is enough.
        let is_found = check.expect == Expected::Invalid && runs.is_found();
        if is_found || runs.starts_are_alike() {
            break;
        }
    }
    // This only succeeds if no example run was kept in the directory.
    let _ = fs::remove_dir(out);
    Ok(Some(runs))
}

/// Returns the program that the nodes of the latest run in `out` were started from.
fn program_of(out: &Path) -> Option<Program> {
    Program::in_folder(results::open(Path::new(LATEST), out).ok()?.folder()?)
}

/// Executes and measures one run. Returns `None` if the user interrupted it.
fn one_run(
    check: &Check,
    (seed, number): (u64, u32),
    arm: Arm,
    folder: &Path,
    pool: &mut Pool<()>,
) -> Result<Option<Measured>> {
    let mut words = check.words(derived_seed(seed, number.into()), arm);
    // Continuing after the violation wastes time, unless the check has limits to measure.
    if check.expect == Expected::Invalid && !check.has_limits() {
        words.push("--stop-on-violation".into());
    }
    let order = Order {
        words: words.into_iter().map(Into::into).collect(),
        programs: check.programs.clone().filter(|_| arm == Arm::New),
        squall: check.squall.clone(),
        ..Order::default()
    };
    pool.start((), folder.to_owned(), order)?;
    let is_whole = pool.next()?.is_some_and(|done| !done.interrupted);
    Ok(is_whole.then(|| measure(folder)))
}
