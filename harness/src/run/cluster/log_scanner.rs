//! Scans the nodes' logs for the patterns in the cluster file: forbidden lines and leader
//! announcements.

use std::collections::BTreeSet;
use std::sync::Mutex;

use squall_checker::check::Rule;
use squall_checker::escape::printable;
use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::syscalls::UNMOVED_WAIT;

use super::NodeCluster;
use crate::run::alarm::ViolationAlarm;
use crate::stores::cluster_file::LogRules;
use crate::support::secrets::hide;

/// Maximum matches recorded per node and pattern; a node may log the same line thousands of times.
const LINES_MAX: usize = 20;

/// Maximum number of leader announcements recorded; a store may have thousands of Raft groups.
const TERMS_MAX: usize = 100_000;

/// Maximum characters of a log line quoted in an alarm.
const ALARM_CHARS_MAX: usize = 120;

/// Maximum bytes of a log line recorded in the history.
const LINE_BYTES_MAX: usize = 4_096;

/// Matches node log lines against the cluster file's log rules.
pub(super) struct LogScanner {
    rules: LogRules,
    alarm: Option<ViolationAlarm>,
    state: Mutex<LogScanState>,
}

#[derive(Debug, Default)]
struct LogScanState {
    /// Node and pattern of each forbidden line so far.
    forbidden: Vec<(String, String)>,
    /// The (node, group, term) leader announcements recorded so far.
    leaders: BTreeSet<(String, Option<String>, u64)>,
    /// Restarted nodes that are not serving yet, and may be replaying old log messages.
    starting: BTreeSet<String>,
    /// Whether the members have formed one cluster.
    are_joined: bool,
    /// Whether the run is shutting the nodes down, so that their output no longer counts.
    is_stopped: bool,
}

impl NodeCluster {
    /// Starts scanning the nodes' logs. Call it before starting any node.
    ///
    /// Until the nodes form one cluster, each may lead a cluster of its own. Unless
    /// `is_cluster_formed` is set, leader announcements are therefore ignored until
    /// [`NodeCluster::mark_cluster_formed`].
    pub(crate) fn scan_logs(
        &self,
        rules: LogRules,
        is_cluster_formed: bool,
        alarm: Option<ViolationAlarm>,
    ) {
        let state =
            Mutex::new(LogScanState { are_joined: is_cluster_formed, ..LogScanState::default() });
        let is_first = self.log_scanner.set(LogScanner { rules, alarm, state }).is_ok();
        debug_assert!(is_first, "a run can have only one cluster file");
    }

    /// Records that the nodes have formed one cluster.
    pub(crate) fn mark_cluster_formed(&self) {
        self.update_scan_state(|state| state.are_joined = true);
    }

    /// Records that a node is restarting, so that its leader announcements are ignored until it
    /// serves.
    pub(super) fn mark_restarting(&self, node: &str) {
        self.update_scan_state(|state| state.starting.extend([node.to_owned()]));
    }

    /// Records that a node is ready to serve.
    pub(super) fn mark_restart_finished(&self, node: &str) {
        self.update_scan_state(|state| state.starting.retain(|name| name != node));
    }

    /// Ignores all further log lines, because the run is shutting the nodes down.
    pub(super) fn stop_log_scan(&self) {
        self.update_scan_state(|state| state.is_stopped = true);
    }

    fn update_scan_state(&self, change: impl FnOnce(&mut LogScanState)) {
        if let Some(LogScanner { state, .. }) = self.log_scanner.get() {
            change(&mut state.lock().expect("no holder of this lock panics"));
        }
    }

    /// Matches one line of a node's log against the rules, and records any match in the history.
    pub(super) fn scan_log_line(&self, node: &str, program: &str, line: &[u8]) {
        if let Some(call) = line.strip_prefix(UNMOVED_WAIT.as_bytes()) {
            let call = String::from_utf8_lossy(call).into_owned();
            self.history.record(HarnessEvent::UnmovedDeadline { node: node.to_owned(), call });
            return;
        }
        let Some(LogScanner { rules, alarm, state }) = self.log_scanner.get() else { return };
        let (forbidden, leads) = (rules.find_forbidden(line), rules.parse_leader_claim(line));
        let forbidden = forbidden.filter(|_| !self.is_output_excused(self.clock.now_ns()));
        if forbidden.is_none() && leads.is_none() {
            return;
        }
        // Each role and each program holds its own elections.
        let role = self.role_of(node).map_or("", |role| &role.name);
        let owners = [role, program].into_iter().filter(|it| !it.is_empty()).map(str::to_owned);
        let leads = leads.map(|(group, term)| {
            (owners.chain(group).reduce(|path, name| format!("{path}/{name}")), term)
        });
        let (exit_expected, may_be_out) = self.with_state(node, |node| {
            let process = node.process.as_ref();
            let exit_expected =
                process.is_some_and(|process| process.exit_expected || process.is_being_removed);
            (exit_expected, node.may_not_be_a_member())
        });
        let may_exit = exit_expected
            || may_be_out
            || self.is_disk_damaged(node)
            || self.is_short_of_descriptors(node, self.clock.now_ns());
        let mut state = state.lock().expect("no holder of this lock panics");
        if state.is_stopped {
            return;
        }
        if let Some(expression) = forbidden {
            let entry = (node.to_owned(), expression.to_owned());
            if state.forbidden.iter().filter(|earlier| **earlier == entry).count() < LINES_MAX {
                let (node, expression) = entry.clone();
                state.forbidden.push(entry);
                let line = hide(&String::from_utf8_lossy(line));
                let line = &line.as_bytes()[..line.len().min(LINE_BYTES_MAX)];
                let line = String::from_utf8_lossy(line).into_owned();
                // If a fault may stop the node, the checker decides later whether that explains the
                // line.
                if let Some(alarm) = alarm.as_ref().filter(|_| !may_exit) {
                    let shown = printable(&line, ALARM_CHARS_MAX);
                    alarm.raise(Rule::Log, &format!("node {node} logged: {shown}"));
                }
                self.history.record(HarnessEvent::LoggedNever {
                    node,
                    expression,
                    line,
                    may_end: may_exit,
                });
            }
        }
        // A node outside the cluster leads only itself, and its terms are unrelated.
        let counts = state.are_joined && !may_be_out && !state.starting.contains(node);
        if let Some((group, term)) = leads.filter(|_| counts)
            && state.leaders.len() < TERMS_MAX
            && state.leaders.insert((node.to_owned(), group.clone(), term))
        {
            let (node, decides) = (node.to_owned(), rules.leader_decides);
            self.history.record(HarnessEvent::LoggedLeader { node, group, term, decides });
        }
    }
}
