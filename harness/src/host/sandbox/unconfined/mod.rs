//! Runs real processes without namespaces. `harness/docs/sandbox.md` describes the design.
//!
//! ```text
//! squall run
//!  └ squall __unconfined guard        ends all descendants if the keeper dies      (subreaper.rs)
//!     └ squall __unconfined keeper    ends them if the guard or the controller does
//!        └ squall __unconfined controller    relay, clients, nemesis               (network.rs)
//!           └ squall __launch         ends a node's processes with its init        (node.rs)
//!              └ squall __init        attaches to the relay, adopts daemons
//!                 └ the node
//! ```

pub(crate) mod network;
pub(super) mod node;
mod subreaper;

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result};
use nix::sys::prctl;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use self::subreaper::{END_REQUEST, Subreaper};
use super::enter::{SandboxArgs, die_with_parent, mark_descriptors_cloexec};
use super::{runtime_dir, scratch};
use crate::host::runner::reaper::IS_UNDER_KEEPER;
use crate::host::supervise::spawn_unblocked;

/// The relay needs two descriptors for each connection. Nodes inherit the limit, and some programs
/// are slow to start with a huge one.
const DESCRIPTORS_WANTED: u64 = 65_536;

/// A process in the chain of `squall __unconfined`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum UnconfinedRole {
    Guard,
    Keeper,
    Controller,
}

impl UnconfinedRole {
    /// Each has a process group of its own, so that no single signal kills two of them.
    pub(super) fn command(self, run_dir: &Path, args: &SandboxArgs) -> Command {
        let mut command = Command::new("/proc/self/exe");
        command.arg("__unconfined").args(args.to_argv()).arg(self.to_string()).arg(run_dir);
        command.process_group(0);
        command
    }
}

/// Starts the next process of the chain. When that or the parent exits, ends all descendants.
///
/// # Errors
/// The error names the step that failed.
pub(crate) fn supervise(next: UnconfinedRole, run_dir: &Path, args: &SandboxArgs) -> Result<i32> {
    mark_descriptors_cloexec().context("cannot mark inherited file descriptors close-on-exec")?;
    let subreaper = Subreaper::new()?;
    prctl::set_pdeathsig(END_REQUEST).context("cannot set the parent death signal")?;
    let child =
        spawn_unblocked(&mut next.command(run_dir, args)).context("cannot start the run")?;
    let code = subreaper.wait_and_end_descendants(&child);
    // The other supervisor may have removed it already.
    let _ = fs::remove_dir_all(run_dir.join(runtime_dir::UNCONFINED_NAME));
    code
}

/// Prepares this process to control the run in `run_dir`.
///
/// # Errors
/// The error names the step that failed.
pub(crate) fn become_controller(run_dir: &Path) -> Result<()> {
    die_with_parent()?;
    // Under Yama, only an ancestor may read the arguments of a process's system calls.
    let _ = prctl::set_child_subreaper(true);
    IS_UNDER_KEEPER.store(true, Ordering::Relaxed);
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, DESCRIPTORS_WANTED.clamp(soft, hard), hard)?;
    runtime_dir::set_unconfined(run_dir);
    let create = || {
        DirBuilder::new().mode(0o700).create(runtime_dir::path(""))?;
        let own_binary = format!("/proc/{}/exe", std::process::id());
        scratch::create_short_path()?;
        symlink(&own_binary, runtime_dir::squall())?;
        symlink(&own_binary, runtime_dir::launcher())
    };
    create().with_context(|| format!("cannot create {}", runtime_dir::path("").display()))
}
