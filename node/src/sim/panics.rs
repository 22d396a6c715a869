//! A core's panic ends the simulated process, not the simulator, and says where it was: failures at
//! different places are different ones.
//!
//! Only the panic hook learns the place. So the first cluster of a program wraps the hook that it
//! finds: panics of simulated cores are kept for [`caught`] and not printed, as thousands of runs may
//! panic at one place; all others go on to the hook that was there.

use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::Once;

thread_local! {
    /// Whether this thread runs a core's code right now.
    static IS_CORE: Cell<bool> = const { Cell::new(false) };
    /// Where it panicked last.
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Wraps the panic hook, once.
pub(super) fn watch() {
    static WATCHED: Once = Once::new();
    WATCHED.call_once(|| {
        let hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if IS_CORE.get() {
                PLACE.replace(panic.location().map(ToString::to_string));
            } else {
                hook(panic);
            }
        }));
    });
}

/// Runs a core's code. Whatever it left half-done is dropped with the core.
///
/// # Errors
/// What a real process would have printed when it panicked: the place, and on the next line the
/// message.
pub(super) fn caught<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    IS_CORE.set(true);
    let done = catch_unwind(AssertUnwindSafe(run));
    IS_CORE.set(false);
    done.map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        let place = PLACE.take().unwrap_or_else(|| "an unknown location".into());
        format!("panicked at {place}:\n{}", text.unwrap_or("without a message"))
    })
}
