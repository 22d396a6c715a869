//! Stub of the clock redirect for architectures other than x86-64, where it is unsupported.

use std::io;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use nix::sys::wait::WaitStatus;

use super::past::Past;
use crate::{Error, Result};

/// A stub tracer; no process is ever traced on this architecture.
#[derive(Debug)]
pub struct Follower(());

impl Follower {
    /// Ignores the wait status.
    ///
    /// # Errors
    /// Never on this architecture.
    pub fn heed(&self, _status: &WaitStatus) -> Result<()> {
        Ok(())
    }
}

/// Checks whether clocks can be redirected on this architecture.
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
) -> Result<(Child, Follower)> {
    supported().map(|()| unreachable!("it is not supported"))
}

/// Fails without tracing anything, because this architecture is unsupported.
///
/// # Errors
/// Always.
pub fn count_past(_init_pid: u32, _page: &Path, _window: Duration) -> Result<Past> {
    supported().map(|()| Past::default())
}
