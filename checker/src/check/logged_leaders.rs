//! Checks Raft's election safety in the node logs: no two nodes lead one group in the same term.

use std::collections::BTreeMap;

use crate::escape::printable;
use crate::finding::{Rule, RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::mark::{HarnessEvent, RecordedRole};
use crate::history::timeline::Timeline;
use crate::note::{Excuse, Note};
use crate::seconds::seconds;

/// Maximum length of a replication group's name, in characters.
const GROUP_CHARS_MAX: usize = 40;
const EVIDENCE_LINES_MAX: usize = 10;

/// The kinds of fault after which a correct node may have forgotten its vote.
const ERASING_FAULTS: [&str; 8] = [
    "wipe",
    "lying-fsync",
    "bit-rot",
    "misdirected-write",
    "membership",
    "shrink",
    "grow",
    "replace",
];

/// Returns a finding if two nodes logged that they led the same term.
pub(super) fn check_logged_leaders(history: &History) -> Vec<RuleFinding> {
    let timeline = history.timeline();
    let mut conflicts = find_leader_conflicts(history);
    conflicts.retain(|it| it.decides != Some(false));
    conflicts.sort_by_key(|it| it.other_explanation(timeline).is_some());
    let Some(first) = conflicts.first() else { return Vec::new() };
    let message = format!("{}, according to their logs", first.describe());
    let evidence =
        conflicts.iter().skip(1).take(EVIDENCE_LINES_MAX).map(LoggedLeaderConflict::describe);
    let finding = RuleFinding::violation(Rule::Leaders, ViolationClass::Safety, message)
        .with_evidence(evidence);
    let Some(explanation) = first.other_explanation(timeline) else { return vec![finding] };
    let capture = match first.group {
        Some(_) => "",
        None => "; with several groups, capture `(?<group>…)` in `log.leader` instead",
    };
    let advice = format!(
        "set `leader_decides = true` in the table `log` of the cluster file to make this a \
         violation, or `false` to allow it{capture}"
    );
    vec![finding.unproved(explanation).with_advice(advice)]
}

/// Returns a note if the logs show two leaders in one term, and the cluster file allows that.
pub(super) fn leader_conflict_note(history: &History) -> Option<Note> {
    let mut allowed = find_leader_conflicts(history);
    allowed.retain(|it| it.decides == Some(false));
    let others = match allowed.len() {
        0 => return None,
        1 => String::new(),
        2 => " (and the same happened in 1 other term)".into(),
        count => format!(" (and the same happened in {} other terms)", count - 1),
    };
    let observation = format!("{}, according to their logs{others}", allowed[0].describe());
    Some(Note::excused(observation, Excuse::LeadersDoNotDecide))
}

/// Two nodes that led the same group in the same term.
struct LoggedLeaderConflict {
    group: Option<String>,
    term: u64,
    nodes: [(String, u64); 2],
    /// The cluster file's `leader_decides`.
    decides: Option<bool>,
}

impl LoggedLeaderConflict {
    /// Says how a correct store could have logged this, unless the cluster file rules that out.
    fn other_explanation(&self, timeline: &Timeline) -> Option<String> {
        if self.decides == Some(true) {
            return None;
        }
        if self.group.is_none() {
            return Some("they may have led different groups".to_owned());
        }
        let [_, (_, second_ns)] = self.nodes;
        let mut earlier = timeline.injected().filter(|it| it.began_ns() <= Some(second_ns));
        let fault = earlier.find(|it| ERASING_FAULTS.contains(&it.kind.as_str()))?;
        Some(format!("{} may have erased a vote", fault.name()))
    }

    fn describe(&self) -> String {
        let [(one, one_ns), (other, other_ns)] = &self.nodes;
        let group = self.group.as_ref();
        let group = group.map(|group| format!(" of group {}", printable(group, GROUP_CHARS_MAX)));
        format!(
            "two nodes were leader{} in term {}: {one} at {} and {other} at {}",
            group.unwrap_or_default(),
            self.term,
            seconds(*one_ns),
            seconds(*other_ns)
        )
    }
}

/// Returns each term with two leaders, once. A node that repeats its claim, after a restart or
/// because its log was rewritten, is not a conflict. Each role has its own terms.
fn find_leader_conflicts(history: &History) -> Vec<LoggedLeaderConflict> {
    let roles = history.header.as_ref().map(RecordedRole::from_header).unwrap_or_default();
    let mut first: BTreeMap<_, (String, u64, bool)> = BTreeMap::new();
    let mut found = Vec::new();
    for (at_ns, event) in history.events() {
        let HarnessEvent::LoggedLeader { node, group, term, decides } = event else { continue };
        let role = roles.iter().position(|role| role.contains(node));
        let (before, before_ns, is_reported) = first
            .entry((role, group.clone(), term))
            .or_insert_with(|| (node.clone(), at_ns, false));
        if before == node || *is_reported {
            continue;
        }
        *is_reported = true;
        let nodes = [(before.clone(), *before_ns), (node.clone(), at_ns)];
        found.push(LoggedLeaderConflict {
            group: group.clone(),
            term: *term,
            nodes,
            decides: *decides,
        });
    }
    found
}
