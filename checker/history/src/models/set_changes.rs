//! The results with which the updates of a set say whether they changed it.

use crate::History;
use crate::operation::Operation;

/// The result of an `add` or `remove` that changed its set, and of one that found nothing to do.
/// Unlike `true` and `false`, they cannot be taken for an acknowledgement or a refusal.
pub const SET_CHANGED: &str = r#"{"changed":true}"#;

/// See [`SET_CHANGED`].
pub const SET_UNCHANGED: &str = r#"{"changed":false}"#;

/// Returns whether an update with the result `json` changed its set, if the result says so.
pub fn parse_set_change(json: &str) -> Option<bool> {
    match json {
        SET_CHANGED => Some(true),
        SET_UNCHANGED => Some(false),
        _ => None,
    }
}

/// Returns whether `operation` is an `add` or a `remove`.
pub fn is_set_update(history: &History, operation: &Operation) -> bool {
    matches!(history.function(operation), "add" | "remove")
}
