//! Computes the closed interval of time in which an operation can have taken effect, allowing for
//! clock error and for unknown outcomes.

use super::History;
use super::operation::{Operation, Outcome};

/// Return time of an indeterminate operation, which need not take effect.
pub const NEVER: i64 = i64::MAX;

/// Returns the earliest and latest time at which an operation can have taken effect, allowing for
/// clock error.
///
/// If the outcome is unknown, the latest time is [`NEVER`]. A failed operation ends at its
/// completion, like a successful one, because its failure may reveal the state (a failed
/// compare-and-set, for example).
#[inline]
pub fn interval(history: &History, operation: &Operation) -> (i64, i64) {
    let finite = |time_ns: u64| i64::try_from(time_ns).unwrap_or(NEVER - 1).min(NEVER - 1);
    let returned_ns = match operation.returned_ns() {
        Some(returned_ns) if operation.outcome != Outcome::Unknown => {
            finite(returned_ns.saturating_add(history.clock_error_ns()))
        }
        _ => NEVER,
    };
    (finite(operation.invoked_ns), returned_ns)
}
