//! Checks that every harness event can be parsed, because an unreadable exit, fault stage or end
//! event might have decided the verdict.

use crate::finding::{Rule, RuleFinding};
use crate::history::History;

/// Returns a finding for the first nemesis or harness event that cannot be parsed, if any.
pub(super) fn check_for_unreadable_events(history: &History) -> Vec<RuleFinding> {
    let Some(header) = &history.header else { return Vec::new() };
    let mut unreadable = history.marks.iter().filter(|mark| mark.is_unreadable(&header.requested));
    let Some(first) = unreadable.next() else { return Vec::new() };
    let message = format!(
        "cannot parse line {} (event `{}` from the {}), so the checker may be missing information \
         about the run",
        first.line, first.event.f, first.event.process
    );
    let others = unreadable.count();
    let others = (others > 0).then(|| format!("{others} more such lines"));
    vec![RuleFinding::unknown(Rule::Marks, message).with_evidence(others)]
}
