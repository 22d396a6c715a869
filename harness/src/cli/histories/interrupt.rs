//! Handles Ctrl-C in `squall check`. The first signal during the check stops it, so that the
//! partial result is printed. A second signal exits the program, as does one before or after the
//! check.
//!
//! A thread waits for the signals. It only starts when the checker first polls for an interrupt,
//! since most histories are checked before then.

use std::process;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::thread;

use anyhow::Result;

use crate::host::memory;
use crate::host::supervise::SignalReceiver;
use crate::support::exit;

/// The flags shared between the checker and the signal thread.
#[derive(Debug, Default)]
struct InterruptState {
    is_checking: AtomicBool,
    stop_requested: AtomicBool,
}

impl InterruptState {
    /// Records one signal, and returns whether the program must exit.
    fn record_signal(&self) -> bool {
        !self.is_checking.load(Ordering::SeqCst) || self.stop_requested.swap(true, Ordering::SeqCst)
    }
}

/// Handles Ctrl-C and termination signals during a check.
pub(in crate::cli) struct InterruptHandler {
    state: Arc<InterruptState>,
    /// The signal listener, until the signal thread takes it.
    signals: Mutex<Option<SignalReceiver>>,
    started: Once,
}

impl InterruptHandler {
    /// Takes over signal handling. Call this before spawning any thread.
    pub(in crate::cli) fn install() -> Result<InterruptHandler> {
        let signals = Mutex::new(Some(SignalReceiver::install()?));
        Ok(InterruptHandler { state: Arc::default(), signals, started: Once::new() })
    }

    /// Starts the signal thread and the memory watchdog, unless they are already running.
    pub(in crate::cli) fn start_background_threads(&self) {
        self.started.call_once(|| {
            // Even a short history can make the search use a lot of memory.
            memory::watch_cgroup_limit();
            let signals = self.signals.lock().unwrap_or_else(PoisonError::into_inner).take();
            let Some(signals) = signals else { return };
            let watched = self.state.clone();
            let watch = move || {
                while let Ok(count) = signals.wait() {
                    if (0..count).any(|_| watched.record_signal()) {
                        crate::support::console::json_output::finish(exit::INTERRUPTED, None);
                        process::exit(exit::INTERRUPTED.into());
                    }
                }
            };
            if let Err(error) = thread::Builder::new().name("signals".into()).spawn(watch) {
                tracing::warn!(%error, "cannot start the thread that handles signals");
            }
        });
    }

    /// Runs `check`, during which the first Ctrl-C requests a stop instead of exiting. `check` must
    /// poll [`InterruptHandler::poll_stop`] to notice the request.
    pub(in crate::cli) fn run_interruptible<R>(&self, check: impl FnOnce() -> R) -> R {
        self.state.is_checking.store(true, Ordering::SeqCst);
        let result = check();
        self.state.is_checking.store(false, Ordering::SeqCst);
        result
    }

    /// Returns whether the user asked to stop the check, for example with Ctrl-C. The first call
    /// starts the thread that listens for signals.
    pub(in crate::cli) fn poll_stop(&self) -> bool {
        self.start_background_threads();
        self.was_stop_requested()
    }

    /// Returns whether the user asked to stop the check, without starting the signal thread.
    pub(in crate::cli) fn was_stop_requested(&self) -> bool {
        self.state.stop_requested.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a handler that receives no real signals.
    fn test_handler() -> InterruptHandler {
        InterruptHandler { state: Arc::default(), signals: Mutex::default(), started: Once::new() }
    }

    #[test]
    fn the_first_signal_stops_the_check_and_any_other_exits() {
        let interrupt = test_handler();
        interrupt.run_interruptible(|| {
            assert!(!interrupt.poll_stop());
            assert!(!interrupt.state.record_signal());
            assert!(interrupt.poll_stop());
            assert!(interrupt.state.record_signal());
        });
        assert!(interrupt.state.record_signal());
        assert!(self::test_handler().state.record_signal(), "nothing is judged yet");
    }
}
