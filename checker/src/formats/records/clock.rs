//! Parses the timestamps of other recorders: integers, decimals, durations and dates.
//!
//! Only the order of times affects a verdict, and equal times stay equal. The unit matters for
//! reported figures, so it is inferred from the field name or the magnitude, and defaults to
//! nanoseconds.

/// A timestamp as parsed from the file, before scaling to nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RawTimestamp {
    /// A plain number, multiplied by 10^9 to keep its fraction. Its unit (seconds, milliseconds, …)
    /// is inferred later.
    Number(i128),
    /// A date and time, in nanoseconds since 1970. A time of day without a date counts from
    /// midnight.
    Date(i128),
    /// A placeholder that some recorders write for an operation that never returned.
    Never,
}

/// Longest integer timestamp, in digits, that the fast path parses. `i64::MAX` and `u64::MAX` are
/// longer and must take the slow path, because other tools write them to mean "never returned".
const FAST_PATH_DIGITS_MAX: usize = 18;

const BILLION: i128 = 1_000_000_000;

/// Largest supported timestamp, in nanoseconds. The other history formats have the same limit.
const TIME_NS_MAX: i128 = 1 << 62;

impl RawTimestamp {
    /// Parses JSON text as a timestamp; `None` if it is not one.
    pub(super) fn parse(json: &str) -> Option<RawTimestamp> {
        if (1..=FAST_PATH_DIGITS_MAX).contains(&json.len())
            && json.bytes().all(|byte| byte.is_ascii_digit())
        {
            return json.parse().ok().map(|number: i128| RawTimestamp::Number(number * BILLION));
        }
        let text = json.trim_matches('"').trim();
        if matches!(
            text,
            "null" | "" | "never" | "none" | "None" | "inf" | "+Inf" | "Infinity" | "NaN" | "nan"
        ) {
            return Some(RawTimestamp::Never);
        }
        parse_decimal(text).or_else(|| {
            parse_duration_ns(text).or_else(|| parse_date_ns(text)).map(RawTimestamp::Date)
        })
    }

    /// Returns whether this is `i32::MAX`, `u32::MAX` or JavaScript's largest safe integer. Each
    /// may mean "never", but may also be a real time.
    pub(super) fn may_mean_never(self) -> bool {
        let largest = [i32::MAX.into(), u32::MAX.into(), (1 << 53) - 1];
        largest.into_iter().any(|largest: i128| self == RawTimestamp::Number(largest * BILLION))
    }

    /// Multiplies a numeric timestamp by `factor`, such as 1,000 to turn milliseconds into
    /// microseconds. Dates are unchanged.
    pub(super) fn scaled_by(self, factor: i128) -> RawTimestamp {
        match self {
            RawTimestamp::Number(number) => RawTimestamp::Number(number.saturating_mul(factor)),
            other => other,
        }
    }

    /// Subtracts a duration, in the units of [`RawTimestamp::add_duration`].
    pub(super) fn subtract_duration(
        self,
        duration: RawTimestamp,
        unit_ns: Option<i128>,
    ) -> Option<RawTimestamp> {
        use RawTimestamp::{Date, Number};
        match (self, self.add_duration(duration, unit_ns)?) {
            (Number(end), Number(later)) => Some(Number((end - (later - end)).max(0))),
            (Date(end), Date(later)) => Some(Date(end - (later - end))),
            _ => None,
        }
    }

    /// Adds a duration. `unit_ns` is the unit of plain numbers, if known. Returns `None` on
    /// overflow or if the two have no common unit.
    pub(super) fn add_duration(
        self,
        duration: RawTimestamp,
        unit_ns: Option<i128>,
    ) -> Option<RawTimestamp> {
        Some(match (self, duration) {
            (RawTimestamp::Never, _) | (_, RawTimestamp::Never) => RawTimestamp::Never,
            (_, RawTimestamp::Number(duration)) if duration < 0 => RawTimestamp::Never,
            (RawTimestamp::Number(begin), RawTimestamp::Number(duration)) => {
                RawTimestamp::Number(begin.checked_add(duration)?)
            }
            (RawTimestamp::Date(begin), RawTimestamp::Date(duration)) => {
                RawTimestamp::Date(begin.checked_add(duration)?)
            }
            (RawTimestamp::Date(begin), RawTimestamp::Number(duration)) => {
                RawTimestamp::Date(begin + duration.checked_mul(unit_ns?)? / BILLION)
            }
            (RawTimestamp::Number(begin), RawTimestamp::Date(duration)) => {
                RawTimestamp::Number(begin.checked_add(duration.checked_mul(BILLION)? / unit_ns?)?)
            }
        })
    }
}

/// Parses a decimal number with optional sign, fraction and exponent, without floating-point
/// rounding.
fn parse_decimal(text: &str) -> Option<RawTimestamp> {
    let (sign, magnitude) = match text.strip_prefix('-') {
        Some(magnitude) => (-1, magnitude),
        None => (1, text),
    };
    let (mantissa, exponent) = magnitude.split_once(['e', 'E']).unwrap_or((magnitude, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !is_digits(whole) || !is_digits(fraction) {
        return None;
    }
    let exponent: i32 = exponent.parse().ok()?;
    if sign > 0 && exponent >= f32::MAX_10_EXP {
        return Some(RawTimestamp::Never);
    }
    (-30..=30).contains(&exponent).then_some(())?;
    // Shift the digits so that exactly nine follow the decimal point.
    let mut digits = format!("{whole}{fraction}");
    let shift = 9 + exponent - i32::try_from(fraction.len()).ok()?;
    if shift >= 0 {
        digits.push_str(&"0".repeat(shift as usize));
    } else {
        digits.truncate(digits.len().saturating_sub(shift.unsigned_abs() as usize));
    }
    let billionths: i128 = if digits.is_empty() { 0 } else { digits.parse().ok()? };
    let largest = [i128::from(i64::MAX), i128::from(u64::MAX)];
    // Written as floats, the 64-bit maxima are rounded up to the next power of two.
    let is_largest =
        |largest: i128| (largest * BILLION..=(largest + 1) * BILLION).contains(&billionths);
    Some(if sign > 0 && largest.into_iter().any(is_largest) {
        RawTimestamp::Never
    } else {
        RawTimestamp::Number(sign * billionths)
    })
}

/// Parses a number with a unit, such as `1.5ms`, into nanoseconds.
fn parse_duration_ns(text: &str) -> Option<i128> {
    let end = text.find(|c: char| c.is_alphabetic())?;
    let unit_ns = match &text[end..] {
        "ns" => 1,
        "us" | "µs" | "μs" => 1_000,
        "ms" => 1_000_000,
        "s" => BILLION,
        _ => return None,
    };
    match parse_decimal(text[..end].trim_end())? {
        RawTimestamp::Number(billionths) => Some(billionths.checked_mul(unit_ns)? / BILLION),
        _ => None,
    }
}

/// Parses an RFC 3339 date such as `2026-01-01T00:00:00.123456Z`. Also accepts a space, a decimal
/// comma, missing seconds, a missing offset, or a time of day alone.
fn parse_date_ns(text: &str) -> Option<i128> {
    let bytes = text.as_bytes();
    let has_date = bytes.get(4) == Some(&b'-');
    if !has_date {
        return (bytes.get(2) == Some(&b':')).then(|| parse_time_of_day_ns(text)).flatten();
    }
    let field = |from: usize, to: usize| -> Option<i64> {
        let digits = text.get(from..to)?;
        digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok()).flatten()
    };
    let (year, month, day) = (field(0, 4)?, field(5, 7)?, field(8, 10)?);
    if bytes.get(7) != Some(&b'-') || !(1..=12).contains(&month) || !(1..=31).contains(&day) {
        return None;
    }
    let rest = text.get(10..)?.strip_prefix(['T', 't', ' '])?;
    let days = i128::from(days_since_1970(year, month, day));
    Some(days * 86_400 * BILLION + parse_time_of_day_ns(rest)?)
}

/// Parses a time such as `12:30:05.25+02:00` into nanoseconds since midnight UTC.
fn parse_time_of_day_ns(text: &str) -> Option<i128> {
    // Go also prints the zone name and the monotonic clock reading (`m=…`).
    let text = text.split(" m=").next().unwrap_or_default();
    let text = match text.rsplit_once(' ') {
        Some((before, zone))
            if before.contains(['+', '-'])
                && zone.bytes().all(|byte| byte.is_ascii_uppercase()) =>
        {
            before
        }
        _ => text.trim_end_matches(" UTC"),
    };
    let text = text.trim();
    let end = text.find(['Z', 'z', '+', '-']).unwrap_or(text.len());
    let (clock, offset) = (text[..end].trim(), &text[end..]);
    let two_digits = |text: &str, max: i128| -> Option<i128> {
        let is_two = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        is_two.then(|| text.parse().ok()).flatten().filter(|number| *number <= max)
    };
    let mut parts = clock.split(':');
    let (hours, minutes) = (two_digits(parts.next()?, 23)?, two_digits(parts.next()?, 59)?);
    let seconds = parts.next().unwrap_or("00");
    let (seconds, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, ""));
    if parts.next().is_some() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction: String = fraction.chars().chain(std::iter::repeat('0')).take(9).collect();
    let offset_s = match offset.as_bytes().first() {
        Some(sign @ (b'+' | b'-')) => {
            let digits = offset[1..].replace(':', "");
            let minutes = if digits.len() == 2 { "00" } else { digits.get(2..)? };
            let seconds = two_digits(digits.get(..2)?, 23)? * 3_600 + two_digits(minutes, 59)? * 60;
            if *sign == b'+' { seconds } else { -seconds }
        }
        Some(_) if offset.len() > 1 => return None,
        _ => 0,
    };
    let seconds = hours * 3_600 + minutes * 60 + two_digits(seconds, 60)? - offset_s;
    Some(seconds * BILLION + fraction.parse::<i128>().ok()?)
}

/// Converts a Gregorian date to days since 1970. Years start in March, so that the leap day is
/// last.
fn days_since_1970(year: i64, month: i64, day: i64) -> i64 {
    let (year, month) = if month <= 2 { (year - 1, month + 9) } else { (year, month - 3) };
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    365 * year + leap_days + (153 * month + 2) / 5 + day - 1 - 719_468
}

/// Returns the nanoseconds per unit for a field name with a unit suffix such as `_ms`.
pub(super) fn suffix_unit_ns(name: &str) -> Option<i128> {
    let ends = |ends: &[&str]| ends.iter().any(|end| name.ends_with(end));
    Some(match () {
        () if ends(&["_ns", "Ns", "nanos", "Nanos", "nanoseconds"]) => 1,
        () if ends(&["_us", "Us", "micros", "Micros", "microseconds"]) => 1_000,
        () if ends(&["_ms", "Ms", "millis", "Millis", "milliseconds"]) => 1_000_000,
        () if ends(&["_s", "_sec", "Sec", "_seconds", "Seconds"]) => BILLION,
        () => return None,
    })
}

/// Returns the nanoseconds per unit in which a numeric timestamp, given in billionths, is a date
/// between 2014 and 2039.
pub(super) fn epoch_unit_ns(billionths: i128) -> Option<i128> {
    let is_date = |unit_ns: &i128| {
        let seconds = (billionths / BILLION).saturating_mul(*unit_ns) / BILLION;
        (1_400_000_000..2_200_000_000).contains(&seconds)
    };
    [1, 1_000, 1_000_000, BILLION].into_iter().find(is_date)
}

/// The conversion from a file's numeric timestamps to nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimestampScale {
    /// Nanoseconds per unit; a power of ten.
    unit_ns: i128,
    /// The file's earliest timestamp if that is negative, otherwise 0. Subtracting it makes all
    /// times non-negative.
    origin_ns: i128,
}

impl TimestampScale {
    /// Infers the scale from the values, given in billionths of the unit, unless that is known.
    pub(super) fn infer(
        unit_ns: Option<i128>,
        numbers: impl Iterator<Item = i128> + Clone,
    ) -> TimestampScale {
        let largest = numbers.clone().max().unwrap_or_default() / BILLION;
        let has_fractions = numbers.clone().any(|number| number % BILLION != 0);
        // Seconds since 1970 have ten digits, milliseconds thirteen.
        let by_size = || match largest {
            1_000_000_000..=9_999_999_999 if has_fractions => BILLION,
            1_000_000_000_000..=9_999_999_999_999 => 1_000_000,
            1_000_000_000_000_000..=9_999_999_999_999_999 => 1_000,
            _ if has_fractions => BILLION,
            _ => 1,
        };
        let mut unit_ns = unit_ns.unwrap_or_else(by_size);
        // Choose a coarser unit if fractions of a nanosecond, and so the order of events, would be
        // lost.
        while unit_ns < BILLION
            && numbers.clone().any(|number| number.saturating_mul(unit_ns) % BILLION != 0)
        {
            unit_ns *= 10;
        }
        while unit_ns > 1 && largest.saturating_mul(unit_ns) > TIME_NS_MAX {
            unit_ns /= 10;
        }
        let first = numbers.min().unwrap_or_default();
        TimestampScale { unit_ns, origin_ns: (first.saturating_mul(unit_ns) / BILLION).min(0) }
    }

    /// Returns whether the numbers are interpreted as nanoseconds.
    pub(super) fn is_nanoseconds(self) -> bool {
        self.unit_ns == 1
    }

    /// Converts a numeric timestamp to nanoseconds, or returns `None` if it is out of range. The
    /// input is in billionths of the file's time unit, as in [`RawTimestamp::Number`].
    pub(super) fn to_ns(self, timestamp_billionths: i128) -> Option<u64> {
        let time_ns = timestamp_billionths.checked_mul(self.unit_ns)? / BILLION - self.origin_ns;
        u64::try_from(time_ns).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_moments_whatever_their_offset() {
        let date = |text| match RawTimestamp::parse(text) {
            Some(RawTimestamp::Date(ns)) => ns,
            other => panic!("{text}: {other:?}"),
        };
        assert_eq!(date("\"1970-01-02T00:00:01.5Z\""), 86_401_500_000_000);
        assert_eq!(date("2026-01-01T00:00:00Z"), 1_767_225_600 * BILLION);
        assert_eq!(date("2024-02-29T23:59:59Z") + BILLION, date("2024-03-01T00:00:00Z"));
        for same in [
            "2026-01-01T02:00:00.000+02:00",
            "2026-01-01 02:00:00,000 +0200",
            "2025-12-31T22:30-01:30",
            "2026-01-01T00:00:00",
            "2026-01-01 02:00:00.000000000 +0200 CEST m=+0.5",
            "2026-01-01 00:00:00 UTC",
        ] {
            assert_eq!(date(same), date("2026-01-01T00:00:00Z"), "{same}");
        }
        assert_eq!(date("00:01:00.25"), 60_250_000_000);
        assert_eq!([date("1.5ms"), date("2s")], [1_500_000, 2 * BILLION]);
        for none in
            ["01/02/2026 10:00", "2026-13-01T00:00:00Z", "2026-01-01", "x", "12:61:00", "1:2"]
        {
            assert_eq!(RawTimestamp::parse(none), None, "{none}");
        }
    }

    #[test]
    fn a_duration_that_overflows_is_not_a_timestamp() {
        for text in
            ["10000000000000000000000s", "-10000000000000000000000s", "1000000000000000000000000ms"]
        {
            assert_eq!(RawTimestamp::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_negative_time_that_overflows_is_out_of_range() {
        let time = -(10_i128.pow(22)) * BILLION;
        assert_eq!(
            TimestampScale::infer(suffix_unit_ns("time_s"), [time, 0].into_iter()).to_ns(time),
            None
        );
    }

    #[test]
    fn numbers_keep_their_order_and_their_equality() {
        let number = |text| match RawTimestamp::parse(text) {
            Some(RawTimestamp::Number(number)) => number,
            other => panic!("{text}: {other:?}"),
        };
        assert_eq!(number("\"1000\""), 1_000 * BILLION);
        assert_eq!(number("1.5"), 1_500_000_000);
        assert_eq!(number("1.5e3"), number("1500"));
        assert_eq!(number("-2"), -2 * BILLION);
        for never in
            ["null", "9223372036854775807", "18446744073709551615", "9.223372036854775808e18"]
        {
            assert_eq!(RawTimestamp::parse(never), Some(RawTimestamp::Never), "{never}");
        }
        assert_ne!(RawTimestamp::parse("9223372036854775806"), Some(RawTimestamp::Never));
        let close = [number("1767225600.000001"), number("1767225600.000002")];
        let scale = TimestampScale::infer(None, close.into_iter());
        assert_eq!(scale.to_ns(close[1]).unwrap() - scale.to_ns(close[0]).unwrap(), 1_000);
        let scale = TimestampScale::infer(suffix_unit_ns("t_ms"), [number("7")].into_iter());
        assert_eq!(scale.to_ns(number("7")), Some(7_000_000));
        let below = [number("-5"), number("3")];
        let scale = TimestampScale::infer(None, below.into_iter());
        assert_eq!(below.map(|time| scale.to_ns(time)), [Some(0), Some(8)]);
    }
}
