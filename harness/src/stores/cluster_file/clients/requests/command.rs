//! Sends a request by running a shell command.

use std::io;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::host::runner::{ProcessPolicy, RunningCommand};
use crate::host::sandbox::quoting::quote_variables;
use crate::stores::client::raw_exchange::{RawResponse, ResponseStatus};
use crate::stores::cluster_file::format::CommandVariables;

/// Commands that always take this long get a warning.
const SLOW_COMMAND_MS: u64 = 200;

/// The variables that differ between requests.
const OPERANDS: [&str; 4] = ["KEY", "VALUE", "EXPECTED", "REQUEST_ID"];

/// Returns the shell line for a request, in which the key and the values are only data.
///
/// Squall's own keys mean nothing to any shell, so they are written into the line, even between
/// single quotes. A plan's script may have other keys, which stay in their variable.
pub(super) fn shell_line(template: &str, variables: &CommandVariables) -> Result<String, String> {
    let operands = variables.iter().filter(|(name, _)| OPERANDS.contains(&name.as_str()));
    let operands = operands
        .fold(CommandVariables::default(), |all, (name, value)| all.with(name, value.clone()));
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "_./-".contains(it);
    match operands.iter().all(|(_, value)| !value.is_empty() && value.chars().all(is_plain)) {
        true => Ok(operands.expand(template)),
        false if !template.contains('\'') => Ok(quote_variables(template, &OPERANDS)),
        false => {
            Err("a command with single quotes cannot take a key with special characters".into())
        }
    }
}

/// The right to start a command.
pub(super) type CommandTurn = Option<OwnedSemaphorePermit>;

/// Limits the commands that use a CPU at once. Otherwise many slow starts would starve each other
/// and the nodes, and every operation would time out.
#[derive(Debug)]
pub(super) struct CommandGate {
    turns: Arc<Semaphore>,
    /// The time of the fastest command so far, which is about the cost of a start.
    fastest_us: AtomicU64,
}

impl CommandGate {
    pub(super) fn new() -> CommandGate {
        let n_cpus = std::thread::available_parallelism().map_or(1, usize::from);
        CommandGate { turns: Arc::new(Semaphore::new(n_cpus + 1)), fastest_us: u64::MAX.into() }
    }

    /// Returns a warning if even the fastest command was too slow for a workload.
    pub(super) fn warning(&self) -> Option<String> {
        let fastest_ms = self.fastest_us.load(Ordering::Relaxed) / 1_000;
        (SLOW_COMMAND_MS..u64::MAX / 1_000).contains(&fastest_ms).then(|| {
            format!(
                "warning: the fastest command took {fastest_ms} ms on the idle cluster, so the run \
                 may get too few operations; `[http]`, `[grpc]`, `[tcp]` and client programs start no process"
            )
        })
    }

    pub(super) async fn take_turn(&self) -> CommandTurn {
        Arc::clone(&self.turns).acquire_owned().await.ok()
    }

    /// Runs `shell` until it exits. Dropping the future kills it.
    pub(super) async fn run(
        &self,
        shell: &mut Command,
        turn: &mut CommandTurn,
    ) -> io::Result<RawResponse> {
        let began = Instant::now();
        let mut running = RunningCommand::capture(shell, Stdio::null(), ProcessPolicy::KillGroup)?;
        // A command that takes longer than this is waiting for its node.
        let busy =
            2 * Duration::from_micros(self.fastest_us.load(Ordering::Relaxed).min(1_000_000));
        let _ = tokio::time::timeout(busy, running.wait()).await;
        *turn = None;
        let status = running.wait().await?;
        if status.success() {
            self.fastest_us.fetch_min(began.elapsed().as_micros() as u64, Ordering::Relaxed);
        }
        to_response(status, &running)
    }
}

fn to_response(status: ExitStatus, running: &RunningCommand) -> io::Result<RawResponse> {
    let code = status.code().and_then(|code| u16::try_from(code).ok());
    let code = code.ok_or_else(|| io::Error::other(format!("the command ended with {status}")))?;
    let plain = |text: &str| anstream::adapter::strip_str(text).to_string();
    let output = plain(&String::from_utf8_lossy(running.stdout.complete_bytes()?));
    let mut response = RawResponse::new(ResponseStatus::ExitCode(code), output.as_bytes());
    if !(output.is_empty() || output.ends_with('\n')) {
        response.text.push('\n');
    }
    response.text += &plain(&running.stderr.tail());
    Ok(response)
}
