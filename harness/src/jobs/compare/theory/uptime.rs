//! Predicts quorum availability, assuming that replicas fail independently.

use super::{QuorumSizes, binomial};

/// Returns the probability that at least `needed` of `total` replicas are up, if each has
/// availability `up` = MTBF / (MTBF + MTTR).
pub(crate) fn quorum_availability(needed: u32, total: u32, up: f64) -> f64 {
    let exactly = |count: u32| {
        binomial(total, count) * up.powi(count as i32) * (1.0 - up).powi((total - count) as i32)
    };
    (needed..=total).map(exactly).sum::<f64>().min(1.0)
}

/// Predicts the success rates of reads and of writes, in that order. An operation succeeds if its
/// coordinator and a quorum of the replicas are up.
pub(crate) fn predict_availability(
    quorums: QuorumSizes,
    coordinator_uptime: f64,
    replica_uptime: f64,
) -> (f64, f64) {
    let availability =
        |needed| coordinator_uptime * quorum_availability(needed, quorums.replicas, replica_uptime);
    (availability(quorums.read), availability(quorums.write.max(quorums.versions)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_many_is_the_textbook_formula() {
        assert!((quorum_availability(1, 3, 0.9) - (1.0 - 0.1_f64.powi(3))).abs() < 1e-12);
        assert!((quorum_availability(2, 3, 0.9) - 0.972).abs() < 1e-12);
        assert!((quorum_availability(3, 3, 0.9) - 0.729).abs() < 1e-12);
        assert_eq!(quorum_availability(2, 3, 1.0), 1.0);
    }
}
