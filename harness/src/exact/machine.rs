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

use super::guest::{AT, BRANCH, FAILED, LEFT, ORDERS};
use super::watch::Watch;
use crate::codec;
use crate::exit::usage;
use crate::report::stdout;
use crate::supervise::{Signals, spawn_unblocked};

/// The QEMU executable, from the package `qemu-system-x86`.
pub(super) const QEMU: &str = "qemu-system-x86_64";

/// Size of the VM's RAM.
pub(super) const MEMORY_MIB: u32 = 1536;

/// Name of the saved VM state at which every replay log begins.
pub(super) const START: &str = "start";

/// Name of the saved VM state in the middle of a replay log.
pub(super) const PLACE: &str = "place";

/// Disables fast string instructions, so that the kernel copies memory by words: a bytewise
/// `rep movsb` counts as one instruction per byte.
const PROCESSOR: &str = "max,-erms,-fsrm";
const KERNEL_WORDS: &str = "console=ttyS0 quiet panic=-1 mitigations=off rdinit=/init \
                            clearcpuid=rep_good,erms,fsrm -- __exact first";

/// Time limit for the response to one QMP command.
const ANSWER_BOUND: Duration = Duration::from_secs(120);

/// Interval between progress messages.
const NOTE_EVERY: Duration = Duration::from_secs(10);

/// Whether QEMU writes its replay log or replays from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Log {
    Record,
    Play,
}

/// Configuration of a QEMU process. A replay needs the same values as its recording, except paths.
pub(super) struct Setup<'a> {
    /// Directory of the VM snapshot, which holds RAM, device state and kernel.
    pub(super) saved: &'a Path,
    /// Directory for the files that QEMU writes.
    pub(super) own: &'a Path,
    /// Initramfs for the first boot; `None` when starting from a snapshot.
    pub(super) image: Option<&'a Path>,
    pub(super) seed: u64,
    /// Number of the alternative continuation; 0 for the original run.
    pub(super) branch: u32,
    /// Loopback port on which QEMU serves gdb.
    pub(super) gdb: Option<u16>,
    pub(super) log: Log,
    /// True if the VM modifies the snapshot in place.
    pub(super) keeps: bool,
}

impl Setup<'_> {
    pub(super) fn log_file(&self) -> PathBuf {
        self.own.join("log")
    }

    fn said(&self) -> PathBuf {
        self.own.join("said")
    }

    pub(super) fn console(&self) -> PathBuf {
        self.own.join("console")
    }

    fn words(&self) -> Result<Vec<String>> {
        let path = |path: PathBuf| -> Result<String> {
            let text = path
                .to_str()
                .with_context(|| format!("the path {} is not valid UTF-8", path.display()))?;
            // QEMU escapes a comma in an option value by doubling it.
            Ok(text.replace(',', ",,"))
        };
        let (mode, keeps) = (if self.log == Log::Play { "replay" } else { "record" }, self.keeps);
        let share = if keeps { "on" } else { "off" };
        let image = self.image.map_or_else(|| self.saved.join("nothing"), Path::to_owned);
        let log = path(self.log_file())?;
        let (memory, disk) = (path(self.saved.join("ram"))?, path(self.disk())?);
        let words = [
            ("-accel", "tcg,thread=single".into()),
            ("-icount", format!("shift=0,sleep=off,rr={mode},rrfile={log}")),
            ("-smp", "1".into()),
            ("-cpu", PROCESSOR.into()),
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
            ("-fw_cfg", format!("name={ORDERS},file={}", path(self.own.join("orders"))?)),
            ("-fw_cfg", format!("name={BRANCH},string={}", self.branch)),
            ("-chardev", format!("file,id=console,path={}", path(self.console())?)),
            ("-serial", "chardev:console".into()),
            ("-chardev", format!("file,id=said,path={}", path(self.said())?)),
            ("-device", "isa-debugcon,iobase=0xe9,chardev=said".into()),
            ("-chardev", "stdio,id=talk,signal=off".into()),
            ("-mon", "chardev=talk,mode=control".into()),
            ("-kernel", path(self.saved.join("kernel"))?),
            ("-initrd", path(image)?),
            ("-append", KERNEL_WORDS.into()),
            ("-drive", format!("file={disk},if=none,id=rr")),
        ];
        let gdb = self.gdb.map(|port| ("-gdb", format!("tcp:127.0.0.1:{port}")));
        let words = words.into_iter().chain(gdb);
        let words = words.flat_map(|(name, value)| [name.to_owned(), value]);
        Ok(words.filter(|word| !word.is_empty()).collect())
    }

    /// Returns the device state file. QEMU writes to it, so a run gets a private copy.
    fn disk(&self) -> PathBuf {
        if self.keeps { self.saved.join("devices") } else { self.own.join("devices") }
    }
}

/// The guest's final status: the run's duration and the location of its result archive.
pub(super) struct Stood {
    pub(super) took: Duration,
    /// Address of the result archive in guest memory; `bytes` is its length.
    address: u64,
    bytes: u64,
}

/// A running QEMU process.
pub(super) struct Machine<'a> {
    child: Child,
    stdin: ChildStdin,
    heard: Receiver<String>,
    setup: &'a Setup<'a>,
}

impl<'a> Machine<'a> {
    /// Starts QEMU with the VM paused.
    ///
    /// # Errors
    /// A usage error if QEMU is missing.
    pub(super) fn start(setup: &'a Setup<'a>) -> Result<Machine<'a>> {
        if !setup.keeps {
            fs::copy(setup.saved.join("devices"), setup.disk())
                .context("cannot copy the device state of the VM snapshot")?;
        }
        let errors =
            File::create(setup.own.join("errors")).context("cannot create QEMU's error log")?;
        let mut command = Command::new("/proc/self/exe");
        command
            .args(["__exact", "emulate"])
            .args(setup.words()?)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors);
        // Use a new process group, so that ctrl-C in the terminal does not reach QEMU.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut child = spawn_unblocked(&mut command).context("cannot start QEMU")?;
        let (stdin, said) = (child.stdin.take(), child.stdout.take());
        let (stdin, said) = stdin.zip(said).context("cannot connect to QEMU")?;
        let (tell, heard) = channel();
        let listen = move || {
            for line in BufReader::new(said).lines().map_while(Result::ok) {
                if tell.send(line).is_err() {
                    break;
                }
            }
        };
        std::thread::Builder::new()
            .name("qemu".into())
            .spawn(listen)
            .context("cannot start reading QEMU's output")?;
        let mut machine = Machine { child, stdin, heard, setup };
        machine.ask("qmp_capabilities", json!({}))?;
        Ok(machine)
    }

    /// Waits for QEMU after an unexpected exit and returns an error with the cause.
    fn death(&mut self) -> anyhow::Error {
        let status = self.child.wait().map_or_else(|why| why.to_string(), |code| code.to_string());
        let errors = tail(&self.setup.own.join("errors"));
        let why = if errors.is_empty() { tail(&self.setup.console()) } else { errors };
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

    fn ask(&mut self, what: &str, with: Value) -> Result<Value> {
        let line = codec::json(&json!({ "execute": what, "arguments": with }));
        if writeln!(self.stdin, "{line}").is_err() {
            return Err(self.death());
        }
        let until = Instant::now() + ANSWER_BOUND;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let line = match self.heard.recv_timeout(left) {
                Ok(line) => line,
                Err(RecvTimeoutError::Timeout) => {
                    bail!("QEMU did not respond to the command `{what}`")
                }
                Err(RecvTimeoutError::Disconnected) => return Err(self.death()),
            };
            let answer: Value =
                codec::from_json(&line).context("cannot parse a response from QEMU")?;
            if let Some(error) = answer.get("error") {
                bail!(
                    "QEMU rejected the command `{what}`: {}",
                    error["desc"].as_str().unwrap_or_default()
                );
            }
            if let Some(answer) = answer.get("return") {
                return Ok(answer.clone());
            }
        }
    }

    /// Runs `savevm` or `loadvm` for the device state only; the RAM stays in its backing file.
    fn state(&mut self, verb: &str, name: &str) -> Result<()> {
        let ignored =
            json!({ "capabilities": [{ "capability": "x-ignore-shared", "state": true }] });
        self.ask("migrate-set-capabilities", ignored)?;
        let line = json!({ "command-line": format!("{verb} {name}") });
        let said = self.ask("human-monitor-command", line)?;
        match said.as_str().map(str::trim) {
            Some("") | None => Ok(()),
            Some(why) => Err(anyhow!("{verb}: {why}")),
        }
    }

    pub(super) fn save(&mut self, name: &str) -> Result<()> {
        self.state("savevm", name)
    }

    pub(super) fn load(&mut self, name: &str) -> Result<()> {
        self.state("loadvm", name)
    }

    /// Shuts QEMU down cleanly, so that a replay log being recorded is complete.
    pub(super) fn end(mut self) -> Result<()> {
        if self.setup.log == Log::Play {
            return Ok(());
        }
        // Use a signal: QEMU logs it after the last executed instructions, but logs `quit` before
        // them, which could end a replay early (qemu/replay/replay.c, `replay_finish`).
        let pid = Pid::from_raw(
            i32::try_from(self.child.id()).context("QEMU's process ID is out of range")?,
        );
        kill(pid, Signal::SIGTERM).context("cannot stop QEMU")?;
        let status = self.child.wait().context("cannot wait for QEMU to exit")?;
        if status.success() { Ok(()) } else { Err(self.death()) }
    }

    /// Runs the VM until the guest stops it or its clock reaches `until_ms`.
    ///
    /// # Errors
    /// If QEMU exits or hangs, the guest reports a failure, or the user interrupts the run.
    pub(super) fn run(
        &mut self,
        signals: &Signals,
        what: &str,
        until_ms: Option<u64>,
    ) -> Result<Option<Stood>> {
        self.ask("cont", json!({}))?;
        let began = Instant::now();
        let mut watch = Watch::new(self.child.id());
        let mut noted = began;
        loop {
            match self.heard.recv_timeout(Duration::from_millis(50)) {
                Ok(line) if line.contains("\"STOP\"") => break,
                Ok(_) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(self.death()),
            }
            if signals.came()? > 0 {
                return Err(anyhow::Error::new(Interrupted));
            }
            let said = self.words_said();
            let at_ms =
                said.iter().rev().find_map(|line| line.strip_prefix(AT)?.parse::<u64>().ok());
            if let (Some(at_ms), Some(until_ms)) = (at_ms, until_ms)
                && at_ms >= until_ms
            {
                self.ask("stop", json!({}))?;
                return Ok(None);
            }
            let at_s = at_ms.map(|at_ms| at_ms / 1_000);
            if let Some(why) = watch.complaint(at_s) {
                bail!("{why}");
            }
            if noted.elapsed() >= NOTE_EVERY {
                noted = Instant::now();
                let took_s = began.elapsed().as_secs();
                match at_s {
                    Some(at_s) => stdout::note(&format!(
                        "{what}: {at_s} s of VM time after {took_s} s of real time"
                    )),
                    None => stdout::note(&format!("{what}: {took_s} s")),
                }
            }
        }
        let said = self.words_said();
        if let Some(why) = said.iter().find_map(|line| line.strip_prefix(FAILED)) {
            bail!("error inside the VM: {why}");
        }
        Ok(said.iter().find_map(|line| {
            let mut words = line.strip_prefix(LEFT)?.split(' ');
            Some(Stood {
                took: Duration::from_millis(words.next()?.parse().ok()?),
                address: words.next()?.parse().ok()?,
                bytes: words.next()?.parse().ok()?,
            })
        }))
    }

    /// Returns an error if QEMU has exited.
    pub(super) fn check(&mut self) -> Result<()> {
        match self.child.try_wait().context("cannot check whether QEMU is still running")? {
            Some(_) => Err(self.death()),
            None => Ok(()),
        }
    }

    /// Describes why the VM stopped, from QEMU's status, QEMU's errors and the guest console.
    pub(super) fn last_words(&mut self) -> String {
        let state = self.ask("query-status", json!({}));
        let state = state.map_or_else(
            |why| format!("{why:#}"),
            |state| state["status"].as_str().unwrap_or_default().to_owned(),
        );
        let said = [tail(&self.setup.own.join("errors")), tail(&self.setup.console())];
        let said = said.into_iter().filter(|said| !said.is_empty());
        std::iter::once(state).chain(said).collect::<Vec<_>>().join("; ")
    }

    fn words_said(&self) -> Vec<String> {
        let text = fs::read(self.setup.said()).unwrap_or_default();
        String::from_utf8_lossy(&text).lines().map(str::to_owned).collect()
    }

    /// Reads the result archive from the memory of a stopped VM.
    pub(super) fn take(&mut self, stood: &Stood) -> Result<Vec<u8>> {
        let file = self.setup.own.join("left");
        let with = json!({ "val": stood.address, "size": stood.bytes, "filename": file });
        self.ask("memsave", with).context("cannot read the VM's memory")?;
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
impl Drop for Machine<'_> {
    fn drop(&mut self) {
        // QEMU may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Error returned when the user interrupts a VM with a signal.
#[derive(Debug)]
pub(crate) struct Interrupted;

impl std::fmt::Display for Interrupted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("interrupted")
    }
}

impl std::error::Error for Interrupted {}

/// Returns the installed QEMU version; a replay log works only with the version that wrote it.
///
/// # Errors
/// A usage error if QEMU is missing or the host is not x86-64.
pub(super) fn version() -> Result<String> {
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
    let said = Command::new(QEMU).arg("--version").stdin(Stdio::null()).output();
    let said = said.map_err(|_| {
        usage(
            format!("`--exact` needs the program `{QEMU}`, which was not found"),
            "install QEMU: `apt-get install --no-install-recommends qemu-system-x86`",
        )
    })?;
    let text = String::from_utf8_lossy(&said.stdout);
    let version = text.lines().next().unwrap_or_default();
    Ok(version.trim_start_matches("QEMU emulator version ").trim().to_owned())
}
