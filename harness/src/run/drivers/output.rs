//! Copies the output of a driver to its log, and keeps what a finding needs of it.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::{LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use regex::Regex;
use squall_checker::history::crashes::CrashIdentity;
use squall_checker::history::driver_events::HiddenFailure;
use squall_checker::verdict::Verdict;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

use super::pipelines::PipelineWatch;
use crate::run::crashes::{CrashReport, CrashScanner};
use crate::run::record::RunClock;
use crate::support::secrets::{excerpt, hide, hide_in_file};

const TAIL_LINES: usize = 10;

/// Number of lines that are kept from a verdict onwards.
const VERDICT_LINES: usize = 30;

/// Longer lines are split in the log, and cut to [`KEPT_CHARS_MAX`] in a finding.
const LINE_BYTES_MAX: u64 = 64 << 10;
const KEPT_CHARS_MAX: usize = 1_000;

/// Size at which a log ends.
const LOG_BYTES_MAX: u64 = 16 << 20;

/// After this many lines, copying pauses, so that a flood of output leaves CPU time for the run.
const LINES_PER_PAUSE: u64 = 200;

/// What shells and language runtimes print if they cannot load a program or one of its libraries.
static LOAD_ERROR: LazyLock<Regex> = LazyLock::new(|| {
    let shells = "sh: 0: |sh: [0-9]+: .*(not found|can't cd)|: [0-9]+: Syntax error:|\
                  line [0-9]+: (syntax error|.*command not found)";
    let python = "can't open file|No module named|(Import|Syntax|Indentation)Error:";
    let others = "Cannot find (module|package)|Could not find or load main class|\
                  Unable to access jarfile|in @INC|compilation errors|Can't open perl script|\
                  \\(LoadError\\)|Could not open input file";
    Regex::new(&[shells, python, others].join("|")).expect("the pattern is valid")
});

/// The output of one execution of a command.
pub(super) struct DriverOutput {
    clock: RunClock,
    state: Mutex<KeptOutput>,
}

struct KeptOutput {
    log: File,
    log_bytes: u64,
    tail: VecDeque<String>,
    crashes: CrashScanner,
    stack_traces: Vec<CrashReport>,
    pipelines: PipelineWatch,
    /// The first stage of a pipeline whose failure the last stage has hidden.
    failed_stage: Option<HiddenFailure>,
    /// When Squall sent SIGTERM, which may cause any error.
    stopped_ns: Option<u64>,
    /// The most severe verdict on standard output, and the lines from there on.
    verdict: Option<(Verdict, Vec<String>)>,
}

/// The errors in the output of a command that did not fail by its exit code.
pub(super) struct HiddenErrors {
    /// A failed assertion, or else a failed stage of a pipeline.
    pub(super) failure: Option<HiddenFailure>,
    /// The other stack traces, which faults may have caused.
    pub(super) stack_traces: Vec<CrashIdentity>,
}

impl HiddenErrors {
    /// A report that began after `stopped_ns` is no failure.
    pub(super) fn from_reports(reports: &[CrashReport], stopped_ns: Option<u64>) -> HiddenErrors {
        let mut errors = HiddenErrors { failure: None, stack_traces: Vec::new() };
        for report in reports {
            let crash = report.identity();
            let is_assertion = crash.is_defect && crash.error.to_lowercase().contains("assert");
            if !is_assertion || stopped_ns.is_some_and(|it| report.began_ns >= it) {
                errors.stack_traces.push(crash);
            } else if errors.failure.is_none() {
                errors.failure = Some(HiddenFailure::Assertion { at_ns: report.began_ns, crash });
            }
        }
        errors
    }
}

impl DriverOutput {
    /// Appends to the log at `path`.
    pub(super) fn new(
        path: &Path,
        clock: &RunClock,
        pipelines: PipelineWatch,
    ) -> std::io::Result<DriverOutput> {
        let log = File::options().create(true).append(true).open(path)?;
        let log_bytes = log.metadata()?.len();
        let state = KeptOutput {
            log,
            log_bytes,
            tail: VecDeque::new(),
            crashes: CrashScanner::default(),
            stack_traces: Vec::new(),
            pipelines,
            failed_stage: None,
            stopped_ns: None,
            verdict: None,
        };
        Ok(DriverOutput { clock: clock.clone(), state: Mutex::new(state) })
    }

    fn state(&self) -> MutexGuard<'_, KeptOutput> {
        self.state.lock().expect("no holder of this lock panics")
    }

    /// Writes a line of Squall's own to the log.
    pub(super) fn log(&self, text: &str) {
        let mut state = self.state();
        if state.log_bytes >= LOG_BYTES_MAX {
            return;
        }
        let mut stamped = format!("{:>12.6} {text}\n", self.clock.now_ns() as f64 / 1e9);
        state.log_bytes += stamped.len() as u64;
        if state.log_bytes >= LOG_BYTES_MAX {
            stamped += "squall: this log is full; further output is dropped\n";
        }
        // The recorder already reports a full disk.
        let _ = state.log.write_all(stamped.as_bytes());
    }

    /// Copies a pipe until it closes.
    pub(super) async fn copy(&self, pipe: impl AsyncRead + Unpin, is_stdout: bool) {
        let mut pipe = BufReader::new(pipe);
        let mut line = Vec::new();
        for number in 1.. {
            line.clear();
            let read = (&mut pipe).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await;
            if !read.is_ok_and(|count| count > 0) {
                return;
            }
            let text = String::from_utf8_lossy(&line);
            let (text, report) = PipelineWatch::split_report(text.trim_end());
            if report.is_none() || !text.is_empty() {
                self.log(&hide_in_file(text));
                self.keep(&anstream::adapter::strip_str(text).to_string(), is_stdout);
            }
            if let Some(report) = report {
                self.read_stage_report(report);
            }
            if number % LINES_PER_PAUSE == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }

    fn read_stage_report(&self, report: &str) {
        let mut state = self.state();
        let Some(stage) = state.pipelines.read_report(report) else { return };
        if state.stopped_ns.is_none() && state.failed_stage.is_none() {
            state.failed_stage = Some(HiddenFailure::Stage {
                at_ns: self.clock.now_ns(),
                stage: excerpt(&stage.text, KEPT_CHARS_MAX),
                code: stage.code,
            });
        }
    }

    /// Call this before the command gets SIGTERM.
    pub(super) fn record_stop(&self) {
        self.state().stopped_ns = Some(self.clock.now_ns());
    }

    fn keep(&self, line: &str, is_stdout: bool) {
        let mut state = self.state();
        let said = verdict_word(line).filter(|_| is_stdout);
        let finished = state.crashes.read_line(self.clock.now_ns(), &hide(line));
        state.stack_traces.extend(finished);
        state.pipelines.read_output(line);
        let line = excerpt(line, KEPT_CHARS_MAX);
        if let Some(said) = said.filter(|_| said > state.verdict.as_ref().map(|it| it.0)) {
            state.verdict = Some((said, Vec::new()));
        }
        if let Some((_, lines)) = state.verdict.as_mut().filter(|it| it.1.len() < VERDICT_LINES) {
            lines.extend(is_stdout.then(|| line.clone()));
        }
        if state.tail.len() == TAIL_LINES {
            state.tail.pop_front();
        }
        state.tail.push_back(line);
    }

    pub(super) fn tail(&self) -> Vec<String> {
        self.state().tail.iter().cloned().collect()
    }

    /// Returns the errors that the exit code does not show, such as those of threads and pipelines.
    pub(super) fn take_hidden_errors(&self) -> HiddenErrors {
        let mut state = self.state();
        let last = state.crashes.finish();
        state.stack_traces.extend(last);
        let mut errors = HiddenErrors::from_reports(&state.stack_traces, state.stopped_ns);
        if let Some(stage) = state.failed_stage.take() {
            errors.failure.get_or_insert(stage);
            // They may be about that stage, whose finding quotes the output.
            errors.stack_traces.clear();
        }
        errors
    }

    pub(super) fn explain_exit(&self, code: i32) -> CrashIdentity {
        let crashes = &mut self.state().crashes;
        crashes.finish();
        crashes.explain_exit(code, self.clock.now_ns()).identity
    }

    pub(super) fn verdict(&self) -> Option<(Verdict, Vec<String>)> {
        let (verdict, lines) = self.state().verdict.clone()?;
        // The hints of `squall check` name files that the run has removed.
        let evidence = lines.into_iter().take_while(|line| !line.starts_with("hint: "));
        Some((verdict, evidence.filter(|line| !line.is_empty()).collect()))
    }

    /// Returns whether the output of a command that exited with `code` ends in a load error. A
    /// pipeline can hide the exit code, but then the error is the very last line.
    pub(super) fn has_load_error(&self, code: i32) -> bool {
        let n_lines = if code == 0 { 1 } else { TAIL_LINES };
        self.tail().iter().rev().take(n_lines).any(|line| LOAD_ERROR.is_match(line))
    }
}

/// Returns the verdict with whose upper-case word `line` begins.
fn verdict_word(line: &str) -> Option<Verdict> {
    match line.split([' ', ':', '\t', ',', '.', '!']).next()? {
        "VALID" => Some(Verdict::Valid),
        "INVALID" => Some(Verdict::Invalid),
        "UNKNOWN" => Some(Verdict::Unknown),
        "VACUOUS" => Some(Verdict::Vacuous),
        _ => None,
    }
}
