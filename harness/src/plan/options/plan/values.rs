//! Parses command-line values: ranges of times and percentages, network names and clock offsets.

use std::ops::RangeInclusive;

use serde::{Serialize, Serializer};
use squall_nemeses::NetworkKind;

use crate::support::parse::duration::{format_time_ms, parse_time_ms};

/// An inclusive range of durations, in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DurationRange(pub(super) RangeInclusive<u64>);

/// An inclusive range of percentages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PercentRange(pub(super) RangeInclusive<u32>);

impl Serialize for DurationRange {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        [*self.0.start(), *self.0.end()].map(format_time_ms).join("..").serialize(to)
    }
}

impl Serialize for PercentRange {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        format!("{}..{}", self.0.start(), self.0.end()).serialize(to)
    }
}

pub(super) fn parse_duration_range(text: &str) -> Result<DurationRange, String> {
    parse_range(text, parse_time_ms).map(DurationRange)
}

pub(super) fn parse_percent_range(text: &str) -> Result<PercentRange, String> {
    let percent = |text: &str| match text.parse() {
        Ok(percent @ 0..=100) => Ok(percent),
        _ => Err(format!("`{text}` is not a whole number from 0 to 100")),
    };
    parse_range(text, percent).map(PercentRange)
}

/// Parses `A..B` as an inclusive range, or `A` as a range of one value.
fn parse_range<T: PartialOrd + Copy>(
    text: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<RangeInclusive<T>, String> {
    let (start, end) = text.split_once("..").unwrap_or((text, text));
    let (start, end) = (parse(start)?, parse(end)?);
    if start > end {
        return Err("a range must start with the smaller value".into());
    }
    Ok(start..=end)
}

pub(super) fn parse_network(text: &str) -> Result<NetworkKind, String> {
    text.parse()
}

pub(super) fn parse_clock_offset(text: &str) -> Result<(String, i64), String> {
    let (node, offset) = text.split_once('=').ok_or("expected NODE=MS, such as n2=500")?;
    let offset =
        offset.parse().map_err(|_| format!("`{offset}` is not a number of milliseconds"))?;
    Ok((node.to_owned(), offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_ranges_and_refuses_the_rest() {
        assert_eq!(parse_duration_range("500ms..2s"), Ok(DurationRange(500..=2_000)));
        assert_eq!(parse_duration_range("2s"), Ok(DurationRange(2_000..=2_000)));
        assert_eq!(parse_percent_range("20..80"), Ok(PercentRange(20..=80)));
        for wrong in ["3s..1s", "..", "1s..", "..1s", "1s...2s", "1s..2s..3s"] {
            assert!(parse_duration_range(wrong).is_err(), "{wrong}");
        }
        for wrong in ["101", "80..20", "-1", "x"] {
            assert!(parse_percent_range(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn reads_times_with_units_and_refuses_the_rest() {
        assert_eq!(parse_time_ms("15s"), Ok(15_000));
        assert_eq!(parse_time_ms("15"), Ok(15_000));
        assert_eq!(parse_time_ms("250ms"), Ok(250));
        assert_eq!(parse_time_ms("2m"), Ok(120_000));
        for wrong in
            ["", "s", "15x", "-1s", "0s", "25h", "99999999999999999999s", "18446744073709551615h"]
        {
            assert!(parse_time_ms(wrong).is_err(), "{wrong}");
        }
    }
}
