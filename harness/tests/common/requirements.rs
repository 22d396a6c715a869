//! Checks what tests need from the machine, and skips or fails them if it is missing.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// Only the project's own CI scripts set this. Other people's CI may run in any container.
fn are_skips_forbidden() -> bool {
    std::env::var_os("SQUALL_FORBID_SKIPS").is_some()
}

/// Reports that the test is skipped for lack of kernel support or privileges. Panics in CI.
pub fn skip(reason: &str) {
    assert!(!are_skips_forbidden(), "skipped in CI: {reason}");
    report_skip(reason);
}

/// Returns `Some` if the test runs as root. Otherwise CI runs the whole test again through `sudo`,
/// and any other user skips it. The caller's fixture reserves the slot for that test's cluster.
pub fn root_or_rerun(reason: &str) -> Option<()> {
    if nix::unistd::geteuid().is_root() {
        return Some(());
    }
    let sudo = || Command::new("sudo");
    if !are_skips_forbidden()
        || !sudo().args(["-n", "true"]).output().is_ok_and(|it| it.status.success())
    {
        report_skip(&format!("{reason} needs root"));
        return None;
    }
    let is_passed_on = |name: &str| name == "PATH" || name.starts_with("SQUALL_");
    let variables = std::env::vars().filter(|it| is_passed_on(&it.0));
    let output = sudo()
        .args(["-n", "env"])
        .args(variables.map(|(name, value)| format!("{name}={value}")))
        .arg(std::env::current_exe().expect("the test program"))
        .args(["--include-ignored", "--exact", std::thread::current().name().expect("a test")])
        .output()
        .expect("sudo starts");
    std::io::stderr().write_all(&output.stderr).expect("stderr is open");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.contains(" 1 passed"), "as root: {said}");
    None
}

/// Returns `PATH` with the real Python first. A wrapper such as pyenv's starts five times as
/// slowly, and a run starts dozens of client programs.
pub fn search_path() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| {
        let path = std::env::var("PATH").unwrap_or_default();
        let said =
            Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output();
        let said = said.ok().and_then(|it| String::from_utf8(it.stdout).ok()).unwrap_or_default();
        let real = Path::new(said.trim());
        match real.parent().filter(|_| find_in_path("python3").is_some_and(|it| it != real)) {
            Some(dir) => format!("{}:{path}", dir.display()),
            None => path,
        }
    });
    &PATH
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
    let is_installed = find_in_path(program).is_some();
    if !is_installed {
        report_missing_package(package);
    }
    is_installed
}

/// Panics without Python, the only program the quick suite needs beyond Rust and the base system.
pub fn require_python() {
    assert!(find_in_path("python3").is_some(), "the tests need `python3` in PATH");
}

fn find_in_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|dir| dir.join(program)).find(|it| it.is_file())
}

/// Writes to stderr directly, because libtest hides what a passing test prints with `eprintln!`.
fn report_skip(reason: &str) {
    let thread = std::thread::current();
    let line = format!("skipped {}: {reason}\n", thread.name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is open");
}
