//! Listens to what the nodes log, for the lines that the cluster file names.

use std::collections::BTreeSet;
use std::sync::Mutex;

use serde_json::json;
use squall_checker::escape::visible;
use squall_checker::history::logged::Logged;
use squall_checker::history::mark::UNMOVED_DEADLINE;
use squall_nemeses::syscalls::UNMOVED_WAIT;

use super::Cluster;
use crate::systems::cluster_file::LogRules;

/// Lines of one node that are told of an expression: a node may log the same thousands of times.
const LINES_MAX: usize = 20;

/// Terms that are told of in all: a store may have thousands of groups.
const TERMS_MAX: usize = 100_000;

/// Longest line in an alarm, in characters.
const ALARM_CHARS_MAX: usize = 120;

/// Bytes of a line that stand in the history.
const LINE_BYTES_MAX: usize = 4_096;

/// Is told at once of a line that no node may log.
pub(crate) type Alarm = Box<dyn Fn(&str) + Send + Sync>;

/// What is listened for, and what was heard.
pub(super) struct Listener {
    rules: LogRules,
    alarm: Option<Alarm>,
    heard: Mutex<Heard>,
}

#[derive(Debug, Default)]
struct Heard {
    /// Node and expression of each line that no node may log, in their order.
    never: Vec<(String, String)>,
    /// Who led which group in which term.
    leaders: BTreeSet<(String, Option<String>, u64)>,
    /// Nodes that were started again and do not serve yet: they may read out their own past.
    starting: BTreeSet<String>,
    /// Whether the members are one cluster by now.
    are_joined: bool,
    /// Whether the run ends the nodes, so that what they say is no word against them.
    is_over: bool,
}

impl Cluster {
    /// Listens to the nodes' logs. Call it before any is started. With `are_joined` the nodes are one
    /// cluster from the first; else from [`Cluster::are_set_up`] on, and before, each may lead itself.
    pub(crate) fn listen_for(&self, rules: LogRules, are_joined: bool, alarm: Option<Alarm>) {
        let heard = Mutex::new(Heard { are_joined, ..Heard::default() });
        let is_first = self.listener.set(Listener { rules, alarm, heard }).is_ok();
        debug_assert!(is_first, "a run can have only one cluster file");
    }

    /// Says that the nodes are one cluster from here on.
    pub(crate) fn are_set_up(&self) {
        self.change_heard(|heard| heard.are_joined = true);
    }

    /// Says that a node is started that ran before.
    pub(super) fn starts_again(&self, node: &str) {
        self.change_heard(|heard| heard.starting.extend([node.to_owned()]));
    }

    /// Says that a node serves.
    pub(super) fn serves(&self, node: &str) {
        self.change_heard(|heard| heard.starting.retain(|name| name != node));
    }

    /// Says that the run ends the nodes.
    pub(super) fn listen_no_more(&self) {
        self.change_heard(|heard| heard.is_over = true);
    }

    fn change_heard(&self, change: impl FnOnce(&mut Heard)) {
        if let Some(Listener { heard, .. }) = self.listener.get() {
            change(&mut heard.lock().expect("no holder of this lock panics"));
        }
    }

    /// Takes a line of a node's log.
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
                // Where a fault may end the node, the judge says whether it did.
                if let Some(alarm) = alarm.as_ref().filter(|_| !may_end) {
                    alarm(&format!("node {node} logged: {}", visible(&line, ALARM_CHARS_MAX)));
                }
                self.history.logged(&Logged::LoggedNever { node, expression, line, may_end });
            }
        }
        // A node outside leads nobody but itself, and its terms are its own.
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
