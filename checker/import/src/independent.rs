//! Defines the `--independent` option: whether a history's values are `[key value]` tuples.

/// Whether values are `[key value]` tuples, as in `jepsen.independent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IndependentKeyMode {
    /// Values are `[key value]` tuples.
    Yes,
    /// Values are not `[key value]` tuples.
    No,
    /// Infer the answer from the history, and try both if it is ambiguous.
    #[default]
    Auto,
}
