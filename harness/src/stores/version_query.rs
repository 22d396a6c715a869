//! Asks a program for its `--version`.
//!
//! A start script may ignore the argument, erase its data and start a server. A program that the
//! user names is therefore asked only inside a sandbox, by `squall __version`.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use squall_checker::escape::printable;

use super::etcd;
use crate::host::runner::reaper::HAS_SUBCOMMANDS;
use crate::host::runner::{ProcessPolicy, QUERY_TIMEOUT, RunningCommand, run_tool};
use crate::host::sandbox::read_only;
use crate::support::codec;

const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of `PROGRAM --version`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum VersionAnswer {
    /// The first line of the output.
    Printed(String),
    /// The program failed or timed out, for this reason.
    Failed(String),
    /// The kernel cannot execute the program, for this reason.
    CannotStart(String),
}

/// Asks `program` inside a sandbox. If none can be made, returns `None` without running it.
pub(super) fn query_in_sandbox(program: &Path) -> Option<VersionAnswer> {
    if !HAS_SUBCOMMANDS.load(Ordering::Relaxed) {
        return None;
    }
    let mut command = Command::new("/proc/self/exe");
    command.arg("__version").arg(program);
    let output = run_tool(&mut command, QUERY_TIMEOUT).ok()?;
    codec::from_json(&String::from_utf8_lossy(&output.stdout)).ok()
}

/// Runs `squall __version`, and returns the [`VersionAnswer`] as JSON.
///
/// # Errors
/// If the sandbox cannot be made.
pub(crate) fn enter_sandbox_and_query(program: &Path) -> Result<String> {
    read_only::enter(program)?;
    Ok(codec::to_json(&query_directly(program)))
}

/// Asks `program` with the permissions of this process.
pub(super) fn query_directly(program: &Path) -> VersionAnswer {
    let mut command = Command::new(program);
    command.arg("--version").env_clear().envs(etcd::environment());
    let started = RunningCommand::capture(&mut command, Stdio::null(), ProcessPolicy::KillGroup);
    let mut running = match started {
        Ok(running) => running,
        Err(error) => {
            let why = explain_spawn_error(program, &error);
            return VersionAnswer::CannotStart(format!("cannot start the program: {why}"));
        }
    };
    let first_line = |text: String| text.lines().next().unwrap_or_default().to_owned();
    match running.finish_blocking(VERSION_TIMEOUT) {
        Ok(status) if status.success() => VersionAnswer::Printed(first_line(running.stdout.head())),
        Ok(status) => {
            let stderr = printable(first_line(running.stderr.head()).trim(), 200);
            let colon = if stderr.is_empty() { "" } else { ": " };
            VersionAnswer::Failed(format!("`--version` failed with {status}{colon}{stderr}"))
        }
        Err(error) => VersionAnswer::Failed(format!("`--version` {error}")),
    }
}

/// Explains a failed `exec` from the file's first bytes, as `ENOENT` and `ENOEXEC` say little.
fn explain_spawn_error(program: &Path, error: &std::io::Error) -> String {
    let mut head = Vec::new();
    let _ = File::open(program).and_then(|file| file.take(4_096).read_to_end(&mut head));
    let head = String::from_utf8_lossy(&head);
    let first = head.lines().next().unwrap_or_default();
    let interpreter = first.strip_prefix("#!").and_then(|line| line.split_whitespace().next());
    let is_elf = head.starts_with("\x7fELF");
    match (error.kind(), interpreter) {
        (std::io::ErrorKind::NotFound, Some(interpreter)) => {
            let interpreter = printable(interpreter, 200);
            format!("the script's interpreter `{interpreter}` does not exist")
        }
        (std::io::ErrorKind::NotFound, None) if is_elf => {
            "the program was built for a different system, and its dynamic loader is missing (run \
             `file` on it to see which loader it needs)"
                .into()
        }
        _ if error.raw_os_error() != Some(nix::libc::ENOEXEC) => error.to_string(),
        _ if is_elf => {
            "the program was built for a different CPU architecture, or is corrupt".into()
        }
        _ => "the file is neither an executable nor a script that starts with `#!`".into(),
    }
}
