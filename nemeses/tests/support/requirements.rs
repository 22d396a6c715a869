//! Skips or fails a test when the host lacks a kernel feature or a program that the test needs.

use std::io::Write;

/// Reports that the kernel or the user's rights keep `test` from running. In CI that is a failure.
pub(crate) fn skip(test: &str, reason: &str) {
    assert!(std::env::var_os("SQUALL_FORBID_SKIPS").is_none(), "{test} must run in CI: {reason}");
    report_skip(test, reason);
}

/// Fails an ignored test whose program is missing, or skips it if `.ci/install` found that the
/// distribution lacks the package named in `reason`.
pub(crate) fn report_missing(test: &str, reason: &str) {
    let not_packaged = std::env::var("SQUALL_NOT_PACKAGED").unwrap_or_default();
    let is_excused = not_packaged.split_whitespace().any(|package| reason.contains(package));
    assert!(is_excused, "{test} cannot run: {reason}");
    report_skip(test, reason);
}

/// Reports a skip that CI allows, too.
pub(crate) fn report_skip(test: &str, reason: &str) {
    print_uncaptured(&format!("skipped {test}: {reason}"));
}

/// Writes to stderr directly, because libtest hides what a passing test prints with `eprintln!`.
pub(crate) fn print_uncaptured(line: &str) {
    std::io::stderr().write_all(format!("{line}\n").as_bytes()).expect("stderr is open");
}
