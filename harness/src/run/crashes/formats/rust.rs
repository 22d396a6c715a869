//! Reads Rust's panics. A backtrace is optional, so it counts only for a panic inside a library.

use super::{CrashReportReader, OpenReport, ReportHead, frame_at, split_location};
use crate::run::crashes::report::{FrameOwner, ReportSource, StackFrame};
use crate::run::crashes::{CrashReport, CrashSeverity};

/// The starts and the ends of messages that do not tell two statements apart.
const GENERIC_STARTS: [&str; 10] = [
    "called `",
    "index out of bounds",
    "attempt to ",
    "range ",
    "slice index",
    "byte index",
    "already ",
    "RefCell already",
    "no entry found",
    "assertion failed: `(left",
];
const GENERIC_ENDS: [&str; 5] =
    ["right` failed", "unreachable code", "explicit panic", " implemented", "failed: false"];

struct RustPanicReader {
    has_message: bool,
}

pub(super) fn begin_panic(head: &ReportHead<'_>) -> Option<OpenReport> {
    let mut report =
        CrashReport::new("panic", "", CrashSeverity::Uncaught).with_marker("panicked at ");
    report.source = ReportSource::Rust;
    // Before Rust 1.73, the message preceded the location.
    let old_form = head.after.strip_prefix('\'').and_then(|it| it.rsplit_once("', "));
    let location = old_form.map_or(head.after.trim_end_matches(':'), |it| it.1);
    report.frames.push(parse_frame(location)?);
    if let Some((message, _)) = old_form {
        set_message(message, &mut report);
    }
    Some(OpenReport::new(RustPanicReader { has_message: old_form.is_some() }, report))
}

pub(super) fn begin_stack_overflow(head: &ReportHead<'_>) -> Option<OpenReport> {
    head.before.strip_prefix("thread '")?;
    let mut report = CrashReport::new("stack overflow", "", CrashSeverity::Fatal);
    report.is_memory_error = true;
    Some(OpenReport::new(RustPanicReader { has_message: true }, report.with_marker(head.phrase)))
}

fn parse_frame(location: &str) -> Option<StackFrame> {
    let (path, _) = split_location(location)?;
    let mut frame = frame_at(location, "")?;
    if path.starts_with("/rustc/") || path.starts_with("library/") || path.contains("/rustlib/") {
        frame.owner = FrameOwner::Runtime;
    } else if path.contains("/registry/src/") || path.contains("/git/checkouts/") {
        frame.owner = FrameOwner::Dependency;
    } else if !path.starts_with(['/', '.']) && path.contains("src/") {
        // Cargo's paths are relative to the workspace, and many files are called `mod.rs`.
        frame.file = path.to_owned();
    }
    // The function is unknown, so the column helps to tell equal messages apart.
    frame.function = format!("#:{}", location.rsplit(':').next()?);
    Some(frame)
}

fn set_message(message: &str, report: &mut CrashReport) {
    report.message = message.to_owned();
    report.is_source = message.starts_with("assertion failed: ");
    report.is_generic = GENERIC_STARTS.iter().any(|it| message.starts_with(it))
        || GENERIC_ENDS.iter().any(|it| message.ends_with(it))
        || report.frames[0].owner != FrameOwner::Store;
}

impl CrashReportReader for RustPanicReader {
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool {
        if !std::mem::replace(&mut self.has_message, true) {
            set_message(line, report);
            return true;
        }
        if let Some(frame) = line.trim_start().strip_prefix("at ").and_then(parse_frame) {
            report.add_outer_frame(frame);
        }
        [" ", "stack backtrace:", "note: ", "fatal runtime error"]
            .iter()
            .any(|it| line.starts_with(it))
    }
}
