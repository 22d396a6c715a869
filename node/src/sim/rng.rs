//! Provides named random streams derived from one seed, so that an extra sample in one stream does
//! not shift the others.

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::environment::DelayDistribution;

/// Maximum number of times that the random part of a sampled delay is doubled; see
/// [`DelayDistribution`].
const DOUBLINGS_MAX: u32 = 5;

/// A deterministic random number generator. Each part of the simulator has its own, derived from
/// the run's seed and a name such as `sim.network`.
#[derive(Debug, Clone)]
pub struct SimRng {
    generator: ChaCha8Rng,
}

impl SimRng {
    /// Creates the stream `name` of `seed`. The name is at most 24 ASCII bytes, such as
    /// `sim.network`.
    ///
    /// # Panics
    /// Panics if the name is longer.
    pub fn new(seed: u64, name: &str) -> SimRng {
        assert!(
            name.len() <= 24,
            "the generator name `{name}` is too long to combine with the seed"
        );
        let mut key = [0; 32];
        key[..8].copy_from_slice(&seed.to_le_bytes());
        key[8..8 + name.len()].copy_from_slice(name.as_bytes());
        SimRng { generator: ChaCha8Rng::from_seed(key) }
    }

    /// Returns a uniform number in `0..bound`, or 0 if `bound` is 0.
    ///
    /// Uses multiplication instead of rejection sampling, so each call consumes exactly one word.
    /// The bias of `bound` in 2^64 is negligible.
    pub fn below(&mut self, bound: u64) -> u64 {
        let product = u128::from(self.generator.next_u64()) * u128::from(bound);
        u64::try_from(product >> 64)
            .expect("the upper half of a product of two 64-bit numbers has 64 bits")
    }

    /// Returns true with a probability of `per_mille` / 1,000.
    pub fn bool_per_mille(&mut self, per_mille: u16) -> bool {
        self.below(1000) < u64::from(per_mille)
    }

    /// Samples a delay: `least_ns` plus a uniform random amount up to `spread_ns`. That amount is
    /// doubled for each consecutive head in up to five coin flips.
    ///
    /// The long tail makes reordering common. Only integers are used, because machines may round
    /// logarithms differently.
    pub fn delay_ns(&mut self, delay: DelayDistribution) -> u64 {
        let word = self.generator.next_u64();
        let doublings = word.trailing_ones().min(DOUBLINGS_MAX);
        let share = u128::from(word >> 32) * u128::from(delay.spread_ns);
        delay.least_ns
            + (u64::try_from(share >> 32).expect("a fraction of a u64 fits in u64") << doublings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_differ_by_seed_and_by_name() {
        let first = |seed, name| SimRng::new(seed, name).below(u64::MAX);
        assert_eq!(first(7, "sim.network"), first(7, "sim.network"));
        assert_ne!(first(7, "sim.network"), first(8, "sim.network"));
        assert_ne!(first(7, "sim.network"), first(7, "sim.disk"));
    }

    #[test]
    fn delays_are_mostly_short_and_sometimes_long() {
        let mut rng = SimRng::new(1, "test");
        let delay = DelayDistribution { least_ns: 100, spread_ns: 1000 };
        let samples: Vec<u64> = (0..10_000).map(|_| rng.delay_ns(delay)).collect();
        assert!(samples.iter().all(|ns| (100..100 + 32_000).contains(ns)));
        let longer = |than: u64| samples.iter().filter(|ns| **ns > than).count();
        assert!((3_000..7_000).contains(&longer(1_100)), "{}", longer(1_100));
        assert!((20..500).contains(&longer(16_000)), "{}", longer(16_000));
    }

    #[test]
    fn probabilities_of_zero_and_one_are_exact() {
        let mut rng = SimRng::new(1, "test");
        assert!(
            (0..1000)
                .all(|_| !rng.bool_per_mille(0) && rng.bool_per_mille(1000) && rng.below(0) == 0)
        );
    }
}
