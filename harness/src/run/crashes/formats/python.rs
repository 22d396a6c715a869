//! Reads Python's tracebacks, which list the outermost frame first and end with the exception.

use super::{CrashReportReader, FRAMES_MAX, OpenReport, ReportHead};
use crate::run::crashes::report::{FrameOwner, ReportSource, StackFrame};
use crate::run::crashes::{CrashReport, CrashSeverity};

pub(super) const TRACEBACK: &str = "Traceback (most recent call last):";

/// How the next traceback of a report relates to the last one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TracebackLink {
    /// It tells more: it is a member of a group, or occurred while the last one was handled.
    Replaces,
    /// It only wraps its cause, or is a further member.
    Follows,
}

struct TracebackReader {
    /// Set while a traceback is expected or being read.
    link: Option<TracebackLink>,
    /// The innermost comes first.
    frames: Vec<StackFrame>,
    awaits_code: bool,
    /// The innermost statement.
    code: String,
}

pub(super) fn begin_traceback(head: &ReportHead<'_>) -> Option<OpenReport> {
    let reader = TracebackReader {
        link: Some(TracebackLink::Replaces),
        frames: Vec::new(),
        awaits_code: false,
        code: String::new(),
    };
    let mut report =
        CrashReport::new("", "", CrashSeverity::Uncaught).with_source(ReportSource::Python);
    let preambles = ["Exception in thread", "Exception occurred during"];
    report.is_of_thread =
        head.earlier.last().is_some_and(|line| preambles.iter().any(|it| line.starts_with(it)));
    Some(OpenReport::new(reader, report))
}

impl CrashReportReader for TracebackReader {
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool {
        // Exception groups indent their lines, and draw a border.
        let line = line.trim_start().strip_prefix("| ").unwrap_or(line);
        let Some(link) = self.link else {
            let text = line.trim_start();
            if text.starts_with("During handling of the above") || text.starts_with("+-+--") {
                self.link = Some(TracebackLink::Replaces);
            } else if text.starts_with("The above exception was")
                || (text.starts_with("+--") && text.contains(' '))
            {
                self.link = Some(TracebackLink::Follows);
            }
            return self.link.is_some() || text.starts_with(['+', '|']);
        };
        if line.ends_with(TRACEBACK) {
            return self.frames.is_empty();
        }
        if let Some(frame) = parse_frame(line) {
            self.frames.insert(0, frame);
            self.frames.truncate(FRAMES_MAX);
            self.code.clear();
            self.awaits_code = true;
        } else if line.starts_with(' ') {
            if std::mem::take(&mut self.awaits_code) {
                self.read_code(line.trim());
            }
        } else if let Some((error_type, message)) = parse_exception(line) {
            let frames = std::mem::take(&mut self.frames);
            report.has_left_main |= !report.is_of_thread && frames.last().is_some_and(is_main);
            if link == TracebackLink::Replaces {
                let is_own = frames.first().is_some_and(|it| it.owner == FrameOwner::Store);
                report.is_generic = !is_own || !self.code.contains("raise ");
                report.error_type = error_type.to_owned();
                report.marker = error_type.to_owned();
                report.message = message.to_owned();
                report.frames = frames;
            }
            self.link = None;
            self.awaits_code = false;
        } else {
            return line.starts_with("Exception in thread");
        }
        true
    }
}

impl TracebackReader {
    fn read_code(&mut self, code: &str) {
        self.code = code.split("  #").next().unwrap_or(code).to_owned();
        let is_bare_raise =
            code.starts_with("raise") && (!code.contains('(') || code.ends_with("()"));
        if !is_bare_raise && !["assert False", "assert 0", "assert ("].contains(&code) {
            self.frames[0].position.clone_from(&self.code);
        }
    }
}

/// A traceback begins at the function that caught the error, or else at one of these.
fn is_main(frame: &StackFrame) -> bool {
    let is_of_child_process = frame.file == "process.py" && frame.function == "_bootstrap";
    is_of_child_process || ["<module>", "_run_module_as_main"].contains(&frame.function.as_str())
}

/// Parses `File "a.py", line 9, in f`. The fault handler omits the second comma.
fn parse_frame(line: &str) -> Option<StackFrame> {
    let (path, rest) = line.trim_start().strip_prefix("File \"")?.split_once('"')?;
    let (position, function) = rest.split_once(" in ").unwrap_or((rest, ""));
    let mut frame = StackFrame::new(path, function, line);
    frame.position = position.trim_matches([',', ' ']).to_owned();
    if path.contains("-packages/") {
        frame.owner = FrameOwner::Dependency;
    } else if ["/lib/python", "/lib64/python", "<frozen "].iter().any(|it| path.contains(it)) {
        frame.owner = FrameOwner::Runtime;
    }
    Some(frame)
}

/// Tells a line such as `KeyError: 7` from another thread's `INFO: started`.
fn parse_exception(line: &str) -> Option<(&str, &str)> {
    let (name, message) = line.split_once(':').unwrap_or((line, ""));
    let is_name = name.chars().all(|it| it.is_alphanumeric() || "._<>".contains(it));
    let is_class = name.contains(['.', '_']) || name.starts_with(char::is_uppercase);
    (is_name && is_class && name.contains(char::is_lowercase)).then(|| (name, message.trim()))
}

/// Reads the output of `faulthandler`, which lists the innermost frame first, for each thread.
struct FaultHandlerReader {
    is_in_current_thread: bool,
}

pub(super) fn begin_fatal_error(head: &ReportHead<'_>) -> Option<OpenReport> {
    let mut report = CrashReport::new("Fatal Python error", head.after, CrashSeverity::Fatal);
    let signals = ["Segmentation fault", "Bus error", "Illegal instruction", "Floating"];
    report.is_memory_error = signals.iter().any(|it| head.after.starts_with(it));
    Some(OpenReport::new(FaultHandlerReader { is_in_current_thread: false }, report))
}

impl CrashReportReader for FaultHandlerReader {
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool {
        if line.ends_with("(most recent call first):") {
            self.is_in_current_thread = !line.starts_with("Thread");
            return true;
        }
        let Some(frame) = parse_frame(line) else { return false };
        if self.is_in_current_thread {
            report.add_outer_frame(frame);
        }
        true
    }
}
