//! Implements `--json`: standard output is exactly one JSON document, however the command ends.
//!
//! The real standard output is put aside, and descriptor 1 becomes a copy of standard error. Neither
//! Squall nor a child process can then print anything beside the document. With `--scenario -`, the
//! answers to the steps precede it, and it takes one line like them.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};

use anyhow::Result;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, raise, sigaction};
use serde_json::json;

use crate::support::exit;
use crate::support::server_url::connection_strings::hide_typed_passwords;

static REAL_STDOUT: OnceLock<File> = OnceLock::new();
static DOCUMENT: Mutex<Option<String>> = Mutex::new(None);
static IS_IN_LINES: AtomicBool = AtomicBool::new(false);
static IS_PRINTED: AtomicBool = AtomicBool::new(false);

/// The `--json` option, shared by several commands.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct JsonArgs {
    /// Print the result as one JSON document, and all other output to standard error
    #[arg(long, help_heading = None)]
    json: bool,
}

impl JsonArgs {
    /// Reserves standard output for lines of JSON, of which the document is the last.
    pub(crate) fn apply_as_lines() -> Result<()> {
        IS_IN_LINES.store(true, Ordering::Relaxed);
        JsonArgs { json: true }.apply()
    }

    /// Reserves standard output for the document, if the option is given.
    #[allow(unsafe_code, reason = "sigaction(2) has no safe wrapper")]
    pub(crate) fn apply(&self) -> Result<()> {
        if !self.json {
            return Ok(());
        }
        let real = std::io::stdout().as_fd().try_clone_to_owned()?;
        REAL_STDOUT.get_or_init(|| real.into());
        nix::unistd::dup2_stdout(std::io::stderr())?;
        // Commands block these signals while they can end in an orderly way.
        let action = SigAction::new(
            SigHandler::Handler(print_and_die),
            SaFlags::SA_RESETHAND,
            SigSet::all(),
        );
        for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
            // SAFETY: the handler uses only atomics, write(2) and raise(3).
            let previous = unsafe { sigaction(signal, &action) }?;
            if matches!(previous.handler(), SigHandler::SigIgn) {
                // SAFETY: this installs no handler. A signal stays ignored, as under `nohup`.
                unsafe { sigaction(signal, &previous) }?;
            }
        }
        Ok(())
    }
}

extern "C" fn print_and_die(signal: libc::c_int) {
    // A signal handler cannot format anything. The codes are those that a shell reports.
    let _ = print_once(match signal {
        libc::SIGHUP => "{\"exit_code\":129,\"interrupted\":true,\"squall_exit\":1}\n",
        libc::SIGTERM => "{\"exit_code\":143,\"interrupted\":true,\"squall_exit\":1}\n",
        _ => "{\"exit_code\":130,\"interrupted\":true,\"squall_exit\":1}\n",
    });
    let _ = Signal::try_from(signal).and_then(raise);
}

fn print_once(document: &str) -> io::Result<()> {
    match REAL_STDOUT.get() {
        Some(mut stdout) if !IS_PRINTED.swap(true, Ordering::SeqCst) => {
            stdout.write_all(document.as_bytes())
        }
        _ => Ok(()),
    }
}

/// Returns whether this process has reserved its standard output.
pub(crate) fn is_reserved() -> bool {
    REAL_STDOUT.get().is_some()
}

/// Prints a line before the document. If its reader has gone, the input ends too.
pub(crate) fn print_line(json: &str) {
    if let Some(mut stdout) = REAL_STDOUT.get() {
        let _ = stdout.write_all(format!("{json}\n").as_bytes());
    }
}

fn lock_document() -> MutexGuard<'static, Option<String>> {
    DOCUMENT.lock().expect("no holder of this lock panics")
}

/// Sets or replaces the command's result. Without `--json`, `render` is not called.
pub(crate) fn set_document(render: impl FnOnce() -> String) {
    if REAL_STDOUT.get().is_some() {
        let document = render();
        *lock_document() = Some(document);
    }
}

/// Returns the document of a command that has no result.
pub(crate) fn exit_document(code: u8, error: Option<String>) -> String {
    let mut document =
        json!({"squall_exit": 1, "exit_code": code, "interrupted": code == exit::INTERRUPTED});
    if let Some(error) = error {
        document["error"] = hide_typed_passwords(error).into();
    }
    format!("{document}\n")
}

/// Prints the document, just before the process exits with `code`.
pub(crate) fn finish(code: u8, error: Option<String>) {
    if REAL_STDOUT.get().is_some() {
        // A signal must not cut the document short.
        let _ = SigSet::all().thread_block();
        let mut document = lock_document().take().unwrap_or_else(|| exit_document(code, error));
        if IS_IN_LINES.load(Ordering::Relaxed) {
            // A string in JSON has no line break.
            document = document.lines().map(str::trim_start).collect();
        }
        crate::support::console::stdout::keep_error(print_once(&format!(
            "{}\n",
            document.trim_end()
        )));
    }
}
