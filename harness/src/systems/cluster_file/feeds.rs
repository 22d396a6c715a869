//! Runs the client programs that stream a store's changes, one process per subscription.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};

use super::format::CommandVariables;
use crate::sandbox::user;

/// The command and environment for starting a process that subscribes to the store's change feed.
pub(crate) struct ChangeFeedCommand {
    pub(super) command: String,
    /// Command variables, by node.
    pub(super) variables: BTreeMap<String, CommandVariables>,
    pub(super) path: String,
    pub(super) files: PathBuf,
    /// Log file for the programs' error output.
    pub(super) log: PathBuf,
}

/// A client process that subscribes to the store's change feed and prints its events. Dropping this
/// kills the process group.
pub(crate) struct ChangeFeedProcess {
    child: Child,
    /// Kept open, because many programs exit at EOF on stdin.
    _input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl ChangeFeedCommand {
    /// Starts a change feed process for `node`, and writes `subscription_request` to its stdin.
    ///
    /// # Errors
    /// If the program cannot be started or does not accept the request.
    pub(crate) async fn spawn(
        &self,
        node: &str,
        subscription_request: &str,
    ) -> Result<ChangeFeedProcess, String> {
        let log = std::fs::File::options().create(true).append(true).open(&self.log).ok();
        let variables = self.variables.get(node).ok_or_else(|| format!("unknown node {node}"))?;
        let mut command = variables.shell(&self.command, &self.path, &self.files);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.map_or_else(Stdio::null, Stdio::from))
            .process_group(0);
        let mut child =
            command.spawn().map_err(|error| format!("cannot start the program: {error}"))?;
        let mut input = child.stdin.take().expect("stdin is piped");
        let output = child.stdout.take().expect("stdout is piped");
        let sent = input.write_all(format!("{subscription_request}\n").as_bytes()).await;
        let output = BufReader::new(output).lines();
        let program = ChangeFeedProcess { child, _input: input, output };
        sent.map_err(|_| "the program exited, or closed its standard input".to_owned())?;
        Ok(program)
    }
}

impl ChangeFeedProcess {
    /// Returns the next line, or `None` at EOF. Cancellation-safe.
    pub(crate) async fn next_line(&mut self) -> Option<String> {
        self.output.next_line().await.ok().flatten()
    }
}

impl Drop for ChangeFeedProcess {
    fn drop(&mut self) {
        user::kill_group(self.child.id());
    }
}
