//! Formats numbers, times and untrusted text for reports, and wraps lines for the terminal.

use std::sync::LazyLock;

use squall_checker::escape::printable;
use textwrap::core::Word;
use textwrap::{WordSeparator, WordSplitter};

/// Formats a number with a space between thousands, such as `41 203`.
pub(crate) fn format_count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(' ');
        }
        text.push(digit);
    }
    text
}

/// Returns whether the space at byte `at` of `text` separates thousands, as in [`format_count`].
pub(crate) fn is_inside_number(text: &str, at: usize) -> bool {
    let n_before = text[..at].bytes().rev().take_while(u8::is_ascii_digit).count();
    let n_after = text[at + 1..].bytes().take_while(u8::is_ascii_digit).count();
    let is_word = text[..at - n_before].ends_with(|it: char| it.is_alphabetic() || it == '.');
    (1..=3).contains(&n_before) && n_after == 3 && !is_word
}

/// Final words of fault kind names that take no plural: two read-only disks are `2 read-only`.
const NO_PLURAL: &[&str] = &[
    "checksum",
    "corrupt",
    "cpu",
    "down",
    "eio",
    "enospc",
    "fd",
    "flapping",
    "full",
    "memory",
    "certificates",
    "mtu",
    "only",
    "ports",
    "power",
    "rot",
    "secede",
    "slow",
    "torn",
];

/// Formats a count of faults of one kind: `9 partitions`, `2 lb-flushes`, `3 read-only`.
pub(crate) fn format_fault_count(number: u64, kind: &str) -> String {
    let last = kind.rsplit('-').next().unwrap_or(kind);
    if kind == "rounds" {
        plural(number, "bout") + " of rounds"
    } else if NO_PLURAL.contains(&last) {
        format!("{} {kind}", format_count(number))
    } else {
        plural(number, kind)
    }
}

/// Formats a count with its noun, pluralised as needed: `1 fault`, `14 faults`, `2 histories`.
pub(crate) fn plural(number: u64, noun: &str) -> String {
    format!("{} {}", format_count(number), inflect(number, noun))
}

/// Returns `noun` in the singular if `number` is 1, and in the plural otherwise.
pub(crate) fn inflect(number: u64, noun: &str) -> String {
    match noun.strip_suffix('y') {
        _ if number == 1 => noun.to_owned(),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{stem}ies"),
        _ if noun.ends_with(['s', 'x']) || noun.ends_with("sh") => format!("{noun}es"),
        _ => format!("{noun}s"),
    }
}

/// Formats microseconds as milliseconds with about three significant digits: `0.420`, `42.0`,
/// `4 200`.
pub(crate) fn us_as_millis(time_us: u64) -> String {
    match time_us {
        0..1_000 => format!("{:.3}", time_us as f64 / 1_000.0),
        1_000..10_000 => format!("{:.2}", time_us as f64 / 1_000.0),
        10_000..100_000 => format!("{:.1}", time_us as f64 / 1_000.0),
        _ => format_count((time_us + 500) / 1_000),
    }
}

/// Formats nanoseconds as seconds with three decimals, such as `12.118`.
pub(crate) fn ns_as_seconds(time_ns: u64) -> String {
    format!("{}.{:03}", time_ns / 1_000_000_000, time_ns / 1_000_000 % 1_000)
}

/// Formats milliseconds as seconds with one decimal, such as `12.7`.
pub(crate) fn format_ms_as_seconds(time_ms: u64) -> String {
    format!("{}.{}", format_count(time_ms / 1_000), time_ms % 1_000 / 100)
}

/// Formats `part / whole` as a percentage such as `99.2 %`. It never rounds to `0 %` or `100 %`.
pub(crate) fn percent(part: u64, whole: u64) -> String {
    match (part, whole) {
        (_, 0) => "-".into(),
        (0, _) => "0 %".into(),
        (part, whole) if part == whole => "100 %".into(),
        // Use more digits near the extremes, so that 1 of 8 059 shows as neither 0 % nor 0.1 %.
        (part, whole) => {
            let share = part as f64 * 100.0 / whole as f64;
            match share.min(100.0 - share) {
                tiny if tiny < 0.005 => {
                    if share < 50.0 { "under 0.01 %" } else { "over 99.99 %" }.into()
                }
                small if small < 0.05 => format!("{share:.2} %"),
                _ => format!("{share:.1} %"),
            }
        }
    }
}

/// Formats a rate from 0 to 1 as a percentage with the given number of decimals: `12.5 %`.
pub(crate) fn format_percent_with_decimals(rate: f64, decimals: usize) -> String {
    format!("{:.decimals$} %", rate * 100.0)
}

/// Formats a rate from 0 to 1 as a percentage with two significant digits: `0.20 %`, `17 %`.
pub(crate) fn format_percent_two_digits(rate: f64) -> String {
    let percent = rate * 100.0;
    let digits = if percent <= 0.0 { 0.0 } else { (1.0 - percent.log10().floor()).clamp(0.0, 9.0) };
    format_percent_with_decimals(rate, digits as usize)
}

/// Formats the bounds of a rate in whole percent: `95 % confidence interval: 26 to 66 %`.
pub(crate) fn confidence_interval((from, to): (f64, f64)) -> String {
    format!("95 % confidence interval: {:.0} to {:.0} %", from * 100.0, to * 100.0)
}

/// Escapes control characters in text from a node, a file or a user, making it safe for a terminal.
pub(crate) fn escape_text(text: &str) -> String {
    printable(text, usize::MAX)
}

/// Default line width, used unless the `COLUMNS` environment variable is set.
pub(crate) const COLUMNS: usize = 80;

/// The line width for wrapping: `$COLUMNS` if it is at least half the default.
static WIDTH: LazyLock<usize> = LazyLock::new(|| {
    let asked = std::env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok());
    asked.filter(|columns| *columns >= COLUMNS / 2).unwrap_or(COLUMNS)
});

/// Wraps a report line that is too wide, preserving its indentation.
pub(crate) fn wrap_line(line: &str) -> String {
    let text = line.trim_start_matches(' ');
    let indent = &line[..line.len() - text.len()];
    // Indent continuation lines further, to distinguish them from new lines.
    wrap_text(text, indent, &format!("{indent}  "))
}

/// Wraps `text` to the line width ([`COLUMNS`] by default). The first line starts with `prefix` and
/// the others with `indent`. Numbers are never split, nor is text in backticks, so that it can be
/// pasted.
pub(crate) fn wrap_text(text: &str, prefix: &str, indent: &str) -> String {
    let options = textwrap::Options::new(*WIDTH)
        .initial_indent(prefix)
        .subsequent_indent(indent)
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation)
        .word_separator(WordSeparator::Custom(split_into_words));
    let lines = if text.is_empty() { prefix.to_owned() } else { textwrap::fill(text, options) };
    lines + "\n"
}

/// Splits `text` at the spaces where a line may break.
fn split_into_words(text: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let mut rest = text;
    Box::new(std::iter::from_fn(move || {
        let mut is_quoted = false;
        let space = rest.char_indices().find_map(|(at, c)| {
            is_quoted ^= c == '`';
            (c == ' ' && !is_quoted && !is_inside_number(rest, at)).then_some(at)
        });
        // An unmatched backtick does not start a quotation.
        let space = space.or_else(|| if is_quoted { rest.find(' ') } else { None });
        let (word, after) = rest.split_at(space.map_or(rest.len(), |at| at + 1));
        rest = after;
        (!word.is_empty()).then(|| Word::from(word))
    }))
}

/// Truncates `text` to at most `chars_max` characters, ending with `…` if anything was cut.
pub(crate) fn truncate_chars(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        None => text.to_owned(),
        Some(_) => text.chars().take(chars_max.saturating_sub(1)).chain(['…']).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_thousands() {
        for (number, expected) in
            [(0, "0"), (999, "999"), (1_000, "1 000"), (41_203, "41 203"), (1_234_567, "1 234 567")]
        {
            assert_eq!(format_count(number), expected);
        }
        assert_eq!(format_count(u64::MAX), "18 446 744 073 709 551 615");
    }

    #[test]
    fn every_fault_kind_has_a_sensible_plural() {
        let all: Vec<String> = squall_nemeses::fault::FAULTS
            .iter()
            .map(|info| format_fault_count(2, info.name))
            .collect();
        insta::assert_snapshot!(all.join("\n"), @r"
        2 partitions
        2 kills
        2 pauses
        2 clocks
        2 transfers
        2 memberships
        2 restart-storms
        2 stutters
        2 cpu
        2 memory
        2 fd
        2 power
        2 torn
        2 fsyncs
        2 eio
        2 enospc
        2 slow-disks
        2 lying-fsyncs
        2 delays
        2 losses
        2 duplicates
        2 reorders
        2 corrupt
        2 corrupt-past-checksum
        2 rates
        2 resets
        2 mtu
        2 slow-receivers
        2 flapping
        2 swizzles
        2 client-cuts
        2 disk-full
        2 read-only
        2 disk-rates
        2 bit-rot
        2 misdirected-writes
        2 shrinks
        2 rack-down
        2 spine-cuts
        2 region-slow
        2 lb-flushes
        2 lb-ports
        2 grows
        2 replaces
        2 certificates
        2 secede
        2 wipes
        2 bouts of rounds
        ");
        assert_eq!(
            [format_fault_count(1, "kill"), format_fault_count(1, "read-only")],
            ["1 kill", "1 read-only"]
        );
    }

    #[test]
    fn nouns_are_pluralised() {
        let all = ["operation", "history", "delay", "loss"].map(|noun| plural(2, noun));
        assert_eq!(all, ["2 operations", "2 histories", "2 delays", "2 losses"]);
    }

    #[test]
    fn percentages_never_round_to_0_or_100() {
        assert_eq!(percent(999_999, 1_000_000), "over 99.99 %");
        assert_eq!(percent(1, 1_000_000), "under 0.01 %");
        assert_eq!((percent(1, 8_059), percent(8_058, 8_059)), ("0.01 %".into(), "99.99 %".into()));
        assert_eq!((percent(5, 10_000), percent(4, 10_000)), ("0.1 %".into(), "0.04 %".into()));
        assert_eq!((percent(1, 3), percent(999, 1_000)), ("33.3 %".into(), "99.9 %".into()));
        assert_eq!(percent(7, 7), "100 %");
        assert_eq!(percent(0, 7), "0 %");
        assert_eq!(percent(0, 0), "-");
    }

    #[test]
    fn milliseconds_keep_their_figures() {
        for (time_us, expected) in [
            (0, "0.000"),
            (420, "0.420"),
            (4_212, "4.21"),
            (42_120, "42.1"),
            (421_200, "421"),
            (4_212_000, "4 212"),
        ] {
            assert_eq!(us_as_millis(time_us), expected);
        }
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escape_text("a\u{1b}[2Jb\r\n\u{9b}"), "a\\u{1b}[2Jb\\u{d}\\u{a}\\u{9b}");
        assert_eq!(escape_text("ключ-键"), "ключ-键");
        assert_eq!(escape_text("gpj.\u{202e}exe"), "gpj.\\u{202e}exe");
    }

    #[test]
    fn sentences_break_at_80_columns_and_commands_never() {
        let command = format!("`squall replay {}`", "x ".repeat(50));
        let text = wrap_text(&format!("{} see {command} now", "word ".repeat(20)), "- ", "  ");
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[0].starts_with("- word") && lines[1].starts_with("  word"), "{text}");
        assert!(
            lines.iter().all(|line| line.len() <= COLUMNS || line.contains(&command)),
            "{text}"
        );
        assert!(lines.iter().any(|line| line.contains(&command)), "{text}");
        assert_eq!(textwrap::core::display_width("\u{1b}[1mbold\u{1b}[0m text"), 9);
        assert_eq!(wrap_text("", "  ", ""), "  \n");
        assert!(wrap_text(&format!("{} 8 271", "x".repeat(77)), "", "").ends_with("\n8 271\n"));
        assert_eq!(wrap_text("it`s a word", "", ""), "it`s a word\n");
    }

    #[test]
    fn long_text_is_cut_between_characters() {
        assert_eq!(truncate_chars("kéy", 3), "kéy");
        assert_eq!(truncate_chars("kéys", 3), "ké…");
    }
}
