//! Predicts quorum latency by Monte Carlo simulation: waiting for Q of N replies takes the Q-th
//! smallest of N round trips, sampled from the measured delays.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::Waits;

const TRIES: usize = 2_001;

/// Predicts the median read and write latency; each is `None` if its delays were not measured.
/// `write_backs` is the share of reads that need a write-back. Clients are assumed to have the same
/// message delays as nodes.
pub(crate) fn typical_ms(
    waits: Waits,
    (writes_ms, messages_ms): (&[f64], &[f64]),
    write_backs: f64,
    chance: &mut ChaCha8Rng,
) -> (Option<f64>, Option<f64>) {
    if messages_ms.is_empty() {
        return (None, None);
    }
    let (mut reads, mut writes) = (Vec::new(), Vec::new());
    for number in 0..TRIES {
        // The round trip between the client and the coordinator.
        let client = draw(messages_ms, chance) + draw(messages_ms, chance);
        let mut round =
            |there: &[f64], answers| round(waits, (there, messages_ms), answers, chance);
        let mut read = client + round(messages_ms, waits.read);
        if !writes_ms.is_empty() {
            let write = round(writes_ms, waits.write);
            writes.push(client + round(messages_ms, waits.versions) + write);
            if (number as f64) < write_backs * TRIES as f64 {
                read += write;
            }
        }
        reads.push(read);
    }
    (median(reads), median(writes))
}

fn draw(delays: &[f64], chance: &mut ChaCha8Rng) -> f64 {
    delays[chance.random_range(0..delays.len())]
}

/// Samples the time until `n_replies` replicas have replied.
fn round(
    waits: Waits,
    (there, back): (&[f64], &[f64]),
    answers: u32,
    chance: &mut ChaCha8Rng,
) -> f64 {
    // A leader's own reply takes no time.
    let own = u32::from(waits.leads);
    let one = |_| draw(there, chance) + draw(back, chance);
    let mut all: Vec<f64> = (own..waits.replicas).map(one).collect();
    all.sort_by(f64::total_cmp);
    answers.checked_sub(own + 1).map_or(0.0, |last| all[last as usize])
}

fn median(mut times: Vec<f64>) -> Option<f64> {
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::compare::theory::tests::quorum;
    use crate::seed::generator;

    #[test]
    fn more_answers_take_longer() {
        let delays: Vec<f64> = (1..=100).map(f64::from).collect();
        let typical = |r, w| {
            let waits = quorum(3, r, w, true).waits;
            let delays = (&delays[..], &delays[..]);
            typical_ms(waits, delays, 0.0, &mut generator(7, "latency"))
        };
        let (one, three) = (typical(1, 1), typical(3, 3));
        assert!(one.0 < three.0 && one.1 < three.1, "{one:?} {three:?}");
        // With constant delays: one client round trip, plus one round for a read and two for a
        // write.
        let waits = quorum(3, 2, 2, true).waits;
        let equal = typical_ms(waits, (&[3.0], &[1.0]), 0.0, &mut generator(7, "latency"));
        assert_eq!(equal, (Some(4.0), Some(8.0)));
        let none = typical_ms(waits, (&[3.0], &[]), 0.0, &mut generator(7, "latency"));
        assert_eq!(none, (None, None));
    }
}
