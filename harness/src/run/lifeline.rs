//! The stdin pipe from the parent process: a `stop` line requests an orderly shutdown, and EOF
//! terminates the sandbox immediately. Other lines pass on the input of `--scenario -`.

use std::io::BufRead;

use tokio::sync::watch;

use super::scenario::dialogue;
use crate::host::sandbox::enter::{NO_MORE_STEPS, STEP_PREFIX};

/// The reason for stopping a run early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RunStopReason {
    /// The parent process received Ctrl-C or SIGTERM.
    Interrupted,
    /// The online checker found the described violation.
    Violation(String),
    /// Writing the history failed.
    RecordingFailed(String),
    /// The disk that holds the run directory has no room left.
    DiskFull,
    /// The harness hit a fatal error.
    HarnessError(String),
}

impl From<anyhow::Error> for RunStopReason {
    fn from(error: anyhow::Error) -> RunStopReason {
        RunStopReason::HarnessError(format!("{error:#}"))
    }
}

/// Broadcasts a stop request to all parts of a run. Only the first reason is kept.
#[derive(Debug, Clone)]
pub(super) struct StopSignal {
    reason: watch::Sender<Option<RunStopReason>>,
    /// Whether the parent process asked to stop, for example after Ctrl-C. It is set even if the
    /// run was already stopping for another reason.
    interrupted: watch::Sender<bool>,
}

impl StopSignal {
    pub(super) fn new() -> StopSignal {
        StopSignal { reason: watch::Sender::new(None), interrupted: watch::Sender::new(false) }
    }

    /// Requests a stop, unless one has already been requested.
    pub(super) fn stop(&self, reason: RunStopReason) {
        self.reason.send_if_modified(|current| {
            let first = current.is_none();
            if first {
                *current = Some(reason);
            }
            first
        });
    }

    /// Returns the stop reason, or `None` if no stop has been requested.
    pub(super) fn reason(&self) -> Option<RunStopReason> {
        self.reason.borrow().clone()
    }

    /// Stops the run because the parent process asked to, for example after Ctrl-C.
    pub(super) fn interrupt(&self) {
        self.stop(RunStopReason::Interrupted);
        self.interrupted.send_replace(true);
    }

    /// Waits until the parent process requests a stop.
    pub(super) async fn wait_for_interrupt(&self) {
        let mut receiver = self.interrupted.subscribe();
        if receiver.wait_for(|interrupted| *interrupted).await.is_err() {
            std::future::pending::<()>().await; // unreachable: `self` owns the sender
        }
    }

    /// Waits until a stop is requested for any reason.
    pub(super) async fn wait_for_stop(&self) -> RunStopReason {
        let mut receiver = self.reason.subscribe();
        let reason = receiver.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match reason {
            Ok(reason) => reason.expect("the wait ends only when a stop reason is set"),
            Err(_) => std::future::pending().await, // unreachable: `self` owns the sender
        }
    }
}

/// Spawns a thread that reads stop requests from stdin. EOF means that the parent has died, and
/// makes this process exit. Since it is PID 1 of the sandbox, the kernel then kills all other
/// processes there.
pub(super) fn listen_to_parent(stop_signal: StopSignal) -> std::io::Result<()> {
    std::thread::Builder::new().name("lifeline".into()).spawn(move || {
        for line in std::io::stdin().lock().lines() {
            match line.as_deref() {
                Ok("stop") => stop_signal.interrupt(),
                Ok(NO_MORE_STEPS) => dialogue::submit(None),
                Ok(line) => dialogue::submit(line.strip_prefix(STEP_PREFIX).map(str::to_owned)),
                Err(_) => break,
            }
        }
        std::process::exit(1);
    })?;
    Ok(())
}
