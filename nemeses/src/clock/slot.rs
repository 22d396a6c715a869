//! The clock parameters in the form that redirected processes read, and the skewed time they yield.
//!
//! `redirect/routine.s` implements [`ClockParams::skewed_time_ns`] in machine code; a test checks
//! that they agree.

use super::evidence::{ClockReading, ClockReadingVerdict};
use super::skew::ClockSkew;

/// Size of one parameter slot in the clock page.
pub(super) const SLOT_BYTES: usize = 64;

/// The parameters of a skewed clock, which shows `true time + offset + drift`. With a strobe, the
/// offset alternates between two values. The default is a correct clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockParams {
    /// The true time at which drift and strobe began, in ns since the Unix epoch.
    pub(super) base_ns: i64,
    /// The clock's offset from the true time. A strobe alternates between this and `offset_odd_ns`.
    pub(super) offset_ns: i64,
    /// The second of the two offsets that a strobe alternates between.
    pub(super) offset_odd_ns: i64,
    /// Drift as a fraction of the elapsed true time, in fixed point with 32 fractional bits. A
    /// frozen clock has a drift of exactly -1.
    pub(super) drift_q32: i64,
    /// How often a strobe switches offsets, in switches per nanosecond, as fixed point with 64
    /// fractional bits. It is 0 without a strobe.
    pub(super) phases_q64: u64,
}

impl ClockParams {
    /// Computes the parameters for `skew`, with drift, strobe and freeze starting at true time
    /// `base_ns`.
    #[must_use]
    pub fn new(skew: &ClockSkew, base_ns: i64) -> ClockParams {
        let offset_ns = skew.offset_ms.saturating_mul(1_000_000);
        let strobe_ns = skew.strobe.map_or(0, |strobe| strobe.offset_ms.saturating_mul(1_000_000));
        let drift_q32 = (i128::from(skew.drift_ppm) << 32) / 1_000_000;
        ClockParams {
            base_ns,
            offset_ns,
            offset_odd_ns: offset_ns.saturating_add(strobe_ns),
            drift_q32: if skew.frozen {
                -(1 << 32)
            } else {
                i64::try_from(drift_q32).expect("a drift of at most 1 fits in 33 bits")
            },
            // A coarse clock can read just before the base, so the elapsed time wraps to nearly
            // 2^64. An odd rate maps that to an even phase, as before the strobe began.
            phases_q64: skew
                .strobe
                .map_or(0, |strobe| (u64::MAX / (u64::from(strobe.period_ms) * 1_000_000)) | 1),
        }
    }

    /// Returns the skewed time at `true_ns`, in ns since the Unix epoch, exactly as the injected
    /// routine does.
    #[must_use]
    pub fn skewed_time_ns(&self, true_ns: i64) -> i64 {
        let since = true_ns.wrapping_sub(self.base_ns).cast_unsigned();
        let phase = (u128::from(since) * u128::from(self.phases_q64)) >> 64;
        let offset_ns = if phase % 2 == 1 { self.offset_odd_ns } else { self.offset_ns };
        self.apply_offset_and_drift(offset_ns, true_ns)
    }

    /// Returns the time that the skewed clock shows at `true_ns`, given its current `offset_ns`.
    /// Drift never makes the result run backwards.
    fn apply_offset_and_drift(&self, offset_ns: i64, true_ns: i64) -> i64 {
        let since = true_ns.wrapping_sub(self.base_ns);
        let drifted = (i128::from(since) * i128::from(self.drift_q32)) >> 32;
        let drifted = i64::try_from(drifted).unwrap_or(0);
        true_ns.wrapping_add(offset_ns).wrapping_add(drifted).max(0)
    }

    /// Returns whether the clock neither drifts nor strobes. Its offset is then constant, so
    /// reading it once is enough to verify it.
    #[must_use]
    pub fn is_steady(&self) -> bool {
        self.drift_q32 == 0 && self.phases_q64 == 0
    }

    /// Returns whether the clock shows the true time.
    pub(crate) fn is_unskewed(&self) -> bool {
        self.is_steady() && self.offset_ns == 0
    }

    /// Checks whether a time that a node read is consistent with this skew. If so, also determines
    /// whether it is distinguishable from the true time.
    #[must_use]
    pub fn classify_reading(&self, reading: &ClockReading) -> ClockReadingVerdict {
        let (first, last) = (reading.not_before_ns, reading.not_after_ns);
        let may_show = |offset_ns: &i64| {
            let least = self.apply_offset_and_drift(*offset_ns, first) - reading.grain_ns;
            (least..=self.apply_offset_and_drift(*offset_ns, last)).contains(&reading.shown_ns)
        };
        let offsets = [self.offset_ns, self.offset_odd_ns];
        let n_offsets = if self.phases_q64 == 0 { 1 } else { 2 };
        if !offsets.iter().take(n_offsets).any(may_show) {
            ClockReadingVerdict::Unlike
        } else if (first - reading.grain_ns..=last).contains(&reading.shown_ns) {
            ClockReadingVerdict::PerhapsRight
        } else {
            ClockReadingVerdict::Wrong
        }
    }

    /// Serialises the parameters in the clock page's layout.
    pub(super) fn encode(&self) -> [u8; SLOT_BYTES] {
        let mut bytes = [0; SLOT_BYTES];
        let fields = [
            self.base_ns.cast_unsigned(),
            self.offset_ns.cast_unsigned(),
            self.offset_odd_ns.cast_unsigned(),
            self.drift_q32.cast_unsigned(),
            self.phases_q64,
        ];
        for (chunk, field) in bytes.as_chunks_mut().0.iter_mut().zip(fields) {
            *chunk = field.to_le_bytes();
        }
        bytes
    }

    /// Deserialises the parameters from a slot of the clock page.
    pub(super) fn from_bytes(bytes: &[u8; SLOT_BYTES]) -> ClockParams {
        let field = |index: usize| {
            let mut field = [0; 8];
            field.copy_from_slice(&bytes[index * 8..index * 8 + 8]);
            u64::from_le_bytes(field)
        };
        ClockParams {
            base_ns: field(0).cast_signed(),
            offset_ns: field(1).cast_signed(),
            offset_odd_ns: field(2).cast_signed(),
            drift_q32: field(3).cast_signed(),
            phases_q64: field(4),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::skew::Strobe;
    use super::*;

    const SECOND: i64 = 1_000_000_000;
    const BASE: i64 = 1_700_000_000 * SECOND;

    fn skewed_elapsed_ns(skew: &ClockSkew, after_ns: i64) -> i64 {
        ClockParams::new(skew, BASE).skewed_time_ns(BASE + after_ns) - BASE
    }

    #[test]
    fn a_healthy_clock_shows_the_truth() {
        for true_ns in [0, 1, BASE, BASE + 1, i64::MAX / 2] {
            assert_eq!(ClockParams::default().skewed_time_ns(true_ns), true_ns);
            assert_eq!(
                ClockParams::new(&ClockSkew::default(), BASE).skewed_time_ns(true_ns),
                true_ns
            );
        }
    }

    #[test]
    fn a_clock_jumps_drifts_and_freezes() {
        let jump = ClockSkew { offset_ms: -2500, ..ClockSkew::default() };
        assert_eq!(skewed_elapsed_ns(&jump, SECOND), SECOND - 2_500_000_000);
        let drift = |drift_ppm| ClockSkew { drift_ppm, ..ClockSkew::default() };
        assert_eq!((skewed_elapsed_ns(&drift(50_000), 2 * SECOND) - 2_100_000_000).abs() / 10, 0);
        assert_eq!((skewed_elapsed_ns(&drift(-50_000), 2 * SECOND) - 1_900_000_000).abs() / 10, 0);
        let frozen =
            ClockSkew { frozen: true, offset_ms: 7, drift_ppm: 99, ..ClockSkew::default() };
        for after in [-4_000_000, 0, 1, SECOND, 3_600 * SECOND] {
            assert_eq!(skewed_elapsed_ns(&frozen, after), 7_000_000, "after {after} ns");
        }
    }

    #[test]
    fn a_strobe_is_right_and_wrong_by_turns() {
        for period_ms in [1, 3, 20, 1000, 3_600_000] {
            let strobe = ClockSkew {
                strobe: Some(Strobe { offset_ms: 200, period_ms }),
                ..ClockSkew::default()
            };
            let period = i64::from(period_ms) * 1_000_000;
            for phase in [0, 1, 2, 3, 998, 999] {
                // After a thousand phases, rounding may shift the edges by a thousandth of a
                // period.
                for part in [period / 1_000 + 1, period / 2, period - period / 1_000 - 1] {
                    let after = phase * period + part;
                    let off = if phase % 2 == 1 { 200_000_000 } else { 0 };
                    assert_eq!(
                        skewed_elapsed_ns(&strobe, after),
                        after + off,
                        "period {period_ms} ms, after {after} ns"
                    );
                }
            }
            assert_eq!(
                skewed_elapsed_ns(&strobe, -1),
                -1,
                "before the first phase the clock is right"
            );
        }
    }

    #[test]
    fn a_clock_set_to_before_1970_shows_1970() {
        let skew = ClockSkew { offset_ms: -1000, ..ClockSkew::default() };
        assert_eq!(ClockParams::new(&skew, 0).skewed_time_ns(5), 0);
    }

    #[test]
    fn a_reading_proves_as_much_as_its_width_allows() {
        let classify = |skew: &ClockSkew, since_ms: i64, off_ms: i64, grain_ms: i64| {
            let true_ns = BASE + since_ms * 1_000_000;
            ClockParams::new(skew, BASE).classify_reading(&ClockReading {
                shown_ns: true_ns + off_ms * 1_000_000,
                not_before_ns: true_ns - 2_000_000,
                not_after_ns: true_ns + 2_000_000,
                grain_ns: grain_ms * 1_000_000,
            })
        };
        let jump = |offset_ms| ClockSkew { offset_ms, ..ClockSkew::default() };
        assert_eq!(classify(&jump(500), 9, 500, 0), ClockReadingVerdict::Wrong);
        assert_eq!(
            classify(&jump(500), 9, 0, 0),
            ClockReadingVerdict::Unlike,
            "a clock that stayed right"
        );
        assert_eq!(
            classify(&jump(0), 9, 500, 0),
            ClockReadingVerdict::Unlike,
            "a clock that was not healed"
        );
        assert_eq!(classify(&jump(0), 9, 1, 0), ClockReadingVerdict::PerhapsRight);
        assert_eq!(
            classify(&jump(-500), 9, -900, 1_000),
            ClockReadingVerdict::PerhapsRight,
            "whole seconds tell nothing of half a one"
        );
        assert_eq!(classify(&jump(-2_500), 9, -3_400, 1_000), ClockReadingVerdict::Wrong);
        let drift = ClockSkew { drift_ppm: 10_000, ..ClockSkew::default() };
        assert_eq!(classify(&drift, 100, 1, 0), ClockReadingVerdict::PerhapsRight, "too early");
        assert_eq!(classify(&drift, 1_000, 10, 0), ClockReadingVerdict::Wrong);
        let frozen = ClockSkew { frozen: true, ..ClockSkew::default() };
        assert_eq!(
            (classify(&frozen, 50, -50, 0), classify(&frozen, 50, 0, 0)),
            (ClockReadingVerdict::Wrong, ClockReadingVerdict::Unlike)
        );
        let strobe = Strobe { offset_ms: 200, period_ms: 5 };
        let strobe = ClockSkew { strobe: Some(strobe), ..ClockSkew::default() };
        assert_eq!(
            (classify(&strobe, 50, 0, 0), classify(&strobe, 50, 200, 0)),
            (ClockReadingVerdict::PerhapsRight, ClockReadingVerdict::Wrong)
        );
        assert_eq!(classify(&strobe, 50, 100, 0), ClockReadingVerdict::Unlike);
    }

    #[test]
    fn the_byte_layout_matches_the_routine() {
        let skew = ClockSkew {
            offset_ms: 1,
            drift_ppm: 500_000,
            strobe: Some(Strobe { offset_ms: 2, period_ms: 1 }),
            frozen: false,
        };
        let slot = ClockParams::new(&skew, 0x0102);
        let bytes = slot.encode();
        assert_eq!(bytes[..10], [2, 1, 0, 0, 0, 0, 0, 0, 0x40, 0x42]);
        assert_eq!(bytes[16..24], 3_000_000u64.to_le_bytes());
        assert_eq!(bytes[24..32], (1u64 << 31).to_le_bytes());
        assert_eq!(ClockParams::from_bytes(&bytes), slot);
    }
}
