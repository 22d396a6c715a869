//! Predicts how often a read misses the last write, by Monte Carlo simulation of replication
//! delays.
//!
//! Source: Bailis et al., "Probabilistically Bounded Staleness for Practical Partial Quorums", VLDB
//! 2012. Their model is called WARS, after its four delays: a write (W) and its acknowledgement
//!       (A), a read (R) and its reply (S).

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use squall_checker::sorting::LightSort as _;

use super::QuorumSizes;
use crate::jobs::measure::trace_metrics::ReplicationDelays;

/// Number of simulated reads per prediction.
const N_SAMPLES: u32 = 2_000;

/// Predicts the fraction of reads that miss a write, if they begin `after_ms` after it was
/// acknowledged. Returns `None` if there are no measurements to sample from.
///
/// Each simulated read picks one measured write from `writes`, with its delays to all replicas,
/// because these are correlated on a single machine. The read's own message delays are drawn from
/// `messages_ms`.
pub(crate) fn predict_stale_read_fraction(
    quorums: QuorumSizes,
    after_ms: f64,
    (writes, messages_ms): (&[ReplicationDelays], &[f64]),
    rng: &mut ChaCha8Rng,
) -> Option<f64> {
    if writes.is_empty() || messages_ms.is_empty() {
        return None;
    }
    let mut replies = Vec::new();
    let mut stale = 0;
    for _ in 0..N_SAMPLES {
        let write = &writes[rng.random_range(0..writes.len())];
        let mut message_ms = || messages_ms[rng.random_range(0..messages_ms.len())];
        // Clients are assumed to have the same message delays as nodes.
        let begin_ms = write.acknowledged_ms + message_ms() + message_ms() + after_ms;
        replies.clear();
        replies.extend((0..quorums.replicas as usize).map(|replica| {
            let arrival_ms = begin_ms + message_ms();
            // A replica that never stored this version already held a newer one.
            let held_ms = write.durable_ms.get(replica).or(write.durable_ms.last());
            let holds = held_ms.is_some_and(|held_ms| *held_ms <= arrival_ms);
            (arrival_ms + message_ms(), holds)
        }));
        replies.light_sort_by(|one, other| one.0.total_cmp(&other.0));
        let is_seen = replies.iter().take(quorums.read as usize).any(|(_, holds)| *holds);
        stale += u32::from(!is_seen);
    }
    Some(f64::from(stale) / f64::from(N_SAMPLES))
}

/// Returns an upper bound on the share of reads that miss the last `k` writes, assuming that writes
/// choose their replicas independently.
pub(crate) fn k_staleness_bound(miss_probability: f64, k: i32) -> f64 {
    miss_probability.powi(k)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::compare::theory::tests::quorum_prediction;
    use crate::support::seed::generator;

    /// Predicts the stale share for writes that reach the replicas after 1, 4 and 16 ms, with 1 ms
    /// messages.
    fn stale_share(r: u32, w: u32, after_ms: f64) -> f64 {
        let held_ms = vec![1.0, 4.0, 16.0];
        let acknowledged_ms = held_ms[w as usize - 1] + 1.0;
        let delays =
            (&[ReplicationDelays { durable_ms: held_ms, acknowledged_ms }][..], &[1.0][..]);
        let quorums = quorum_prediction(3, r, w, true).waits;
        predict_stale_read_fraction(quorums, after_ms, delays, &mut generator(7, "wars")).unwrap()
    }

    #[test]
    fn intersecting_quorums_are_never_stale_and_others_converge() {
        assert_eq!((stale_share(2, 2, 0.0), stale_share(1, 3, 0.0)), (0.0, 0.0));
        // With equal message delays, the replica that is updated first also replies first.
        assert_eq!((stale_share(1, 1, 0.0), stale_share(3, 1, 0.0)), (0.0, 0.0));
        let slow = ReplicationDelays { durable_ms: vec![1.0, 40.0], acknowledged_ms: 2.0 };
        let messages: Vec<f64> = (1..=9).map(f64::from).collect();
        let after = |after_ms| {
            let quorums = quorum_prediction(3, 1, 1, true).waits;
            let delays = (std::slice::from_ref(&slow), &messages[..]);
            predict_stale_read_fraction(quorums, after_ms, delays, &mut generator(7, "wars"))
                .unwrap()
        };
        assert!((after(0.0) - 2.0 / 3.0).abs() < 0.05, "one of three holds it: {}", after(0.0));
        assert_eq!(after(60.0), 0.0, "all hold it");
    }

    #[test]
    fn without_delays_nothing_is_predicted() {
        let quorums = quorum_prediction(3, 1, 1, true).waits;
        assert_eq!(
            predict_stale_read_fraction(quorums, 0.0, (&[], &[1.0]), &mut generator(7, "wars")),
            None
        );
        assert_eq!(k_staleness_bound(0.5, 3), 0.125);
    }
}
