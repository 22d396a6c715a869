//! Reads one stream of output line by line, in bounded memory.

use std::collections::{HashSet, VecDeque};

use nix::sys::signal::Signal;
use squall_checker::history::crashes::CrashIdentity;

use super::fatal_line::NovelLines;
use super::formats::{self, OpenReport, is_memory_signal};
use super::{CrashReport, CrashSeverity};

const LINE_BYTES_MAX: usize = 2_000;

/// Bounds on what is kept: of one report, before a report, and of finished reports.
const REPORT_LINES_MAX: usize = 40;
const EARLIER_LINES_MAX: usize = 30;
const REPORTS_MAX: usize = 16;
const KEYS_MAX: usize = 1_000;

/// Other threads may print this many lines in the middle of a report.
const FOREIGN_LINES_MAX: usize = 30;

/// A report can explain an exit that follows within this time. A fatal one may precede a core dump.
const RECENT_NS: u64 = 3_000_000_000;
const RECENT_FATAL_NS: u64 = 15_000_000_000;

/// Reports with smaller gaps are one crash and its consequences.
const CASCADE_NS: u64 = 500_000_000;

#[derive(Default)]
pub(crate) struct CrashScanner {
    open: Option<OpenReport>,
    n_foreign_lines: usize,
    /// The latest lines outside reports. Some reports are recognized only at their first frame.
    earlier: VecDeque<String>,
    novel_lines: NovelLines,
    keys: HashSet<String>,
    /// The latest reports that were fatal, or had a new key.
    notable: VecDeque<CrashReport>,
    /// The last report, if no other output has followed it.
    last: Option<CrashReport>,
}

/// The reason for an exit.
pub(crate) struct ExitCause {
    pub(crate) identity: CrashIdentity,
    /// When the output about it began.
    pub(crate) began_ns: u64,
    /// Whether the process printed a report, or died of a signal other than a request to end.
    pub(crate) is_abort: bool,
}

impl CrashScanner {
    /// Returns a report that `line` shows to be finished, unless one with its key was returned before.
    pub(crate) fn read_line(&mut self, time_ns: u64, line: &str) -> Option<CrashReport> {
        let end = (0..=line.len().min(LINE_BYTES_MAX)).rfind(|it| line.is_char_boundary(*it))?;
        let mut line = line[..end].trim_end().to_owned();
        if line.contains('\x1b') {
            line = anstream::adapter::strip_str(&line).to_string();
        }
        if line.is_empty() {
            return None;
        }
        if let Some(OpenReport { reader, report }) = &mut self.open
            && reader.read(&line, report)
        {
            if report.lines.len() >= REPORT_LINES_MAX {
                report.lines.remove(REPORT_LINES_MAX / 2);
                report.lines[REPORT_LINES_MAX / 2] = "…".to_owned();
            }
            report.lines.push(line);
            report.ended_ns = time_ns;
            self.n_foreign_lines = 0;
            return None;
        }
        if let Some(mut next) = formats::begin_report(&line, self.earlier.make_contiguous()) {
            let finished = self.finish();
            next.report.lines.push(line);
            next.report.began_ns = time_ns;
            next.report.ended_ns = time_ns;
            self.open = Some(next);
            self.earlier.clear();
            self.n_foreign_lines = 0;
            return finished;
        }
        self.novel_lines.read(time_ns, &line);
        if self.earlier.len() == EARLIER_LINES_MAX {
            self.earlier.pop_front();
        }
        self.earlier.push_back(line);
        self.n_foreign_lines += 1;
        self.last = None;
        if self.n_foreign_lines > FOREIGN_LINES_MAX { self.finish() } else { None }
    }

    /// Ends the report that is being read, as at the end of the output. Returns it if its key is new.
    pub(crate) fn finish(&mut self) -> Option<CrashReport> {
        let report = self.open.take()?.report;
        // A report without a type was cut short. Python raises the other when it is interrupted.
        if ["", "KeyboardInterrupt"].contains(&&*report.error_type) {
            return None;
        }
        let key = report.key();
        let is_new = !self.keys.contains(&key);
        if is_new || report.severity == CrashSeverity::Fatal {
            if self.notable.len() == REPORTS_MAX {
                self.notable.pop_front();
            }
            self.notable.push_back(report.clone());
        }
        self.last = (self.n_foreign_lines == 0).then(|| report.clone());
        (self.keys.len() < KEYS_MAX && self.keys.insert(key)).then_some(report)
    }

    /// Keeps a finished report, which has another cause, from explaining an exit.
    pub(crate) fn dismiss(&mut self, report: &CrashReport) {
        self.notable.retain(|it| it.began_ns != report.began_ns);
    }

    /// Explains an exit with a shell's exit `code`. Call [`CrashScanner::finish`] first.
    pub(crate) fn explain_exit(&self, code: i32, time_ns: u64) -> ExitCause {
        let signal = Signal::try_from(code - 128).ok();
        let is_request = matches!(signal, Some(Signal::SIGKILL | Signal::SIGTERM | Signal::SIGINT));
        let report = match signal {
            None | Some(Signal::SIGABRT) => self.find_reason(time_ns),
            _ if is_request => None,
            _ => self.find_cascade(time_ns, CrashSeverity::Fatal).cloned(),
        };
        let has_trace = report.as_ref().is_some_and(|it| !it.lines.is_empty());
        let mut identity = report.as_ref().map(CrashReport::identity).unwrap_or_default();
        if report.is_none() {
            identity.key =
                signal.map_or(format!("exit status {code}"), |it| it.as_str().to_owned());
        }
        identity.is_defect |= signal.is_some_and(is_memory_signal);
        ExitCause {
            identity,
            began_ns: report.map_or(time_ns, |it| it.began_ns),
            is_abort: if signal.is_some() { !is_request } else { has_trace && code != 0 },
        }
    }

    /// Returns the first report of the last series with this `severity`.
    fn find_cascade(&self, exit_ns: u64, severity: CrashSeverity) -> Option<&CrashReport> {
        let age_ns = if severity == CrashSeverity::Fatal { RECENT_FATAL_NS } else { RECENT_NS };
        let mut reports = self
            .notable
            .iter()
            .rev()
            .filter(|it| it.severity == severity && !it.is_about_connection());
        let is_recent = |it: &&CrashReport| {
            it.ended_ns + if it.is_of_thread { CASCADE_NS } else { age_ns } >= exit_ns
        };
        let mut first = reports.next().filter(is_recent)?;
        for earlier in reports {
            if earlier.ended_ns + CASCADE_NS < first.began_ns || !formats::may_be_consequence(first)
            {
                break;
            }
            first = earlier;
        }
        Some(first)
    }

    fn find_reason(&self, exit_ns: u64) -> Option<CrashReport> {
        let severities = [CrashSeverity::Logged, CrashSeverity::Uncaught, CrashSeverity::Fatal];
        let candidates = severities.into_iter().filter_map(|it| self.find_cascade(exit_ns, it));
        // A graver report wins, unless the process went on after it.
        let trace = candidates.reduce(|milder, graver| {
            if graver.ended_ns + CASCADE_NS < milder.began_ns { milder } else { graver }
        });
        let fatal_line = self.novel_lines.marked_fatal(exit_ns);
        let Some(trace) = trace else {
            let last = self.last.clone().filter(|it| it.ended_ns + CASCADE_NS >= exit_ns);
            let last_words = self.novel_lines.last_words(exit_ns);
            let survived_ns =
                self.notable.iter().filter(|it| it.is_of_thread).map(|it| it.ended_ns).max();
            return fatal_line.or(last).or(last_words.filter(|it| Some(it.began_ns) > survived_ns));
        };
        let last_line = fatal_line.or_else(|| self.novel_lines.last_words(exit_ns));
        match last_line {
            Some(line)
                if trace.severity != CrashSeverity::Fatal
                    && trace.ended_ns + CASCADE_NS < line.began_ns =>
            {
                Some(line)
            }
            _ => Some(trace.clone()),
        }
    }
}
