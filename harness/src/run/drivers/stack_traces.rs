//! Finds stack traces in the output of a driver. An error in a thread, in a signal handler or
//! before a pipe does not reach the exit code.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

/// Maximum number of different errors that are kept of one execution.
const ERRORS_MAX: usize = 20;

/// A frame that precedes its error, as in Python.
static LEADING_FRAME: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"^\s+File ".*", line \d+"#).expect("the pattern is valid"));

/// A frame that follows its error, as in Java, JavaScript, .NET and Ruby.
static TRAILING_FRAME: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^\s+(at \S.*[:(]|from \S+:\d+:in )").expect("the pattern is valid")
});

/// The first line of a panic in Go or Rust.
static PANIC: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("^panic: |^thread .* panicked at ").expect("the pattern is valid"));

/// Keeps one stack trace for each type of error.
#[derive(Default)]
pub(super) struct StackTraceScanner {
    /// The latest line without indentation, until a frame follows it.
    headline: Option<String>,
    leading_frame: Option<String>,
    /// Each error with its innermost frame, by the text before its message.
    pub(super) errors: BTreeMap<String, String>,
}

impl StackTraceScanner {
    pub(super) fn read_line(&mut self, line: &str) {
        if LEADING_FRAME.is_match(line) {
            self.leading_frame = Some(line.trim().to_owned());
        } else if let Some(error) = self.headline.take_if(|_| TRAILING_FRAME.is_match(line)) {
            self.add(&error, line.trim());
        } else if line.starts_with(|it: char| !it.is_whitespace()) {
            match self.leading_frame.take() {
                Some(frame) => self.add(line, &frame),
                None if PANIC.is_match(line) => self.add(line, ""),
                None => self.headline = Some(line.to_owned()),
            }
        }
    }

    fn add(&mut self, error: &str, frame: &str) {
        let kind = error.split(": ").next().unwrap_or_default();
        // Python raises this when Squall or the user interrupts it.
        if self.errors.len() < ERRORS_MAX && kind != "KeyboardInterrupt" {
            let text = if frame.is_empty() { error.into() } else { format!("{error} ({frame})") };
            self.errors.entry(kind.replace(|it: char| it.is_ascii_digit(), "")).or_insert(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_language_s_error_is_found_once() {
        let python = "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\n    g()\n  \
                      File \"a.py\", line 9, in g\n    assert x\nAssertionError: lost\nok\n";
        for (log, expected) in [
            (&*python.repeat(2), "AssertionError: lost (File \"a.py\", line 9, in g)"),
            (
                "ok\nError: lost\n    at f (a.js:1:2)\n    at g (a.js:3:4)",
                "Error: lost (at f (a.js:1:2))",
            ),
            ("java.lang.Error\n\tat A.f(A.java:1)", "java.lang.Error (at A.f(A.java:1))"),
            ("panic: lost\n\ngoroutine 1 [running]:", "panic: lost"),
            ("Error: timed out\n  at least one retry is left", ""),
        ] {
            let mut scanner = StackTraceScanner::default();
            log.lines().for_each(|line| scanner.read_line(line));
            assert_eq!(Vec::from_iter(scanner.errors.into_values()).join("|"), expected);
        }
    }
}
