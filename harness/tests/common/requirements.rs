//! Checks what tests need from the machine, and skips or fails them if it is missing.

use std::io::Write;

/// Reports that the test is skipped for lack of kernel support or privileges. Panics in CI.
pub fn skip(reason: &str) {
    let in_ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    assert!(!in_ci, "skipped in CI: {reason}");
    report_skip(reason);
}

/// Fails an ignored test whose Debian package is missing, unless `.ci/install` found that the
/// distribution does not have it.
pub fn report_missing_package(package: &str) {
    let not_packaged = std::env::var("SQUALL_NOT_PACKAGED").unwrap_or_default();
    let is_excused = not_packaged.split_whitespace().any(|name| name == package);
    assert!(is_excused, "this test needs the package `{package}`; see .ci/install");
    report_skip(&format!("this distribution does not have `{package}`"));
}

/// Returns whether `program` is in `PATH`. If not, calls [`report_missing_package`].
pub fn check_installed(program: &str, package: &str) -> bool {
    let is_installed = is_in_path(program);
    if !is_installed {
        report_missing_package(package);
    }
    is_installed
}

/// Panics without Python, the only program the quick suite needs beyond Rust and the base system.
pub fn require_python() {
    assert!(is_in_path("python3"), "the tests need `python3` in PATH");
}

fn is_in_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(program).is_file())
}

/// Writes to stderr directly, because libtest hides what a passing test prints with `eprintln!`.
fn report_skip(reason: &str) {
    let thread = std::thread::current();
    let line = format!("skipped {}: {reason}\n", thread.name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is open");
}
