//! Says how long a job's runs take, and then how far the job has come. The lines go to stderr one
//! by one, so that they read the same on a terminal and in a CI log.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::SigSet;

use crate::plan::RunPlan;
use crate::results::{LATEST, RunDirectory};
use crate::support::console::stdout;

/// The time between two lines.
const LINE_INTERVAL: Duration = Duration::from_secs(20);

/// The time that a run takes besides its workload: start-up, final reads and checking.
const RUN_OVERHEAD_MS: u64 = 2_500;

/// How many times slower QEMU is than this machine.
const EMULATION_FACTOR: u64 = 20;

/// Number of bytes at the start of a history that are searched for the first operation.
const HEAD_BYTES: u64 = 4 << 20;

/// How long one run of a job takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunTime {
    /// The workload lasts this many milliseconds.
    Real(u64),
    Simulated,
    /// The run is in QEMU, and its workload lasts this many milliseconds there.
    Emulated(u64),
}

impl RunTime {
    pub(crate) fn from_plan(plan: &RunPlan) -> RunTime {
        RunTime::Real(plan.expected_ms())
    }

    /// Returns the mean time of `n_runs` runs whose workloads last `load_ms` in total.
    pub(crate) fn from_total(n_runs: u64, load_ms: u64) -> RunTime {
        RunTime::Real(load_ms / n_runs.max(1))
    }

    fn describe(self) -> String {
        match self {
            RunTime::Real(load_ms) => {
                format!("a run takes about {}", expected_duration(1, load_ms))
            }
            RunTime::Simulated => "a simulated run takes a few seconds at most".to_owned(),
            RunTime::Emulated(load_ms) => {
                format!(
                    "an emulated run can take {}",
                    expected_duration(1, EMULATION_FACTOR * load_ms)
                )
            }
        }
    }
}

/// Estimates how long `n_runs` runs take whose workloads last `load_ms` in total, as text such as
/// `40 s` or `12 min`.
pub(crate) fn expected_duration(n_runs: u64, load_ms: u64) -> String {
    match (load_ms + n_runs * RUN_OVERHEAD_MS) / 1_000 {
        seconds @ ..90 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    }
}

/// A run in progress, as far as the lines need it.
#[derive(Debug, Clone)]
pub(super) struct WatchedRun {
    pub(super) out: PathBuf,
    /// Whether the run draws its own progress on this terminal.
    pub(super) owns_terminal: bool,
}

#[derive(Debug, Clone, Default)]
struct ProgressState {
    status: String,
    active: Vec<WatchedRun>,
}

/// Prints a line every [`LINE_INTERVAL`] until it is dropped. It has a thread of its own, so it also
/// does so while the job builds, simulates or checks.
pub(crate) struct JobProgress {
    state: Arc<Mutex<ProgressState>>,
    /// Dropping it ends the thread.
    _alive: mpsc::Sender<()>,
}

impl JobProgress {
    pub(crate) fn start(run_time: RunTime) -> JobProgress {
        stdout::print_note(&run_time.describe());
        let status = "no run has finished yet".to_owned();
        let state = Arc::new(Mutex::new(ProgressState { status, active: Vec::new() }));
        let (alive, is_alive) = mpsc::channel();
        let shared = Arc::clone(&state);
        let began = Instant::now();
        let report = move || {
            // Signals are for the thread that reads them.
            let _ = SigSet::all().thread_block();
            while is_alive.recv_timeout(LINE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let state = shared.lock().unwrap_or_else(PoisonError::into_inner).clone();
                if let Some(line) = state.line(began.elapsed()) {
                    stdout::print_note(&line);
                }
            }
        };
        if let Err(error) = thread::Builder::new().name("progress".into()).spawn(report) {
            tracing::warn!(%error, "cannot start the thread that reports progress");
        }
        JobProgress { state, _alive: alive }
    }

    /// Sets what the next lines say, such as `3 runs finished`.
    pub(crate) fn set_status(&self, status: String) {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).status = status;
    }

    pub(super) fn set_active(&self, active: Vec<WatchedRun>) {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).active = active;
    }
}

impl ProgressState {
    fn line(&self, elapsed: Duration) -> Option<String> {
        if self.active.iter().any(|run| run.owns_terminal) {
            return None;
        }
        let seconds = elapsed.as_secs();
        let mut line = format!("{:>3}:{:02}  {}", seconds / 60, seconds % 60, self.status);
        if !self.active.is_empty() && self.active.iter().all(|run| !has_operations(&run.out)) {
            line += "; waiting for a cluster to start";
        }
        Some(line)
    }
}

/// Returns whether the clients or the drivers of the latest run in `out` have begun.
fn has_operations(out: &Path) -> bool {
    let Ok(history) = File::open(RunDirectory::from_path(out.join(LATEST)).history()) else {
        return false;
    };
    let mut lines = BufReader::new(history.take(HEAD_BYTES)).lines().map_while(Result::ok);
    lines.any(|line| line.contains(r#""type":"invoke""#) || line.contains("drivers-begin"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_a_cluster_that_has_not_started_and_leaves_a_terminal_to_its_run() {
        let line = |active: Vec<WatchedRun>| {
            ProgressState { status: "2 runs".into(), active }.line(Duration::from_secs(65))
        };
        let run = |owns_terminal| vec![WatchedRun { out: "missing".into(), owns_terminal }];
        assert_eq!(line(Vec::new()).unwrap(), "  1:05  2 runs");
        assert_eq!(line(run(false)).unwrap(), "  1:05  2 runs; waiting for a cluster to start");
        assert_eq!(line(run(true)), None);
    }
}
