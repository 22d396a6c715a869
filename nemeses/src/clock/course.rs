//! Tracks a node's clock as faults start and end. Changing only the offset does not restart a
//! drift, strobe or freeze.

use super::skew::Skew;
use super::slot::Slot;

/// A node's current skew and the time since which it has run. The default is a correct clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Course {
    skew: Skew,
    slot: Slot,
}

impl Course {
    /// Returns the skew currently in effect.
    #[must_use]
    pub fn skew(&self) -> &Skew {
        &self.skew
    }

    /// Returns the parameters that map true time to this clock's time until the next change.
    #[must_use]
    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// Returns the trajectory after applying `skew` at true time `now_ns` (since the Unix epoch).
    /// Drift, strobe and freeze continue if none of them changed, and otherwise restart from
    /// `now_ns`.
    #[must_use]
    pub fn set(&self, skew: &Skew, now_ns: i64) -> Course {
        let base_ns = if skew.runs_as(&self.skew) { self.slot.base_ns } else { now_ns };
        Course { skew: skew.clone(), slot: Slot::new(skew, base_ns) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_fault_does_not_set_back_what_has_drifted() {
        let drift = |drift_ppm, offset_ms| Skew { drift_ppm, offset_ms, ..Skew::default() };
        let begun = Course::default().set(&drift(100_000, 0), 1_000_000_000);
        assert_eq!(begun.slot().shows(2_000_000_000), 2_099_999_999, "a tenth, cut down");
        let jumped = begun.set(&drift(100_000, 50), 2_000_000_000);
        assert_eq!(jumped.slot().shows(2_000_000_000), 2_149_999_999);
        let faster = jumped.set(&drift(200_000, 50), 2_000_000_000);
        assert_eq!(faster.slot().shows(2_000_000_000), 2_050_000_000, "another drift begins anew");
        assert_eq!(
            faster.set(&Skew::default(), 9_000_000_000).slot().shows(9_000_000_000),
            9_000_000_000
        );
    }
}
