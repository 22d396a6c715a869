//! Reads the nodes' logs for the time-axis chart. Each line carries the time at which Squall read
//! it. Raft role changes are extracted from the lines.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use squall_checker::sorting::LightSort as _;

use crate::report::links::program_logs;
use crate::report::shown_plan::page_mask;
use crate::results::RunDirectory;
use crate::support::secrets::SecretMask;

/// Maximum number of bytes read from one node's log.
const BYTES_MAX: u64 = 256 << 20;

/// Maximum number of lines kept across all nodes. More would bloat the page.
const LINES_MAX: usize = 250;

/// The run is divided into this many periods, which share the lines equally.
const PERIODS: u64 = 80;

/// Maximum length of a line, in characters.
const CHARS_MAX: usize = 160;

/// Severity of a log line, guessed from its text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LogSeverity {
    Info,
    Warning,
    Error,
}

/// A timestamped line of a node's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeLogLine {
    /// Index of the node.
    pub(super) node: usize,
    pub(super) time_ns: u64,
    pub(super) level: LogSeverity,
    pub(super) text: String,
}

/// A Raft role change, parsed from a log message of etcd's Raft library.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LoggedRoleChange {
    pub(super) node: usize,
    pub(super) time_ns: u64,
    pub(super) term: u64,
    pub(super) is_leader: bool,
}

/// The log lines and role changes of all nodes.
#[derive(Debug, Default)]
pub(super) struct NodeLogs {
    pub(super) lines: Vec<NodeLogLine>,
    pub(super) roles: Vec<LoggedRoleChange>,
    /// Whether some node runs named programs.
    pub(super) has_programs: bool,
    period_ns: u64,
    mask: SecretMask,
}

impl NodeLogs {
    /// Reads the logs of `nodes` in a run that ended at `end_ns`. A missing log counts as empty.
    pub(super) fn read(run_dir: &RunDirectory, nodes: &[String], end_ns: u64) -> NodeLogs {
        let mut logs = NodeLogs {
            period_ns: end_ns / PERIODS,
            mask: page_mask(run_dir),
            ..NodeLogs::default()
        };
        for (node, name) in nodes.iter().enumerate() {
            logs.has_programs |= !program_logs(run_dir, name).is_empty();
            logs.add_log(node, read_stamped_lines(&run_dir.node(name).log()));
        }
        logs.thin_out();
        logs
    }

    /// Keeps the most severe lines of each period, so that a noisy one cannot crowd out the others.
    fn thin_out(&mut self) {
        self.lines.light_sort_by_key(|line| (std::cmp::Reverse(line.level), line.time_ns));
        let mut counts = BTreeMap::new();
        let ranked = self.lines.drain(..).map(|line| {
            let count = counts.entry(line.time_ns / self.period_ns.max(1)).or_insert(0);
            *count += 1;
            (*count, line)
        });
        let mut ranked: Vec<(usize, NodeLogLine)> = ranked.collect();
        ranked.light_sort_by_key(|(rank, _)| *rank);
        self.lines = ranked.into_iter().take(LINES_MAX).map(|(_, line)| line).collect();
    }

    fn add_log(&mut self, node: usize, log: impl Iterator<Item = (u64, String)>) {
        for (time_ns, line) in log {
            let text = &*line;
            self.roles.extend(parse_role_change(text).map(|(leads, term)| LoggedRoleChange {
                node,
                time_ns,
                term,
                is_leader: leads,
            }));
            let text = self.mask.apply(text).chars().take(CHARS_MAX).collect();
            self.lines.push(NodeLogLine {
                node,
                time_ns,
                level: guess_severity(&format!(" {line}")),
                text,
            });
            if self.lines.len() > 100 * LINES_MAX {
                self.thin_out();
            }
        }
    }
}

/// Returns the time and the text of each line of a node's log. A missing log counts as empty.
pub(in crate::report) fn read_stamped_lines(
    path: &Path,
) -> impl Iterator<Item = (u64, String)> + use<> {
    File::open(path)
        .into_iter()
        .flat_map(|file| stamped_lines(BufReader::new(file.take(BYTES_MAX))))
}

fn stamped_lines(log: impl BufRead) -> impl Iterator<Item = (u64, String)> {
    // Split on bytes so that lines with invalid UTF-8 are kept.
    log.split(b'\n').map_while(Result::ok).filter_map(|line| {
        split_timestamp(&String::from_utf8_lossy(&line))
            .map(|(time_ns, text)| (time_ns, text.into()))
    })
}

/// Splits a line such as `0.439759 text` into its time in nanoseconds and its text.
fn split_timestamp(line: &str) -> Option<(u64, &str)> {
    let (seconds, text) = line.trim_start().split_once(' ')?;
    let (whole, fraction) = seconds.split_once('.')?;
    let nanoseconds: u64 = format!("{fraction:0<9}").get(..9)?.parse().ok()?;
    Some((whole.parse::<u64>().ok()?.checked_mul(1_000_000_000)? + nanoseconds, text))
}

fn guess_severity(line: &str) -> LogSeverity {
    let has = |markers: &[&str]| markers.iter().any(|marker| line.contains(marker));
    if has(&["ERROR", "panicked", "FATAL", "\"level\":\"error\"", "\"level\":\"fatal\""]) {
        LogSeverity::Error
    } else if has(&[" WARN", "\"level\":\"warn\""]) {
        LogSeverity::Warning
    } else {
        LogSeverity::Info
    }
}

/// Parses "… became ROLE at term N". Returns whether the role is leader, and the term.
fn parse_role_change(text: &str) -> Option<(bool, u64)> {
    let (role, rest) = text.split_once(" became ")?.1.split_once(" at term ")?;
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    Some((role == "leader", digits.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_noisy_start_leaves_room_for_the_rest_of_the_run() {
        let log = "0.5 ERROR starting\n".repeat(30_000) + "79.5 promoted\n";
        let mut logs = NodeLogs { period_ns: 1_000_000_000, ..NodeLogs::default() };
        logs.add_log(0, stamped_lines(log.as_bytes()));
        logs.thin_out();
        assert!(logs.lines.len() == LINES_MAX && logs.lines.iter().any(|it| it.text == "promoted"));
    }

    #[test]
    fn lines_are_parsed_with_their_time_level_and_role() {
        let log = "    0.439759 INFO ready\n\
                   no stamp\n\
                   12.5 {\"level\":\"warn\",\"msg\":\"8e9e became leader at term 2\"}\n";
        let mut logs = NodeLogs::default();
        logs.add_log(1, stamped_lines(log.as_bytes()));
        let parsed: Vec<_> = logs.lines.iter().map(|line| (line.time_ns, line.level)).collect();
        assert_eq!(
            parsed,
            [(439_759_000, LogSeverity::Info), (12_500_000_000, LogSeverity::Warning)]
        );
        assert_eq!(
            logs.roles,
            [LoggedRoleChange { node: 1, time_ns: 12_500_000_000, term: 2, is_leader: true }]
        );
    }
}
