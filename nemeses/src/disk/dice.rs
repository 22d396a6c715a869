//! Seeded random choice of the unsynced changes that survive a power cut.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::rules::Cut;

/// Decides which unsynced changes survive a power cut. After a clean cut, none does.
pub(super) struct Dice {
    chance: Option<(ChaCha8Rng, f64)>,
}

impl Dice {
    pub(super) fn new(cut: Cut) -> Dice {
        let Cut::Torn(seed) = cut else { return Dice { chance: None } };
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // Pick a low, medium or high survival rate; most bugs appear at one of the extremes.
        let share = [0.1, 0.5, 0.9][rng.random_range(0..3)];
        Dice { chance: Some((rng, share)) }
    }

    /// Decides whether the next unsynced change survives.
    pub(super) fn keeps(&mut self) -> bool {
        self.chance.as_mut().is_some_and(|(rng, share)| rng.random_bool(*share))
    }

    /// Returns a random subset of the bit mask `bits`: the sectors that survive.
    pub(super) fn some_of(&mut self, bits: u8) -> u8 {
        (0..8)
            .filter(|bit| bits & 1 << bit != 0 && self.keeps())
            .fold(0, |kept, bit| kept | 1 << bit)
    }

    /// Chooses how many of `n` ordered changes survive.
    pub(super) fn prefix(&mut self, n: usize) -> usize {
        self.chance.as_mut().map_or(0, |(rng, _)| rng.random_range(0..=n))
    }
}
