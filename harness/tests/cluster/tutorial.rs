//! Runs the commands of `docs/tutorial.md` exactly as they are printed there.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::{CapturedOutput, Squall, exit_code, require_python};

const TUTORIAL: &str = include_str!("../../../docs/tutorial.md");

/// A command of a `console` block, and the output that the page shows for it.
struct TutorialStep {
    command: &'static str,
    output: Vec<&'static str>,
}

fn parse_steps() -> Vec<TutorialStep> {
    let mut steps: Vec<TutorialStep> = Vec::new();
    for block in TUTORIAL.split("```console\n").skip(1) {
        for line in block.lines().take_while(|line| *line != "```") {
            match line.strip_prefix("$ ") {
                Some(command) => steps.push(TutorialStep { command, output: Vec::new() }),
                None => steps.last_mut().expect("a command comes first").output.push(line),
            }
        }
    }
    steps
}

/// Runs a command in a shell that has `squall` on its path, with stderr merged into stdout. Updates
/// `directory` if the command changes it.
pub(crate) fn run_in_shell(
    command: &str,
    directory: &mut PathBuf,
    squall: &Squall,
) -> CapturedOutput {
    let programs = Path::new(env!("CARGO_BIN_EXE_squall")).parent().expect("a directory");
    let path = format!("{}:{}", programs.display(), crate::common::search_path());
    let last_directory = squall.dir().join("pwd");
    let output = Command::new("sh")
        .args(["-c", &format!("exec 2>&1; {command}; code=$?; pwd > \"$0\"; exit $code")])
        .arg(&last_directory)
        .current_dir(&*directory)
        .env("PATH", path)
        .env("NO_COLOR", "1")
        .env_remove("COLUMNS")
        .output()
        .expect("a shell can be started");
    *directory = fs::read_to_string(last_directory).expect("the shell wrote it").trim_end().into();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    CapturedOutput { status: output.status, stdout, stderr: String::new() }
}

/// Returns the start of a line, up to the first part that may differ between runs.
fn stable_prefix(line: &str) -> &str {
    line.split(|c: char| c.is_ascii_digit() || "`…".contains(c))
        .next()
        .unwrap_or_default()
        .trim_end()
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn the_tutorial_finds_the_bug_and_its_fix_makes_the_store_valid() {
    require_python();
    let Some(squall) = crate::common::sandbox_or_skip() else { return };
    let mut directory = squall.dir().to_owned();
    let mut codes = Vec::new();
    for TutorialStep { command, output } in parse_steps() {
        let actual = run_in_shell(&crate::common::with_seed(command), &mut directory, &squall);
        let is_invalid = output.iter().any(|line| line.starts_with("INVALID"));
        assert_eq!(exit_code(&actual), i32::from(is_invalid), "{command}\n{}", actual.text());
        // Indented lines are evidence, which depends on the timing of the run.
        for start in output.iter().filter(|it| !it.starts_with(' ')).map(|it| stable_prefix(it)) {
            let is_printed = actual.stdout.lines().any(|line| line.starts_with(start));
            assert!(is_printed, "{command}: no `{start}`\n{}", actual.text());
        }
        if command.starts_with("squall run") {
            codes.push(exit_code(&actual));
            // The length of a violation's report is tested on a recording of this run.
            let is_short =
                is_invalid || command.contains("--runs") || actual.stdout.lines().count() <= 20;
            assert!(is_short, "{}", actual.text());
        }
    }
    assert_eq!(codes, [1, 0, 0], "the bug, the fix, and the command for CI");
}
