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

use crate::exit;
use crate::memory;
use crate::supervise::Signals;

/// The flags shared between the checker and the signal thread.
#[derive(Debug, Default)]
struct State {
    judging: AtomicBool,
    asked: AtomicBool,
}

impl State {
    /// Records one signal, and returns whether the program must exit.
    fn take(&self) -> bool {
        !self.judging.load(Ordering::SeqCst) || self.asked.swap(true, Ordering::SeqCst)
    }
}

/// Handles Ctrl-C and termination signals during a check.
pub(super) struct Interrupt {
    state: Arc<State>,
    /// The signal listener, until the signal thread takes it.
    signals: Mutex<Option<Signals>>,
    started: Once,
}

impl Interrupt {
    /// Takes over signal handling. Call this before spawning any thread.
    pub(super) fn watch() -> Result<Interrupt> {
        let signals = Mutex::new(Some(Signals::take()?));
        Ok(Interrupt { state: Arc::default(), signals, started: Once::new() })
    }

    /// Starts the signal thread and the memory watchdog, unless they are already running.
    pub(super) fn start(&self) {
        self.started.call_once(|| {
            // Even a short history can make the search use a lot of memory.
            memory::watch_limit();
            let signals = self.signals.lock().unwrap_or_else(PoisonError::into_inner).take();
            let Some(signals) = signals else { return };
            let watched = self.state.clone();
            let watch = move || {
                while let Ok(count) = signals.wait() {
                    if (0..count).any(|_| watched.take()) {
                        process::exit(exit::INTERRUPTED.into());
                    }
                }
            };
            if let Err(error) = thread::Builder::new().name("signals".into()).spawn(watch) {
                tracing::warn!(%error, "cannot start the thread that handles signals");
            }
        });
    }

    /// Runs `check`, which a first signal stops early. It must poll
    /// [`InterruptHandler::poll_stop`].
    pub(super) fn during<R>(&self, judge: impl FnOnce() -> R) -> R {
        self.state.judging.store(true, Ordering::SeqCst);
        let judged = judge();
        self.state.judging.store(false, Ordering::SeqCst);
        judged
    }

    /// Returns whether the user asked to stop the check. Starts the signal thread on first use.
    pub(super) fn asked(&self) -> bool {
        self.start();
        self.was_asked()
    }

    /// Returns whether the user asked to stop the check, without starting the signal thread.
    pub(super) fn was_asked(&self) -> bool {
        self.state.asked.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a handler that receives no real signals.
    fn interrupt() -> Interrupt {
        Interrupt { state: Arc::default(), signals: Mutex::default(), started: Once::new() }
    }

    #[test]
    fn the_first_ends_the_judging_and_any_other_the_program() {
        let interrupt = interrupt();
        interrupt.during(|| {
            assert!(!interrupt.asked());
            assert!(!interrupt.state.take());
            assert!(interrupt.asked());
            assert!(interrupt.state.take());
        });
        assert!(interrupt.state.take());
        assert!(self::interrupt().state.take(), "nothing is judged yet");
    }
}
