//! Probes installed programs: finds each in PATH or the system directories, and queries its version
//! to verify that it runs.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use super::{ProbeFailure, ProbeResultExt};

/// Maximum length of a program's error message in the report.
const MESSAGE_CHARS_MAX: usize = 300;

pub(super) fn probe_user_mode_linux() -> Result<String, ProbeFailure> {
    query_version(
        find_executable("linux.uml")
            .or_else(|_| find_executable("linux"))
            .map_err(|_| ProbeFailure::missing_file("linux.uml"))?,
        "--version",
    )
}

pub(super) fn probe_etcd() -> Result<String, ProbeFailure> {
    query_version(find_executable("etcd")?, "--version")
}

fn query_version(program: PathBuf, argument: &str) -> Result<String, ProbeFailure> {
    let path = program.display().to_string();
    let output = Command::new(&program)
        .arg(argument)
        .stdin(Stdio::null())
        .output()
        .step_context(&format!("cannot run {path}"))?;
    if !output.status.success() {
        return Err(ProbeFailure::from_message(
            format!("`{path} {argument}` failed"),
            failure_message(&output),
        ));
    }
    let first = strip_control_chars(&output.stdout).lines().next().unwrap_or_default().to_owned();
    Ok(format!("{first} at {path}"))
}

/// Searches PATH and the system directories for an executable called `name`.
pub(super) fn find_executable(name: &str) -> Result<PathBuf, ProbeFailure> {
    squall_nemeses::find_program(name).ok_or_else(|| ProbeFailure::missing_file(name))
}

/// Returns a failed program's stderr, else its stdout, else its exit status, as one printable line.
pub(super) fn failure_message(output: &Output) -> String {
    let printed = [&output.stderr, &output.stdout]
        .into_iter()
        .map(|bytes| strip_control_chars(bytes))
        .find(|text| !text.trim().is_empty());
    let text = printed.unwrap_or_else(|| output.status.to_string());
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect::<Vec<_>>()
        .join("; ")
        .chars()
        .take(MESSAGE_CHARS_MAX)
        .collect()
}

/// Removes control characters other than newlines, so that the output is safe to print.
fn strip_control_chars(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).chars().filter(|c| *c == '\n' || !c.is_control()).collect()
}

pub(super) fn base_name(path: &Path) -> String {
    path.file_name().unwrap_or(OsStr::new("")).to_string_lossy().into_owned()
}
