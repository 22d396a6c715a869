//! Tracks a node's clock as faults start and end. Changing only the offset does not restart a
//! drift, strobe or freeze.

use super::skew::ClockSkew;
use super::slot::ClockParams;

/// A node's clock skew as it changes during a run. It remembers when the current drift or strobe
/// began. The default is a correct clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockTrajectory {
    skew: ClockSkew,
    params: ClockParams,
}

impl ClockTrajectory {
    /// Returns the skew currently in effect.
    #[must_use]
    pub fn skew(&self) -> &ClockSkew {
        &self.skew
    }

    /// Returns the parameters that map true time to this clock's time until the next change.
    #[must_use]
    pub fn params(&self) -> ClockParams {
        self.params
    }

    /// Returns the clock's state after switching to `skew` at true time `now_ns` (since the Unix
    /// epoch). If only the offset changes, any drift, strobe or freeze carries on; otherwise they
    /// start afresh at `now_ns`.
    #[must_use]
    pub fn with_skew(&self, skew: &ClockSkew, now_ns: i64) -> ClockTrajectory {
        let base_ns =
            if skew.differs_only_in_offset(&self.skew) { self.params.base_ns } else { now_ns };
        ClockTrajectory { skew: skew.clone(), params: ClockParams::new(skew, base_ns) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_fault_does_not_set_back_what_has_drifted() {
        let drift =
            |drift_ppm, offset_ms| ClockSkew { drift_ppm, offset_ms, ..ClockSkew::default() };
        let begun = ClockTrajectory::default().with_skew(&drift(100_000, 0), 1_000_000_000);
        assert_eq!(
            begun.params().skewed_time_ns(2_000_000_000),
            2_099_999_999,
            "a tenth, cut down"
        );
        let jumped = begun.with_skew(&drift(100_000, 50), 2_000_000_000);
        assert_eq!(jumped.params().skewed_time_ns(2_000_000_000), 2_149_999_999);
        let faster = jumped.with_skew(&drift(200_000, 50), 2_000_000_000);
        assert_eq!(
            faster.params().skewed_time_ns(2_000_000_000),
            2_050_000_000,
            "another drift begins anew"
        );
        assert_eq!(
            faster
                .with_skew(&ClockSkew::default(), 9_000_000_000)
                .params()
                .skewed_time_ns(9_000_000_000),
            9_000_000_000
        );
    }
}
