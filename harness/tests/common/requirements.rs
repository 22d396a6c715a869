//! What a test needs from the machine, and what happens if that is missing.

use std::io::Write;

/// Reports that the kernel or the user's rights keep this test from running. In CI that is a failure.
pub fn skip(why: &str) {
    let in_ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    assert!(!in_ci, "skipped in CI: {why}");
    report_skip(why);
}

/// Fails an ignored test whose Debian package is missing, unless `.ci/install` found that the
/// distribution does not have it.
pub fn missing(package: &str) {
    let not_packaged = std::env::var("SQUALL_NOT_PACKAGED").unwrap_or_default();
    let is_excused = not_packaged.split_whitespace().any(|name| name == package);
    assert!(is_excused, "this test needs the package `{package}`; see .ci/install");
    report_skip(&format!("this distribution does not have `{package}`"));
}

/// Whether `program` is installed. If it is not, `package` is [`missing`].
pub fn installed(program: &str, package: &str) -> bool {
    let is_installed = is_in_path(program);
    if !is_installed {
        missing(package);
    }
    is_installed
}

/// Python is the one program beyond Rust and the base system that the quick suite needs.
pub fn require_python() {
    assert!(is_in_path("python3"), "the tests need `python3` in PATH");
}

fn is_in_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

/// Writes to stderr directly, because libtest hides what a passing test prints with `eprintln!`.
fn report_skip(why: &str) {
    let thread = std::thread::current();
    let line = format!("skipped {}: {why}\n", thread.name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is open");
}
