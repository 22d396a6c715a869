//! Reads the crash reports of Redis, Valkey and PostgreSQL.

use nix::sys::signal::Signal;

use super::native::{parse_frame, with_backtrace};
use super::{CrashReportReader, OpenReport, ReportHead, frame_at};
use crate::run::crashes::report::{FrameOwner, StackFrame};
use crate::run::crashes::{CrashReport, CrashSeverity};

/// A report of Redis has its end within this many lines, unless the process was killed meanwhile.
const REDIS_LINES_MAX: u32 = 2_000;

struct RedisReportReader {
    n_lines_left: u32,
    has_reason: bool,
    /// Set while the stack of a thread other than the crashed one is being read.
    other_thread: Option<OtherThread>,
}

/// Release 0.2.3 named a crash after whichever thread came first.
struct OtherThread {
    has_named_crash: bool,
}

pub(super) fn begin_redis_report(_: &ReportHead<'_>) -> Option<OpenReport> {
    let reader =
        RedisReportReader { n_lines_left: REDIS_LINES_MAX, has_reason: false, other_thread: None };
    let report = CrashReport::new("bug report", "", CrashSeverity::Fatal);
    Some(OpenReport::new(reader, report.with_marker("BUG REPORT START")))
}

impl CrashReportReader for RedisReportReader {
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool {
        // The sections after the stack trace say nothing about the place.
        let is_later_section = line.starts_with("------ ") && !line.contains("STACK TRACE");
        if self.n_lines_left == 0 || is_later_section || line.contains(" BUG REPORT ") {
            self.n_lines_left = 0;
            return false;
        }
        self.n_lines_left -= 1;
        if !self.has_reason
            && let Some(reason) = parse_redis_reason(line)
        {
            self.has_reason = true;
            let CrashReport { lines, began_ns, marker, .. } = std::mem::take(report);
            *report = CrashReport { lines, began_ns, marker, ..reason };
        } else if let Some(frame) = parse_frame(line) {
            match &mut self.other_thread {
                Some(thread) => thread.read_frame(frame, report),
                None => add_redis_frame(frame, report),
            }
        } else if is_thread_header(line) {
            // Redis marks the thread that has crashed.
            let is_marked = line.ends_with(" *");
            self.other_thread =
                if is_marked { None } else { Some(OtherThread { has_named_crash: false }) };
        }
        true
    }
}

/// Recognizes `4711 bio_aof`.
fn is_thread_header(line: &str) -> bool {
    line.split_once(' ').is_some_and(|(id, _)| id.parse::<u32>().is_ok())
}

fn add_redis_frame(frame: StackFrame, report: &mut CrashReport) {
    match &mut report.frames[..] {
        // The reason has the file, and only the backtrace has the function.
        [only] if !report.message.is_empty() => name_function(only, frame),
        _ => report.add_outer_frame(frame),
    }
}

impl OtherThread {
    /// Adds the key that the crash has with `frame` in place of its own to its earlier keys.
    fn read_frame(&mut self, frame: StackFrame, report: &mut CrashReport) {
        let is_named = frame.owner == FrameOwner::Store && !frame.function.is_empty();
        if self.has_named_crash || !is_named || report.message.is_empty() {
            return;
        }
        self.has_named_crash = true;
        let mut misnamed = report.clone();
        if let Some(place) = misnamed.frames.first_mut() {
            place.function = frame.function;
        }
        let key = misnamed.key();
        if !report.earlier_keys.contains(&key) {
            report.earlier_keys.push(key);
        }
    }
}

fn name_function(place: &mut StackFrame, frame: StackFrame) {
    let is_of_store = frame.owner == place.owner && !frame.function.starts_with("_server");
    if place.function.is_empty() && is_of_store {
        place.function = frame.function;
    }
}

fn parse_redis_reason(line: &str) -> Option<CrashReport> {
    // With `log-format logfmt`, the message is the last field.
    let quoted = line.split_once(" message=\"").and_then(|it| it.1.strip_suffix('"'));
    let line = quoted.unwrap_or(line);
    if let Some((_, rest)) = line.split_once(" crashed by signal: ") {
        return parse_signal(rest).map(CrashReport::from_signal);
    }
    if let Some((_, rest)) = line.split_once("Guru Meditation: ") {
        let (message, location) = rest.rsplit_once(" #")?;
        let mut report = CrashReport::new("panic", message, CrashSeverity::Fatal);
        report.frames.push(frame_at(location, "")?);
        return Some(report);
    }
    let failed = line.split_once("==> ")?.1.strip_suffix("' is not true")?;
    let (location, expression) = failed.split_once(" '")?;
    Some(CrashReport::from_assertion(expression, frame_at(location, "")?))
}

fn parse_signal(text: &str) -> Option<Signal> {
    let number: i32 = text.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()?;
    number.try_into().ok()
}

/// Parses `TRAP: failed Assert("i > 0"), File: "a.c", Line: 9, PID: 7`, or the form before version 16.
pub(super) fn begin_postgres_assertion(head: &ReportHead<'_>) -> Option<OpenReport> {
    let (call, place) = head.after.split_once(", File: \"")?;
    let expression = call.split_once('"')?.1.rsplit_once('"')?.0;
    let (path, rest) = place.split_once("\", Line: ")?;
    let frame = frame_at(&format!("{path}:{}", rest.split([',', ')']).next()?), "")?;
    Some(with_backtrace(CrashReport::from_assertion(expression, frame), head))
}

pub(super) fn begin_postgres_panic(head: &ReportHead<'_>) -> Option<OpenReport> {
    Some(with_backtrace(CrashReport::new("PANIC", head.after, CrashSeverity::Fatal), head))
}

struct FailedStatementReader;

/// Parses `LOG:  server process (PID 7) was terminated by signal 11: Segmentation fault`.
pub(super) fn begin_postgres_signal(head: &ReportHead<'_>) -> Option<OpenReport> {
    let signal = parse_signal(head.after)?;
    if matches!(signal, Signal::SIGKILL | Signal::SIGTERM | Signal::SIGQUIT | Signal::SIGINT) {
        return None;
    }
    let mut report = CrashReport::from_signal(signal);
    report.message = head.before.rsplit_once(" (PID")?.0.rsplit(":  ").next()?.to_owned();
    report.marker = format!("was terminated by signal {}", signal as i32);
    Some(OpenReport::new(FailedStatementReader, report))
}

impl CrashReportReader for FailedStatementReader {
    fn read(&mut self, line: &str, report: &mut CrashReport) -> bool {
        match line.split_once("Failed process was running: ") {
            Some((_, statement)) if report.lines.len() == 1 => {
                report.message += &format!(" running {statement}");
                true
            }
            _ => false,
        }
    }
}
