//! Parses durations with a unit suffix.

/// Parses `500ms`, `15s`, `2m` or `1h` into milliseconds. A bare number means seconds.
pub(crate) fn parse_time_ms(text: &str) -> Result<u64, String> {
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, unit) = text.split_at(digits);
    let factor = match unit {
        "ms" => 1,
        "s" | "" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        _ => {
            return Err(format!(
                "unknown time unit `{unit}`; use a value such as 500ms, 15s, 2m or 1h"
            ));
        }
    };
    let number: u64 = number.parse().map_err(|_| {
        String::from("expected a whole number and a unit, such as 500ms, 15s, 2m or 1h")
    })?;
    number
        .checked_mul(factor)
        .filter(|ms| (1..=86_400_000).contains(ms))
        .ok_or_else(|| String::from("the time must be between 1ms and 24h"))
}

/// Formats a time so that [`parse_time_ms`] can read it: `60s` for whole seconds, or else `1500ms`.
pub(crate) fn format_time_ms(ms: u64) -> String {
    if ms.is_multiple_of(1_000) { format!("{}s", ms / 1_000) } else { format!("{ms}ms") }
}
