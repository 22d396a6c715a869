//! Exchanges lines with a client program or a change feed, and logs its standard error.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::host::runner::reaper::with_reaper;
use crate::host::runner::{ProcessPolicy, RunningCommand};
use crate::support::secrets::{excerpt, hide_in_file};

/// Maximum length of a response. The read of a large set is one line.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Longer lines are split in the log.
const LOG_LINE_BYTES_MAX: u64 = 64 << 10;

/// Size at which the log ends.
const LOG_BYTES_MAX: u64 = 64 << 20;

/// After this much silence, Squall checks whether the program has exited.
const SILENCE: Duration = Duration::from_millis(100);

/// A running program that reads and writes lines. Dropping it kills its process group.
pub(in crate::stores::cluster_file) struct LineProcess {
    pub(in crate::stores::cluster_file) running: RunningCommand,
    /// The program's standard input; `None` once it is closed.
    pub(in crate::stores::cluster_file) input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
    unfinished_line: Vec<u8>,
    logging: JoinHandle<String>,
}

impl LineProcess {
    /// Starts `shell`, and appends its standard error to the file `log`.
    pub(in crate::stores::cluster_file) fn spawn(
        shell: Command,
        log: Option<&Path>,
    ) -> io::Result<LineProcess> {
        let log = log.and_then(|path| File::options().create(true).append(true).open(path).ok());
        let mut shell = with_reaper(shell);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = RunningCommand::spawn(&mut shell, ProcessPolicy::KillGroup)?;
        let input = running.child.stdin.take().map(ChildStdin::from_std).transpose()?;
        let (output, errors) = running.take_output()?;
        let (output, logging) = (BufReader::new(output), tokio::spawn(copy_to_log(errors, log)));
        Ok(LineProcess { running, input, output, unfinished_line: Vec::new(), logging })
    }

    /// Returns the next line, or `None` if the program has closed its output or has exited.
    /// Cancellation-safe.
    pub(in crate::stores::cluster_file) async fn next_line(
        &mut self,
    ) -> io::Result<Option<String>> {
        let (line, mut has_exited) = (&mut self.unfinished_line, false);
        let mut output = (&mut self.output).take((RESPONSE_BYTES_MAX - line.len()) as u64);
        // Output that was written just before the exit gets one more period to arrive.
        while timeout(SILENCE, output.read_until(b'\n', line)).await.is_err() && !has_exited {
            has_exited = self.running.poll()?.is_some();
        }
        if line.len() == RESPONSE_BYTES_MAX {
            return Err(io::Error::other("the program wrote 64 MiB without a line break"));
        }
        let line = String::from_utf8(std::mem::take(line)).map_err(io::Error::other)?;
        Ok(line.lines().next().map(str::to_owned))
    }

    /// Returns the last line of standard error that is not empty, if the program ends soon.
    pub(in crate::stores::cluster_file) async fn last_complaint(mut self) -> Option<String> {
        let _ = timeout(5 * SILENCE, self.running.wait()).await;
        self.running.kill();
        let line = timeout(5 * SILENCE, self.logging).await.ok()?.ok()?;
        (!line.is_empty()).then(|| excerpt(line.trim(), 200))
    }
}

/// Copies `errors` to `log`, and returns the last line that is not empty.
async fn copy_to_log(errors: ChildStderr, log: Option<File>) -> String {
    let (mut errors, mut last) = (BufReader::new(errors), String::new());
    loop {
        let mut line = Vec::new();
        let read = (&mut errors).take(LOG_LINE_BYTES_MAX).read_until(b'\n', &mut line).await;
        let (Ok(1..), line) = (read, String::from_utf8_lossy(&line)) else { return last };
        let has_room = |log: &&File| log.metadata().is_ok_and(|it| it.len() < LOG_BYTES_MAX);
        // The recorder already reports a full disk.
        let _ = log
            .as_ref()
            .filter(has_room)
            .map(|mut log| log.write_all(hide_in_file(&line).as_bytes()));
        if !line.trim().is_empty() {
            last = line.into_owned();
        }
        tokio::task::consume_budget().await;
    }
}
