//! Runs that are under way: started into folders of their own, ended in order, and killed if they
//! hang.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::deadline::{Deadline, PLANNED_MAX};
use super::{ChildRun, Order};
use crate::results::left::SAYS;
use crate::supervise::Signals;

/// How long runs may take to end in order.
const STOP_GRACE: Duration = Duration::from_secs(15);

/// Several runs at once; `T` says what each is for.
pub(crate) struct Pool<T> {
    signals: Signals,
    running: Vec<Running<T>>,
    /// What a run may take until its plan is written.
    planned_max: Duration,
    /// When a person asked them to end.
    asked_at: Option<Instant>,
    longest_limit: Duration,
}

struct Running<T> {
    what: T,
    /// Where its folder is made.
    out: PathBuf,
    began: Instant,
    /// The time limit from the run's plan, or `None` for a child added with [`Pool::adopt`].
    deadline: Option<Deadline>,
    child: ChildRun,
    missed_limit: Option<Duration>,
}

/// A run that has ended.
pub(crate) struct Done<T> {
    pub(crate) what: T,
    pub(crate) out: PathBuf,
    pub(crate) took: Duration,
    pub(crate) status: ExitStatus,
    /// Whether a person asked for its end.
    pub(crate) interrupted: bool,
    /// Whether it was killed before its verdict, and had recorded a violation by then.
    pub(crate) was_cut_off_with_violation: bool,
    /// The run's time limit, if the pool killed the run for exceeding it.
    pub(crate) missed_limit: Option<Duration>,
}

impl<T> Pool<T> {
    /// No run yet. To be made before the first thread starts.
    ///
    /// # Errors
    /// If signals cannot be read.
    pub(crate) fn new() -> Result<Pool<T>> {
        Ok(Pool {
            signals: Signals::take()?,
            running: Vec::new(),
            planned_max: PLANNED_MAX,
            asked_at: None,
            longest_limit: PLANNED_MAX,
        })
    }

    /// What heeds ctrl-C, for what is done between two runs.
    pub(crate) fn signals(&self) -> &Signals {
        &self.signals
    }

    /// The same, for runs of another kind.
    pub(crate) fn into_signals(self) -> Signals {
        self.signals
    }

    /// How many are under way.
    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    /// Iterates over the labels of the running children.
    pub(crate) fn labels(&self) -> impl Iterator<Item = &T> {
        self.running.iter().map(|run| &run.what)
    }

    /// Returns the longest time limit that [`Pool::kill_hung_runs`] has seen for any run.
    pub(crate) fn longest_limit(&self) -> Duration {
        self.longest_limit
    }

    /// Starts a run whose folder is made in `out`. What it says goes into a file there.
    ///
    /// # Errors
    /// If the folder cannot be written, or the process not be started.
    pub(crate) fn start(&mut self, what: T, out: PathBuf, order: Order) -> Result<()> {
        fs::create_dir_all(&out).with_context(|| format!("cannot create {}", out.display()))?;
        let says =
            File::create(out.join(SAYS)).context("cannot create the output file of a run")?;
        self.start_aloud(what, out, Order { says: Some(says), ..order })
    }

    /// Starts a run that says all to our own terminal, unless its order names a file.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub(crate) fn start_aloud(&mut self, what: T, out: PathBuf, order: Order) -> Result<()> {
        let deadline = Deadline::start(&out, self.planned_max, order.holds);
        let child = ChildRun::start(&out, order)?;
        self.running.push(Running::new(what, out, child, Some(deadline)));
        Ok(())
    }

    /// Adds a child that has no plan, and therefore no time limit, such as a batch of simulations.
    /// The caller can enforce its own limit with [`Pool::kill_if`].
    pub(crate) fn adopt(&mut self, what: T, out: PathBuf, child: ChildRun) {
        self.running.push(Running::new(what, out, child, None));
    }

    /// Awaits the end of a run; `None` if none is under way. A first signal asks all to end, and a
    /// second one kills them. A run that hangs is killed, and its last words say so.
    ///
    /// # Errors
    /// If waiting fails.
    pub(crate) fn next(&mut self) -> Result<Option<Done<T>>> {
        while !self.running.is_empty() {
            if let Some(done) = self.try_next()? {
                done.log_missed_limit();
                return Ok(Some(done));
            }
            self.handle_signals()?;
            self.kill_hung_runs()?;
        }
        Ok(None)
    }

    /// Removes and returns a child that has exited, if there is one. Fails if `waitpid` fails.
    pub(crate) fn try_next(&mut self) -> Result<Option<Done<T>>> {
        for place in 0..self.running.len() {
            if let Some(status) = self.running[place].child.ended()? {
                return Ok(Some(
                    self.running.remove(place).finish(status, self.asked_at.is_some()),
                ));
            }
        }
        Ok(None)
    }

    /// Waits up to half a second for a signal or a child's exit. The first signal interrupts the
    /// children, and a second signal or the end of the grace period kills them. Fails if signals
    /// cannot be read.
    pub(crate) fn handle_signals(&mut self) -> Result<()> {
        let signals = self.signals.wait()?;
        let is_late = self.asked_at.is_some_and(|at| at.elapsed() > STOP_GRACE);
        if is_late || signals > 1 || (signals == 1 && self.asked_at.is_some()) {
            self.kill_if(|_, _| true);
        } else if signals == 1 {
            self.interrupt();
        }
        Ok(())
    }

    /// Sends SIGTERM to all children and starts the grace period.
    pub(crate) fn interrupt(&mut self) {
        self.asked_at = Some(Instant::now());
        self.running.iter().for_each(|run| run.child.ask());
    }

    /// Sends SIGTERM to each child in turn, waits for it to exit, and discards its result.
    pub(crate) fn shut_down(mut self) {
        self.running.iter_mut().for_each(|run| run.child.end());
    }

    /// Kills each child for whose label and running time `predicate` returns true.
    pub(crate) fn kill_if(&mut self, predicate: impl Fn(&T, Duration) -> bool) {
        let matching =
            self.running.iter_mut().filter(|run| predicate(&run.what, run.began.elapsed()));
        matching.for_each(|run| run.child.kill());
    }

    /// Kills each run that has exceeded the time limit of its plan. Fails if `waitpid` fails.
    pub(crate) fn kill_hung_runs(&mut self) -> Result<()> {
        for run in &mut self.running {
            let Some(deadline) = &mut run.deadline else { continue };
            self.longest_limit = self.longest_limit.max(deadline.limit());
            // One that ended a moment ago is taken at the next look.
            if run.child.ended()?.is_none() && deadline.has_passed() {
                run.missed_limit = Some(deadline.limit());
                run.child.kill();
            }
        }
        Ok(())
    }
}

impl<T> Running<T> {
    fn new(what: T, out: PathBuf, child: ChildRun, deadline: Option<Deadline>) -> Running<T> {
        Running { what, out, began: Instant::now(), deadline, child, missed_limit: None }
    }

    fn finish(self, status: ExitStatus, interrupted: bool) -> Done<T> {
        let Running { what, out, began, deadline, missed_limit, .. } = self;
        let took = began.elapsed();
        // Whoever pressed ctrl-C does not want to wait for a check.
        let was_cut_off_with_violation = status.code().is_none()
            && !interrupted
            && deadline.is_some_and(|deadline| deadline.save_violation());
        Done { what, out, took, status, interrupted, was_cut_off_with_violation, missed_limit }
    }
}

impl<T> Done<T> {
    /// Appends an error to the run's output file if the run exceeded its time limit.
    fn log_missed_limit(&self) {
        let Some(most) = self.missed_limit else { return };
        let says = OpenOptions::new().append(true).open(self.out.join(SAYS));
        // Without a file it spoke to the terminal, where its missing verdict is told.
        let _ = says.and_then(|mut says| {
            writeln!(says, "error: the run did not finish within {} s", most.as_secs())
        });
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::results::left::last_words;

    #[test]
    fn a_run_that_hangs_is_ended_and_says_so_and_the_others_go_on() {
        let folder = tempfile::tempdir().unwrap();
        let program = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
            Order { squall: Some(path), ..Order::default() }
        };
        let mut pool = Pool::new().unwrap();
        pool.planned_max = Duration::from_millis(100);
        pool.start("hangs", folder.path().join("1"), program("hangs", "exec sleep 60")).unwrap();
        pool.start("ends", folder.path().join("2"), program("ends", "exit 3")).unwrap();
        let mut ended = Vec::new();
        while let Some(done) = pool.next().unwrap() {
            assert!(!done.interrupted);
            assert_eq!(done.missed_limit.is_some(), done.what == "hangs");
            ended.push((done.what, done.status.code(), last_words(&done.out)));
        }
        ended.sort();
        let why = "error: the run did not finish within 0 s".to_owned();
        assert_eq!(ended, [("ends", Some(3), String::new()), ("hangs", None, why)]);
    }
}
