//! Reads the lines with which glibc aborts a program that has damaged its heap or its stack.

use super::go::GoTraceReader;
use super::{CrashReportReader, OpenReport, ReportHead};
use crate::run::crashes::fatal_line::message_of;
use crate::run::crashes::{CrashReport, CrashSeverity};

/// The functions of the allocator that name themselves in a message.
const HEAP_FUNCTIONS: [&str; 9] = [
    "free",
    "malloc",
    "realloc",
    "munmap_chunk",
    "mremap_chunk",
    "malloc_consolidate",
    "_int_malloc",
    "tcache_thread_shutdown",
    "sysmalloc",
];

/// Parts of their messages. Programs write `malloc(): out of memory` themselves.
const HEAP_DAMAGE: [&str; 7] =
    ["invalid", "corrupt", "double free", "unaligned", "mismatching", "too many", "largebin"];

/// Reads the stack that Go prints after the abort, if the program is written in Go.
#[derive(Default)]
struct AbortReader {
    go_trace: Option<GoTraceReader>,
}

/// Parses `free(): double free detected in tcache 2`.
pub(super) fn begin_heap_error(head: &ReportHead<'_>) -> Option<OpenReport> {
    let is_of_allocator = HEAP_FUNCTIONS.contains(&head.before)
        && HEAP_DAMAGE.iter().any(|it| head.after.contains(it));
    if is_of_allocator { Some(begin_abort(head)) } else { None }
}

/// Parses `double free or corruption (out)`.
pub(super) fn begin_corruption(head: &ReportHead<'_>) -> Option<OpenReport> {
    if head.before.is_empty() { Some(begin_abort(head)) } else { None }
}

/// Parses `*** stack smashing detected ***: terminated`.
pub(super) fn begin_overflow(head: &ReportHead<'_>) -> Option<OpenReport> {
    if head.before.starts_with("*** ") { Some(begin_abort(head)) } else { None }
}

/// The crash has the name of its fatal line, which is how triage files know it.
fn begin_abort(head: &ReportHead<'_>) -> OpenReport {
    let mut report = CrashReport::new("fatal", &message_of(head.line), CrashSeverity::Fatal);
    report.is_memory_error = true;
    OpenReport::new(AbortReader::default(), report.with_marker(head.line))
}

impl CrashReportReader for AbortReader {
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool {
        if let Some(reader) = &mut self.go_trace {
            return reader.read(line, report);
        }
        if line == "SIGABRT: abort" {
            self.go_trace = Some(GoTraceReader::default());
        }
        self.go_trace.is_some()
    }
}
