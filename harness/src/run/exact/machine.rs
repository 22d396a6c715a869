//! Starts a QEMU process and controls it through QMP (qemu/docs/interop/qmp-spec.rst).

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use super::guest::{BRANCH_FILE, JOB_FILE, STATUS_DONE, STATUS_FAILED, STATUS_TIME};
use super::watchdog::VmWatchdog;
use crate::host::runner::{QUERY_TIMEOUT, run_tool};
use crate::host::supervise::{SignalReceiver, spawn_unblocked};
use crate::support::codec;
use crate::support::console::stdout;
use crate::support::exit::usage;

/// The QEMU executable, from the package `qemu-system-x86`.
pub(super) const QEMU: &str = "qemu-system-x86_64";

/// Size of the VM's RAM.
pub(super) const MEMORY_MIB: u32 = 1536;

/// Name of the saved VM state at which every replay log begins.
pub(super) const START_STATE: &str = "start";

/// Name of the VM snapshot that is saved partway through a replay, to resume from that point in
/// time.
pub(super) const SEEK_STATE: &str = "place";

/// QEMU's `-cpu` value, with fast string instructions disabled. With them, the kernel would copy
/// memory with `rep movsb`, which QEMU counts as one instruction per byte rather than per word.
const CPU_MODEL: &str = "max,-erms,-fsrm";
const KERNEL_CMDLINE: &str = "console=ttyS0 quiet panic=-1 mitigations=off rdinit=/init \
                            clearcpuid=rep_good,erms,fsrm -- __exact first";

/// Time limit for the response to one QMP command.
const QMP_TIMEOUT: Duration = Duration::from_secs(120);

/// Interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Whether QEMU writes its replay log or replays from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplayMode {
    Record,
    Replay,
}

/// Configuration of a QEMU process. A replay needs the same values as its recording, except paths.
pub(super) struct VmConfig<'a> {
    /// Directory of the VM snapshot, which holds RAM, device state and kernel.
    pub(super) snapshot_dir: &'a Path,
    /// Directory for the files that QEMU writes.
    pub(super) work_dir: &'a Path,
    /// Initramfs for the first boot; `None` when starting from a snapshot.
    pub(super) initramfs: Option<&'a Path>,
    pub(super) seed: u64,
    /// Selects a variation of a recorded run. Each non-zero value changes the guest's thread
    /// scheduling in a different way; 0 leaves it unchanged.
    pub(super) schedule_variant: u32,
    /// Loopback port on which QEMU serves gdb.
    pub(super) gdb_port: Option<u16>,
    pub(super) mode: ReplayMode,
    /// Whether QEMU writes to the files in `snapshot_dir`, rather than leaving them unchanged.
    pub(super) writes_snapshot: bool,
}

impl VmConfig<'_> {
    pub(super) fn log_file(&self) -> PathBuf {
        self.work_dir.join("log")
    }

    fn status_file(&self) -> PathBuf {
        self.work_dir.join("said")
    }

    pub(super) fn console_file(&self) -> PathBuf {
        self.work_dir.join("console")
    }

    fn qemu_args(&self) -> Result<Vec<String>> {
        let path = |path: PathBuf| -> Result<String> {
            let text = path
                .to_str()
                .with_context(|| format!("the path {} is not valid UTF-8", path.display()))?;
            // QEMU escapes a comma in an option value by doubling it.
            Ok(text.replace(',', ",,"))
        };
        let (mode, writes_snapshot) = (
            if self.mode == ReplayMode::Replay { "replay" } else { "record" },
            self.writes_snapshot,
        );
        let share = if writes_snapshot { "on" } else { "off" };
        let image =
            self.initramfs.map_or_else(|| self.snapshot_dir.join("nothing"), Path::to_owned);
        let log = path(self.log_file())?;
        let (memory, disk) =
            (path(self.snapshot_dir.join("ram"))?, path(self.device_state_file())?);
        let args = [
            ("-accel", "tcg,thread=single".into()),
            ("-icount", format!("shift=0,sleep=off,rr={mode},rrfile={log}")),
            ("-smp", "1".into()),
            ("-cpu", CPU_MODEL.into()),
            ("-m", MEMORY_MIB.to_string()),
            (
                "-object",
                format!(
                    "memory-backend-file,id=ram,size={MEMORY_MIB}M,mem-path={memory},share={share}"
                ),
            ),
            ("-machine", "pc,memory-backend=ram".into()),
            ("-nodefaults", String::new()),
            ("-no-user-config", String::new()),
            ("-display", "none".into()),
            ("-no-reboot", String::new()),
            ("-S", String::new()),
            // Pause instead of exiting, so that the results can still be read from the VM's memory.
            ("-action", "panic=pause,shutdown=pause".into()),
            ("-device", "pvpanic".into()),
            ("-seed", self.seed.to_string()),
            ("-rtc", "base=2026-01-01T00:00:00,clock=vm".into()),
            ("-fw_cfg", format!("name={JOB_FILE},file={}", path(self.work_dir.join("orders"))?)),
            ("-fw_cfg", format!("name={BRANCH_FILE},string={}", self.schedule_variant)),
            ("-chardev", format!("file,id=console,path={}", path(self.console_file())?)),
            ("-serial", "chardev:console".into()),
            ("-chardev", format!("file,id=said,path={}", path(self.status_file())?)),
            ("-device", "isa-debugcon,iobase=0xe9,chardev=said".into()),
            ("-chardev", "stdio,id=talk,signal=off".into()),
            ("-mon", "chardev=talk,mode=control".into()),
            ("-kernel", path(self.snapshot_dir.join("kernel"))?),
            ("-initrd", path(image)?),
            ("-append", KERNEL_CMDLINE.into()),
            ("-drive", format!("file={disk},if=none,id=rr")),
        ];
        let gdb = self.gdb_port.map(|port| ("-gdb", format!("tcp:127.0.0.1:{port}")));
        let args = args.into_iter().chain(gdb);
        let args = args.flat_map(|(name, value)| [name.to_owned(), value]);
        Ok(args.filter(|arg| !arg.is_empty()).collect())
    }

    /// Returns the path of the file that holds the state of the VM's devices. QEMU writes to it, so
    /// this is a copy in `work_dir` unless the snapshot itself is to be updated.
    fn device_state_file(&self) -> PathBuf {
        if self.writes_snapshot {
            self.snapshot_dir.join("devices")
        } else {
            self.work_dir.join("devices")
        }
    }
}

/// The guest's final status: the run's duration and the location of its result archive.
pub(super) struct GuestFinalStatus {
    pub(super) took: Duration,
    /// Address of the result archive in guest memory.
    address: u64,
    /// Length of the result archive.
    bytes: u64,
}

/// A running QEMU process.
pub(super) struct QemuVm<'a> {
    child: Child,
    stdin: ChildStdin,
    qmp_lines: Receiver<String>,
    config: &'a VmConfig<'a>,
}

impl<'a> QemuVm<'a> {
    /// Starts QEMU with the VM paused.
    ///
    /// # Errors
    /// A usage error if QEMU is missing.
    pub(super) fn start(config: &'a VmConfig<'a>) -> Result<QemuVm<'a>> {
        if !config.writes_snapshot {
            fs::copy(config.snapshot_dir.join("devices"), config.device_state_file())
                .context("cannot copy the device state of the VM snapshot")?;
        }
        let errors = File::create(config.work_dir.join("errors"))
            .context("cannot create QEMU's error log")?;
        let mut command = Command::new("/proc/self/exe");
        command
            .args(["__exact", "emulate"])
            .args(config.qemu_args()?)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors);
        // Use a new process group, so that ctrl-C in the terminal does not reach QEMU.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut child = spawn_unblocked(&mut command).context("cannot start QEMU")?;
        let (stdin, qmp_output) = (child.stdin.take(), child.stdout.take());
        let (stdin, qmp_output) = stdin.zip(qmp_output).context("cannot connect to QEMU")?;
        let (sender, qmp_lines) = channel();
        let listen = move || {
            for line in BufReader::new(qmp_output).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        };
        std::thread::Builder::new()
            .name("qemu".into())
            .spawn(listen)
            .context("cannot start reading QEMU's output")?;
        let mut machine = QemuVm { child, stdin, qmp_lines, config };
        machine.execute_qmp("qmp_capabilities", json!({}))?;
        Ok(machine)
    }

    /// Waits for QEMU after an unexpected exit and returns an error with the cause.
    fn exit_error(&mut self) -> anyhow::Error {
        let status = self.child.wait().map_or_else(|why| why.to_string(), |code| code.to_string());
        let errors = tail(&self.config.work_dir.join("errors"));
        let why = if errors.is_empty() { tail(&self.config.console_file()) } else { errors };
        // A process killed by a signal prints nothing, so fall back on the exit status.
        let why = if why.is_empty() { status } else { why };
        if why.contains("No space left") {
            return usage(
                format!("the disk is full: {why}"),
                "free some disk space, or choose a directory on another disk with `--out DIR`",
            );
        }
        anyhow!("the VM exited unexpectedly: {why}")
    }

    fn execute_qmp(&mut self, command: &str, arguments: Value) -> Result<Value> {
        let line = codec::to_json(&json!({ "execute": command, "arguments": arguments }));
        if writeln!(self.stdin, "{line}").is_err() {
            return Err(self.exit_error());
        }
        let deadline = Instant::now() + QMP_TIMEOUT;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let line = match self.qmp_lines.recv_timeout(remaining) {
                Ok(line) => line,
                Err(RecvTimeoutError::Timeout) => {
                    bail!("QEMU did not respond to the command `{command}`")
                }
                Err(RecvTimeoutError::Disconnected) => return Err(self.exit_error()),
            };
            let response: Value =
                codec::from_json(&line).context("cannot parse a response from QEMU")?;
            if let Some(error) = response.get("error") {
                bail!(
                    "QEMU rejected the command `{command}`: {}",
                    error["desc"].as_str().unwrap_or_default()
                );
            }
            if let Some(response) = response.get("return") {
                return Ok(response.clone());
            }
        }
    }

    /// Runs QEMU's `savevm` or `loadvm` command on the snapshot `name`. Only device state is saved
    /// or loaded, because the VM's RAM is already kept in a file on the host.
    fn run_snapshot_command(&mut self, command: &str, name: &str) -> Result<()> {
        let ignored =
            json!({ "capabilities": [{ "capability": "x-ignore-shared", "state": true }] });
        self.execute_qmp("migrate-set-capabilities", ignored)?;
        let line = json!({ "command-line": format!("{command} {name}") });
        let response = self.execute_qmp("human-monitor-command", line)?;
        match response.as_str().map(str::trim) {
            Some("") | None => Ok(()),
            Some(why) => Err(anyhow!("{command}: {why}")),
        }
    }

    pub(super) fn save_state(&mut self, name: &str) -> Result<()> {
        self.run_snapshot_command("savevm", name)
    }

    pub(super) fn load_state(&mut self, name: &str) -> Result<()> {
        self.run_snapshot_command("loadvm", name)
    }

    /// Shuts QEMU down cleanly, so that a replay log being recorded is complete.
    pub(super) fn shut_down(mut self) -> Result<()> {
        if self.config.mode == ReplayMode::Replay {
            return Ok(());
        }
        // Use a signal: QEMU logs it after the last executed instructions, but logs `quit` before
        // them, which could end a replay early (qemu/replay/replay.c, `replay_finish`).
        let pid = Pid::from_raw(
            i32::try_from(self.child.id()).context("QEMU's process ID is out of range")?,
        );
        kill(pid, Signal::SIGTERM).context("cannot stop QEMU")?;
        let status = self.child.wait().context("cannot wait for QEMU to exit")?;
        if status.success() { Ok(()) } else { Err(self.exit_error()) }
    }

    /// Runs the VM until the guest stops it or its clock reaches `until_ms`.
    ///
    /// # Errors
    /// If QEMU exits or hangs, the guest reports a failure, or the user interrupts the run.
    pub(super) fn run(
        &mut self,
        signals: &SignalReceiver,
        label: &str,
        until_ms: Option<u64>,
    ) -> Result<Option<GuestFinalStatus>> {
        self.execute_qmp("cont", json!({}))?;
        let started = Instant::now();
        let mut watchdog = VmWatchdog::new(self.child.id());
        let mut last_progress = started;
        loop {
            match self.qmp_lines.recv_timeout(Duration::from_millis(50)) {
                Ok(line) if line.contains("\"STOP\"") => break,
                Ok(_) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(self.exit_error()),
            }
            if signals.drain_termination_signals()? > 0 {
                return Err(anyhow::Error::new(VmInterrupted));
            }
            let status_lines = self.read_status_lines();
            let at_ms = status_lines
                .iter()
                .rev()
                .find_map(|line| line.strip_prefix(STATUS_TIME)?.parse::<u64>().ok());
            if let (Some(at_ms), Some(until_ms)) = (at_ms, until_ms)
                && at_ms >= until_ms
            {
                self.execute_qmp("stop", json!({}))?;
                return Ok(None);
            }
            let at_s = at_ms.map(|at_ms| at_ms / 1_000);
            if let Some(why) = watchdog.detect_hang(at_s) {
                bail!("{why}");
            }
            if last_progress.elapsed() >= PROGRESS_INTERVAL {
                last_progress = Instant::now();
                let took_s = started.elapsed().as_secs();
                match at_s {
                    Some(at_s) => stdout::print_note(&format!(
                        "{label}: {at_s} s of VM time after {took_s} s of real time"
                    )),
                    None => stdout::print_note(&format!("{label}: {took_s} s")),
                }
            }
        }
        let status_lines = self.read_status_lines();
        if let Some(why) = status_lines.iter().find_map(|line| line.strip_prefix(STATUS_FAILED)) {
            bail!("error inside the VM: {why}");
        }
        Ok(status_lines.iter().find_map(|line| {
            let mut fields = line.strip_prefix(STATUS_DONE)?.split(' ');
            Some(GuestFinalStatus {
                took: Duration::from_millis(fields.next()?.parse().ok()?),
                address: fields.next()?.parse().ok()?,
                bytes: fields.next()?.parse().ok()?,
            })
        }))
    }

    /// Returns an error if QEMU has exited.
    pub(super) fn check_alive(&mut self) -> Result<()> {
        match self.child.try_wait().context("cannot check whether QEMU is still running")? {
            Some(_) => Err(self.exit_error()),
            None => Ok(()),
        }
    }

    /// Describes why the VM stopped, from QEMU's status, QEMU's errors and the guest console.
    pub(super) fn describe_stop(&mut self) -> String {
        let state = self.execute_qmp("query-status", json!({}));
        let state = state.map_or_else(
            |why| format!("{why:#}"),
            |state| state["status"].as_str().unwrap_or_default().to_owned(),
        );
        let log_tail =
            [tail(&self.config.work_dir.join("errors")), tail(&self.config.console_file())];
        let log_tail = log_tail.into_iter().filter(|log_tail| !log_tail.is_empty());
        std::iter::once(state).chain(log_tail).collect::<Vec<_>>().join("; ")
    }

    fn read_status_lines(&self) -> Vec<String> {
        let text = fs::read(self.config.status_file()).unwrap_or_default();
        String::from_utf8_lossy(&text).lines().map(str::to_owned).collect()
    }

    /// Reads the result archive from the memory of a stopped VM.
    pub(super) fn read_results(&mut self, completion: &GuestFinalStatus) -> Result<Vec<u8>> {
        let file = self.config.work_dir.join("left");
        let arguments =
            json!({ "val": completion.address, "size": completion.bytes, "filename": file });
        self.execute_qmp("memsave", arguments).context("cannot read the VM's memory")?;
        let bytes = fs::read(&file).context("cannot read the run's result files from the VM")?;
        fs::remove_file(&file).context("cannot remove the temporary copy of the run's results")?;
        Ok(bytes)
    }
}

/// Returns the last three non-empty lines of a file, joined by semicolons.
fn tail(path: &Path) -> String {
    let text = fs::read(path).map(|text| String::from_utf8_lossy(&text).into_owned());
    let text = text.unwrap_or_default();
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    lines[lines.len().saturating_sub(3)..].join("; ")
}

/// Kills QEMU, so that no VM outlives an error.
impl Drop for QemuVm<'_> {
    fn drop(&mut self) {
        // QEMU may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Error returned when the user interrupts a VM with a signal.
#[derive(Debug)]
pub(crate) struct VmInterrupted;

impl std::fmt::Display for VmInterrupted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("interrupted")
    }
}

impl std::error::Error for VmInterrupted {}

/// Returns the installed QEMU version; a replay log works only with the version that wrote it.
///
/// # Errors
/// A usage error if QEMU is missing or the host is not x86-64.
pub(super) fn qemu_version() -> Result<String> {
    // The x86-64 VM runs the host's own binaries.
    if !cfg!(target_arch = "x86_64") {
        return Err(usage(
            format!(
                "`--exact` needs an x86-64 CPU, but this machine is {}",
                std::env::consts::ARCH
            ),
            "run without `--exact`, or use an x86-64 machine",
        ));
    }
    let output = run_tool(Command::new(QEMU).arg("--version"), QUERY_TIMEOUT);
    let output = output.map_err(|_| {
        usage(
            format!("`--exact` needs the program `{QEMU}`, which was not found"),
            "install QEMU: `apt-get install --no-install-recommends qemu-system-x86`",
        )
    })?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().next().unwrap_or_default();
    Ok(version.trim_start_matches("QEMU emulator version ").trim().to_owned())
}
