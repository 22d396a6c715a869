//! Client programs that show the changes of a store: one program for each opening of a feed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::format::Variables;
use crate::sandbox::user;

/// What starts such programs.
pub(crate) struct FeedPrograms {
    pub(super) command: String,
    /// By node.
    pub(super) variables: BTreeMap<String, Variables>,
    pub(super) path: String,
    pub(super) files: PathBuf,
    /// Where they write what they complain about.
    pub(super) log: PathBuf,
}

/// A program that was told to show changes. It ends with this.
pub(crate) struct FeedProgram {
    child: Child,
    /// Open for as long as the feed is: many programs end with their input.
    _input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl FeedPrograms {
    /// Starts a program and tells it what to show.
    ///
    /// # Errors
    /// Says why it does not run.
    pub(crate) async fn open(&self, node: &str, line: &str) -> Result<FeedProgram, String> {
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
        let told = input.write_all(format!("{line}\n").as_bytes()).await;
        let output = BufReader::new(output).lines();
        let program = FeedProgram { child, _input: input, output };
        told.map_err(|_| "the program exited, or closed its standard input".to_owned())?;
        Ok(program)
    }
}

impl FeedProgram {
    /// The next line; `None` once it has ended. May be dropped while it waits.
    pub(crate) async fn next_line(&mut self) -> Option<String> {
        self.output.next_line().await.ok().flatten()
    }
}

impl Drop for FeedProgram {
    fn drop(&mut self) {
        user::kill_group(self.child.id());
    }
}
