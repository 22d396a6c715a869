//! Tracks the register values that would let a pending operation make progress in one
//! configuration.

/// A set of dense value ids that can be cleared in constant time.
pub(super) struct Wanted {
    /// For each value, the generation in which it was last inserted.
    rounds: Vec<u32>,
    round: u32,
    /// Whether every value other than the current one is useful, as for a failed compare-and-set.
    pub(super) any_other: bool,
}

impl Wanted {
    pub(super) fn new(values: usize) -> Wanted {
        Wanted { rounds: vec![0; values], round: 0, any_other: false }
    }

    pub(super) fn clear(&mut self) {
        self.any_other = false;
        self.round = self.round.checked_add(1).unwrap_or_else(|| {
            self.rounds.fill(0);
            1
        });
    }

    /// Adds `value` and returns whether it was absent.
    pub(super) fn insert(&mut self, value: u32) -> bool {
        let is_new = self.rounds[value as usize] != self.round;
        self.rounds[value as usize] = self.round;
        is_new
    }

    /// Returns whether `value` itself was inserted, ignoring `any_other`.
    pub(super) fn is_looked_for(&self, value: u32) -> bool {
        self.rounds[value as usize] == self.round
    }

    /// Returns whether changing the register from `current` to `value` is useful.
    pub(super) fn has(&self, value: u32, present: u32) -> bool {
        value != present && (self.any_other || self.is_looked_for(value))
    }
}
