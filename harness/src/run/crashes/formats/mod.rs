//! Recognizes the first line of a crash report, and chooses the reader for its other lines.

mod exceptions;
mod glibc;
mod go;
mod go_race;
mod native;
mod python;
mod rust;
mod servers;

use std::sync::LazyLock;

use aho_corasick::AhoCorasick;
use nix::sys::signal::Signal;

use super::report::StackFrame;
use super::{CrashReport, CrashSeverity};

/// The most frames that are kept of one report.
const FRAMES_MAX: usize = 64;

/// Reads the lines of a report after the first.
pub(super) trait CrashReportReader: Send {
    /// Adds what `line` says to `report`. Returns false if the line is no part of the report.
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool;
}

pub(super) struct OpenReport {
    pub(super) reader: Box<dyn CrashReportReader>,
    pub(super) report: CrashReport,
}

impl OpenReport {
    fn new(reader: impl CrashReportReader + 'static, report: CrashReport) -> OpenReport {
        OpenReport { reader: Box::new(reader), report }
    }
}

/// A line that may begin a report, split at the phrase by which it was found.
struct ReportHead<'a> {
    line: &'a str,
    before: &'a str,
    phrase: &'a str,
    after: &'a str,
    /// The lines before it.
    earlier: &'a [String],
}

type HeadParser = fn(&ReportHead<'_>) -> Option<OpenReport>;

const HEADS: &[(&str, HeadParser)] = &[
    ("panic: ", go::begin_panic),
    ("fatal error: ", go::begin_panic),
    ("panic serving ", go::begin_recovered_panic),
    (" [running", go::begin_bare_trace),
    ("SIGSEGV: ", go::begin_signal),
    ("SIGBUS: ", go::begin_signal),
    ("SIGFPE: ", go::begin_signal),
    ("SIGILL: ", go::begin_signal),
    ("SIGABRT: ", go::begin_signal),
    ("WARNING: DATA RACE", go_race::begin_report),
    (" panicked at ", rust::begin_panic),
    (" has overflowed its stack", rust::begin_stack_overflow),
    (python::TRACEBACK, python::begin_traceback),
    ("Fatal Python error: ", python::begin_fatal_error),
    (exceptions::UNCAUGHT, exceptions::begin_uncaught),
    ("\tat ", exceptions::begin_at_frame),
    ("   at ", exceptions::begin_at_frame),
    ("\tfrom ", exceptions::begin_at_frame),
    ("(Use `node --trace-uncaught", exceptions::begin_thrown_value),
    (": Assertion ", native::begin_glibc_assertion),
    ("(): ", glibc::begin_heap_error),
    ("double free or corruption", glibc::begin_corruption),
    ("corrupted size vs. prev_size", glibc::begin_corruption),
    ("corrupted double-linked list", glibc::begin_corruption),
    (" ***: terminated", glibc::begin_overflow),
    ("Fatal glibc error: ", glibc::begin_corruption),
    ("Assertion failed: ", native::begin_musl_assertion),
    ("] Check failed: ", native::begin_glog_check),
    ("terminate called ", native::begin_terminate),
    ("uncaught exception of type ", native::begin_terminate),
    ("Sanitizer: ", native::begin_sanitizer),
    (": runtime error: ", native::begin_undefined_behavior),
    ("*** SIG", native::begin_signal_handler),
    ("#  SIG", native::begin_signal_handler),
    (" BUG REPORT START", servers::begin_redis_report),
    ("TRAP: ", servers::begin_postgres_assertion),
    ("PANIC:  ", servers::begin_postgres_panic),
    (") was terminated by signal ", servers::begin_postgres_signal),
    ("Segmentation fault", native::begin_shell_notice),
];

static PHRASES: LazyLock<AhoCorasick> =
    LazyLock::new(|| AhoCorasick::new(HEADS.iter().map(|it| it.0)).expect("the phrases are few"));

/// Builds the search for reports, which would otherwise delay the first lines of a node.
pub(crate) fn prepare_scanning() {
    LazyLock::force(&PHRASES);
}

/// Returns whether `line` may begin a report.
pub(super) fn has_phrase(line: &str) -> bool {
    PHRASES.is_match(line)
}

pub(super) fn begin_report(line: &str, earlier: &[String]) -> Option<OpenReport> {
    PHRASES.find_overlapping_iter(line).find_map(|found| {
        let (phrase, parse) = HEADS[found.pattern().as_usize()];
        parse(&ReportHead {
            line,
            before: &line[..found.start()],
            phrase,
            after: &line[found.end()..],
            earlier,
        })
    })
}

/// Returns whether `report` may only pass on an earlier crash, as a parent process or a joining
/// thread does.
pub(super) fn may_be_consequence(report: &CrashReport) -> bool {
    let signs =
        ["Any { .. }", "PoisonError", "JoinError", "RecvError", "SendError", "thread panicked"];
    report.severity == CrashSeverity::Fatal || signs.iter().any(|it| report.message.contains(it))
}

pub(super) fn is_memory_signal(signal: Signal) -> bool {
    matches!(signal, Signal::SIGSEGV | Signal::SIGBUS | Signal::SIGILL | Signal::SIGFPE)
}

impl CrashReport {
    fn from_signal(signal: Signal) -> CrashReport {
        let mut report = CrashReport::new(signal.as_str(), "", CrashSeverity::Fatal);
        report.is_memory_error = is_memory_signal(signal);
        report
    }

    fn from_assertion(expression: &str, frame: StackFrame) -> CrashReport {
        let mut report = CrashReport::new("Assertion failed", expression, CrashSeverity::Fatal);
        report.is_source = true;
        report.is_generic = ["0", "false", "NULL"].contains(&expression);
        report.frames.push(frame);
        report
    }

    fn add_outer_frame(&mut self, frame: StackFrame) {
        if self.frames.len() < FRAMES_MAX {
            self.frames.push(frame);
        }
    }
}

/// Splits `path:line` or `path:line:column` into the path and the line.
fn split_location(location: &str) -> Option<(&str, &str)> {
    fn split_number(text: &str) -> Option<(&str, &str)> {
        text.rsplit_once(':').filter(|(_, number)| number.parse::<u32>().is_ok())
    }
    let (rest, last) = split_number(location)?;
    split_number(rest).or(Some((rest, last)))
}

/// Returns the frame at a location that [`split_location`] accepts.
fn frame_at(location: &str, function: &str) -> Option<StackFrame> {
    let (path, line) = split_location(location)?;
    let mut frame = StackFrame::new(path, function, &format!("{function} at {location}"));
    frame.position = format!("line {line}");
    Some(frame)
}
