//! Computes the exponential back-off of a client that cannot reach its node.

use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Upper bound of the first pause after a node was unreachable. It doubles with each failed
/// attempt.
const BACK_OFF_MS_FIRST: u64 = 5;
/// Cap on the pause, so that a client finds a healed node within a quarter of a second.
const BACK_OFF_MS_MAX: u64 = 250;

/// One client's exponential back-off with full jitter, so that clients which lost a node together
/// do not return together (Brooker, "Exponential Backoff And Jitter", 2015).
#[derive(Debug, Clone)]
pub(crate) struct BackOff {
    /// Number of attempts since a node was last reached.
    misses: u32,
    rng: ChaCha8Rng,
}

impl BackOff {
    /// Creates the back-off of one client, which gets its own random stream.
    pub(crate) fn new(seed: u64, client_index: u32) -> BackOff {
        let mut key = [0u8; 32];
        key[..8].copy_from_slice(&seed.to_le_bytes());
        key[8..23].copy_from_slice(b"client.back-off");
        let mut rng = ChaCha8Rng::from_seed(key);
        rng.set_stream(u64::from(client_index));
        BackOff { misses: 0, rng }
    }

    /// Records whether an attempt reached its node. Success resets the back-off.
    pub(crate) fn record_attempt(&mut self, was_reached: bool) {
        self.misses = if was_reached { 0 } else { self.misses.saturating_add(1) };
    }

    /// Returns a random pause before the next attempt, or `None` if the last one reached its node.
    pub(crate) fn next_delay(&mut self) -> Option<Duration> {
        let doublings = self.misses.checked_sub(1)?;
        let bound_ms = BACK_OFF_MS_FIRST
            .checked_shl(doublings.min(16))
            .unwrap_or(BACK_OFF_MS_MAX)
            .min(BACK_OFF_MS_MAX);
        Some(Duration::from_micros(self.rng.random_range(0..=bound_ms * 1000)))
    }

    /// Returns a uniformly random pause of up to `bound_ns` before a retry.
    pub(crate) fn jitter_ns(&mut self, bound_ns: u64) -> u64 {
        self.rng.random_range(0..=bound_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_quarter_of_a_second_and_differ_between_clients() {
        let pauses = |client_index: u32| {
            let mut back_off = BackOff::new(7, client_index);
            back_off.record_attempt(true);
            assert_eq!(back_off.next_delay(), None, "nothing was missed yet");
            let mut miss = || {
                back_off.record_attempt(false);
                back_off.next_delay().expect("a node was missed")
            };
            (0..100).map(|_| miss()).collect::<Vec<_>>()
        };
        let first = pauses(0);
        assert!(
            first[0] <= Duration::from_millis(5) && first[2] <= Duration::from_millis(20),
            "{first:?}"
        );
        assert!(first.iter().all(|pause| *pause <= Duration::from_millis(250)));
        assert!(first.iter().any(|pause| *pause > Duration::from_millis(150)));
        assert_eq!(first, pauses(0));
        assert_ne!(first, pauses(1));
    }
}
