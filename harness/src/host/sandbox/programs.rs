//! Runs several named programs on one node, each below a supervisor of its own.
//!
//! ```text
//! init ─ squall __programs ─┬─ squall __program etcd ──── etcd
//!                           └─ squall __program patroni ─ patroni ─ postgres
//! ```
//!
//! A supervisor tags its program's output, and restarts the program after a fault has killed it. Any
//! other exit is a crash, which ends the node. The harness controls the supervisors through
//! [`ProgramFiles`], because files also work while the node is paused or down.

use std::fs;
use std::io::{BufRead, BufReader, PipeReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::sys::wait::{WaitStatus, wait};
use serde::{Deserialize, Serialize};

use super::launch::{NodeCommandLine, shell_exit_code};
use super::runtime_dir;
use crate::support::codec;

/// The `squall` subcommand that starts all programs of a node.
const NODE_SUBCOMMAND: &str = "__programs";

/// The `squall` subcommand that supervises one program.
const SUPERVISOR_SUBCOMMAND: &str = "__program";

/// Encloses the program's name at the start of an output line (the ASCII record separator).
const TAG: u8 = 0x1e;

/// Ends each piece of a split line, except the last one.
pub(crate) const CONTINUATION: &[u8] = &[TAG, b'\n'];

/// Longer lines are split. With its tag, a line fits into `PIPE_BUF`, so the kernel never mixes the
/// lines of two programs.
const LINE_BYTES_MAX: u64 = 4_000;

const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The most bytes that the kernel writes to a pipe in one piece.
const PIPE_BUF: usize = 4_096;

/// Follows the last output of a program that has crashed. Its children may keep the pipe open.
const END_MARK: &[u8] = &[TAG, TAG, b'\n'];

/// Time allowed for copying that output. Only a harness that has stopped reading exceeds it.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The logs and control files of a node's programs.
#[derive(Clone)]
pub(crate) struct ProgramFiles(PathBuf);

impl ProgramFiles {
    pub(crate) fn in_node_dir(node_dir: &Path) -> ProgramFiles {
        ProgramFiles(node_dir.join("programs"))
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.0
    }

    pub(crate) fn log(&self, program: &str) -> PathBuf {
        self.0.join(format!("{program}.log"))
    }

    /// The program does not start while this file exists.
    pub(crate) fn hold(&self, program: &str) -> PathBuf {
        self.0.join(format!("{program}.hold"))
    }

    /// If this file exists, the program's next exit is not a crash. Create it after the hold file.
    pub(crate) fn expected_exit(&self, program: &str) -> PathBuf {
        self.0.join(format!("{program}.killed"))
    }

    /// Contains the name of the program that crashed first.
    pub(crate) fn crashed(&self) -> PathBuf {
        self.0.join("crashed")
    }
}

/// The programs of a node, passed as a JSON command-line argument.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeProgramsSpec {
    /// A command that must succeed before the programs start.
    pub(crate) prepare: Option<NodeCommandLine>,
    /// The name and command of each program.
    pub(crate) programs: Vec<(String, NodeCommandLine)>,
}

impl NodeProgramsSpec {
    /// Returns the command that runs all programs. They share the environment of the first.
    pub(crate) fn into_command(mut self) -> NodeCommandLine {
        let commands = self.programs.iter_mut().map(|(_, it)| it).chain(&mut self.prepare);
        let envs: Vec<_> = commands.map(|command| std::mem::take(&mut command.env)).collect();
        NodeCommandLine {
            program: runtime_dir::launcher(),
            args: vec![NODE_SUBCOMMAND.into(), codec::to_json(&self)],
            env: envs.into_iter().next().unwrap_or_default(),
        }
    }

    /// Returns the programs that `command` runs, or `None` if it runs only one.
    pub(super) fn from_command(command: &NodeCommandLine) -> Option<NodeProgramsSpec> {
        match &command.args[..] {
            [subcommand, spec] if subcommand == NODE_SUBCOMMAND => codec::from_json(spec).ok(),
            _ => None,
        }
    }
}

/// Returns the arguments by which the supervisor of `program` can be recognized.
pub(crate) fn supervisor_args(program: &str) -> Vec<String> {
    vec![SUPERVISOR_SUBCOMMAND.into(), program.into()]
}

/// Splits a line of a node's output into the program that printed it and the text.
pub(crate) fn split_tagged_line(line: &[u8]) -> Option<(&str, &[u8])> {
    let mut parts = line.strip_prefix(&[TAG])?.splitn(2, |byte| *byte == TAG);
    let name = std::str::from_utf8(parts.next()?).ok().filter(|name| !name.contains('/'))?;
    Some((name, parts.next()?))
}

/// Runs `squall __programs`, and returns the exit code of the first program that crashes.
///
/// # Errors
/// The error names the step that failed.
pub(crate) fn run_programs(spec: &str) -> Result<i32> {
    let spec: NodeProgramsSpec =
        codec::from_json(spec).context("cannot parse the node's programs")?;
    if let Some(NodeCommandLine { program, args, .. }) = &spec.prepare {
        let status = Command::new(program).args(args).status().context("cannot run `init`")?;
        if !status.success() {
            return Ok(shell_exit_code(status));
        }
    }
    for (name, command) in &spec.programs {
        Command::new(runtime_dir::launcher())
            .args(supervisor_args(name))
            .arg(codec::to_json(command))
            .spawn()
            .with_context(|| format!("cannot start the supervisor of `{name}`"))?;
    }
    wait_for_exit(None)
}

/// Runs `squall __program` in the node's directory, and returns the program's exit code if it
/// crashes.
///
/// # Errors
/// The error names the step that failed.
pub(crate) fn supervise_program(name: &str, command: &str) -> Result<i32> {
    let NodeCommandLine { program, args, .. } =
        codec::from_json(command).context("cannot parse the program's command")?;
    nix::sys::prctl::set_child_subreaper(true).context("cannot become a subreaper")?;
    let files = ProgramFiles::in_node_dir(Path::new("."));
    let (output, mut input) = std::io::pipe().context("cannot create a pipe")?;
    let ((done, drained), tag) = (mpsc::channel(), [&[TAG], name.as_bytes(), &[TAG]].concat());
    std::thread::spawn(move || {
        copy_tagged(output, &tag);
        done.send(())
    });
    loop {
        // In this order, a kill that is announced meanwhile either holds the program or excuses it.
        let _ = fs::remove_file(files.expected_exit(name));
        if files.hold(name).exists() {
            std::thread::sleep(HOLD_POLL_INTERVAL);
            continue;
        }
        reap_orphans();
        let child = Command::new(&program)
            .args(&args)
            .stdout(input.try_clone()?)
            .stderr(input.try_clone()?)
            .spawn()
            .with_context(|| format!("cannot start the program `{name}`"))?;
        let code = wait_for_exit(Some(child.id()))?;
        if !files.expected_exit(name).exists() {
            // This fails if another program has crashed first.
            let _ = fs::File::create_new(files.crashed())
                .and_then(|mut it| it.write_all(name.as_bytes()));
            let _ = input.write_all(END_MARK);
            let _ = drained.recv_timeout(DRAIN_TIMEOUT);
            return Ok(code);
        }
    }
}

/// Reaps the processes of a killed program. A zombie would make its stale PID file look valid.
fn reap_orphans() {
    while let Ok(Some(_)) = rustix::process::wait(rustix::process::WaitOptions::NOHANG) {}
}

/// Reaps children until `child`, or any child if it is `None`, has exited. Returns its exit code.
fn wait_for_exit(child: Option<u32>) -> Result<i32> {
    loop {
        let (pid, code) = match wait() {
            Ok(WaitStatus::Exited(pid, code)) => (pid, code),
            Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, 128 + signal as i32),
            Ok(_) | Err(Errno::EINTR) => continue,
            Err(error) => return Err(error).context("cannot wait for a program"),
        };
        if child.is_none_or(|child| child == pid.as_raw().unsigned_abs()) {
            return Ok(code);
        }
    }
}

/// Copies `output` to standard error up to [`END_MARK`], with `tag` before each line.
fn copy_tagged(output: PipeReader, tag: &[u8]) {
    let mut output = BufReader::new(output);
    let mut line = Vec::new();
    let mut batch = Vec::new();
    while let Ok(1..) = (&mut output).take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
        let is_last = line.ends_with(END_MARK);
        if is_last {
            line.truncate(line.len() - END_MARK.len());
        }
        if !line.is_empty() && !line.ends_with(b"\n") {
            let is_split = line.len() as u64 == LINE_BYTES_MAX;
            line.extend(if is_split { CONTINUATION } else { b"\n" });
        }
        if batch.len() + tag.len() + line.len() > PIPE_BUF {
            write_batch(&mut batch);
        }
        if !line.is_empty() {
            batch.extend_from_slice(tag);
            batch.append(&mut line);
        }
        if is_last {
            break;
        }
        // The next line may take any time.
        if !output.buffer().contains(&b'\n') {
            write_batch(&mut batch);
        }
    }
    write_batch(&mut batch);
}

fn write_batch(batch: &mut Vec<u8>) {
    // This fails only if the harness has exited.
    let _ = std::io::stderr().write_all(batch);
    batch.clear();
}
