//! Reads one stream of output line by line, in bounded memory.

use std::collections::{HashSet, VecDeque};

use super::fatal_line::NovelLines;
use super::formats::{self, OpenReport};
use super::json_line::JsonLine;
use super::{CrashReport, CrashSeverity};

const LINE_BYTES_MAX: usize = 2_000;
const JSON_BYTES_MAX: usize = 1 << 20;

/// Bounds on what is kept: of one report, before a report, and of finished reports.
const REPORT_LINES_MAX: usize = 40;
const EARLIER_LINES_MAX: usize = 30;
const REPORTS_MAX: usize = 16;
const KEYS_MAX: usize = 1_000;

/// Other threads may print this many lines in the middle of a report.
const FOREIGN_LINES_MAX: usize = 30;

#[derive(Default)]
pub(crate) struct CrashScanner {
    pub(super) open: Option<OpenReport>,
    n_foreign_lines: usize,
    /// The latest lines outside reports. Some reports are recognized only at their first frame.
    earlier: VecDeque<String>,
    pub(super) novel_lines: NovelLines,
    keys: HashSet<String>,
    /// The latest reports that were fatal, or had a new key.
    pub(super) notable: VecDeque<CrashReport>,
    /// The latest reports that may have ended a process, repeated or not.
    pub(super) uncaught: VecDeque<CrashReport>,
    /// The last report, if no other output has followed it.
    pub(super) last: Option<CrashReport>,
    /// The reports with a new key that the current line has finished.
    finished: Vec<CrashReport>,
}

impl CrashScanner {
    /// Returns the reports that `line` shows to be finished, except those with the key of an
    /// earlier one.
    pub(crate) fn read_line(&mut self, time_ns: u64, line: &str) -> Vec<CrashReport> {
        let line = line.trim_ascii_end();
        if let Some(decoded) = self.decode(line) {
            self.read_json(time_ns, line, &decoded);
        } else if let Some(line) = to_plain(line)
            && let Some(line) = self.add_to_report(time_ns, line)
        {
            self.read_foreign_line(time_ns, line);
        }
        std::mem::take(&mut self.finished)
    }

    /// Most JSON lines cannot be part of a report, and are not worth decoding.
    fn decode(&self, line: &str) -> Option<JsonLine> {
        let may_have_report = JsonLine::is_likely(line)
            && line.len() <= JSON_BYTES_MAX
            && (self.open.is_some()
                || JsonLine::has_escaped_space(line)
                || formats::has_phrase(line));
        if may_have_report { JsonLine::parse(line) } else { None }
    }

    fn read_json(&mut self, time_ns: u64, line: &str, decoded: &JsonLine) {
        let line = to_plain(line).unwrap_or_default();
        let mut message = None;
        if let Some(text) = decoded.message.as_deref().and_then(to_plain) {
            if formats::has_phrase(&text) {
                self.decode_earlier_lines();
            }
            message = self.add_to_report(time_ns, text);
            if message.is_none() {
                self.mark_as_decoded(&line);
            }
        }
        if message.is_some() || decoded.message.is_none() {
            self.novel_lines.read(time_ns, &line);
            self.count_foreign_line(message.unwrap_or(line));
        }
        for block in &decoded.blocks {
            self.read_block(time_ns, block);
        }
    }

    /// A report that is recognized at its first frame has its headline in these lines.
    fn decode_earlier_lines(&mut self) {
        for line in self.earlier.iter_mut().filter(|it| JsonLine::is_likely(it)) {
            if let Some(message) = JsonLine::parse(line).and_then(|it| it.message) {
                *line = message.trim_end().to_owned();
            }
        }
    }

    /// Notes that the open report was read from the JSON `line`, if it begins there.
    fn mark_as_decoded(&mut self, line: &str) {
        let Some(OpenReport { report, .. }) = &mut self.open else { return };
        if report.lines.len() == 1 {
            report.is_decoded = true;
            let undecoded = formats::begin_report(line, &[]).map(|it| it.report.key());
            report.earlier_keys.extend(undecoded);
        }
    }

    /// Reads a string of several lines apart from the stream, whose own report may be unfinished.
    fn read_block(&mut self, time_ns: u64, block: &str) {
        let mut inner = CrashScanner::default();
        for line in block.lines().filter_map(to_plain) {
            if let Some(line) = inner.add_to_report(time_ns, line) {
                inner.count_foreign_line(line);
            }
        }
        inner.close_report();
        for mut report in inner.finished {
            // The program lived to log it.
            report.severity = report.severity.min(CrashSeverity::Uncaught);
            report.is_decoded = true;
            report.n_novel_lines = self.novel_lines.count();
            self.last = Some(report.clone());
            self.keep(report);
        }
    }

    /// Continues the open report with `line`, or begins one. Gives the line back if it does
    /// neither.
    fn add_to_report(&mut self, time_ns: u64, line: String) -> Option<String> {
        if let Some(OpenReport { reader, report }) = &mut self.open
            && reader.read(&line, report)
        {
            if report.lines.len() >= REPORT_LINES_MAX {
                report.lines.remove(REPORT_LINES_MAX / 2);
                report.lines[REPORT_LINES_MAX / 2] = "…".to_owned();
            }
            report.lines.push(line);
            report.ended_ns = time_ns;
            report.n_novel_lines = self.novel_lines.count();
            self.n_foreign_lines = 0;
            return None;
        }
        if !formats::has_phrase(&line) {
            return Some(line);
        }
        let Some(mut next) = formats::begin_report(&line, self.earlier.make_contiguous()) else {
            return Some(line);
        };
        self.close_report();
        next.report.lines.push(line);
        next.report.began_ns = time_ns;
        next.report.ended_ns = time_ns;
        next.report.n_novel_lines = self.novel_lines.count();
        self.open = Some(next);
        self.earlier.clear();
        self.n_foreign_lines = 0;
        None
    }

    fn read_foreign_line(&mut self, time_ns: u64, line: String) {
        self.novel_lines.read(time_ns, &line);
        self.count_foreign_line(line);
    }

    fn count_foreign_line(&mut self, line: String) {
        if self.earlier.len() == EARLIER_LINES_MAX {
            self.earlier.pop_front();
        }
        self.earlier.push_back(line);
        self.n_foreign_lines += 1;
        self.last = None;
        if self.n_foreign_lines == FOREIGN_LINES_MAX + 1 {
            self.close_report();
        }
    }

    /// Ends the report that is being read, as at the end of the output. Returns it if its key is new.
    pub(crate) fn finish(&mut self) -> Option<CrashReport> {
        self.close_report();
        self.finished.pop()
    }

    fn close_report(&mut self) {
        let Some(OpenReport { report, .. }) = self.open.take() else { return };
        // A report without a type was cut short. Python raises the other when it is interrupted.
        if ["", "KeyboardInterrupt"].contains(&&*report.error_type) {
            return;
        }
        if self.n_foreign_lines == 0 {
            self.last = Some(report.clone());
        }
        self.keep(report);
    }

    fn keep(&mut self, report: CrashReport) {
        let key = report.key();
        let is_fatal = report.severity == CrashSeverity::Fatal;
        if is_fatal || !self.keys.contains(&key) {
            push_bounded(&mut self.notable, &report);
        }
        if report.severity != CrashSeverity::Logged {
            push_bounded(&mut self.uncaught, &report);
        }
        if self.keys.len() < KEYS_MAX && self.keys.insert(key) {
            self.finished.push(report);
        }
    }

    /// Keeps a finished report, which has another cause, from explaining an exit.
    pub(crate) fn dismiss(&mut self, report: &CrashReport) {
        let key = report.key();
        let is_other = |it: &CrashReport| it.began_ns != report.began_ns || it.key() != key;
        self.notable.retain(is_other);
        self.uncaught.retain(is_other);
    }
}

fn push_bounded(reports: &mut VecDeque<CrashReport>, report: &CrashReport) {
    if reports.len() == REPORTS_MAX {
        reports.pop_front();
    }
    reports.push_back(report.clone());
}

/// Returns the start of `line` without its colors, unless that is empty.
fn to_plain(line: &str) -> Option<String> {
    let mut end = line.len().min(LINE_BYTES_MAX);
    while !line.is_char_boundary(end) {
        end -= 1;
    }
    let line = line[..end].trim_ascii_end();
    let line = if line.as_bytes().contains(&0x1b) {
        anstream::adapter::strip_str(line).to_string()
    } else {
        line.to_owned()
    };
    if line.is_empty() { None } else { Some(line) }
}
