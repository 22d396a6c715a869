//! Runs the client programs that stream a store's changes, one process per subscription.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::format::CommandVariables;
use crate::sandbox::user;

/// The command and environment with which feed programs are started.
pub(crate) struct FeedLauncher {
    pub(super) command: String,
    /// Command variables, by node.
    pub(super) variables: BTreeMap<String, CommandVariables>,
    pub(super) path: String,
    pub(super) files: PathBuf,
    /// Log file for the programs' error output.
    pub(super) log: PathBuf,
}

/// A running feed program. Dropping it kills its process group.
pub(crate) struct FeedProgram {
    child: Child,
    /// Kept open, because many programs exit at EOF on stdin.
    _input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl FeedLauncher {
    /// Starts a feed program for `node` and sends it the subscription request `line`.
    ///
    /// # Errors
    /// If the program cannot be started or does not accept the request.
    pub(crate) async fn launch(&self, node: &str, line: &str) -> Result<FeedProgram, String> {
        let log = std::fs::File::options().create(true).append(true).open(&self.log).ok();
        let variables = self.variables.get(node).ok_or_else(|| format!("unknown node {node}"))?;
        let mut command = Command::from(user::shell(&self.command));
        command
            .env_clear()
            .envs(variables.environment(&self.path))
            .current_dir(&self.files)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.map_or_else(Stdio::null, Stdio::from))
            .process_group(0);
        let mut child =
            command.spawn().map_err(|error| format!("cannot start the program: {error}"))?;
        let mut input = child.stdin.take().expect("its input was asked to be a pipe");
        let output = child.stdout.take().expect("its output was asked to be a pipe");
        let sent = input.write_all(format!("{line}\n").as_bytes()).await;
        let output = BufReader::new(output).lines();
        let program = FeedProgram { child, _input: input, output };
        sent.map_err(|_| "the program exited, or closed its standard input".to_owned())?;
        Ok(program)
    }
}

impl FeedProgram {
    /// Returns the next line, or `None` at EOF. Cancellation-safe.
    pub(crate) async fn next_line(&mut self) -> Option<String> {
        self.output.next_line().await.ok().flatten()
    }
}

impl Drop for FeedProgram {
    fn drop(&mut self) {
        user::kill_group(self.child.id());
    }
}
