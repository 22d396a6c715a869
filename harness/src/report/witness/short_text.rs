//! Formats values, process names and durations compactly, for diagrams in which space is scarce.

use squall_checker::escape::printable;
use squall_checker::history::History;

/// Maximum length of a value in a diagram, in characters.
const VALUE_CHARS_MAX: usize = 16;
/// Maximum length of a value, name or key in the report's text and tables, in characters.
pub(in crate::report) const LONG_CHARS_MAX: usize = 64;

/// Escapes and shortens a value or key for a diagram. Both ends are kept, because long values often
/// differ only at the end.
pub(in crate::report) fn abbreviate(text: &str) -> String {
    let text = printable(text, usize::MAX);
    let count = text.chars().count();
    if count <= VALUE_CHARS_MAX {
        return text;
    }
    let head: String = text.chars().take(VALUE_CHARS_MAX - 6).collect();
    let tail: String = text.chars().skip(count - 5).collect();
    format!("{head}…{tail}")
}

/// Truncates a long value or name for use outside a diagram, appending its full length.
pub(in crate::report) fn truncate_long(text: &str) -> String {
    match text.chars().count() {
        count if count <= LONG_CHARS_MAX => text.to_owned(),
        count => format!(
            "{}… ({count} characters)",
            text.chars().take(LONG_CHARS_MAX).collect::<String>()
        ),
    }
}

/// Returns the name of `process`: the one in the history file, the terminal and `witness.txt`.
pub(in crate::report) fn process_name(history: &History, process: u64) -> String {
    abbreviate(&history.process_name(process))
}

/// Formats a duration with about three significant digits, such as `273 ms` or `1.24 s`.
pub(in crate::report) fn format_duration(time_ns: u64) -> String {
    let (unit_ns, unit) = match time_ns {
        0..1_000 => return format!("{time_ns} ns"),
        1_000..1_000_000 => (1_000, "µs"),
        1_000_000..1_000_000_000 => (1_000_000, "ms"),
        _ => (1_000_000_000, "s"),
    };
    let whole = time_ns / unit_ns;
    let hundredths = time_ns % unit_ns * 100 / unit_ns;
    match whole {
        0..10 => format!("{whole}.{hundredths:02} {unit}"),
        10..100 => format!("{whole}.{} {unit}", hundredths / 10),
        _ => format!("{whole} {unit}"),
    }
}

/// Returns an upper bound on the width of `text` in monospaced columns. Non-ASCII characters may be
/// two columns wide.
pub(in crate::report) fn width_in_columns(text: &str) -> f64 {
    text.chars()
        .map(
            |character| {
                if character.is_ascii() || "…→µ·✕".contains(character) { 1.0 } else { 2.0 }
            },
        )
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_keep_three_figures() {
        let shown: Vec<String> = [7, 1_234, 45_600, 273_000_000, 2_784_000_000, 61_000_000_000]
            .map(format_duration)
            .into();
        assert_eq!(shown, ["7 ns", "1.23 µs", "45.6 µs", "273 ms", "2.78 s", "61.0 s"]);
    }

    #[test]
    fn long_values_keep_both_ends() {
        assert_eq!(abbreviate("\"0123456789abcdef0123456789\""), "\"012345678…6789\"");
        assert_eq!(abbreviate("1234"), "1234");
        assert_eq!(
            truncate_long(&"é".repeat(10_000)).chars().count(),
            64 + "… (10000 characters)".chars().count()
        );
    }
}
