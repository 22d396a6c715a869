//! Plays the checks one after another.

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

/// A check with its outcome.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Checked {
    pub(crate) name: String,
    pub(crate) run: String,
    /// What was tested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) program: Option<Program>,
    pub(crate) outcome: Outcome,
    /// Why, one sentence for each thing that was asked.
    pub(crate) reasons: Vec<String>,
    /// The same in parts.
    pub(crate) answers: Vec<Answer>,
    /// Runs that broke a promise, each with what happened.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) examples: Vec<Example>,
    pub(crate) runs: Vec<Measured>,
    /// The same runs of the old version, if it was asked to stand beside the new one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) old: Vec<Measured>,
}

/// A run to look at.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Example {
    /// Its folder.
    pub(crate) run: PathBuf,
    /// What happened, as a person would say it.
    pub(crate) sentence: String,
}

impl Example {
    fn of(run: &Path) -> Example {
        let folder = RunFolder::at(run);
        // `latest` is another run once this one is made again.
        let run = folder.typed();
        let sentence = Card::in_folder(&folder).map(|card| card.sentence).unwrap_or_default();
        Example { run, sentence }
    }
}

impl Checked {
    /// One that a person ended, or that had not begun by then.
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

/// Plays all checks; whether a person ended it early.
///
/// # Errors
/// If runs cannot be started.
pub(crate) fn play(gate: &Gate, seed: u64, out: &Path) -> Result<(Vec<Checked>, bool)> {
    let mut pool = Pool::new()?;
    let began = Instant::now();
    // A budget too long for a `Duration` never ends.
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

/// Makes the runs of a check; none: a person interrupted them.
fn all_runs(
    check: &Check,
    seed: u64,
    out: &Path,
    pool: &mut Pool<()>,
    is_over: &impl Fn() -> bool,
) -> Result<Option<Runs>> {
    let mut runs = Runs::default();
    // A version that does not start gets a second chance.
    for number in 0..check.runs().max(2) {
        if number == check.runs() && runs.new.iter().any(|run| run.unstarted.is_none()) {
            break;
        }
        if is_over() {
            runs.cut = Some(number);
            break;
        }
        // Side by side in time, and each first as often as the other: a machine drifts.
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
        // A bug that must be found is found once.
        let is_found = check.expect == Expected::Invalid && runs.is_found();
        if is_found || runs.starts_are_alike() {
            break;
        }
    }
    // Empty unless it has an example.
    let _ = fs::remove_dir(out);
    Ok(Some(runs))
}

/// The program that the nodes of the last run in `out` were started from.
fn program_of(out: &Path) -> Option<Program> {
    Program::in_folder(results::open(Path::new(LATEST), out).ok()?.folder()?)
}

/// Makes one run; none: a person interrupted it.
fn one_run(
    check: &Check,
    (seed, number): (u64, u32),
    arm: Arm,
    folder: &Path,
    pool: &mut Pool<()>,
) -> Result<Option<Measured>> {
    let mut words = check.words(derived_seed(seed, number.into()), arm);
    // What comes after the find only takes time, unless it is measured.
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
