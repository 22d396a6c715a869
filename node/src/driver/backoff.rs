//! Reconnect delays: exponential backoff with full jitter ("Exponential Backoff And Jitter", AWS
//! Architecture Blog, 2015), so that nodes that were disconnected together do not reconnect in
//! lockstep.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::members::NodeIndex;

/// Upper bound of the first reconnect delay.
const FIRST_WAIT_MS_MAX: u64 = 20;

/// Upper bound of every delay. With the 500 ms connect timeout, a healed link reconnects within
/// about a second.
const WAIT_MS_MAX: u64 = 500;

/// The reconnect backoff state for one peer.
#[derive(Debug)]
pub(super) struct Backoff {
    rng: ChaCha8Rng,
    failures: u32,
}

impl Backoff {
    /// Creates the backoff for reconnecting to `peer`. Each peer gets its own random sequence, so
    /// that one peer's delays do not affect another's.
    pub(super) fn for_peer(seed: u64, peer: NodeIndex) -> Backoff {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(u64::from(peer.0));
        Backoff { rng, failures: 0 }
    }

    /// Returns a random delay before the next connection attempt. Its upper bound doubles with each
    /// call, up to `WAIT_MS_MAX`.
    pub(super) fn next_wait(&mut self) -> Duration {
        let ceiling_ms =
            FIRST_WAIT_MS_MAX.saturating_mul(1 << self.failures.min(16)).min(WAIT_MS_MAX);
        self.failures = self.failures.saturating_add(1);
        Duration::from_millis(self.rng.random_range(0..=ceiling_ms))
    }

    /// Resets the backoff after a successful connection.
    pub(super) fn reset(&mut self) {
        self.failures = 0;
    }
}

/// Returns a random seed that is good enough for jitter. The randomness comes from the OS, through
/// the keys of std's hasher.
pub(super) fn seed_from_entropy() -> u64 {
    RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_waits_ms(seed: u64, peer: u16) -> Vec<u64> {
        let mut backoff = Backoff::for_peer(seed, NodeIndex(peer));
        (0..40).map(|_| backoff.next_wait().as_millis().try_into().unwrap()).collect()
    }

    #[test]
    fn waits_grow_to_the_cap_and_fill_the_whole_range() {
        let waits = sample_waits_ms(7, 1);
        assert!(waits[0] <= 20 && waits[1] <= 40 && waits.iter().all(|wait| *wait <= 500));
        assert!(
            waits[10..].iter().any(|wait| *wait < 150)
                && waits[10..].iter().any(|wait| *wait > 350),
            "{waits:?}"
        );
    }

    #[test]
    fn a_seed_and_a_peer_give_their_own_waits() {
        assert_eq!(sample_waits_ms(7, 1), sample_waits_ms(7, 1));
        assert_ne!(sample_waits_ms(7, 1), sample_waits_ms(7, 2));
        assert_ne!(sample_waits_ms(7, 1), sample_waits_ms(8, 1));
    }
}
