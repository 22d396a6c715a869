//! Observes the exit codes of all stages of a command's pipelines.
//!
//! A shell returns only the code of the last stage, and dash has no `pipefail`. So each stage runs
//! in a subshell whose `EXIT` trap reports the code on standard error. The command's own exit code
//! stays the same. A subshell holds its pipes until it has reported, so a stage reports before the
//! end of its input or output can end a neighbour.

use std::collections::VecDeque;

use nix::sys::signal::Signal;

use super::shell_syntax::find_pipelines;

/// Begins the report of a stage, which continues with its pipeline, its position and its exit code.
const REPORT_MARKER: &str = "\u{1}squall-stage ";

/// The same for printf(1). The output of `set -x` is then no report.
const REPORT_FORMAT: &str = r"\001squall-stage %s\n";

const SIGPIPE_CODE: i32 = 128 + Signal::SIGPIPE as i32;

/// The exit code of curl if it cannot write its output.
const CURL_WRITE_ERROR_CODE: i32 = 23;

/// A stage that failed, although its pipeline succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FailedStage {
    pub(super) text: String,
    pub(super) code: i32,
}

#[derive(Debug, Clone, Copy)]
struct StageExit {
    code: i32,
    /// The number of earlier reports.
    order: u64,
}

struct WatchedStage {
    text: String,
    /// The exits in executions of the pipeline that have not ended.
    exits: VecDeque<StageExit>,
}

/// The pipelines of one execution of a command.
#[derive(Default)]
pub(super) struct PipelineWatch {
    pipelines: Vec<Vec<WatchedStage>>,
    n_reports: u64,
    /// Whether the output has mentioned a broken pipe.
    has_broken_pipe: bool,
}

impl PipelineWatch {
    /// Returns the watch, and the command to execute instead of `command`.
    pub(super) fn instrument(command: &str) -> (PipelineWatch, String) {
        let mut watch = PipelineWatch::default();
        let pipelines = find_pipelines(command).unwrap_or_default();
        let descriptor = match unused_descriptor(command) {
            Some(descriptor) if !pipelines.is_empty() => descriptor,
            _ => return (watch, command.to_owned()),
        };
        let mut insertions = Vec::new();
        for (number, stages) in pipelines.iter().enumerate() {
            let mut watched = Vec::new();
            for (position, stage) in stages.iter().enumerate() {
                let report =
                    format!(r#"printf "{REPORT_FORMAT}" "{number} {position} $?" >&{descriptor}"#);
                insertions.push((stage.start, format!("( trap '{report}' EXIT; ( ")));
                insertions.push((stage.end, " ) )".to_owned()));
                let text = command[stage.clone()].to_owned();
                watched.push(WatchedStage { text, exits: VecDeque::new() });
            }
            watch.pipelines.push(watched);
        }
        insertions.sort_by_key(|(at, _)| *at);
        let mut instrumented = command.to_owned();
        for (at, text) in insertions.iter().rev() {
            instrumented.insert_str(*at, text);
        }
        (watch, format!("exec {descriptor}>&2; {instrumented}"))
    }

    /// Splits a line of output into the command's own text and the report that follows it, if any.
    pub(super) fn split_report(line: &str) -> (&str, Option<&str>) {
        match line.split_once(REPORT_MARKER) {
            Some((text, report)) => (text, Some(report)),
            None => (line, None),
        }
    }

    /// Reads a line of the command's own output.
    pub(super) fn read_output(&mut self, line: &str) {
        self.has_broken_pipe |= ["roken pipe", "EPIPE"].iter().any(|it| line.contains(it));
    }

    /// Reads a report. If it completes a pipeline that hides a failure, returns the stage that
    /// failed.
    pub(super) fn read_report(&mut self, report: &str) -> Option<FailedStage> {
        let mut numbers = report.split_whitespace();
        let stages = self.pipelines.get_mut(numbers.next()?.parse::<usize>().ok()?)?;
        let stage = stages.get_mut(numbers.next()?.parse::<usize>().ok()?)?;
        let code = numbers.next()?.parse().ok()?;
        stage.exits.push_back(StageExit { code, order: self.n_reports });
        self.n_reports += 1;
        if stages.iter().any(|stage| stage.exits.is_empty()) {
            return None;
        }
        let exits = Vec::from_iter(stages.iter_mut().filter_map(|stage| stage.exits.pop_front()));
        if exits.last()?.code != 0 {
            return None;
        }
        for (stage, pair) in stages.iter().zip(exits.windows(2)) {
            let StageExit { code, order } = pair[0];
            // Programs that ignore SIGPIPE get an error instead, whose message the pipe may
            // swallow.
            let may_be_write_error =
                self.has_broken_pipe || code == CURL_WRITE_ERROR_CODE || stage.text.contains("2>");
            let has_lost_reader =
                code == SIGPIPE_CODE || (pair[1].order < order && may_be_write_error);
            if code != 0 && !has_lost_reader {
                return Some(FailedStage { text: stage.text.clone(), code });
            }
        }
        None
    }
}

/// Returns a file descriptor that `command` does not redirect. POSIX guarantees those up to 9.
fn unused_descriptor(command: &str) -> Option<u8> {
    (3..=9).rev().find(|descriptor| {
        let uses = [format!("{descriptor}>"), format!("{descriptor}<"), format!("&{descriptor}")];
        !uses.iter().any(|text| command.contains(text))
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Commands, each with the stage whose failure it hides.
    const CASES: [(&str, Option<&str>); 17] = [
        ("echo a | cat", None),
        ("sh -c 'echo a; exit 3' | cat | cat", Some("sh -c 'echo a; exit 3'")),
        ("echo a | grep b | wc -l", Some("grep b")),
        ("echo a | { grep b || true; } | wc -l", None),
        ("echo a | grep b | wc -l || true", None),
        ("false | cat; echo done", Some("false")),
        ("if false | cat; then echo yes; fi", Some("false")),
        ("false | grep -q a || echo missing", None),
        ("true | exit 4", None),
        ("set -ex; { false; echo a; } | cat", Some("{ false; echo a; }")),
        ("exec 9>/dev/null; { exec false | cat; } 2>&9 | cat", Some("exec false")),
        ("for i in 0 1; do (exit $i) | cat; done", Some("(exit $i)")),
        ("sh <<END | cat\nprintf a >&2; exit 1\nEND", Some("sh <<END")),
        ("yes | head -n 1", None),
        ("yes | cat | grep -q y", None),
        ("python3 -c 'while True: print(1)' | head -n 1", None),
        ("python3 -c 'while True: print(1)' 2>&1 | head -n 1", None),
    ];

    fn check_cases(shell: &[&str]) -> std::io::Result<()> {
        let run = |line: &str| Command::new(shell[0]).args(&shell[1..]).args(["-c", line]).output();
        for (command, expected) in CASES {
            let (mut watch, instrumented) = PipelineWatch::instrument(command);
            let plain = run(command)?;
            let watched = run(&instrumented)?;
            assert_eq!(watched.status, plain.status, "{instrumented}");
            assert_eq!(watched.stdout, plain.stdout, "{instrumented}");
            let mut failed = None;
            for line in String::from_utf8_lossy(&watched.stderr).lines() {
                let (text, report) = PipelineWatch::split_report(line);
                watch.read_output(text);
                failed = failed.or(report.and_then(|report| watch.read_report(report)));
            }
            assert_eq!(failed.map(|stage| stage.text).as_deref(), expected, "{shell:?}: {command}");
        }
        Ok(())
    }

    #[test]
    fn a_hidden_failure_is_seen_and_the_command_behaves_as_before() {
        check_cases(&["/bin/sh"]).unwrap();
    }

    #[test]
    #[ignore = "needs dash, bash and busybox"]
    fn every_common_shell_reports_the_same() {
        for shell in [&["dash"][..], &["bash", "--posix"], &["busybox", "sh"]] {
            check_cases(shell).unwrap();
        }
    }
}
