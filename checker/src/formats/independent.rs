//! Defines the `--independent` option: whether a history's values are `[key value]` tuples.

/// Whether values are `[key value]` tuples, as in `jepsen.independent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IndependentKeys {
    /// Values are `[key value]` tuples.
    Yes,
    /// Values are plain values without a key.
    No,
    /// Infer the answer from the history, and try both if it is ambiguous.
    #[default]
    Auto,
}
