//! Runs the client programs that stream a store's changes, one process per subscription.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tokio::io::AsyncWriteExt;

use super::line_process::LineProcess;
use crate::stores::cluster_file::format::CommandVariables;

/// The command and environment for starting a process that subscribes to the store's change feed.
pub(crate) struct ChangeFeedCommand {
    pub(in crate::stores::cluster_file) command: String,
    /// Command variables, by node.
    pub(in crate::stores::cluster_file) variables: BTreeMap<String, CommandVariables>,
    pub(in crate::stores::cluster_file) path: String,
    pub(in crate::stores::cluster_file) files: PathBuf,
    /// Log file for the programs' error output.
    pub(in crate::stores::cluster_file) log: PathBuf,
}

/// A client process that subscribes to the store's change feed and prints its events. Dropping this
/// kills the process group. Its input stays open, because many programs exit at the end of that.
pub(crate) struct ChangeFeedProcess(LineProcess);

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
        let variables = self.variables.get(node).ok_or_else(|| format!("unknown node {node}"))?;
        let shell = variables.shell(&self.command, &self.path, &self.files);
        let mut program = LineProcess::spawn(shell, Some(&self.log))
            .map_err(|error| format!("cannot start the program: {error}"))?;
        let input = program.input.as_mut().expect("stdin is piped");
        let sent = input.write_all(format!("{subscription_request}\n").as_bytes()).await;
        sent.map_err(|_| "the program exited, or closed its standard input".to_owned())?;
        Ok(ChangeFeedProcess(program))
    }
}

impl ChangeFeedProcess {
    /// Returns the next line, or `None` at EOF. Cancellation-safe.
    pub(crate) async fn next_line(&mut self) -> Option<String> {
        self.0.next_line().await.ok().flatten()
    }
}
