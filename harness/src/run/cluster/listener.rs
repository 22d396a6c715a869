//! Scans the nodes' logs for the patterns in the cluster file: forbidden lines and leader
//! announcements.

use std::collections::BTreeSet;
use std::sync::Mutex;

use serde_json::json;
use squall_checker::escape::visible;
use squall_checker::history::logged::Logged;
use squall_checker::history::mark::UNMOVED_DEADLINE;
use squall_nemeses::syscalls::UNMOVED_WAIT;

use super::Cluster;
use crate::systems::cluster_file::LogRules;

/// Maximum matches recorded per node and pattern; a node may log the same line thousands of times.
const LINES_MAX: usize = 20;

/// Maximum number of leader announcements recorded; a store may have thousands of Raft groups.
const TERMS_MAX: usize = 100_000;

/// Maximum characters of a log line quoted in an alarm.
const ALARM_CHARS_MAX: usize = 120;

/// Maximum bytes of a log line recorded in the history.
const LINE_BYTES_MAX: usize = 4_096;

/// Callback that is invoked as soon as a node logs a forbidden line.
pub(crate) type Alarm = Box<dyn Fn(&str) + Send + Sync>;

/// Matches node log lines against the cluster file's log rules.
pub(super) struct Listener {
    rules: LogRules,
    alarm: Option<Alarm>,
    heard: Mutex<Heard>,
}

#[derive(Debug, Default)]
struct Heard {
    /// Node and pattern of each forbidden line so far.
    never: Vec<(String, String)>,
    /// The (node, group, term) leader announcements recorded so far.
    leaders: BTreeSet<(String, Option<String>, u64)>,
    /// Restarted nodes that are not serving yet, and may be replaying old log messages.
    starting: BTreeSet<String>,
    /// Whether the members have formed one cluster.
    are_joined: bool,
    /// Whether the run is shutting the nodes down, so that their output no longer counts.
    is_over: bool,
}

impl Cluster {
    /// Starts scanning the nodes' logs. Call it before starting any node. Unless `are_joined` is
    /// set, leader announcements are ignored until [`NodeCluster::mark_set_up`], since each node
    /// may lead itself.
    pub(crate) fn listen_for(&self, rules: LogRules, are_joined: bool, alarm: Option<Alarm>) {
        let heard = Mutex::new(Heard { are_joined, ..Heard::default() });
        let is_first = self.listener.set(Listener { rules, alarm, heard }).is_ok();
        debug_assert!(is_first, "a run can have only one cluster file");
    }

    /// Records that the nodes have formed one cluster.
    pub(crate) fn are_set_up(&self) {
        self.change_heard(|heard| heard.are_joined = true);
    }

    /// Records that a node is restarting, so that its leader announcements are ignored until it
    /// serves.
    pub(super) fn starts_again(&self, node: &str) {
        self.change_heard(|heard| heard.starting.extend([node.to_owned()]));
    }

    /// Records that a node is ready to serve.
    pub(super) fn serves(&self, node: &str) {
        self.change_heard(|heard| heard.starting.retain(|name| name != node));
    }

    /// Ignores all further log lines, because the run is shutting the nodes down.
    pub(super) fn listen_no_more(&self) {
        self.change_heard(|heard| heard.is_over = true);
    }

    fn change_heard(&self, change: impl FnOnce(&mut Heard)) {
        if let Some(Listener { heard, .. }) = self.listener.get() {
            change(&mut heard.lock().expect("no holder of this lock panics"));
        }
    }

    /// Matches one line of a node's log against the rules, and records any match in the history.
    pub(super) fn hear(&self, node: &str, line: &[u8]) {
        if let Some(call) = line.strip_prefix(UNMOVED_WAIT.as_bytes()) {
            let call = String::from_utf8_lossy(call);
            return self
                .history
                .tell(UNMOVED_DEADLINE.into(), json!({ "node": node, "call": call }));
        }
        let Some(Listener { rules, alarm, heard }) = self.listener.get() else { return };
        let (never, leads) = (rules.forbids(line), rules.leads(line));
        if never.is_none() && leads.is_none() {
            return;
        }
        let (ends, may_be_out) = self.record(node, |node| {
            let process = node.process.as_ref();
            let ends = process.is_some_and(|process| process.exit_expected || process.departs);
            (ends, node.may_end())
        });
        let may_end = ends || may_be_out || self.is_damaged(node);
        let mut heard = heard.lock().expect("no holder of this lock panics");
        if heard.is_over {
            return;
        }
        if let Some(expression) = never {
            let said = (node.to_owned(), expression.to_owned());
            if heard.never.iter().filter(|told| **told == said).count() < LINES_MAX {
                let (node, expression) = said.clone();
                heard.never.push(said);
                let line = &line[..line.len().min(LINE_BYTES_MAX)];
                let line = String::from_utf8_lossy(line).into_owned();
                // If a fault may stop the node, the checker decides later whether that explains the
                // line.
                if let Some(alarm) = alarm.as_ref().filter(|_| !may_end) {
                    alarm(&format!("node {node} logged: {}", visible(&line, ALARM_CHARS_MAX)));
                }
                self.history.logged(&Logged::LoggedNever { node, expression, line, may_end });
            }
        }
        // A node outside the cluster leads only itself, and its terms are unrelated.
        let is_word = heard.are_joined && !may_be_out && !heard.starting.contains(node);
        if let Some((group, term)) = leads.filter(|_| is_word)
            && heard.leaders.len() < TERMS_MAX
            && heard.leaders.insert((node.to_owned(), group.clone(), term))
        {
            let (node, decides) = (node.to_owned(), rules.leader_decides);
            self.history.logged(&Logged::LoggedLeader { node, group, term, decides });
        }
    }
}
