//! Seeded random choice of the unsynced changes that survive a power cut.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::rules::PowerCut;

/// The share of files for which a torn cut looks for a torn outcome. The others can show that one
/// file reached the disk before another.
const TORN_SHARE: f64 = 0.9;

/// Enough draws to tear two sectors at an extreme survival rate.
const DRAWS_MAX: u32 = 24;

/// Decides which unsynced changes survive a power cut. After a clean cut, none does.
pub(super) struct SurvivalRng {
    torn: Option<(ChaCha8Rng, f64)>,
}

impl SurvivalRng {
    pub(super) fn new(cut: PowerCut) -> SurvivalRng {
        let PowerCut::Torn(seed) = cut else { return SurvivalRng { torn: None } };
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // Pick a low, medium or high survival rate; most bugs appear at one of the extremes.
        let survival_rate = [0.1, 0.5, 0.9][rng.random_range(0..3)];
        SurvivalRng { torn: Some((rng, survival_rate)) }
    }

    /// Decides whether the next unsynced change survives.
    pub(super) fn survives(&mut self) -> bool {
        self.torn.as_mut().is_some_and(|(rng, survival_rate)| rng.random_bool(*survival_rate))
    }

    /// Chooses which sectors of a page survive a power cut. `bits` has one bit for each candidate
    /// sector, and the result keeps a random subset of them.
    pub(super) fn surviving_bits(&mut self, bits: u8) -> u8 {
        (0..8)
            .filter(|bit| bits & 1 << bit != 0 && self.survives())
            .fold(0, |kept, bit| kept | 1 << bit)
    }

    /// Returns an outcome of `draw`, usually one that `is_torn` if there is any. A small write would
    /// otherwise mostly survive entirely or not at all, as after a kill or a clean cut.
    pub(super) fn prefer_torn<T>(
        &mut self,
        draw: impl Fn(&mut SurvivalRng) -> T,
        is_torn: impl Fn(&T) -> bool,
    ) -> T {
        let insists = self.torn.as_mut().is_some_and(|(rng, _)| rng.random_bool(TORN_SHARE));
        let torn = (0..if insists { DRAWS_MAX } else { 0 }).map(|_| draw(self)).find(is_torn);
        torn.unwrap_or_else(|| draw(self))
    }

    /// Chooses how many of `n` ordered changes survive.
    pub(super) fn surviving_prefix_len(&mut self, n: usize) -> usize {
        self.torn.as_mut().map_or(0, |(rng, _)| rng.random_range(0..=n))
    }
}
