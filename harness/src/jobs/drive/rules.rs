//! What each ending of a run means for its job: whether the run counts or is repeated, and whether
//! the job goes on. `cli/jobs/ending_tests.rs` gives every job every ending.

use anyhow::Result;

use super::{FinishedRun, JobKind, JobTerms, RunRequest};
use crate::results::RunDirectory;
use crate::results::inconclusive::InconclusiveCause;
use crate::results::run_outcome::RunEnding;
use crate::run::cluster::is_disk_full;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;
use crate::support::exit::{self, usage};

/// A job gives up if its store has not started in any of this many first runs.
const FAILED_STARTS_MAX: u64 = 4;

/// What becomes of a run that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunFate {
    Counts,
    /// It was stopped before it had a result.
    Abandoned,
    /// It met another run in a file or port.
    RepeatAlone,
    /// The machine spoiled it, or it tested too little.
    Retry,
    /// The job ends with an error. The run is not recorded, so a resumed job repeats it.
    DiskFull,
}

/// `had_company` tells whether the job had another child at the same time.
pub(super) fn fate_of(
    run: &FinishedRun,
    request: &RunRequest,
    may_repeat: bool,
    had_company: bool,
) -> RunFate {
    if run.has_violation() {
        return RunFate::Counts;
    }
    let has_finished = matches!(run.exit_code, Some(exit::VALID | exit::UNKNOWN | exit::VACUOUS));
    if run.was_cut_short && !has_finished {
        return RunFate::Abandoned;
    }
    if run.is_conclusive() {
        return RunFate::Counts;
    }
    if run.outcome.ending == RunEnding::DiskFull || is_disk_full(&run.out) {
        return RunFate::DiskFull;
    }
    if run.outcome.ending == RunEnding::Overlapped && had_company {
        return if may_repeat { RunFate::RepeatAlone } else { RunFate::Abandoned };
    }
    // A running cluster gets no more runs than its user has asked for.
    if may_repeat && request.retries_left > 0 && !request.is_live() && is_spoiled(run) {
        return RunFate::Retry;
    }
    RunFate::Counts
}

fn is_spoiled(run: &FinishedRun) -> bool {
    match &run.dir {
        Some(dir) => InconclusiveCause::read(dir) != Some(InconclusiveCause::Store),
        None => true,
    }
}

/// Why a job starts no further run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum JobStop {
    Interrupted,
    OutOfTime,
    /// The options are wrong. The message is empty if the run has printed it.
    Refused {
        message: String,
        hint: String,
    },
    /// The store has not started in any of the first runs. The text says why.
    CannotStart(String),
    /// A running cluster was not healthy before a run, or may not be after it.
    Unhealthy(String),
    /// A violation rests on a guess, which no repetition can settle.
    Guess {
        message: String,
        dir: Option<RunDirectory>,
    },
}

/// Returns why a job must stop after `run`, which the `counts` include.
pub(super) fn reason_to_stop(
    terms: &JobTerms,
    run: &FinishedRun,
    request: &RunRequest,
    counts: &RunCounts,
) -> Option<JobStop> {
    let message = run.outcome.message.clone();
    let is_repetition = terms.kind == JobKind::Repetition;
    if is_repetition && !counts.has_started && run.exit_code == Some(exit::USAGE) {
        return Some(JobStop::Refused { message, hint: run.hint.clone() });
    }
    match run.outcome.ending {
        RunEnding::RestsOnGuess
            if is_repetition && counts.n_violated == 0 && !terms.outlasts_violations =>
        {
            Some(JobStop::Guess { message, dir: run.dir.clone() })
        }
        RunEnding::Complete
        | RunEnding::Incomplete
        | RunEnding::StoppedServing
        | RunEnding::RestsOnGuess => None,
        _ if run.was_cut_short => None,
        _ if request.is_live() => Some(JobStop::Unhealthy(run.why())),
        _ if terms.kind == JobKind::Comparison || counts.has_started => None,
        _ if counts.n_runs >= FAILED_STARTS_MAX => Some(JobStop::CannotStart(run.why())),
        _ => None,
    }
}

impl JobStop {
    /// Tells the user of a reason that the job's result would not show.
    pub(super) fn announce(&self) {
        match self {
            JobStop::CannotStart(why) => stdout::print_note(&format!(
                "stopping, because none of the first {FAILED_STARTS_MAX} runs could start{why}"
            )),
            JobStop::Unhealthy(why) => stdout::print_note(&format!(
                "the running cluster may not be healthy, so no further run starts{why}"
            )),
            _ => {}
        }
    }

    /// Returns the exit code of a job that has stopped, and whose runs have earned `code`. A
    /// violation stands, but a pass needs the runs that were left out.
    pub(crate) fn limit_exit_code(&self, code: u8) -> Result<u8> {
        match self {
            _ if code == exit::INVALID => Ok(code),
            JobStop::OutOfTime => Ok(code),
            JobStop::Interrupted => Ok(exit::INTERRUPTED),
            JobStop::Refused { message, .. } if message.is_empty() => Ok(exit::USAGE),
            JobStop::Refused { message, hint } => Err(usage(message, hint)),
            _ if code == exit::VALID => Ok(exit::UNKNOWN),
            _ => Ok(code),
        }
    }
}

/// The runs of a job that count.
#[derive(Debug)]
pub(super) struct RunCounts {
    n_runs: u64,
    n_violated: u64,
    /// Whether the store has started in any run.
    has_started: bool,
}

impl RunCounts {
    pub(super) fn new(has_started: bool) -> RunCounts {
        RunCounts { n_runs: 0, n_violated: 0, has_started }
    }

    pub(super) fn add(&mut self, run: &FinishedRun) {
        self.n_runs += 1;
        let was_measured_invalid =
            run.measurements.as_ref().is_some_and(|it| it.violated == Some(true));
        if run.has_violation() || was_measured_invalid {
            self.n_violated += 1;
        }
        self.has_started |= match run.outcome.ending {
            _ if run.has_violation() => true,
            RunEnding::NotStarted => false,
            // A run that hangs has got somewhere.
            RunEnding::NoVerdict => run.elapsed > run.time_limit,
            _ => true,
        };
    }

    pub(super) fn describe(&self) -> String {
        format!("{} finished, {} with a violation", plural(self.n_runs, "run"), self.n_violated)
    }
}
