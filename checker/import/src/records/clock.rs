//! Parses the timestamps of other recorders: integers, decimals, durations and dates.
//!
//! Only the order of times affects a verdict, and equal times stay equal. The unit matters for
//! reported figures, so it is inferred from the field name or the magnitude, and defaults to
//! nanoseconds.

use serde::Deserialize;

use super::dates::{parse_date_ns, parse_date_parts_ns};

/// The spellings of times that only a file's other times can tell apart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct TimeNotation {
    /// Whether `01/02/2026` is in February.
    is_day_first: bool,
    /// Whether `1,250` is more than a thousand.
    groups_digits: bool,
    /// Whether `1.250` is more than a thousand, because the decimal sign is a comma.
    groups_with_dots: bool,
}

impl TimeNotation {
    /// Infers the notation from times as JSON text. Within one month, dates have the same order in
    /// both notations.
    pub(super) fn infer(times: &[&str]) -> TimeNotation {
        let texts = times.iter().map(|it| it.trim_matches('"'));
        let needs_day_first =
            |it: &str| parse_date_ns(it, false).is_none() && parse_date_ns(it, true).is_some();
        let shows_groups = |it: &str| {
            it.matches([',', '.']).count() > 1
                || it.parse::<f64>().is_ok_and(|it| (100.0..1e3).contains(&it))
        };
        let numbers = texts.clone().filter(|it| !it.contains([':', '{', '[']));
        let shows_dots = numbers.clone().any(shows_groups_with_dots);
        let groups_digits = !shows_dots
            && texts.clone().all(has_groups_of_three)
            && texts.clone().any(shows_groups);
        let has_commas = numbers.clone().any(|it| it.contains(','));
        TimeNotation {
            is_day_first: texts.clone().any(needs_day_first),
            groups_digits,
            groups_with_dots: shows_dots || has_commas && !groups_digits,
        }
    }

    /// Parses JSON text as a timestamp; `None` if it is not one.
    pub(super) fn parse(self, json: &str) -> Option<RawTimestamp> {
        if json.len() <= FAST_PATH_DIGITS_MAX
            && let Ok(number) = json.parse::<u64>()
        {
            return Some(RawTimestamp::Number(i128::from(number) * BILLION));
        }
        if json.starts_with(['{', '[']) {
            let Ok(time) = serde_json::from_str::<SecondsAndNanos>(json) else {
                return parse_date_parts_ns(json).map(RawTimestamp::Date);
            };
            return Some(RawTimestamp::Date(
                i128::from(time.secs) * BILLION + i128::from(time.nanos),
            ));
        }
        let text = json.trim_matches('"').trim();
        if NEVER_WORDS.contains(&text)
            || text.starts_with("0001-01-01")
            || text.starts_with("9999-12-31")
        {
            return Some(RawTimestamp::Never);
        }
        if text.contains(':') {
            let unescaped =
                text.contains('\\').then(|| serde_json::from_str::<String>(json).ok()).flatten();
            return parse_date_ns(unescaped.as_deref().unwrap_or(text), self.is_day_first)
                .map(RawTimestamp::Date);
        }
        if shows_groups_with_dots(text) || self.groups_with_dots && has_groups_with_dots(text) {
            // In a file that groups with commas, the other times could not be told apart.
            if self.groups_digits {
                return None;
            }
            parse_decimal(&text.replace('.', "").replace(',', "."))
        } else if !text.contains(',') {
            parse_decimal(text).or_else(|| parse_duration_ns(text).map(RawTimestamp::Date))
        } else if !self.groups_digits {
            parse_decimal(&text.replace(',', "."))
        } else if has_groups_of_three(text) {
            parse_decimal(&text.replace(',', ""))
        } else {
            None
        }
    }
}

/// Returns whether `text` can be read as `1.250` or `1.250,5` in German.
fn has_groups_with_dots(text: &str) -> bool {
    let whole = text.split(',').next().unwrap_or_default();
    let Some((first, rest)) = whole.split_once('.') else { return false };
    let is_digits = |group: &str| group.bytes().all(|it| it.is_ascii_digit());
    (1..=3).contains(&first.len())
        && first != "0"
        && rest.split('.').all(|it| it.len() == 3 && is_digits(it))
}

/// Returns whether `text` can be read only so.
fn shows_groups_with_dots(text: &str) -> bool {
    has_groups_with_dots(text) && text.matches([',', '.']).count() > 1
}

fn has_groups_of_three(text: &str) -> bool {
    let whole = text.split('.').next().unwrap_or_default();
    !text.starts_with("0,") && whole.split(',').skip(1).all(|group| group.len() == 3)
}

/// Rust's `Duration` and `SystemTime`, a protobuf timestamp, or the pair of Node's `hrtime`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SecondsAndNanos {
    #[serde(alias = "secs_since_epoch", alias = "seconds")]
    secs: u64,
    #[serde(default, alias = "nanos_since_epoch")]
    nanos: u32,
}

/// The placeholders for a missing time. Go's zero time and the last date also mean "never".
const NEVER_WORDS: [&str; 15] = [
    "null",
    "",
    "never",
    "none",
    "None",
    "inf",
    "Inf",
    "+Inf",
    "Infinity",
    "NaN",
    "nan",
    "NaT",
    "undefined",
    "<nil>",
    "-",
];

/// An optional [`RawTimestamp`] in half of its size.
#[derive(Debug, Clone, Copy)]
pub(super) struct PackedTimestamp([u8; 16]);

impl PackedTimestamp {
    /// A time beyond 2^125 is clamped, and so stays too large.
    pub(super) fn new(time: Option<RawTimestamp>) -> PackedTimestamp {
        let (tag, number) = match time {
            None => (0, 0),
            Some(RawTimestamp::Never) => (1, 0),
            Some(RawTimestamp::Number(number)) => (2, number),
            Some(RawTimestamp::Date(ns)) => (3, ns),
        };
        PackedTimestamp((number.clamp(i128::MIN >> 2, i128::MAX >> 2) << 2 | tag).to_ne_bytes())
    }

    pub(super) fn get(self) -> Option<RawTimestamp> {
        let bits = i128::from_ne_bytes(self.0);
        match bits & 3 {
            0 => None,
            1 => Some(RawTimestamp::Never),
            2 => Some(RawTimestamp::Number(bits >> 2)),
            _ => Some(RawTimestamp::Date(bits >> 2)),
        }
    }
}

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

pub(super) const BILLION: i128 = 1_000_000_000;

/// Largest supported timestamp, in nanoseconds. The other history formats have the same limit.
const TIME_NS_MAX: i128 = 1 << 62;

impl RawTimestamp {
    /// Parses JSON text in any notation, to find out whether a field holds times. A list is more likely
    /// to be something else.
    pub(super) fn parse(json: &str) -> Option<RawTimestamp> {
        if json.starts_with('[') {
            return None;
        }
        let other =
            TimeNotation { is_day_first: true, groups_digits: true, groups_with_dots: false };
        TimeNotation::default().parse(json).or_else(|| other.parse(json))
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
    let n_digits = usize::try_from(i32::try_from(whole.len()).ok()? + 9 + exponent).unwrap_or(0);
    let mut digits =
        whole.bytes().chain(fraction.bytes()).chain(std::iter::repeat(b'0')).take(n_digits);
    let billionths = digits
        .try_fold(0_u128, |sum, digit| sum.checked_mul(10)?.checked_add((digit - b'0').into()))?;
    let billionths = i128::try_from(billionths).ok()?;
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

/// Parses numbers with units, such as `1.5ms` or Go's `1m2.5s`, into nanoseconds.
fn parse_duration_ns(text: &str) -> Option<i128> {
    let mut rest = text;
    let mut sum_ns = 0_i128;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, next) =
            tail.split_at(tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len()));
        let unit_ns = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => BILLION,
            "m" => 60 * BILLION,
            "h" => 3_600 * BILLION,
            _ => return None,
        };
        let RawTimestamp::Number(billionths) = parse_decimal(number.trim_end())? else {
            return None;
        };
        sum_ns = sum_ns.checked_add(billionths.checked_mul(unit_ns)? / BILLION)?;
        rest = next;
    }
    Some(sum_ns)
}

/// Returns the nanoseconds per unit for a field name with a unit suffix such as `_ms`.
pub(super) fn suffix_unit_ns(name: &str) -> Option<i128> {
    // Spreadsheets have headings such as `Duration (ms)`.
    let spelled = name.trim_end_matches([')', ']']).rsplit_once(['(', '[', ' ', '-']);
    let suffix = spelled.map(|(_, unit)| format!("_{}", unit.replace(['µ', 'μ'], "u")));
    let name = suffix.as_deref().unwrap_or(name);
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
        while has_fractions
            && unit_ns < BILLION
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
            "2026/01/01 0:00:00",
            "1/1/2026, 12:00:00\u{202f}AM",
            "31/12/2025 23:00 -0100",
            "01.01.2026 00:00:00,0",
            "Thu Jan 01 2026 01:00:00 GMT+0100 (Central European Standard Time)",
            "Thu, 01 Jan 2026 00:00:00 GMT",
            "2026-01-01T01:00+01:00[Europe/Paris]",
        ] {
            assert_eq!(date(same), date("2026-01-01T00:00:00Z"), "{same}");
        }
        assert_eq!(date("00:01:00.25"), 60_250_000_000);
        assert_eq!([date("1.5ms"), date("2s")], [1_500_000, 2 * BILLION]);
        for none in
            ["13/13/2026 10:00", "2026-13-01T00:00:00Z", "2026-01-01", "x", "12:61:00", "1:2"]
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
