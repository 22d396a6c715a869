//! Starts `squall run`, or another command of Squall, as a child process.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::fs::{MemfdFlags, memfd_create};

use crate::host::supervise::spawn_unblocked;
use crate::plan::inferred_rules::pass_rules_to_child;
use crate::plan::options::plan::peer_trial::pass_results_to_child;
use crate::results::saved_verdict::OUTPUT_FILE;
use crate::support::server_url::credentials::pass_to_child;

/// The arguments and environment of a child `squall run`.
#[derive(Debug, Clone, Default)]
pub(crate) struct ChildRunSpec {
    /// Arguments to append to the child's command line, `squall run --supervised --out DIR`.
    pub(crate) args: Vec<OsString>,
    /// The test plan as JSON, sent to the child's stdin. If `None`, the child generates a plan from
    /// `args`.
    pub(crate) plan: Option<String>,
    /// A directory to prepend to `PATH`.
    pub(crate) programs_dir: Option<PathBuf>,
    /// Another Squall binary to run; `None` for the current executable.
    pub(crate) squall: Option<PathBuf>,
    /// How long the child may keep its nodes frozen for inspection after a violation. This is added
    /// to its time limit.
    pub(crate) freeze_time: Duration,
    pub(crate) output: ChildOutput,
}

/// Where the output of a child run goes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ChildOutput {
    /// Its stderr goes into a file in the directory that the job chose for it.
    #[default]
    File,
    /// Its stderr is read for errors and dropped, since the directory is the user's.
    Memory,
    /// Both streams are those of this process.
    Inherited,
}

impl ChildRunSpec {
    pub(crate) fn from_args(args: impl IntoIterator<Item = impl Into<OsString>>) -> ChildRunSpec {
        ChildRunSpec { args: args.into_iter().map(Into::into).collect(), ..ChildRunSpec::default() }
    }

    /// Starts a run that creates its run directory in `out`. Also returns the file with its stderr.
    pub(super) fn spawn(
        &self,
        out: &Path,
        name_file: Option<&Path>,
    ) -> Result<(Child, Option<File>)> {
        let mut command = match &self.squall {
            Some(program) => command_for(program),
            None => helper_command(),
        };
        command.args(["run", "--supervised", "--out"]).arg(out);
        if let Some(file) = name_file {
            command.arg("--name-file").arg(file);
        }
        command.args(&self.args);
        if self.plan.is_some() {
            command.arg("--plan=-").stdin(Stdio::piped());
        }
        pass_results_to_child(&mut command);
        pass_rules_to_child(&mut command);
        if let Some(programs) = &self.programs_dir {
            let others = std::env::var_os("PATH").unwrap_or_default();
            let all = std::iter::once(programs.clone()).chain(std::env::split_paths(&others));
            let path = std::env::join_paths(all)
                .context("cannot add the directory of the programs to PATH")?;
            command.env("PATH", path);
        }
        let log = self.output.open(out)?;
        match &log {
            Some(log) => command.stderr(log.try_clone()?),
            None => command.stdout(Stdio::inherit()).stderr(Stdio::inherit()),
        };
        let mut child = spawn_unblocked(&mut command).context("cannot start a run")?;
        if let (Some(plan), Some(mut stdin)) = (&self.plan, child.stdin.take()) {
            // A run that has already exited says why.
            let _ = stdin.write_all(plan.as_bytes());
        }
        Ok((child, log))
    }
}

impl ChildOutput {
    fn open(self, out: &Path) -> Result<Option<File>> {
        let file = match self {
            ChildOutput::Inherited => return Ok(None),
            ChildOutput::Memory => File::from(
                memfd_create("run", MemfdFlags::CLOEXEC)
                    .context("cannot redirect a run's output")?,
            ),
            ChildOutput::File => {
                fs::create_dir_all(out)
                    .with_context(|| format!("cannot create {}", out.display()))?;
                let mut options = File::options();
                options.read(true).write(true).create(true).truncate(true);
                options.open(out.join(OUTPUT_FILE)).context("cannot create a run's output file")?
            }
        };
        Ok(Some(file))
    }
}

/// Returns a command that starts this program without input or output.
pub(crate) fn helper_command() -> Command {
    #[cfg(test)]
    if let Some(program) = CHILD_PROGRAM.with_borrow(Clone::clone) {
        return command_for(&program);
    }
    command_for(Path::new("/proc/self/exe"))
}

fn command_for(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // Ctrl-C then reaches only the parent, which forwards it once.
    command.process_group(0);
    pass_to_child(&mut command);
    command
}

/// An error as a child has printed it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PrintedError {
    pub(super) message: String,
    pub(super) hint: String,
}

impl PrintedError {
    /// Returns the last error in a child's stderr, or an empty one.
    pub(super) fn read(log: &mut File) -> PrintedError {
        let mut bytes = b"\n".to_vec();
        let _ = log.rewind().and_then(|()| log.read_to_end(&mut bytes));
        let text = String::from_utf8_lossy(&bytes);
        let Some((_, error)) = text.rsplit_once("\nerror: ") else {
            return PrintedError::default();
        };
        let (message, rest) = error.split_once('\n').unwrap_or((error, ""));
        let hint = rest.strip_prefix("hint: ").unwrap_or_default();
        PrintedError { message: message.to_owned(), hint: hint.trim().replace("\n  ", " ") }
    }
}

#[cfg(test)]
thread_local! {
    static CHILD_PROGRAM: std::cell::RefCell<Option<PathBuf>> = const { std::cell::RefCell::new(None) };
}

/// Makes the jobs of this thread start `program` in place of Squall.
#[cfg(test)]
pub(crate) fn replace_child_program(program: &Path) {
    CHILD_PROGRAM.set(Some(program.to_owned()));
}
