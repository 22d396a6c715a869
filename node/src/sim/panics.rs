//! Catches panics in cores, so that a panic ends only the simulated process. The report includes
//! the source location, which distinguishes one failure from another.
//!
//! Only the panic hook sees the location, so the first cluster wraps the existing hook. Panics in
//! cores are saved for [`catch_core_panic`] and not printed, because thousands of runs may panic at
//! the same location. Other panics go to the original hook.

use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::Once;

thread_local! {
    /// Whether this thread is currently running a simulated node's code.
    static IS_CORE: Cell<bool> = const { Cell::new(false) };
    /// Source location of the latest panic of a simulated node on this thread.
    static PANIC_LOCATION: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs a panic hook that records the location of a simulated node's panic instead of printing
/// it. Later calls do nothing.
pub(super) fn install_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if IS_CORE.get() {
                PANIC_LOCATION.replace(panic.location().map(ToString::to_string));
            } else {
                hook(panic);
            }
        }));
    });
}

/// Runs a simulated node's code and catches a panic. This is unwind-safe, because the node's state
/// is discarded after a panic.
///
/// # Errors
/// Returns the text that a real process would print: the location, then the message on a new line.
pub(super) fn catch_core_panic<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    IS_CORE.set(true);
    let result = catch_unwind(AssertUnwindSafe(run));
    IS_CORE.set(false);
    result.map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        let location = PANIC_LOCATION.take().unwrap_or_else(|| "an unknown location".into());
        format!("panicked at {location}:\n{}", text.unwrap_or("without a message"))
    })
}
