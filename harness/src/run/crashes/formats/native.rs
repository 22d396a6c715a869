//! Reads the assertions, uncaught exceptions, sanitizer reports and backtraces of C and C++.

use nix::sys::signal::Signal;

use super::{CrashReportReader, OpenReport, ReportHead, frame_at, split_location};
use crate::run::crashes::report::{FrameOwner, StackFrame};
use crate::run::crashes::{CrashReport, CrashSeverity};

/// Parts of the frames of the C and C++ libraries, of sanitizers, and of crash handlers.
const RUNTIME_SIGNS: [&str; 16] = [
    "/libc.so",
    "[libc.so",
    "/libpthread",
    "/libstdc++",
    "san.so",
    "/libsanitizer/",
    "/compiler-rt/",
    "sysdeps/",
    "/usr/include/",
    " in __",
    " in std::",
    " in operator ",
    "(logStackTrace",
    "(sigsegvHandler",
    " google::",
    " (unknown)",
];

/// Reads the first backtrace after a report's first line.
#[derive(Default)]
pub(super) struct BacktraceReader {
    n_backtraces: u32,
}

pub(super) fn with_backtrace(report: CrashReport, head: &ReportHead<'_>) -> OpenReport {
    OpenReport::new(
        BacktraceReader::default(),
        report.with_marker(head.phrase.trim_start_matches([':', ' ', ')', ']'])),
    )
}

impl CrashReportReader for BacktraceReader {
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool {
        let text = line.trim_start();
        if let Some(message) = text.strip_prefix("what():") {
            report.message = message.trim().to_owned();
            return true;
        }
        self.n_backtraces += u32::from(text.starts_with("#0 "));
        if let Some(frame) = parse_frame(text) {
            if self.n_backtraces <= 1 {
                report.add_outer_frame(frame);
            }
            return true;
        }
        if let Some((access @ ("READ" | "WRITE"), _)) = text.split_once(" of size ")
            && report.frames.is_empty()
            && !report.message.ends_with(')')
        {
            report.message += &format!(" ({access})");
            return true;
        }
        text.starts_with("SUMMARY: ")
    }
}

/// Parses a frame of a sanitizer, of glog, of the JVM or of backtrace_symbols(3).
pub(super) fn parse_frame(text: &str) -> Option<StackFrame> {
    let mut frame =
        if let Some((number, rest)) = text.strip_prefix('#').and_then(|it| it.split_once(' ')) {
            match number {
                "" => StackFrame::new("", rest.split_once("  [")?.1.rsplit(' ').next()?, text),
                _ => parse_sanitizer_frame(number, rest, text)?,
            }
        } else if let Some(rest) = text.strip_prefix("@ ") {
            StackFrame::new("", function_name(rest.trim_start().split_once(' ')?.1), text)
        } else {
            let (path, symbol) =
                text.rsplit_once("[0x")?.0.trim_end().strip_suffix(')')?.rsplit_once('(')?;
            let (function, offset) = symbol.split_once('+')?;
            // Servers put their addresses into the program's name.
            let program = path.rsplit('/').next()?.split(' ').next()?;
            let mut frame =
                StackFrame::new(if function.is_empty() { program } else { "" }, function, text);
            frame.position = format!("+{offset}");
            frame
        };
    if RUNTIME_SIGNS.iter().any(|it| text.contains(it)) {
        frame.owner = FrameOwner::Runtime;
    }
    Some(frame)
}

/// Parses the rest of `#1 0x55e9 in main /src/a.c:16`. Each of its three parts may be missing.
fn parse_sanitizer_frame(number: &str, rest: &str, text: &str) -> Option<StackFrame> {
    number.parse::<u32>().ok()?;
    let mut rest = rest.split(" (BuildId").next()?.trim_start();
    if rest.starts_with("0x") {
        rest = rest.split_once(' ')?.1.trim_start().trim_start_matches("in ");
    }
    if let Some(module) = rest.strip_prefix("(/") {
        return Some(StackFrame::new(module.trim_end_matches(')'), "", text));
    }
    let function = rest.replace("(anonymous namespace)::", "");
    let function = function.split(['(', '/']).next()?.split_whitespace();
    let function =
        function.take_while(|word| split_location(word).is_none() && !word.contains('.'));
    let function = if rest.contains("::") { function.last() } else { function.take(1).last() };
    let path = rest.split(' ').find_map(split_location).map_or("", |it| it.0);
    Some(StackFrame::new(path, function.unwrap_or_default(), text))
}

/// Returns the name in a signature such as `void raft::apply(int)`.
fn function_name(signature: &str) -> &str {
    let name = signature.split('(').next().unwrap_or(signature).trim();
    name.rsplit(' ').next().unwrap_or(name)
}

/// Parses ``kv: raft.c:9: apply: Assertion `i > 0' failed.``
pub(super) fn begin_glibc_assertion(head: &ReportHead<'_>) -> Option<OpenReport> {
    let expression = head.after.strip_prefix(['`', '\''])?.rsplit_once("' failed")?.0;
    let mut parts = head.before.rsplit(": ");
    let function = parts.clone().next().filter(|it| split_location(it).is_none());
    let frame = parts.find_map(|it| frame_at(it, function_name(function.unwrap_or_default())))?;
    Some(with_backtrace(CrashReport::from_assertion(expression, frame), head))
}

/// Parses `Assertion failed: i > 0 (raft.c: apply: 9)`.
pub(super) fn begin_musl_assertion(head: &ReportHead<'_>) -> Option<OpenReport> {
    let (expression, place) = head.after.strip_suffix(')')?.rsplit_once(" (")?;
    let [path, function, line] = Vec::from_iter(place.split(": "))[..] else { return None };
    let frame = frame_at(&format!("{path}:{line}"), function)?;
    Some(with_backtrace(CrashReport::from_assertion(expression, frame), head))
}

pub(super) fn begin_glog_check(head: &ReportHead<'_>) -> Option<OpenReport> {
    let frame = frame_at(head.before.rsplit(' ').next()?, "")?;
    let mut report = CrashReport::from_assertion(head.after, frame);
    // The values follow the expression.
    report.is_source = false;
    Some(with_backtrace(report, head))
}

pub(super) fn begin_terminate(head: &ReportHead<'_>) -> Option<OpenReport> {
    let (error_type, message) = match head.after.split('\'').nth(1) {
        _ if head.phrase.starts_with("uncaught") => {
            head.after.split_once(": ").unwrap_or((head.after, ""))
        }
        Some(error_type) => (error_type, ""),
        None => ("terminate called", head.after),
    };
    Some(with_backtrace(CrashReport::new(error_type, message, CrashSeverity::Fatal), head))
}

/// Parses `==7==ERROR: AddressSanitizer: heap-use-after-free on address …`.
pub(super) fn begin_sanitizer(head: &ReportHead<'_>) -> Option<OpenReport> {
    let (level, tool) = head.before.rsplit_once(": ")?;
    let severity = match level.rsplit(['=', ' ']).next()? {
        "ERROR" => CrashSeverity::Fatal,
        "WARNING" => CrashSeverity::Uncaught,
        _ => return None,
    };
    let problem = head.after.split(" on ").next()?.split([':', '(']).next()?;
    let mut report = CrashReport::new(&format!("{tool}Sanitizer"), problem, severity);
    report.is_memory_error = tool != "Leak";
    Some(with_backtrace(report, head))
}

pub(super) fn begin_undefined_behavior(head: &ReportHead<'_>) -> Option<OpenReport> {
    let mut report = CrashReport::new("runtime error", head.after, CrashSeverity::Uncaught);
    let frame = frame_at(head.before, "").filter(|it| it.file.ends_with(char::is_alphabetic))?;
    report.frames.push(frame);
    report.is_generic = true;
    Some(with_backtrace(report, head))
}

/// Parses the lines with which glog and the JVM announce a signal.
pub(super) fn begin_signal_handler(head: &ReportHead<'_>) -> Option<OpenReport> {
    let signal: Signal = format!("SIG{}", head.after.split(' ').next()?).parse().ok()?;
    (signal != Signal::SIGTERM).then(|| with_backtrace(CrashReport::from_signal(signal), head))
}

/// A shell says this about its child.
pub(super) fn begin_shell_notice(head: &ReportHead<'_>) -> Option<OpenReport> {
    let is_alone = head.before.is_empty() && ["", " (core dumped)"].contains(&head.after);
    let is_of_shell = is_alone || head.after.starts_with("  ") || head.before.contains(": line ");
    is_of_shell.then(|| with_backtrace(CrashReport::from_signal(Signal::SIGSEGV), head))
}
