//! Predicts quorum latency by Monte Carlo simulation: waiting for Q of N replies takes the Q-th
//! smallest of N round trips, sampled from the measured delays.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::QuorumSizes;

const N_SAMPLES: usize = 2_001;

/// Predicts the median latency of reads and of writes from measured delays; `None` where there are
/// no measurements. `write_back_share` is the fraction of reads that write their value back to the
/// replicas. Clients are assumed to have the same message delays as nodes.
pub(crate) fn predict_median_latency_ms(
    quorums: QuorumSizes,
    (write_delays_ms, message_delays_ms): (&[f64], &[f64]),
    write_back_share: f64,
    rng: &mut ChaCha8Rng,
) -> (Option<f64>, Option<f64>) {
    if message_delays_ms.is_empty() {
        return (None, None);
    }
    let (mut reads, mut writes) = (Vec::new(), Vec::new());
    for number in 0..N_SAMPLES {
        // The round trip between the client and the coordinator.
        let client = sample_delay(message_delays_ms, rng) + sample_delay(message_delays_ms, rng);
        let mut round = |there: &[f64], answers| {
            sample_quorum_wait_ms(quorums, (there, message_delays_ms), answers, rng)
        };
        let mut read = client + round(message_delays_ms, quorums.read);
        if !write_delays_ms.is_empty() {
            let write = round(write_delays_ms, quorums.write);
            writes.push(client + round(message_delays_ms, quorums.versions) + write);
            if (number as f64) < write_back_share * N_SAMPLES as f64 {
                read += write;
            }
        }
        reads.push(read);
    }
    (median(reads), median(writes))
}

fn sample_delay(delays: &[f64], rng: &mut ChaCha8Rng) -> f64 {
    delays[rng.random_range(0..delays.len())]
}

/// Simulates one request to all replicas with randomly drawn delays, and returns how long it takes
/// to get `n_replies` replies.
fn sample_quorum_wait_ms(
    quorums: QuorumSizes,
    (request_ms, reply_ms): (&[f64], &[f64]),
    n_replies: u32,
    rng: &mut ChaCha8Rng,
) -> f64 {
    // A leader's own reply takes no time.
    let own = u32::from(quorums.leads);
    let round_trip = |_| sample_delay(request_ms, rng) + sample_delay(reply_ms, rng);
    let mut round_trips: Vec<f64> = (own..quorums.replicas).map(round_trip).collect();
    round_trips.sort_by(f64::total_cmp);
    n_replies.checked_sub(own + 1).map_or(0.0, |last| round_trips[last as usize])
}

fn median(mut times: Vec<f64>) -> Option<f64> {
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::compare::theory::tests::quorum_prediction;
    use crate::support::seed::generator;

    #[test]
    fn more_answers_take_longer() {
        let delays: Vec<f64> = (1..=100).map(f64::from).collect();
        let typical = |r, w| {
            let quorums = quorum_prediction(3, r, w, true).waits;
            let delays = (&delays[..], &delays[..]);
            predict_median_latency_ms(quorums, delays, 0.0, &mut generator(7, "latency"))
        };
        let (one, three) = (typical(1, 1), typical(3, 3));
        assert!(one.0 < three.0 && one.1 < three.1, "{one:?} {three:?}");
        // With constant delays: one client round trip, plus one round for a read and two for a
        // write.
        let quorums = quorum_prediction(3, 2, 2, true).waits;
        let equal =
            predict_median_latency_ms(quorums, (&[3.0], &[1.0]), 0.0, &mut generator(7, "latency"));
        assert_eq!(equal, (Some(4.0), Some(8.0)));
        let none =
            predict_median_latency_ms(quorums, (&[3.0], &[]), 0.0, &mut generator(7, "latency"));
        assert_eq!(none, (None, None));
    }
}
