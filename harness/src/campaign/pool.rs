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
}

struct Running<T> {
    what: T,
    /// Where its folder is made.
    out: PathBuf,
    began: Instant,
    deadline: Deadline,
    child: ChildRun,
    hangs: bool,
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
        let began = Instant::now();
        let run = Running { what, out, began, deadline, child, hangs: false };
        self.running.push(run);
        Ok(())
    }

    /// Awaits the end of a run; `None` if none is under way. A first signal asks all to end, and a
    /// second one kills them. A run that hangs is killed, and its last words say so.
    ///
    /// # Errors
    /// If waiting fails.
    pub(crate) fn next(&mut self) -> Result<Option<Done<T>>> {
        while !self.running.is_empty() {
            for place in 0..self.running.len() {
                if let Some(status) = self.running[place].child.ended()? {
                    let Running { what, out, began, deadline, .. } = self.running.remove(place);
                    let interrupted = self.asked_at.is_some();
                    let took = began.elapsed();
                    // Whoever pressed ctrl-C does not want to wait for a check.
                    let was_cut_off_with_violation =
                        status.code().is_none() && !interrupted && deadline.save_violation();
                    let done =
                        Done { what, out, took, status, interrupted, was_cut_off_with_violation };
                    return Ok(Some(done));
                }
            }
            let signals = self.signals.wait()?;
            let is_late = self.asked_at.is_some_and(|at| at.elapsed() > STOP_GRACE);
            if is_late || signals > 1 || (signals == 1 && self.asked_at.is_some()) {
                self.running.iter_mut().for_each(|run| run.child.kill());
            } else if signals == 1 {
                self.asked_at = Some(Instant::now());
                self.running.iter().for_each(|run| run.child.ask());
            }
            for run in &mut self.running {
                // One that ended a moment ago is taken at the next look.
                if run.child.ended()?.is_none() {
                    run.end_if_it_hangs();
                }
            }
        }
        Ok(None)
    }
}

impl<T> Running<T> {
    fn end_if_it_hangs(&mut self) {
        if !self.hangs && self.deadline.has_passed() {
            let most = self.deadline.limit();
            self.hangs = true;
            self.child.kill();
            let says = OpenOptions::new().append(true).open(self.out.join(SAYS));
            // Without a file it spoke to the terminal, where its missing verdict is told.
            let _ = says.and_then(|mut says| {
                writeln!(says, "error: the run did not finish within {} s", most.as_secs())
            });
        }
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
            ended.push((done.what, done.status.code(), last_words(&done.out)));
        }
        ended.sort();
        let why = "error: the run did not finish within 0 s".to_owned();
        assert_eq!(ended, [("ends", Some(3), String::new()), ("hangs", None, why)]);
    }
}
