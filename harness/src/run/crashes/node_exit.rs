//! Explains the exit of a node's first process from its output.

use nix::sys::signal::Signal;
use squall_checker::history::crashes::CrashIdentity;

use super::formats::{self, is_memory_signal};
use super::report::{ReportSource, mentions_broken_connection};
use super::{CrashReport, CrashScanner, CrashSeverity};

/// A report can explain an exit that follows within this time. A fatal one may precede a core dump.
const RECENT_NS: u64 = 3_000_000_000;
const RECENT_FATAL_NS: u64 = 15_000_000_000;

/// Reports with smaller gaps are one crash and its consequences.
const CASCADE_NS: u64 = 500_000_000;

pub(super) const GO_PANIC_CODE: i32 = 2;
pub(super) const RUST_PANIC_CODE: i32 = 101;

/// Parts of the errors of a node that cannot reach its cluster, or that is turned away, in lower
/// case.
const JOIN_ERRORS: [&str; 15] = [
    "dial tcp",
    "no route to host",
    "is unreachable",
    "unreachable peer",
    "no such host",
    "name resolution",
    "deadline exceeded",
    "deadlineexceeded",
    "timeout",
    "unavailable",
    "urlerror",
    "httperror",
    "eoferror",
    "unexpectedeof",
    "incompleteread",
];
/// Beside the noun `connection`, these parts say that one has failed.
const CONNECTION_FAILURES: [&str; 12] = [
    "abort",
    "clos",
    "connection error",
    "connection to",
    "connectionerror",
    "connectionexception",
    "drop",
    "establish",
    "fail",
    "loss",
    "lost",
    "no connection",
];

/// An error with one of these parts is about the node's own data.
const DAMAGE_TERMS: [&str; 2] = ["corrupt", "checksum"];

const JOIN_WORDS: [&str; 4] = ["join", "joining", "rejoin", "eof"];

/// A fatal line with one of these parts may also say that the cluster turned the node away.
const CLUSTER_TERMS: [&str; 11] = [
    "leader",
    "member",
    "cluster",
    "peer",
    "voter",
    "elect",
    "quorum",
    "seed",
    "bootstrap",
    "regist",
    "ready",
];

/// The reason for the end of a process.
pub(crate) struct ExitCause {
    pub(crate) identity: CrashIdentity,
    /// When the output about it began.
    pub(crate) began_ns: u64,
    /// Whether the process printed a report, or died of a signal other than a request to end.
    pub(crate) is_abort: bool,
    /// Whether the process ended of its report, rather than after it had caught the error.
    pub(crate) has_died_of_report: bool,
    /// Whether its last output is about a connection or a request to join.
    pub(crate) is_about_joining: bool,
    /// Whether it gave up with a line that calls itself fatal, and is about no cluster.
    has_unrelated_fatal_line: bool,
    /// The lines of its report.
    pub(crate) lines: Vec<String>,
}

impl ExitCause {
    /// Returns the cause of an exit with a shell's exit `code`, about which nothing was printed.
    pub(super) fn from_code(code: i32, time_ns: u64) -> ExitCause {
        let signal = Signal::try_from(code - 128).ok();
        let identity = CrashIdentity {
            key: signal.map_or(format!("exit status {code}"), |it| it.as_str().to_owned()),
            is_defect: signal.is_some_and(is_memory_signal),
            ..CrashIdentity::default()
        };
        ExitCause {
            identity,
            began_ns: time_ns,
            is_abort: signal.is_some_and(|it| !is_request_to_end(it)),
            has_died_of_report: false,
            is_about_joining: false,
            has_unrelated_fatal_line: false,
            lines: Vec::new(),
        }
    }

    pub(super) fn from_report(report: &CrashReport) -> ExitCause {
        ExitCause {
            identity: report.identity(),
            began_ns: report.began_ns,
            is_abort: true,
            has_died_of_report: true,
            is_about_joining: is_about_joining(&report.headline()),
            has_unrelated_fatal_line: false,
            lines: report.lines.clone(),
        }
    }

    /// Returns whether the output fits a node that could not join its cluster.
    pub(crate) fn may_be_failed_join(&self) -> bool {
        if self.identity.is_bug() || self.has_unrelated_fatal_line {
            return false;
        }
        self.is_about_joining || !self.has_died_of_report
    }
}

fn is_request_to_end(signal: Signal) -> bool {
    matches!(signal, Signal::SIGKILL | Signal::SIGTERM | Signal::SIGINT)
}

fn is_about_joining(text: &str) -> bool {
    let text = text.to_lowercase();
    if DAMAGE_TERMS.iter().any(|it| text.contains(it)) {
        return false;
    }
    let mut words = text.split(|it: char| !it.is_alphabetic());
    let has_verb = text.replace("connection", "").contains("connect");
    let has_failed_connection =
        text.contains("connection") && CONNECTION_FAILURES.iter().any(|it| text.contains(it));
    has_verb
        || has_failed_connection
        || mentions_broken_connection(&text)
        || JOIN_ERRORS.iter().any(|it| text.contains(it))
        || words.any(|word| JOIN_WORDS.contains(&word))
}

impl CrashScanner {
    /// Explains an exit with a shell's exit `code`. Call [`CrashScanner::finish`] first.
    pub(crate) fn explain_exit(&self, code: i32, time_ns: u64) -> ExitCause {
        let bare = ExitCause::from_code(code, time_ns);
        let reports = Vec::from_iter(&self.notable);
        let report = match Signal::try_from(code - 128) {
            Err(_) | Ok(Signal::SIGABRT) => self.find_reason(&reports, time_ns),
            Ok(signal) if is_request_to_end(signal) => None,
            Ok(_) => find_cascade(&reports, time_ns, CrashSeverity::Fatal).cloned(),
        };
        let Some(report) = report else { return bare };
        let mut cause = ExitCause::from_report(&report);
        cause.is_abort = bare.is_abort || (!report.lines.is_empty() && code != 0);
        cause.has_died_of_report = self.has_died_of(&report, code, time_ns);
        if report.severity != CrashSeverity::Fatal {
            let mut later_lines = self.novel_lines.after(report.n_novel_lines, report.began_ns);
            cause.is_about_joining |= later_lines.any(is_about_joining);
        }
        cause.has_unrelated_fatal_line =
            report.lines.is_empty() && self.has_unrelated_fatal_line(time_ns);
        if !cause.has_died_of_report && !bare.is_abort {
            cause.identity.is_defect = false;
            cause.identity.is_runtime_error = false;
        }
        cause.identity.is_defect |= bare.identity.is_defect;
        if report.is_decoded {
            let plain = Vec::from_iter(self.notable.iter().filter(|it| !it.is_decoded));
            let earlier = self.find_reason(&plain, time_ns).filter(|it| !it.is_decoded);
            cause.identity.earlier_keys.push(earlier.map_or(bare.identity.key, |it| it.key()));
        }
        cause
    }

    /// The error that a fatal line follows may be the one that names the cluster.
    fn has_unrelated_fatal_line(&self, exit_ns: u64) -> bool {
        let Some(fatal) = self.novel_lines.marked_fatal(exit_ns) else { return false };
        let mut recent =
            self.novel_lines.with_wrappers_since(fatal.began_ns.saturating_sub(CASCADE_NS));
        if recent.any(|line| mentions_broken_connection(&line.to_lowercase())) {
            return false;
        }
        let last_words = self.novel_lines.last_words(exit_ns);
        let mut texts = last_words.iter().chain([&fatal]).map(|it| it.headline().to_lowercase());
        !texts.any(|text| {
            is_about_joining(&text) || CLUSTER_TERMS.iter().any(|term| text.contains(term))
        })
    }

    /// A program may also log an error, handle it, and then exit for another reason.
    fn has_died_of(&self, report: &CrashReport, code: i32, exit_ns: u64) -> bool {
        if report.lines.is_empty() || code == 0 {
            return false;
        }
        let is_last_output = report.n_novel_lines == self.novel_lines.count();
        let is_prompt = report.ended_ns + CASCADE_NS >= exit_ns;
        let is_fatal = report.severity == CrashSeverity::Fatal;
        let has_ended_by_runtime = match report.source {
            ReportSource::Go => is_fatal && code == GO_PANIC_CODE,
            ReportSource::Rust => code == RUST_PANIC_CODE,
            _ => is_fatal || (report.has_left_main && (is_last_output || is_prompt)),
        };
        has_ended_by_runtime || (is_last_output && is_prompt && !report.is_of_thread)
    }

    fn find_reason(&self, reports: &[&CrashReport], exit_ns: u64) -> Option<CrashReport> {
        let severities = [CrashSeverity::Logged, CrashSeverity::Uncaught, CrashSeverity::Fatal];
        let candidates = severities.into_iter().filter_map(|it| find_cascade(reports, exit_ns, it));
        // A graver report wins, unless the process went on after it.
        let trace = candidates.reduce(|milder, graver| {
            if graver.ended_ns + CASCADE_NS < milder.began_ns { milder } else { graver }
        });
        let fatal_line = self.novel_lines.marked_fatal(exit_ns);
        let Some(trace) = trace else {
            let last = self.last.clone().filter(|it| it.ended_ns + CASCADE_NS >= exit_ns);
            let last_words = self.novel_lines.last_words(exit_ns);
            let survived_ns =
                reports.iter().filter(|it| it.is_of_thread).map(|it| it.ended_ns).max();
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

/// Returns the first report of the last series with this `severity`.
pub(super) fn find_cascade<'a>(
    reports: &[&'a CrashReport],
    exit_ns: u64,
    severity: CrashSeverity,
) -> Option<&'a CrashReport> {
    let age_ns = if severity == CrashSeverity::Fatal { RECENT_FATAL_NS } else { RECENT_NS };
    let latest_first = reports.iter().rev().copied();
    let mut reports =
        latest_first.filter(|it| it.severity == severity && !it.is_about_connection());
    let is_recent = |it: &&CrashReport| {
        it.ended_ns + if it.is_of_thread { CASCADE_NS } else { age_ns } >= exit_ns
    };
    let mut first = reports.next().filter(is_recent)?;
    for earlier in reports {
        if earlier.ended_ns + CASCADE_NS < first.began_ns || !formats::may_be_consequence(first) {
            break;
        }
        first = earlier;
    }
    Some(first)
}
