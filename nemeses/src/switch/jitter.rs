//! Models jitter as a slowly varying property of the link.
//!
//! Sampling per packet would either reorder packets, as netem does, or with order preserved shift
//! the mean towards the maximum: at a thousand packets per second, 50 ± 10 ms averages 55.5 ms. The
//! deviation is therefore a stationary AR(1) process on a 10 ms grid,
//! `x' = 0.9 x + sqrt(1 - 0.81) e` with normal `e`, linearly interpolated and clamped to three
//! standard deviations. It decorrelates in about a quarter of a second. A packet waits for its
//! predecessor only if the delay falls faster than time passes, which needs a standard deviation
//! above about 10 ms.

use rand::{Rng, RngExt};

/// Time between two random jitter samples of a link.
const STEP_NS: u64 = 10_000_000;
/// Correlation between one jitter sample and the next (the coefficient of the AR(1) process).
const CORRELATION: f64 = 0.9;
/// Maximum number of jitter samples to generate when catching up after a link was idle. More would
/// change nothing, because the influence of the old sample has faded by then (0.9^100 < 0.0001).
const STEPS_MAX: u64 = 100;
const DEVIATIONS_MAX: f64 = 3.0;

/// The AR(1) jitter process of one link.
#[derive(Debug)]
pub(super) struct LinkJitter {
    /// Number of the `STEP_NS` interval in which the jitter was last requested; `None` before the
    /// first request. The fields `now` and `next` hold the jitter at the start and end of that
    /// interval.
    current_step: Option<u64>,
    now: f64,
    next: f64,
}

impl LinkJitter {
    pub(super) fn new() -> LinkJitter {
        LinkJitter { current_step: None, now: 0.0, next: 0.0 }
    }

    /// Returns the jitter at `now_ns`, in standard deviations. `now_ns` must not decrease between
    /// calls.
    pub(super) fn sample(&mut self, now_ns: u64, rng: &mut impl Rng) -> f64 {
        let (point, part) = (now_ns / STEP_NS, (now_ns % STEP_NS) as f64 / STEP_NS as f64);
        let steps = match self.current_step {
            Some(at) => point.saturating_sub(at).min(STEPS_MAX),
            None => {
                self.next = sample_normal(rng);
                1
            }
        };
        for _ in 0..steps {
            self.now = self.next;
            self.next = CORRELATION * self.now
                + (1.0 - CORRELATION * CORRELATION).sqrt() * sample_normal(rng);
        }
        self.current_step = Some(point.max(self.current_step.unwrap_or(0)));
        (self.now + part * (self.next - self.now)).clamp(-DEVIATIONS_MAX, DEVIATIONS_MAX)
    }
}

/// Samples a standard normal distribution (Box and Muller 1958).
fn sample_normal(rng: &mut impl Rng) -> f64 {
    // Map [0, 1) to (0, 1], because 0 has no logarithm.
    let (radius, angle): (f64, f64) = (1.0 - rng.random::<f64>(), rng.random());
    (-2.0 * radius.ln()).sqrt() * (std::f64::consts::TAU * angle).cos()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[test]
    fn is_stationary_and_slow() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut jitter = LinkJitter::new();
        let values: Vec<f64> =
            (0..200_000).map(|n| jitter.sample(n * 1_000_000, &mut rng)).collect();
        let mean = values.iter().sum::<f64>() / values.len() as f64;
        let variance =
            values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / values.len() as f64;
        // Of the 20,000 grid points about one in nineteen is independent, so standard errors are
        // near 0.03.
        assert!(mean.abs() < 0.15, "{mean}");
        assert!((variance - 1.0).abs() < 0.15, "{variance}");
        let steepest = values.windows(2).map(|pair| (pair[1] - pair[0]).abs()).fold(0.0, f64::max);
        assert!(steepest < 0.4, "{steepest} deviations in a millisecond");
        let far: f64 =
            values.iter().zip(&values[1000..]).map(|(one, other)| one * other).sum::<f64>()
                / values.len() as f64;
        assert!(far.abs() < 0.15, "correlated after a second: {far}");
    }

    #[test]
    fn long_idle_period_takes_bounded_work() {
        let mut rng = ChaCha8Rng::seed_from_u64(2);
        let mut jitter = LinkJitter::new();
        let first = jitter.sample(0, &mut rng);
        assert_eq!(first, jitter.sample(0, &mut rng));
        let later = jitter.sample(u64::MAX, &mut rng);
        assert!(later.abs() <= DEVIATIONS_MAX);
    }
}
