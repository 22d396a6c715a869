//! The desired skew of one node's wall clock, as plain data.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::compose::Compose;

/// Maximum clock offset: ten years. Larger offsets test nothing new, and a sum of a few still fits
/// in 64-bit nanoseconds.
const OFFSET_MS_MAX: i64 = 10 * 365 * 24 * 3_600_000;
/// Maximum clock drift. It allows rates from almost stopped to double speed, far beyond any real
/// clock's drift.
const DRIFT_PPM_MAX: i64 = 1_000_000;
/// Maximum period of a strobe, which flips the clock between two offsets: one hour. With a longer
/// period, a run would see just a single jump.
const PERIOD_MS_MAX: u32 = 3_600_000;

/// The deviation of a node's wall clock from the true time. The default is no deviation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClockSkew {
    /// Fixed offset in milliseconds; negative if the clock is behind.
    #[serde(skip_serializing_if = "is_zero")]
    pub offset_ms: i64,
    /// Microseconds gained per true second since the skew was applied; negative for a slow clock.
    #[serde(skip_serializing_if = "is_zero")]
    pub drift_ppm: i64,
    /// An additional offset that is switched on and off periodically.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strobe: Option<Strobe>,
    /// Whether the clock stops when the skew is applied. This overrides drift, but not a strobe.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub frozen: bool,
}

/// A clock that alternates between the correct time and an offset, one period each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Strobe {
    /// Offset from the correct time during every second period, in ms.
    pub offset_ms: i64,
    /// Length of a period, in ms; at least 1.
    pub period_ms: u32,
}

/// Combines two clock skews: offsets and drifts add up within their limits, the clock is frozen if
/// either skew freezes it, and the strobe of `other` takes precedence.
impl Compose for ClockSkew {
    fn and(&mut self, other: &ClockSkew) {
        self.offset_ms =
            self.offset_ms.saturating_add(other.offset_ms).clamp(-OFFSET_MS_MAX, OFFSET_MS_MAX);
        self.drift_ppm =
            self.drift_ppm.saturating_add(other.drift_ppm).clamp(1 - DRIFT_PPM_MAX, DRIFT_PPM_MAX);
        self.strobe = other.strobe.or(self.strobe);
        self.frozen |= other.frozen;
    }
}

fn is_zero(value: &i64) -> bool {
    *value == 0
}

impl ClockSkew {
    /// Returns whether the skew has no effect.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == ClockSkew::default()
    }

    /// Checks that a user-supplied skew is within range and has an effect.
    ///
    /// # Errors
    /// A message that names the invalid value.
    pub fn validate(&self) -> Result<(), String> {
        let strobe = self.strobe.unwrap_or(Strobe { offset_ms: 1, period_ms: 1 });
        let offset = [self.offset_ms, strobe.offset_ms]
            .into_iter()
            .find(|offset| !(-OFFSET_MS_MAX..=OFFSET_MS_MAX).contains(offset));
        match offset {
            Some(offset) => Err(format!(
                "`offset_ms` is {offset}; it must be at most {OFFSET_MS_MAX} (ten years) in either direction"
            )),
            None if !(1 - DRIFT_PPM_MAX..=DRIFT_PPM_MAX).contains(&self.drift_ppm) => Err(format!(
                "`drift_ppm` is {}; it must be from {} to {DRIFT_PPM_MAX}; use `frozen` to stop the clock",
                self.drift_ppm,
                1 - DRIFT_PPM_MAX
            )),
            None if !(1..=PERIOD_MS_MAX).contains(&strobe.period_ms) => Err(format!(
                "`period_ms` is {}; it must be from 1 to {PERIOD_MS_MAX}",
                strobe.period_ms
            )),
            None if strobe.offset_ms == 0 => {
                Err("a strobe with `offset_ms` 0 has no effect".into())
            }
            None if self.is_none() => Err("these clock settings have no effect".into()),
            None => Ok(()),
        }
    }

    /// Returns whether both skews have the same drift, strobe and freeze settings. If so, switching
    /// between them does not restart those effects.
    pub(super) fn differs_only_in_offset(&self, other: &ClockSkew) -> bool {
        (self.drift_ppm, self.strobe, self.frozen) == (other.drift_ppm, other.strobe, other.frozen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(offset_ms: i64) -> ClockSkew {
        ClockSkew { offset_ms, ..ClockSkew::default() }
    }

    #[test]
    fn two_faults_add_up_and_a_frozen_clock_stays_frozen() {
        let mut sum = offset(300);
        sum.and(&ClockSkew { offset_ms: -100, drift_ppm: 50, strobe: None, frozen: true });
        let strobe = Strobe { offset_ms: 9, period_ms: 4 };
        sum.and(&ClockSkew { drift_ppm: -70, strobe: Some(strobe), ..ClockSkew::default() });
        let expected =
            ClockSkew { offset_ms: 200, drift_ppm: -20, strobe: Some(strobe), frozen: true };
        assert_eq!(sum, expected);
    }

    #[test]
    fn sums_stay_within_what_a_page_can_hold() {
        let mut sum =
            ClockSkew { offset_ms: OFFSET_MS_MAX, drift_ppm: -900_000, ..ClockSkew::default() };
        sum.and(&sum.clone());
        assert_eq!((sum.offset_ms, sum.drift_ppm), (OFFSET_MS_MAX, -999_999));
        sum.validate().unwrap();
    }

    #[test]
    fn names_the_value_that_is_wrong() {
        let check = |skew: &str, expected: &str| {
            let skew: ClockSkew = serde_json::from_str(skew).unwrap();
            let error = skew.validate().unwrap_err();
            assert!(error.contains(expected), "{error}");
        };
        check(r#"{"offset_ms":-900000000000}"#, "`offset_ms` is -900000000000");
        check(r#"{"drift_ppm":-1000000}"#, "`drift_ppm` is -1000000");
        check(r#"{"strobe":{"offset_ms":5,"period_ms":0}}"#, "`period_ms` is 0");
        check(r#"{"strobe":{"offset_ms":0,"period_ms":5}}"#, "has no effect");
        check("{}", "clock settings have no effect");
        assert!(serde_json::from_str::<ClockSkew>(r#"{"offset":5}"#).is_err());
        assert_eq!(offset(-5).validate(), Ok(()));
    }

    #[test]
    fn default_fields_are_not_serialised() {
        assert_eq!(serde_json::to_string(&offset(-5)).unwrap(), r#"{"offset_ms":-5}"#);
        assert_eq!(serde_json::to_string(&ClockSkew::default()).unwrap(), "{}");
    }
}
