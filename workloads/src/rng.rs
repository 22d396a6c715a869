//! Provides random-access random numbers: one for each (seed, stream name, client, count).
//!
//! It uses ChaCha8 (`rand_chacha` 0.10) explicitly, because `rand` warns that `StdRng` may change.
//! Each name has its own key, each client its own ChaCha stream and each count its own 64-bit word.
//! An extra sample under one name therefore shifts no other, and skipping counts does not change
//! later values.

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// A seekable random stream for one client and one purpose.
#[derive(Debug, Clone)]
pub(crate) struct SeekableRng {
    rng: ChaCha8Rng,
    /// Index, in the random stream, of the next number that `rng` will produce.
    position: u64,
}

impl SeekableRng {
    /// Creates a random stream that is determined by `seed`, `name` and `client`. `name` becomes
    /// part of the ChaCha key, so it must be at most 24 bytes long.
    pub(crate) fn new(seed: u64, name: &str, client: u32) -> SeekableRng {
        assert!(
            name.len() <= 24,
            "the generator name `{name}` is too long to combine with the seed"
        );
        let mut key = [0u8; 32];
        key[..8].copy_from_slice(&seed.to_le_bytes());
        key[8..8 + name.len()].copy_from_slice(name.as_bytes());
        let mut rng = ChaCha8Rng::from_seed(key);
        rng.set_stream(u64::from(client));
        SeekableRng { rng, position: 0 }
    }

    /// Returns the stream's random number at `index`, uniform in `0..bound`. Consecutive indices
    /// are fastest.
    ///
    /// The number is scaled by multiplication rather than rejection sampling, so that each index
    /// uses exactly 64 random bits. The resulting bias, at most `bound / 2^64`, is negligible.
    pub(crate) fn sample_at(&mut self, index: u64, bound: u64) -> u64 {
        if index != self.position {
            // Two 32-bit words for each count.
            self.rng.set_word_pos(u128::from(index) * 2);
        }
        self.position = index.wrapping_add(1);
        let product = u128::from(self.rng.next_u64()) * u128::from(bound);
        u64::try_from(product >> 64)
            .expect("the upper half of a product of two 64-bit numbers has 64 bits")
    }
}

#[cfg(test)]
mod tests {
    use super::SeekableRng;

    #[test]
    fn the_value_at_a_count_is_independent_of_access_order() {
        let mut forward = SeekableRng::new(7, "test", 3);
        let expected: Vec<u64> = (0..200).map(|count| forward.sample_at(count, 1000)).collect();
        let mut backward = SeekableRng::new(7, "test", 3);
        for count in (0..200u64).rev() {
            assert_eq!(backward.sample_at(count, 1000), expected[count as usize], "count {count}");
        }
    }

    #[test]
    fn streams_differ_by_seed_name_and_client() {
        let first =
            |seed, name, client| SeekableRng::new(seed, name, client).sample_at(0, u64::MAX);
        let reference = first(7, "test", 3);
        assert_ne!(reference, first(8, "test", 3));
        assert_ne!(reference, first(7, "tess", 3));
        assert_ne!(reference, first(7, "test", 4));
    }

    #[test]
    fn covers_the_whole_range_evenly() {
        let mut rng = SeekableRng::new(1, "test", 0);
        let mut hits = [0u32; 10];
        (0..10_000).for_each(|count| hits[rng.sample_at(count, 10) as usize] += 1);
        assert!(hits.iter().all(|&n| (850..1150).contains(&n)), "{hits:?}");
    }
}
