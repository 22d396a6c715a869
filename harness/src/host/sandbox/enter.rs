//! Creates a sandbox and starts its PID 1.
//!
//! [`SandboxHandle::launch`] runs in the parent process, [`enter`] in an intermediate process, and
//! the child of that is PID 1. They communicate over stdin and stdout. The parent writes `go` once
//! IDs are mapped and `stop` on Ctrl-C; EOF means that it has died. The intermediate process writes
//! `unshared` or `refused`. PID 1 writes `held …` when it has frozen the nodes, and an error
//! message if it fails. With `--scenario -`, the parent also writes `step …` and `no more steps`, and
//! PID 1 writes `answer …`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread::JoinHandle;

use anyhow::{Context, Result, bail};
use nix::sched::CloneFlags;
use nix::unistd::{Gid, Uid, getegid, geteuid};

use super::id_namespace::write_id_maps;
use super::mounts::{self, MountTreeSpec};
use super::unconfined::UnconfinedRole;
use crate::host::image::id_map::IdSubstitutes;
use crate::host::supervise::{ChildExit, SignalReceiver, spawn_unblocked};
use crate::support::codec;
use crate::support::console::json_output;

/// The namespaces of a sandbox, apart from its user namespace.
pub(super) const NAMESPACES: CloneFlags = CloneFlags::CLONE_NEWNS
    .union(CloneFlags::CLONE_NEWNET)
    .union(CloneFlags::CLONE_NEWPID)
    .union(CloneFlags::CLONE_NEWUTS)
    .union(CloneFlags::CLONE_NEWIPC);

/// Prefix of the line with which the sandbox reports frozen nodes.
const HELD_PREFIX: &str = "held ";

/// Prefix of a line that passes a step of a scenario to the sandbox.
pub(crate) const STEP_PREFIX: &str = "step ";

/// The line that follows the last step.
pub(crate) const NO_MORE_STEPS: &str = "no more steps";

/// Prefix of the line with which the sandbox answers a step.
const ANSWER_PREFIX: &str = "answer ";

/// Maximum length of a line on the sandbox's stdout. An answer may have all that a request read.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// Options for the process inside the sandbox that are not part of the plan
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct SandboxArgs {
    /// Stop at the first violation and keep the nodes frozen for this many milliseconds
    #[arg(long)]
    pub hold_ms: Option<u64>,
    /// Resources provided by the process outside the sandbox, as JSON
    #[arg(long)]
    pub provided: Option<String>,
    /// Run the client self-test of a cluster file instead of testing the store
    #[arg(long)]
    pub examine: bool,
}

/// The parent process's handle to a running sandbox.
pub(crate) struct SandboxHandle {
    child: Child,
    /// The sandbox's stdin. EOF on it tells the sandbox that this process has died.
    lifeline: ChildStdin,
    /// Thread that reads the sandbox's output and returns its error message.
    listener: JoinHandle<String>,
    signals: SignalReceiver,
}

/// How a sandbox exited.
pub(crate) struct SandboxExit {
    /// The exit status, and whether a stop was requested.
    pub ended: ChildExit,
    /// The sandbox's final error message; empty if there was none.
    pub last_words: String,
}

impl SandboxHandle {
    /// Starts `squall __inside DIR` as PID 1 of new namespaces. The caller must be single-threaded.
    ///
    /// If `args` sets `hold_ms`, the run freezes its nodes at the first violation, so that the user
    /// can inspect them. `on_nodes_frozen` is then called on another thread, with a description of
    /// the frozen nodes and the PID of the sandbox's outermost process.
    ///
    /// # Errors
    /// If the namespaces cannot be created. The message gives the cause and a remedy.
    pub(crate) fn launch(
        run_dir: &Path,
        args: &SandboxArgs,
        on_nodes_frozen: fn(&str, u32),
    ) -> Result<SandboxHandle> {
        let signals = SignalReceiver::install()?;
        let chain = match spawn_sandbox_setup_process(run_dir, args, true)? {
            EnterOutcome::Entered(chain) => chain,
            EnterOutcome::Refused(why) if geteuid().is_root() => {
                match spawn_sandbox_setup_process(run_dir, args, false)? {
                    EnterOutcome::Entered(chain) => chain,
                    EnterOutcome::Refused(again) => {
                        bail!(
                            "cannot create namespaces: {why}; a retry without a user namespace also \
                         failed: {again}; run `squall doctor` for the commands that fix this"
                        )
                    }
                }
            }
            EnterOutcome::Refused(why) => {
                bail!(
                    "cannot create a user namespace: {why}; run `squall doctor` for the commands \
                     that fix this"
                )
            }
        };
        SandboxHandle::listen_to(chain, signals, on_nodes_frozen)
    }

    /// Like [`SandboxHandle::launch`], but without namespaces.
    pub(crate) fn launch_unconfined(
        run_dir: &Path,
        args: &SandboxArgs,
        on_nodes_frozen: fn(&str, u32),
    ) -> Result<SandboxHandle> {
        let signals = SignalReceiver::install()?;
        let chain = SandboxSetupProcess::spawn(&mut UnconfinedRole::Guard.command(run_dir, args))?;
        SandboxHandle::listen_to(chain, signals, on_nodes_frozen)
    }

    fn listen_to(
        SandboxSetupProcess { child, lifeline, output }: SandboxSetupProcess,
        signals: SignalReceiver,
        on_nodes_frozen: fn(&str, u32),
    ) -> Result<SandboxHandle> {
        let pid = child.id();
        let listener = std::thread::Builder::new()
            .name("listener".into())
            .spawn(move || read_sandbox_output(output, |held| on_nodes_frozen(held, pid)))
            .context("cannot start the thread that listens to the sandbox")?;
        Ok(SandboxHandle { child, lifeline, listener, signals })
    }

    /// Returns a function that passes a step of a scenario, or the end of the steps, to the sandbox.
    ///
    /// # Errors
    /// If no file descriptor is left.
    pub(crate) fn step_sender(&self) -> Result<impl FnMut(Option<String>) + use<>> {
        let mut pipe = fs::File::from(self.lifeline.as_fd().try_clone_to_owned()?);
        Ok(move |step: Option<String>| {
            let line = step.map_or(NO_MORE_STEPS.to_owned(), |step| format!("{STEP_PREFIX}{step}"));
            // A broken pipe means that the run has ended.
            let _ = pipe.write_all(format!("{line}\n").as_bytes());
        })
    }

    /// Waits for the sandbox to exit. The first SIGINT, SIGTERM or SIGHUP requests a stop, and the
    /// second kills it.
    ///
    /// # Errors
    /// If waiting for the process fails.
    pub(crate) fn wait(mut self) -> Result<SandboxExit> {
        let lifeline = &mut self.lifeline;
        let ended = self.signals.wait_for(&mut self.child, |_| {
            // A broken pipe means that the sandbox is already exiting.
            let _ = lifeline.write_all(b"stop\n");
        })?;
        // The pipe is closed, so the listener has finished. If it panicked, that has been reported.
        let last_words = self.listener.join().unwrap_or_default();
        Ok(SandboxExit { ended, last_words })
    }
}

/// Reads the sandbox's stdout until EOF, and returns its final error message, or an empty string if
/// there is none. Calls `on_nodes_frozen` for each notice that nodes were frozen for inspection.
fn read_sandbox_output(
    mut output: BufReader<ChildStdout>,
    on_nodes_frozen: impl Fn(&str),
) -> String {
    let mut last_message = String::new();
    while let Ok(Some(line)) = codec::read_line(&mut output, LINE_BYTES_MAX) {
        if let Some(held) = line.strip_prefix(HELD_PREFIX) {
            on_nodes_frozen(held.trim_end());
        } else if let Some(answer) = line.strip_prefix(ANSWER_PREFIX) {
            json_output::print_line(answer.trim_end());
        } else {
            last_message = line;
        }
    }
    last_message.trim().to_owned()
}

/// The `squall __enter` child process, which creates the sandbox's namespaces, and its pipes.
struct SandboxSetupProcess {
    child: Child,
    lifeline: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl SandboxSetupProcess {
    fn spawn(command: &mut Command) -> Result<SandboxSetupProcess> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = spawn_unblocked(command).context("cannot start the sandbox process")?;
        let lifeline = child.stdin.take().expect("stdin is piped");
        let output = BufReader::new(child.stdout.take().expect("stdout is piped"));
        Ok(SandboxSetupProcess { child, lifeline, output })
    }
}

enum EnterOutcome {
    Entered(SandboxSetupProcess),
    Refused(String),
}

fn spawn_sandbox_setup_process(
    run_dir: &Path,
    args: &SandboxArgs,
    use_user_namespace: bool,
) -> Result<EnterOutcome> {
    let root = geteuid().is_root();
    let mut command = Command::new("/proc/self/exe");
    command
        .arg("__enter")
        .args(use_user_namespace.then_some("--user-namespace"))
        .args(args.to_argv())
        .arg(run_dir)
        // Use a separate process group, so that Ctrl-C reaches only the parent, which stops the run
        // cleanly.
        .process_group(0);
    let SandboxSetupProcess { mut child, mut lifeline, mut output } =
        SandboxSetupProcess::spawn(&mut command)?;
    let mut response = String::new();
    output.read_line(&mut response).context("cannot read the response of the sandbox process")?;
    match response.trim_end().split_once(' ').unwrap_or((response.trim_end(), "")) {
        ("unshared", _) => {
            if use_user_namespace && root {
                write_id_maps(child.id(), &IdSubstitutes::new())?;
            }
            lifeline.write_all(b"go\n").context("cannot resume the sandbox process")?;
            Ok(EnterOutcome::Entered(SandboxSetupProcess { child, lifeline, output }))
        }
        (_, why) => {
            child.wait().context("cannot wait for the failed sandbox process")?;
            Ok(EnterOutcome::Refused(if why.is_empty() {
                "the sandbox process exited unexpectedly".into()
            } else {
                why.into()
            }))
        }
    }
}

impl SandboxArgs {
    pub(super) fn to_argv(&self) -> impl Iterator<Item = String> {
        let hold = self.hold_ms.map(|hold_ms| format!("--hold-ms={hold_ms}"));
        let provided = self.provided.as_ref().map(|provided| format!("--provided={provided}"));
        let examine = self.examine.then(|| "--examine".to_owned());
        hold.into_iter().chain(provided).chain(examine)
    }
}

/// Runs `squall __enter`: unshares the namespaces, waits for the ID mapping, starts PID 1 and
/// propagates its exit status.
///
/// # Errors
/// If a step fails. A refused `unshare` is instead reported to the parent as `refused`.
pub(crate) fn enter(run_dir: &Path, args: &SandboxArgs, use_user_namespace: bool) -> Result<i32> {
    mark_descriptors_cloexec().context("cannot mark inherited file descriptors close-on-exec")?;
    let mut flags = NAMESPACES;
    let (uid, gid) = (geteuid(), getegid());
    if use_user_namespace {
        flags |= CloneFlags::CLONE_NEWUSER;
    }
    if let Err(error) = nix::sched::unshare(flags) {
        send_to_parent(&format!("refused unshare: {}", error.desc()))?;
        return Ok(1);
    }
    // Must follow `unshare`: becoming root of a new user namespace may clear the death signal.
    die_with_parent()?;
    if use_user_namespace
        && !uid.is_root()
        && let Err(error) = map_to_root(uid, gid)
    {
        send_to_parent(&format!("refused cannot map user IDs: {error}"))?;
        return Ok(1);
    }
    send_to_parent("unshared")?;
    if !wait_for_parent_start_message() {
        return Ok(1); // the parent died before mapping the IDs
    }
    let mut inside = Command::new("/proc/self/exe")
        .arg("__inside")
        .args(args.to_argv())
        .arg(run_dir)
        .spawn()
        .context("cannot start the sandbox's init process")?;
    let status = inside.wait().context("cannot wait for the sandbox's init process")?;
    Ok(super::launch::shell_exit_code(status))
}

/// Makes this process root of its new user namespace. `uid` and `gid` are its IDs outside.
pub(super) fn map_to_root(uid: Uid, gid: Gid) -> std::io::Result<()> {
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("0 {uid} 1\n"))?;
    fs::write("/proc/self/gid_map", format!("0 {gid} 1\n"))
}

/// Waits for the parent to send `go\n` on stdin, and returns `false` on EOF. Reads byte by byte, so
/// that a later `stop` is left for the sandbox's PID 1.
fn wait_for_parent_start_message() -> bool {
    let mut byte = [0u8; 1];
    (0..3).all(|_| matches!(nix::unistd::read(std::io::stdin().as_fd(), &mut byte), Ok(1)))
}

fn send_to_parent(text: &str) -> Result<()> {
    let mut stdout = std::io::stdout().lock();
    stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.write_all(b"\n"))
        .and_then(|()| stdout.flush())
        .context("cannot respond to the process outside the sandbox")
}

/// Marks all descriptors except stdin, stdout and stderr close-on-exec, so that inherited ones (a
/// CI pipe, an editor's socket) do not leak into nodes.
#[allow(unsafe_code, reason = "inherited descriptors have no owner to borrow them from")]
pub(super) fn mark_descriptors_cloexec() -> std::io::Result<()> {
    for entry in fs::read_dir("/proc/self/fd")? {
        if let Ok(descriptor @ 3..) = entry?.file_name().to_string_lossy().parse::<libc::c_int>() {
            // SAFETY: the call closes nothing and touches no memory; it only sets a flag.
            unsafe { libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC) };
        }
    }
    Ok(())
}

/// Makes the kernel kill this process when its parent dies (`PR_SET_PDEATHSIG`).
///
/// # Errors
/// If `prctl` fails, which is not expected.
pub(crate) fn die_with_parent() -> Result<()> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
        .context("cannot set the parent death signal")
}

/// Sends the sandbox's fatal error message to the parent process, as a single line.
pub(crate) fn report_fatal_error(message: &str) {
    // If the parent is gone, the message is not needed.
    let _ = send_to_parent(&message.replace('\n', " "));
}

/// Tells the parent process that the nodes are frozen. `description` describes them in one line.
pub(crate) fn report_frozen_nodes(description: &str) {
    // If the parent is gone, this process is about to be killed anyway.
    let _ = send_to_parent(&format!("{HELD_PREFIX}{description}"));
}

/// Sends the answer to a step of a scenario to the parent process.
pub(crate) fn report_answer(json: &str) {
    let _ = send_to_parent(&format!("{ANSWER_PREFIX}{json}"));
}

/// Initialises the sandbox's PID 1 (`squall __inside`) before it starts any thread. Sets the parent
/// death signal and makes the file system read-only except for `run_dir` and `writable_dirs`.
///
/// # Errors
/// The error names the step that failed.
pub(crate) fn init_sandbox(
    run_dir: &Path,
    binaries: &[PathBuf],
    writable_dirs: &[PathBuf],
) -> Result<()> {
    die_with_parent()?;
    mounts::build_mount_tree(&MountTreeSpec {
        writable: Some(run_dir),
        squall: Some("/proc/self/exe".as_ref()),
        also_writable: writable_dirs,
        files: binaries,
        make_read_only: None,
        persistent_scratch: &[],
        minimal_dev: false,
    })
}
