//! Predicts quorum availability, assuming that replicas fail independently.

use super::{Waits, choose};

/// Returns the probability that at least `needed` of `total` replicas are up, if each has
/// availability `up` = MTBF / (MTBF + MTTR).
pub(crate) fn some_of(needed: u32, all: u32, up: f64) -> f64 {
    let exactly = |count: u32| {
        choose(all, count) * up.powi(count as i32) * (1.0 - up).powi((all - count) as i32)
    };
    (needed..=all).map(exactly).sum::<f64>().min(1.0)
}

/// Predicts the shares of reads and writes that succeed: the coordinator must be up and reach a
/// quorum.
pub(crate) fn served(waits: Waits, coordinator: f64, replica: f64) -> (f64, f64) {
    let of = |needed| coordinator * some_of(needed, waits.replicas, replica);
    (of(waits.read), of(waits.write.max(waits.versions)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_many_is_the_textbook_formula() {
        assert!((some_of(1, 3, 0.9) - (1.0 - 0.1_f64.powi(3))).abs() < 1e-12);
        assert!((some_of(2, 3, 0.9) - 0.972).abs() < 1e-12);
        assert!((some_of(3, 3, 0.9) - 0.729).abs() < 1e-12);
        assert_eq!(some_of(2, 3, 1.0), 1.0);
    }
}
