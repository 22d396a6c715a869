//! Reads the reports of Go's race detector, which has a stack for each of two accesses.

use super::go::parse_frame;
use super::{CrashReportReader, OpenReport, ReportHead};
use crate::run::crashes::report::{FrameOwner, StackFrame};
use crate::run::crashes::{CrashReport, CrashSeverity};

#[derive(Default)]
struct RaceReportReader {
    n_stacks: usize,
    /// The function whose location is expected next.
    function: Option<String>,
    /// For each access so far, the innermost frame outside the runtime.
    accesses: Vec<StackFrame>,
    is_over: bool,
}

pub(super) fn begin_report(head: &ReportHead<'_>) -> Option<OpenReport> {
    if !head.before.is_empty() {
        return None;
    }
    let mut report = CrashReport::new("data race", "", CrashSeverity::Uncaught);
    report.is_memory_error = true;
    report.is_source = true;
    Some(OpenReport::new(RaceReportReader::default(), report.with_marker(head.phrase)))
}

impl CrashReportReader for RaceReportReader {
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool {
        if self.is_over {
            return false;
        }
        if line.starts_with("======") {
            self.is_over = true;
        } else if let Some(location) = line.strip_prefix("      ") {
            self.read_location(location, report);
        } else if let Some(call) = line.strip_prefix("  ") {
            self.function = call.strip_suffix("()").map(str::to_owned);
        } else if line.ends_with(':') && line.to_lowercase().contains("goroutine") {
            self.n_stacks += 1;
        } else {
            return false;
        }
        true
    }
}

impl RaceReportReader {
    fn read_location(&mut self, location: &str, report: &mut CrashReport) {
        let location = location.split(" +").next().unwrap_or(location);
        let Some(frame) = self.function.take().and_then(|it| parse_frame(&it, location)) else {
            return;
        };
        let is_wanted = self.n_stacks <= 2 && self.accesses.len() < self.n_stacks;
        if !is_wanted || frame.owner == FrameOwner::Runtime {
            return;
        }
        self.accesses.push(frame);
        // Either access can come first.
        self.accesses.sort_by_key(|it| it.to_place(false));
        report.frames = self.accesses[..1].to_vec();
        if let Some(other) = self.accesses.get(1) {
            report.message = format!("with {}", other.to_place(false));
        }
    }
}
