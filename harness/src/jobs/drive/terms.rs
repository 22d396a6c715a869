//! What a job tells its driver in advance: its kind, its parallelism and its deadlines.

use std::time::{Duration, Instant};

use super::RunTime;

/// How far one run of a job speaks for the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobKind {
    /// All runs test one store with the same options, as in `run --runs`, `replay` and `shrink`.
    Repetition,
    /// The runs test the same stores with varying options, as in `fuzz`.
    Search,
    /// The runs test different stores, settings or versions, as in `compare`, `gate`, `bisect` and
    /// `zoo`.
    Comparison,
}

/// The settings of a [`JobDriver`](super::JobDriver).
#[derive(Debug, Clone, Copy)]
pub(crate) struct JobTerms {
    pub(crate) kind: JobKind,
    pub(crate) run_time: RunTime,
    /// The most runs that are active at once.
    pub(crate) jobs: usize,
    /// No run starts after this time, but those in progress finish.
    pub(crate) last_start: Option<Instant>,
    pub(crate) cut_off: CutOff,
    /// Whether the store has started in a run that the job made before it resumed.
    pub(crate) has_started: bool,
    /// Whether the user has asked to go on after a violation, and so also after a suspected one.
    pub(crate) outlasts_violations: bool,
}

impl JobTerms {
    /// Returns the terms for one run at a time, without a deadline.
    pub(crate) fn new(kind: JobKind, run_time: RunTime) -> JobTerms {
        JobTerms {
            kind,
            run_time,
            jobs: 1,
            last_start: None,
            cut_off: CutOff::default(),
            has_started: false,
            outlasts_violations: false,
        }
    }

    pub(super) fn allows_start(&self) -> bool {
        let is_late = self.last_start.is_some_and(|at| Instant::now() >= at);
        !is_late && !self.cut_off.has_come()
    }
}

/// When and how the runs in progress are stopped.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CutOff {
    /// `None` if the job has no deadline.
    pub(crate) at: Option<Instant>,
    pub(crate) grace: StopGrace,
    /// The least time for checking the history of a run that had to be killed.
    pub(crate) check_time: Duration,
}

impl CutOff {
    pub(super) fn has_come(&self) -> bool {
        self.at.is_some_and(|at| Instant::now() >= at)
    }

    /// Returns when the check of a run that has just been killed gives up.
    pub(super) fn check_until(&self) -> Option<Instant> {
        self.at.map(|at| at.max(Instant::now() + self.check_time))
    }
}

/// The time that a run gets once it is asked to stop. It stops its cluster in an orderly way, and
/// checks its history.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StopGrace {
    /// After this time it is asked again, and then kills its cluster.
    pub(crate) orderly: Duration,
    /// After this time it is killed.
    pub(crate) total: Duration,
}

impl Default for StopGrace {
    /// Returns a time that exceeds the timeouts of a run's shutdown.
    fn default() -> StopGrace {
        StopGrace { orderly: Duration::MAX, total: Duration::from_secs(15) }
    }
}
