//! Tracks the register values that would let a pending operation make progress in one
//! configuration.

/// The register values that would let a pending operation take effect, as a set of value ids that
/// can be cleared in constant time.
pub(super) struct AwaitedRegisterValues {
    /// For each value, the `generation` at which it was last inserted. The set holds only the
    /// values of the current generation, so incrementing `generation` clears it.
    generations: Vec<u32>,
    generation: u32,
    /// Whether any change of the register's value would help, because a failed compare-and-set is
    /// waiting for a mismatch.
    pub(super) needs_any_change: bool,
}

impl AwaitedRegisterValues {
    pub(super) fn new(n_values: usize) -> AwaitedRegisterValues {
        AwaitedRegisterValues {
            generations: vec![0; n_values],
            generation: 0,
            needs_any_change: false,
        }
    }

    pub(super) fn clear(&mut self) {
        self.needs_any_change = false;
        self.generation = self.generation.checked_add(1).unwrap_or_else(|| {
            self.generations.fill(0);
            1
        });
    }

    /// Adds `value` and returns whether it was absent.
    pub(super) fn insert(&mut self, value: u32) -> bool {
        let is_new = self.generations[value as usize] != self.generation;
        self.generations[value as usize] = self.generation;
        is_new
    }

    /// Returns whether `value` is in the set. Ignores `needs_any_change`.
    pub(super) fn contains(&self, value: u32) -> bool {
        self.generations[value as usize] == self.generation
    }

    /// Returns whether changing the register from `current_value` to `new_value` could let a
    /// pending operation take effect.
    pub(super) fn could_unblock_operation(&self, new_value: u32, current_value: u32) -> bool {
        new_value != current_value && (self.needs_any_change || self.contains(new_value))
    }
}
