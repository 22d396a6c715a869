//! Checks that the fields of a hand-written link quality are in range.

use super::quality::{CERTAIN_PPM, GateSchedule, LinkQuality};

/// Maximum for any duration in a link fault, such as a delay. A longer delay would exceed every
/// store and client timeout, and so be the same as cutting the link.
const TIME_US_MAX: u64 = 60_000_000;
/// Minimum MTU of an IPv4 link (RFC 791, section 3.2).
const MTU_MIN: u16 = 68;
/// Lowest allowed bandwidth limit, which passes one full-size packet every 1.5 s. Anything slower
/// is in effect a cut link.
const KBIT_PER_S_MIN: u64 = 8;
/// Maximum rate; above it, the switch itself is the bottleneck.
const KBIT_PER_S_MAX: u64 = 100_000_000;

impl LinkQuality {
    /// Checks that every field is within its range.
    ///
    /// # Errors
    /// A message with the invalid field, its value and its range.
    pub fn validate(&self) -> Result<(), String> {
        self.validate_probabilities()?;
        self.validate_durations()?;
        if let Some(rate) = self.rate {
            check_range("rate.kbit_per_s", rate.kbit_per_s, KBIT_PER_S_MIN, KBIT_PER_S_MAX)?;
        }
        if let Some(mtu) = self.mtu {
            check_range("mtu", mtu.into(), MTU_MIN.into(), u16::MAX.into())?;
        }
        if self.jitter_us > self.delay_us {
            let (jitter, delay) = (self.jitter_us, self.delay_us);
            return Err(format!(
                "`jitter_us` is {jitter}; it must be at most `delay_us`, which is {delay}"
            ));
        }
        if self.cut_ports.contains(&0) {
            return Err("`cut_ports` contains 0, which is not a usable port".into());
        }
        Ok(())
    }

    fn validate_probabilities(&self) -> Result<(), String> {
        let (reorder, burst) = (self.reorder, self.burst);
        let shares = [
            ("loss_ppm", Some(self.loss_ppm), 0),
            ("duplicate_ppm", Some(self.duplicate_ppm), 0),
            ("corrupt_ppm", Some(self.corrupt_ppm), 0),
            ("corrupt_past_checksum_ppm", Some(self.corrupt_past_checksum_ppm), 0),
            ("reorder.share_ppm", reorder.map(|reorder| reorder.share_ppm), 1),
            ("burst.enter_ppm", burst.map(|burst| burst.enter_ppm), 1),
            ("burst.leave_ppm", burst.map(|burst| burst.leave_ppm), 1),
            ("burst.loss_ppm", burst.map(|burst| burst.loss_ppm), 1),
        ];
        for (name, share, min) in shares {
            share
                .map_or(Ok(()), |share| check_range(name, share.into(), min, CERTAIN_PPM.into()))?;
        }
        Ok(())
    }

    fn validate_durations(&self) -> Result<(), String> {
        check_range("delay_us", self.delay_us, 0, TIME_US_MAX)?;
        if let Some(reorder) = self.reorder {
            check_range("reorder.by_us", reorder.by_us, 1, TIME_US_MAX)?;
        }
        if let Some(rate) = self.rate {
            check_range("rate.queue_us", rate.queue_us, 1, TIME_US_MAX)?;
        }
        validate_on_off_schedule("flap", self.flap, 0)?;
        // A stall must reopen; otherwise it would be a cut that buffers packets forever.
        validate_on_off_schedule("stall", self.stall, 1)
    }
}

fn validate_on_off_schedule(
    field_name: &str,
    schedule: Option<GateSchedule>,
    open_us_min: u64,
) -> Result<(), String> {
    let Some(schedule) = schedule else { return Ok(()) };
    check_range(&format!("{field_name}.first_us"), schedule.first_us, 0, TIME_US_MAX)?;
    check_range(&format!("{field_name}.closed_us"), schedule.closed_us, 1, TIME_US_MAX)?;
    check_range(&format!("{field_name}.open_us"), schedule.open_us, open_us_min, TIME_US_MAX)
}

fn check_range(name: &str, value: u64, min: u64, max: u64) -> Result<(), String> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    Err(format!("`{name}` is {value}; it must be from {min} to {max}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(json: &str, expected: Result<(), &str>) {
        let quality: LinkQuality = serde_json::from_str(json).unwrap();
        assert_eq!(quality.validate(), expected.map_err(String::from), "{json}");
    }

    #[test]
    fn accepts_valid_qualities() {
        check("{}", Ok(()));
        check(r#"{"delay_us":50000,"jitter_us":10000,"loss_ppm":1000000,"mtu":68}"#, Ok(()));
        check(
            r#"{"flap":{"closed_us":1,"open_us":0},"rate":{"kbit_per_s":8,"queue_us":1}}"#,
            Ok(()),
        );
    }

    #[test]
    fn names_the_field_that_is_wrong() {
        check(
            r#"{"loss_ppm":1000001}"#,
            Err("`loss_ppm` is 1000001; it must be from 0 to 1000000"),
        );
        check(r#"{"mtu":67}"#, Err("`mtu` is 67; it must be from 68 to 65535"));
        check(
            r#"{"delay_us":60000001}"#,
            Err("`delay_us` is 60000001; it must be from 0 to 60000000"),
        );
        check(
            r#"{"delay_us":5,"jitter_us":6}"#,
            Err("`jitter_us` is 6; it must be at most `delay_us`, which is 5"),
        );
        check(
            r#"{"rate":{"kbit_per_s":7,"queue_us":1}}"#,
            Err("`rate.kbit_per_s` is 7; it must be from 8 to 100000000"),
        );
        check(
            r#"{"stall":{"closed_us":1,"open_us":0}}"#,
            Err("`stall.open_us` is 0; it must be from 1 to 60000000"),
        );
        check(
            r#"{"burst":{"enter_ppm":0,"leave_ppm":1,"loss_ppm":1}}"#,
            Err("`burst.enter_ppm` is 0; it must be from 1 to 1000000"),
        );
        check(r#"{"cut_ports":[0]}"#, Err("`cut_ports` contains 0, which is not a usable port"));
    }
}
