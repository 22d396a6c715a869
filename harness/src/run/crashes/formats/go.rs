//! Reads Go's panics, fatal errors and signals. Each frame has a line for the call and one for its
//! location.

use nix::sys::signal::Signal;

use super::{CrashReportReader, OpenReport, ReportHead, frame_at};
use crate::run::crashes::report::{FrameOwner, ReportSource, StackFrame};
use crate::run::crashes::{CrashReport, CrashSeverity};

/// The top-level packages of the standard library that can be on a stack.
const STANDARD_PACKAGES: &str = "archive bufio bytes compress container context crypto database \
    encoding errors fmt hash internal io iter log maps math net os panic path reflect regexp runtime \
    slices sort strconv strings sync syscall text time unicode";

/// These libraries panic on behalf of their callers.
const LOGGERS: [&str; 6] =
    ["go.uber.org/zap", "/logrus.", "/zerolog", "k8s.io/klog", "/glog.", "/capnslog."];

/// Parts of the messages with which the runtime panics.
const RUNTIME_ERRORS: [&str; 5] =
    ["runtime error: ", " nil map", " closed channel", "interface conversion: ", "sync: "];

#[derive(Default)]
pub(super) struct GoTraceReader {
    n_goroutines: u32,
    /// The function whose location is expected next.
    function: Option<String>,
    /// How many of the last frames were inlined, and so have no offset yet.
    n_inlined: usize,
    /// Whether the runtime has said that a deferred function panicked in turn.
    has_panicked_again: bool,
}

pub(super) fn begin_panic(head: &ReportHead<'_>) -> Option<OpenReport> {
    if !head.before.is_empty() {
        return None;
    }
    let report =
        new_report(head.phrase.trim_end_matches([':', ' ']), head.after, CrashSeverity::Fatal);
    let has_panicked_again = head.after.contains(" [recovered");
    let reader = GoTraceReader { has_panicked_again, ..GoTraceReader::default() };
    Some(OpenReport::new(reader, report.with_marker(head.phrase)))
}

/// Parses `SIGSEGV: segmentation violation`, which begins the report of a fault in C code.
pub(super) fn begin_signal(head: &ReportHead<'_>) -> Option<OpenReport> {
    let descriptions = [
        "segmentation violation",
        "bus error",
        "floating-point exception",
        "illegal instruction",
        "abort",
    ];
    if !head.before.is_empty() || !descriptions.contains(&head.after) {
        return None;
    }
    let signal: Signal = head.phrase.trim_end_matches([':', ' ']).parse().ok()?;
    let mut report = CrashReport::from_signal(signal).with_source(ReportSource::Go);
    report.message = head.after.to_owned();
    Some(OpenReport::new(GoTraceReader::default(), report.with_marker(head.line)))
}

/// `net/http` recovers from a panic in a handler, and logs it after the client's address.
pub(super) fn begin_recovered_panic(head: &ReportHead<'_>) -> Option<OpenReport> {
    let report = new_report("panic", head.after.split_once(": ")?.1, CrashSeverity::Uncaught);
    Some(OpenReport::new(GoTraceReader::default(), report.with_marker(head.phrase)))
}

/// A program has printed a message of its own, and then its stack.
pub(super) fn begin_bare_trace(head: &ReportHead<'_>) -> Option<OpenReport> {
    head.before.strip_prefix("goroutine ")?;
    let message = head.earlier.last()?;
    let mut report = new_report("panic", message, CrashSeverity::Uncaught).with_marker(head.phrase);
    report.lines.push(message.clone());
    Some(OpenReport::new(GoTraceReader { n_goroutines: 1, ..Default::default() }, report))
}

fn new_report(error_type: &str, message: &str, severity: CrashSeverity) -> CrashReport {
    let message = message.split(" [recovered").next().unwrap_or(message);
    let mut report = CrashReport::new(error_type, message, severity).with_source(ReportSource::Go);
    report.is_generic = RUNTIME_ERRORS.iter().any(|it| message.contains(it));
    report
}

impl CrashReportReader for GoTraceReader {
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool {
        // Since Go 1.27, the goroutine's labels may follow its state.
        if line.starts_with("goroutine ") && (line.ends_with("]:") || line.ends_with("}:")) {
            // Goroutine 0 is the runtime's own stack.
            self.n_goroutines += u32::from(!line.starts_with("goroutine 0 "));
            // Only a dying process goes on to print its other goroutines.
            return self.n_goroutines <= 1 || report.severity == CrashSeverity::Fatal;
        }
        if let Some(location) = line.strip_prefix('\t').filter(|it| !it.starts_with("at ")) {
            self.has_panicked_again |= location.starts_with("panic: ");
            if let Some(function) = self.function.take()
                && self.n_goroutines == 1
            {
                self.add_frame(&function, location, report);
            }
            return true;
        }
        if let Some((function, _)) = line.strip_suffix(')').and_then(|it| it.rsplit_once('('))
            && !function.contains(' ')
        {
            self.function = Some(function.to_owned());
            return true;
        }
        report.is_memory_error |= line.starts_with("[signal SIG");
        let starts =
            ["[signal ", "created by ", "runtime stack:", "...", "PC=0x", "signal arrived"];
        starts.iter().any(|it| line.starts_with(it))
    }
}

impl GoTraceReader {
    fn add_frame(&mut self, function: &str, location: &str, report: &mut CrashReport) {
        let is_printed_by_program = function == "runtime/debug.Stack"
            || (function == "panic" && !report.frames.is_empty() && !self.has_panicked_again);
        if is_printed_by_program {
            report.severity = CrashSeverity::Uncaught;
        }
        // The frames so far were those of a function that recovered.
        if function == "panic" {
            report.frames.clear();
            self.n_inlined = 0;
        }
        let (location, offset) = location.split_once(" +").unwrap_or((location, ""));
        let Some(frame) = parse_frame(function, location) else { return };
        report.add_outer_frame(frame);
        self.n_inlined += 1;
        // Unlike its line, a statement's offset in its function stays when lines are added above.
        if let Some(offset) = offset.split_whitespace().next() {
            for frame in report.frames.iter_mut().rev().take(std::mem::take(&mut self.n_inlined)) {
                frame.position = format!("+{offset}");
            }
        }
    }
}

pub(super) fn parse_frame(function: &str, location: &str) -> Option<StackFrame> {
    // Closures are numbered in the order of the source.
    let name = function.rsplit('/').next().unwrap_or(function);
    let name = name.split(".func").next().unwrap_or(name);
    let mut frame = frame_at(location, name)?;
    let package = function.split(['/', '.']).next().unwrap_or_default();
    if STANDARD_PACKAGES.split(' ').any(|it| it == package)
        || LOGGERS.iter().any(|it| function.contains(it))
    {
        frame.owner = FrameOwner::Runtime;
    } else if location.contains("@v") || location.contains("/vendor/") {
        frame.owner = FrameOwner::Dependency;
    }
    Some(frame)
}
