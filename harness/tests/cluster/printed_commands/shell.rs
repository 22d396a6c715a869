//! A user's shell: it runs command lines, collects the commands that they suggest, and pastes those.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use regex::Regex;

use super::extract::{commands_in_file, commands_in_text};
use crate::common::{Squall, is_long};

/// A pasted command that is still running after this long has started, and is interrupted.
const PASTE_TIME_MAX: Duration = Duration::from_secs(60);

/// Placeholders for what Squall cannot know.
const UNKNOWN_VALUES: [&str; 3] = ["HISTORY", "CONTAINER", "NOTE"];

/// Output that shows that a command did not work, whatever its exit code.
const FAILURE_TEXTS: [&str; 4] = ["error: ", "sh: ", "No such file", "panicked"];

/// The name of a store that never starts, so that its verdict is a harness error.
pub(super) const UNSTARTABLE: &str = "unstartable";

/// A shell in a directory whose name needs quoting.
pub(super) struct UserShell {
    pub(super) squall: Squall,
    pub(super) dir: PathBuf,
    /// Each suggested command, with the command line or the file that it came from.
    suggested: BTreeMap<String, String>,
}

impl UserShell {
    pub(super) fn new(squall: Squall) -> UserShell {
        let dir = squall.dir().join("Ann's tests");
        fs::create_dir(&dir).expect("a directory of the test");
        UserShell { squall, dir, suggested: BTreeMap::new() }
    }

    pub(super) fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        let path = self.dir.join(name);
        fs::create_dir_all(path.parent().expect("it is in the shell's directory"))
            .and_then(|()| fs::write(path, contents))
            .expect("a file of the test");
    }

    fn output_file(&self) -> PathBuf {
        self.squall.dir().join("output")
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.output_file()).expect("the output")).into_owned()
    }

    fn spawn(&self, line: &str) -> Child {
        let programs = Path::new(env!("CARGO_BIN_EXE_squall")).parent().expect("a directory");
        let path = format!("{}:{}", programs.display(), crate::common::search_path());
        let output = File::create(self.output_file()).expect("a file of the test");
        // With a trap, the shell outlives an interrupted command and reports its exit code.
        Command::new("sh")
            .args(["-c", &format!("trap : INT; {line}")])
            .current_dir(&self.dir)
            .envs([("PATH", &*path), ("NO_COLOR", "1"), ("COLUMNS", "60")])
            .stdin(Stdio::null())
            .stdout(output.try_clone().expect("a file of the test"))
            .stderr(output)
            .process_group(0)
            .spawn()
            .expect("a shell")
    }

    /// Runs `line`, which must exit with one of `codes`, and notes the commands that it suggests.
    #[track_caller]
    pub(super) fn run(&mut self, line: &str, codes: &[i32]) -> String {
        let status =
            self.spawn(&crate::common::with_seed(line)).wait().expect("the shell can be awaited");
        let output = self.output();
        assert!(codes.contains(&status.code().unwrap_or(-1)), "{line}: {status}\n{output}");
        for command in commands_in_text(&output) {
            self.suggested.entry(command).or_insert_with(|| line.to_owned());
        }
        output
    }

    fn files(&self) -> BTreeSet<PathBuf> {
        let (mut files, mut pending) = (BTreeSet::new(), vec![self.dir.clone()]);
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                match entry.file_type() {
                    Ok(kind) if kind.is_dir() => pending.push(entry.path()),
                    Ok(kind) if kind.is_file() => drop(files.insert(entry.path())),
                    _ => {}
                }
            }
        }
        files
    }

    fn histories(&self) -> BTreeSet<PathBuf> {
        self.files().into_iter().filter(|path| path.ends_with("history.jsonl")).collect()
    }

    /// Pastes `command`, and returns why it did not work. A command that runs a cluster or many
    /// simulations is interrupted once it has begun to, except in the nightly tests.
    fn paste(&self, command: &str) -> Option<String> {
        let placeholder = Regex::new(r"(^| )([A-Z]{3,})(\.[a-z]+)?( |$)").expect("a valid pattern");
        match placeholder.captures(command) {
            Some(found) if UNKNOWN_VALUES.contains(&&found[2]) => return None,
            Some(found) => return Some(format!("it has the placeholder {}", &found[2])),
            None if command.contains('\n') => return Some("it is wrapped".into()),
            None => {}
        }
        // Two words are the name of a command, as in "pass that file to `squall run`".
        let is_name = command.starts_with("squall ") && command.split(' ').count() == 2;
        let (before, began) = (self.histories(), Instant::now());
        let mut child = self.spawn(&format!("{command}{}", if is_name { " --help" } else { "" }));
        let has_started = || {
            !self.histories().is_subset(&before)
                || (command.starts_with("squall sim ") && self.output().contains("seed "))
        };
        while child.try_wait().expect("the shell can be awaited").is_none() {
            if began.elapsed() > PASTE_TIME_MAX || (!is_long() && has_started()) {
                let group = Pid::from_raw(i32::try_from(child.id()).expect("a pid fits"));
                // The command may have just ended.
                let _ = killpg(group, Signal::SIGINT);
                break;
            }
            std::thread::sleep(Duration::from_millis(30));
        }
        let (status, output) = (child.wait().expect("the shell can be awaited"), self.output());
        let is_failure = |line: &str| FAILURE_TEXTS.iter().any(|text| line.starts_with(text));
        let is_expected_error = command.contains(UNSTARTABLE) && output.contains("HARNESS ERROR");
        let has_failed = !(matches!(status.code(), Some(0..=3 | 130)) || is_expected_error)
            || (!command.starts_with("tail ") && output.lines().any(is_failure))
            || (!command.starts_with("squall ") && output.contains(FAILURE_TEXTS[2]));
        has_failed.then(|| format!("{status}\n{output}"))
    }

    /// Pastes all commands that were suggested in the terminal or in any file, and asserts that
    /// they work. For each of `expected`, one of them must match that regular expression.
    #[track_caller]
    pub(super) fn assert_suggestions_work(mut self, expected: &[&str]) {
        for path in self.files() {
            let Ok(text) = fs::read_to_string(&path) else { continue };
            for command in commands_in_file(&path, &text) {
                self.suggested.entry(command).or_insert_with(|| path.display().to_string());
            }
        }
        let mut failures = Vec::new();
        for pattern in expected.iter().map(|it| Regex::new(it).expect("a valid pattern")) {
            if !self.suggested.keys().any(|command| pattern.is_match(command)) {
                failures.push(format!("nothing matches {pattern} in {:#?}", self.suggested.keys()));
            }
        }
        // Commands that differ only in numbers, such as the seed of a run, are pasted once.
        let digits = Regex::new("[0-9]+").expect("a valid pattern");
        let mut shapes = BTreeSet::new();
        for (command, source) in &self.suggested {
            let is_new = shapes.insert(digits.replace_all(command, "#").into_owned());
            if is_new || is_long() || command.starts_with("tail ") {
                let failure = self.paste(command);
                failures.extend(failure.map(|why| format!("`{command}`, from {source}: {why}")));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    }
}
