//! What a job asks its driver for, and what it gets back.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use squall_checker::verdict::Verdict;

use super::{ChildOutput, ChildRunSpec};
use crate::jobs::measure::RunMeasurements;
use crate::results::RunDirectory;
use crate::results::run_outcome::RunOutcome;

/// A child process to start.
pub(crate) struct RunRequest {
    /// The directory in which the run makes its own.
    pub(super) out: PathBuf,
    pub(super) work: ChildWork,
    pub(super) retries_left: u32,
    pub(super) n_retries: u32,
    pub(super) is_self_test: bool,
    measure: Option<fn(&Path) -> RunMeasurements>,
}

pub(super) enum ChildWork {
    Run(ChildRunSpec),
    /// Another command of Squall, such as a batch of simulations. It has no time limit or ending.
    Helper(Box<Command>),
}

impl RunRequest {
    pub(crate) fn new(out: PathBuf, spec: ChildRunSpec) -> RunRequest {
        RunRequest::from_work(out, ChildWork::Run(spec))
    }

    /// Asks for a `command` of [`helper_command`](super::helper_command), whose files are in `out`.
    pub(crate) fn from_helper(out: PathBuf, command: Command) -> RunRequest {
        RunRequest::from_work(out, ChildWork::Helper(Box::new(command)))
    }

    fn from_work(out: PathBuf, work: ChildWork) -> RunRequest {
        RunRequest { out, work, retries_left: 0, n_retries: 0, is_self_test: false, measure: None }
    }

    /// Allows this many further attempts, if the run is inconclusive and the store is not why.
    pub(crate) fn with_retries(self, retries: u32) -> RunRequest {
        RunRequest { retries_left: retries, ..self }
    }

    /// Has the run measured. `measure` gets the directory whose latest run it is.
    pub(crate) fn measured_by(self, measure: fn(&Path) -> RunMeasurements) -> RunRequest {
        RunRequest { measure: Some(measure), ..self }
    }

    /// Marks a run that tests Squall instead of the store. Its result never stops the job.
    pub(crate) fn into_self_test(self) -> RunRequest {
        RunRequest { is_self_test: true, ..self }
    }

    pub(super) fn prints_own_output(&self) -> bool {
        matches!(&self.work, ChildWork::Run(spec) if spec.output == ChildOutput::Inherited)
    }

    pub(super) fn is_live(&self) -> bool {
        match &self.work {
            ChildWork::Run(spec) => spec.args.iter().any(|arg| arg == "--live"),
            ChildWork::Helper(_) => false,
        }
    }
}

/// A run that has ended. Every job decides from this.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct FinishedRun {
    /// The directory that the job chose for the run.
    pub(crate) out: PathBuf,
    /// The run's own directory in `out`, if it made one.
    pub(crate) dir: Option<RunDirectory>,
    pub(crate) outcome: RunOutcome,
    /// `None` if a signal ended the run.
    pub(crate) exit_code: Option<u8>,
    /// The advice that came with the run's last error.
    pub(crate) hint: String,
    pub(crate) elapsed: Duration,
    /// The time after which the run would have counted as hung.
    pub(crate) time_limit: Duration,
    /// Whether the run was asked to stop because the whole job did.
    pub(crate) was_cut_short: bool,
    /// The time after which its job no longer wanted it; see [`Job::should_end`](super::Job).
    pub(crate) ended_by_job_after: Option<Duration>,
    /// Whether the run has a result. A part of a run can prove a violation, but not its absence.
    pub(crate) counts: bool,
    /// Present if the request asked for them. A run from a journal has nothing else.
    pub(crate) measurements: Option<RunMeasurements>,
    /// Number of inconclusive attempts whose place the run has taken.
    pub(crate) n_retries: u32,
}

impl FinishedRun {
    pub(crate) fn has_violation(&self) -> bool {
        self.outcome.verdict == Some(Verdict::Invalid) || !self.outcome.violations.is_empty()
    }

    pub(super) fn is_conclusive(&self) -> bool {
        self.has_violation() || self.outcome.verdict == Some(Verdict::Valid)
    }

    /// Returns the run's message after a colon, or nothing if it has none.
    pub(super) fn why(&self) -> String {
        match self.outcome.message.as_str() {
            "" => String::new(),
            message => format!(": {message}"),
        }
    }

    pub(super) fn measure(&mut self, request: &RunRequest) {
        let Some(measure) = request.measure else { return };
        let mut measured = measure(&self.out);
        measured.untimed = self.was_cut_short;
        measured.details.n_retries = self.n_retries;
        self.measurements = Some(measured);
    }

    /// Removes a run that is made again.
    pub(super) fn discard(self) {
        if let Some(dir) = self.dir {
            dir.discard();
        }
    }
}
