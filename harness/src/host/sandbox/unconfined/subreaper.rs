//! Stands in for a PID namespace. A child subreaper (prctl(2)) inherits every orphan among its
//! descendants, so none of them can hide from it.

use std::process::Child;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};
use rustix::process::{WaitOptions, wait};

use crate::host::runner::reaper::kill_descendants;
use crate::host::sandbox::user::kill_group;

/// The signal that makes a [`Subreaper`] end its descendants.
pub(super) const END_REQUEST: Signal = Signal::SIGTERM;

pub(super) struct Subreaper(());

impl Subreaper {
    /// The process must have one thread. From now on, only SIGKILL can keep it from its work.
    pub(super) fn new() -> Result<Subreaper> {
        SigSet::all().thread_block().context("cannot block signals")?;
        // Older versions of gVisor have no subreapers. Only the built-in stores run there, which
        // start no daemons, so it suffices that each supervisor acts when its parent dies.
        if prctl::set_child_subreaper(true).is_err() {
            prctl::set_pdeathsig(END_REQUEST).context("cannot set the parent death signal")?;
        }
        Ok(Subreaper(()))
    }

    /// Returns the exit code of `child`, once no descendant is left.
    pub(super) fn wait_and_end_descendants(self, child: &Child) -> Result<i32> {
        let code = wait_for(child);
        kill_descendants();
        kill_group(Some(child.id()));
        // A process may fork before it is killed.
        while let Ok(reaped) = wait(WaitOptions::NOHANG) {
            if reaped.is_none() {
                kill_descendants();
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        code
    }
}

fn wait_for(child: &Child) -> Result<i32> {
    loop {
        while let Some((pid, status)) = wait(WaitOptions::NOHANG)? {
            if pid.as_raw_pid().cast_unsigned() == child.id() {
                let of_signal = 128 + status.terminating_signal().unwrap_or(0);
                return Ok(status.exit_status().unwrap_or(of_signal));
            }
        }
        if SigSet::from_iter([Signal::SIGCHLD, END_REQUEST]).wait()? == END_REQUEST {
            return Ok(128 + END_REQUEST as i32);
        }
    }
}
