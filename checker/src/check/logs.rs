//! Checks the node logs for forbidden messages .
//!
//! Only log patterns that the user configured are considered, so a store is held only to what it
//! reports about itself.

use super::crash::node_never_became_ready;
use super::ending;
use crate::escape::printable;
use crate::finding::{Rule, ViolationKind};
use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::mark::HarnessEvent;
use crate::history::timeline::Timeline;
use crate::note::{Excuse, Note};
use crate::seconds::seconds;

/// Maximum length of a log line in a message, in characters. The evidence shows more.
const LINE_CHARS_MAX: usize = 120;
const EVIDENCE_CHARS_MAX: usize = 1_000;

/// Maximum length of a node's name, in characters.
const NAME_CHARS_MAX: usize = 40;

const EVIDENCE_LINES_MAX: usize = 10;

/// A line that matches a forbidden pattern.
pub(super) struct ForbiddenLine {
    node: String,
    at_ns: u64,
    pub(super) pattern: String,
    pub(super) line: String,
    /// Whether the node was allowed to exit, and did.
    is_excused: bool,
}

impl ForbiddenLine {
    pub(super) fn note_if_excused(&self) -> Option<Note> {
        if !self.is_excused {
            return None;
        }
        let observation = format!(
            "{} logged a line of `log.never` at {}: {}",
            printable(&self.node, NAME_CHARS_MAX),
            seconds(self.at_ns),
            printable(self.line.trim(), LINE_CHARS_MAX)
        );
        Some(Note::excused(observation, Excuse::ExitAllowedByFault))
    }
}

pub(super) fn find_forbidden_lines(history: &History, timeline: &Timeline) -> Vec<ForbiddenLine> {
    let mut found = Vec::new();
    for (at_ns, event) in history.events() {
        let HarnessEvent::LoggedNever { node, expression, line, may_end } = event else { continue };
        let ended = || {
            timeline.exits.iter().any(|exit| {
                exit.node == *node
                    && exit.expected
                    && exit.time_ns >= at_ns
                    && !became_ready_between(timeline, node, (at_ns, exit.time_ns))
            })
        };
        let was_about_to_end = || {
            (timeline.end.is_none() || ending::was_interrupted(timeline))
                && !timeline.exits.iter().any(|exit| exit.node == *node && exit.time_ns >= at_ns)
                && !became_ready_between(timeline, node, (at_ns, u64::MAX))
        };
        // The message is excused if a fault caused the node to exit, or might have in a longer run.
        let is_excused = *may_end && (ended() || was_about_to_end());
        if !node_never_became_ready(node, timeline) {
            found.push(ForbiddenLine {
                node: node.clone(),
                at_ns,
                pattern: expression.clone(),
                line: line.clone(),
                is_excused,
            });
        }
    }
    found
}

/// Reports the forbidden messages that nodes logged, once for each pattern.
pub(super) fn check_logs(history: &History) -> Vec<RuleFinding> {
    let timeline = history.timeline();
    let mut by_pattern: Vec<(String, Vec<_>)> = Vec::new();
    let counted = find_forbidden_lines(history, timeline).into_iter().filter(|it| !it.is_excused);
    for ForbiddenLine { node, at_ns, pattern, line, .. } in counted {
        match by_pattern.iter_mut().find(|it| it.0 == pattern) {
            Some((_, logged)) => logged.push((node, at_ns, line)),
            None => by_pattern.push((pattern, vec![(node, at_ns, line)])),
        }
    }
    let findings = by_pattern.into_iter().filter_map(|(pattern, logged)| {
        Some(quote_lines(&logged)?.with_kind(ViolationKind::new(Some(&pattern), None)))
    });
    findings.collect()
}

/// Builds the finding for the lines that were `logged`, each with its node and time.
fn quote_lines(logged: &[(String, u64, String)]) -> Option<RuleFinding> {
    let (node, at_ns, line) = logged.first()?;
    let line = printable(line.trim(), LINE_CHARS_MAX);
    let message = format!("node {node} logged a forbidden message at {}: {line}", seconds(*at_ns));
    let evidence = logged.iter().take(EVIDENCE_LINES_MAX).map(|(node, at_ns, line)| {
        format!("{node} at {}: {}", seconds(*at_ns), printable(line.trim(), EVIDENCE_CHARS_MAX))
    });
    let others = logged.len().saturating_sub(EVIDENCE_LINES_MAX);
    let others = (others > 0).then(|| format!("{others} more such lines"));
    let evidence = evidence.chain(others);
    Some(RuleFinding::violation(Rule::Log, ViolationClass::Safety, message).with_evidence(evidence))
}

/// Returns whether `node` passed a readiness check between `from_ns` and `to_ns`. If so, it was
/// restarted, and a later exit is that of a different process.
fn became_ready_between(timeline: &Timeline, node: &str, (from_ns, to_ns): (u64, u64)) -> bool {
    timeline.readiness.iter().any(|readiness| {
        readiness.node == node && readiness.ok && (from_ns..to_ns).contains(&readiness.time_ns)
    })
}
