//! ctrl-C while `squall check` judges: the first one ends the judging, so that what is known by
//! then is printed; a second one ends the program, and so does one before or after the judging,
//! when there is nothing to wait for.
//!
//! A thread waits for signals. It starts when the judge first asks for them, as most histories are
//! judged before that.

use std::process;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::thread;

use anyhow::Result;

use crate::exit;
use crate::memory;
use crate::supervise::Signals;

/// What a person asked for by now.
#[derive(Debug, Default)]
struct State {
    judging: AtomicBool,
    asked: AtomicBool,
}

impl State {
    /// Takes one signal: whether it ends the program.
    fn take(&self) -> bool {
        !self.judging.load(Ordering::SeqCst) || self.asked.swap(true, Ordering::SeqCst)
    }
}

/// Heeds ctrl-C, and the signals by which a system ends programs.
pub(super) struct Interrupt {
    state: Arc<State>,
    /// Until a thread waits for them.
    signals: Mutex<Option<Signals>>,
    started: Once,
}

impl Interrupt {
    /// Call it before the first thread starts.
    pub(super) fn watch() -> Result<Interrupt> {
        let signals = Mutex::new(Some(Signals::take()?));
        Ok(Interrupt { state: Arc::default(), signals, started: Once::new() })
    }

    /// Waits for signals from now on.
    pub(super) fn start(&self) {
        self.started.call_once(|| {
            // A search may take much memory for a short history.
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

    /// Does what can be ended early, which asks [`Interrupt::asked`] from time to time.
    pub(super) fn during<R>(&self, judge: impl FnOnce() -> R) -> R {
        self.state.judging.store(true, Ordering::SeqCst);
        let judged = judge();
        self.state.judging.store(false, Ordering::SeqCst);
        judged
    }

    /// Whether somebody wants to see what is known.
    pub(super) fn asked(&self) -> bool {
        self.start();
        self.was_asked()
    }

    /// The same once nothing is judged any more.
    pub(super) fn was_asked(&self) -> bool {
        self.state.asked.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without signals.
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
