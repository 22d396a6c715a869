//! Tracks the register values that would let a pending operation make progress in one
//! configuration.

/// A set of dense value ids that can be cleared in constant time.
pub(super) struct UsefulValues {
    /// For each value, the generation in which it was last inserted.
    generations: Vec<u32>,
    generation: u32,
    /// Whether every value other than the current one is useful, as for a failed compare-and-set.
    pub(super) any_other: bool,
}

impl UsefulValues {
    pub(super) fn new(n_values: usize) -> UsefulValues {
        UsefulValues { generations: vec![0; n_values], generation: 0, any_other: false }
    }

    pub(super) fn clear(&mut self) {
        self.any_other = false;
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

    /// Returns whether `value` itself was inserted, ignoring `any_other`.
    pub(super) fn contains(&self, value: u32) -> bool {
        self.generations[value as usize] == self.generation
    }

    /// Returns whether changing the register from `current` to `value` is useful.
    pub(super) fn is_useful_change(&self, value: u32, current: u32) -> bool {
        value != current && (self.any_other || self.contains(value))
    }
}
