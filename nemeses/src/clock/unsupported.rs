//! Stub of the clock redirect for architectures other than x86-64, where it is unsupported.

use std::io;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use nix::sys::wait::WaitStatus;

use super::bypass::ClockBypasses;
use crate::{Error, Result};

/// A stub tracer; no process is ever traced on this architecture.
#[derive(Debug)]
pub struct LauncherTracer(());

impl LauncherTracer {
    /// Ignores the wait status.
    ///
    /// # Errors
    /// Never on this architecture.
    pub fn handle_wait_status(&self, _status: &WaitStatus) -> Result<()> {
        Ok(())
    }
}

/// Checks whether this architecture supports clock faults, which it does not.
///
/// # Errors
/// Always; the message names the supported architecture.
pub fn supported() -> Result<()> {
    Err(Error::Unusable(format!(
        "clock faults need {}; the vDSO redirect does not support {}",
        super::ARCHITECTURE,
        std::env::consts::ARCH
    )))
}

/// Fails without starting the command, because this architecture is unsupported.
///
/// # Errors
/// Always.
pub fn spawn(
    _command: &mut Command,
    _page: &Path,
    _start: impl FnOnce(&mut Command) -> io::Result<Child>,
) -> Result<(Child, LauncherTracer)> {
    supported().map(|()| unreachable!("`supported` always fails on this architecture"))
}

/// Fails without tracing anything, because this architecture is unsupported.
///
/// # Errors
/// Always.
pub fn count_bypasses(_init_pid: u32, _page: &Path, _window: Duration) -> Result<ClockBypasses> {
    supported().map(|()| ClockBypasses::default())
}
