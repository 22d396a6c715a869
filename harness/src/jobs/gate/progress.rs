//! Prints the progress of a gate's runs to stderr, one line at a time, so that it reads the same on
//! a terminal and in a CI log.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use crate::jobs::compare::RunMeasurements;
use crate::results::{LATEST, RunDirectory};
use crate::support::console::stdout;

/// Interval between the lines about a run that is still in progress.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Number of bytes at the start of a history that are searched for the first operation.
const HEAD_BYTES: u64 = 4 << 20;

/// Calls `wait`, and meanwhile reports what the run in the output directory `out` is doing.
pub(super) fn while_reporting<T>(label: &str, out: &Path, wait: impl FnOnce() -> T) -> T {
    let (finished, is_finished) = mpsc::channel::<()>();
    let started = Instant::now();
    thread::scope(|scope| {
        scope.spawn(move || {
            while is_finished.recv_timeout(LINE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let state = match has_operations(out) {
                    true => "running",
                    false => "waiting for the cluster to start",
                };
                print_line(label, started.elapsed(), state);
            }
        });
        let result = wait();
        drop(finished);
        result
    })
}

/// Prints the verdict of a finished run.
pub(super) fn print_verdict(label: &str, elapsed: Duration, run: &RunMeasurements) {
    let verdict = match run.violated {
        Some(true) => "violation found",
        Some(false) => "no violation",
        None if run.unstarted.is_some() => "the program did not start",
        None => "inconclusive",
    };
    let reason = run.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    print_line(label, elapsed, &format!("{verdict}{reason}"));
}

/// Prints one line about the run that `label` names.
pub(super) fn print_line(label: &str, elapsed: Duration, state: &str) {
    stdout::print_note(&format!("  {label}  {:>4} s  {state}", elapsed.as_secs()));
}

/// Returns whether the clients or the drivers of the latest run in `out` have begun.
fn has_operations(out: &Path) -> bool {
    let history = File::open(RunDirectory::from_path(out.join(LATEST)).history());
    history.is_ok_and(|history| {
        let mut lines = BufReader::new(history.take(HEAD_BYTES)).lines().map_while(Result::ok);
        lines.any(|line| line.contains(r#""type":"invoke""#) || line.contains("drivers-begin"))
    })
}
