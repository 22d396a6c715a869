//! Decides whether another process of a node than its first one has crashed.
//!
//! All processes of a node share its output. A report therefore counts only if it fits the way in
//! which some process ended at that time. Otherwise its error may have been caught.

use std::os::unix::process::ExitStatusExt;

use nix::sys::signal::Signal;
use squall_nemeses::process_exits::ProcessExit;

use super::formats::is_memory_signal;
use super::node_exit::{GO_PANIC_CODE, RUST_PANIC_CODE, find_cascade};
use super::report::ReportSource;
use super::{CrashReport, CrashScanner, CrashSeverity, ExitCause};

/// The longest time from a report to the exit that it causes. An interpreter's traceback does not
/// say whether it was caught, so it gets less.
const REPORT_AGE_NS: u64 = 1_000_000_000;
const TRACEBACK_AGE_NS: u64 = 400_000_000;

/// How much later than an exit a report may be read, although it was printed before.
const READ_DELAY_NS: u64 = 60_000_000;

/// The exit code of a program that a race detector has stopped at its first finding.
const RACE_CODE: i32 = 66;

/// The starts of the names of the programs that print tracebacks.
const INTERPRETERS: [&str; 4] = ["python", "pypy", "java", "node"];

/// How parents say that a child has ended, in lower case.
const ENDINGS: [&str; 8] =
    ["exited", "died", "killed", "terminated", "crashed", "ended", "signal: ", "was sent "];

/// The signals of crashes, each with the words that shells and Go use for it.
const SIGNAL_NAMES: [(Signal, &str); 5] = [
    (Signal::SIGSEGV, "Segmentation fault"),
    (Signal::SIGABRT, "Aborted"),
    (Signal::SIGBUS, "Bus error"),
    (Signal::SIGILL, "Illegal instruction"),
    (Signal::SIGFPE, "Floating point exception"),
];

impl CrashScanner {
    /// Returns the bug of which a process died at `time_ns`, if the stream or the signal shows one.
    /// Call it once the output up to a little after that time has been read.
    pub(crate) fn explain_child_exit(&self, exit: &ProcessExit, time_ns: u64) -> Option<ExitCause> {
        let signal = exit.status.and_then(|it| Signal::try_from(it.signal()?).ok());
        if signal.is_some_and(|it| !is_crash_signal(it)) {
            return None;
        }
        let reports = self.uncaught.iter().chain(self.open.as_ref().map(|it| &it.report));
        let reports = Vec::from_iter(reports.filter(|it| may_have_ended(it, exit, time_ns)));
        let report = find_cascade(&reports, time_ns, CrashSeverity::Fatal)
            .or_else(|| find_cascade(&reports, time_ns, CrashSeverity::Uncaught));
        if let Some(report) = report {
            let mut cause = ExitCause::from_report(report);
            cause.identity.is_defect |= signal.is_some_and(is_memory_signal);
            // The program's own words, as in an uncaught C++ exception, explain an abort.
            let is_bare_abort = report.error_type == Signal::SIGABRT.as_str();
            return (cause.identity.is_bug() || is_bare_abort).then_some(cause);
        }
        if let Some(signal) = signal {
            return Some(ExitCause::from_code(128 + signal as i32, time_ns));
        }
        let has_own_words = self.notable.iter().any(|it| {
            it.severity == CrashSeverity::Fatal && it.ended_ns + REPORT_AGE_NS >= time_ns
        });
        if has_own_words || exit.status.is_some_and(|it| it.code() < Some(128)) {
            return None;
        }
        self.find_notice_of_parent(time_ns)
    }

    /// Looks for a line in which a shell or a master says how the process ended.
    fn find_notice_of_parent(&self, time_ns: u64) -> Option<ExitCause> {
        let mut lines = self.novel_lines.with_wrappers_since(time_ns.saturating_sub(REPORT_AGE_NS));
        let (line, signal) = lines.find_map(|it| Some((it, parse_notice(it)?)))?;
        let mut cause = ExitCause::from_code(128 + signal as i32, time_ns);
        cause.lines.push(line.to_owned());
        Some(cause)
    }
}

fn is_crash_signal(signal: Signal) -> bool {
    SIGNAL_NAMES.iter().any(|it| it.0 == signal)
}

/// Returns whether `exit` is what `report` leads to if nothing catches its error.
fn may_have_ended(report: &CrashReport, exit: &ProcessExit, time_ns: u64) -> bool {
    let age_ns = time_ns.saturating_sub(report.ended_ns);
    if age_ns > REPORT_AGE_NS || report.error_type.is_empty() {
        return false;
    }
    let is_fatal = report.severity == CrashSeverity::Fatal;
    let code = exit.status.and_then(|it| it.code());
    let has_signal = exit.status.is_some_and(|it| it.signal().is_some());
    if report.began_ns > time_ns + READ_DELAY_NS && !has_signal {
        return false;
    }
    match report.source {
        ReportSource::Go => {
            is_fatal && !report.frames.is_empty() && code.is_none_or(|it| it == GO_PANIC_CODE)
        }
        _ if is_fatal => true,
        ReportSource::Rust => has_signal || code == Some(RUST_PANIC_CODE),
        ReportSource::Native => has_signal || code == Some(RACE_CODE),
        ReportSource::Python | ReportSource::OtherInterpreter => {
            let is_interpreter = match &exit.program {
                Some(program) => INTERPRETERS.iter().any(|it| program.starts_with(it)),
                None => code.is_some(),
            };
            report.has_left_main && is_interpreter && !has_signal && age_ns <= TRACEBACK_AGE_NS
        }
    }
}

/// Parses lines such as `Aborted (core dumped)` and `worker process 12 exited on signal 11`.
fn parse_notice(line: &str) -> Option<Signal> {
    let lower = line.to_lowercase();
    let has_ending = ENDINGS.iter().any(|it| lower.contains(it));
    let words =
        Vec::from_iter(lower.split(|it: char| !it.is_alphanumeric()).filter(|it| !it.is_empty()));
    for (signal, name) in SIGNAL_NAMES {
        let is_of_shell = line.trim_end_matches(" (core dumped)") == name
            || (line.contains(": line ") && line.contains(&format!(" {name} ")));
        let number = (signal as i32).to_string();
        let is_named = words.contains(&signal.as_str().to_lowercase().as_str())
            || words.windows(2).any(|it| it == ["signal", &number])
            || lower.contains(&format!("signal: {}", name.to_lowercase()));
        if is_of_shell || (has_ending && is_named) {
            return Some(signal);
        }
    }
    None
}
