//! Whether the values of a history are tuples `[key value]`, as the user says it.

/// What the user says about tuples.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Independent {
    /// Values are `[key value]`.
    Yes,
    /// Values are values.
    No,
    /// Nothing; the history shows it, or every answer is tried.
    #[default]
    Auto,
}
