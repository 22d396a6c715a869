//! Rule T17: terms never decrease along a log, even across an installed snapshot.
//!
//! A node must discard its log when it installs a snapshot whose last entry it does not have.
//! Otherwise it keeps a deposed leader's entries after newer ones. That shows in its next `fsync`
//! event and whenever it reports its last entry.

use super::context::RaftTraceContext;
use super::describe::format_entry;
use super::event::{TraceLogIndex, TraceTerm};
use super::violation::{RaftTraceRule, RaftViolations};

/// Checks an appended entry's term against that of the previous entry.
pub(super) fn check_append(
    context: RaftTraceContext<'_>,
    entry_id: (TraceLogIndex, TraceTerm),
    violations: &mut RaftViolations,
) {
    check_term_order(context, context.node_state().log.last(), (entry_id, "appends"), violations);
}

/// Checks the term of a node's reported last entry. Returns true if it violates the rule.
pub(super) fn check_last_entry(
    context: RaftTraceContext<'_>,
    last: (TraceLogIndex, TraceTerm),
    violations: &mut RaftViolations,
) -> bool {
    let log = &context.node_state().log;
    let before = if last.0 > log.last_index() { log.last() } else { log.base() };
    check_term_order(context, before, (last, "log ends with"), violations)
}

/// Checks an fsynced entry's term against the installed snapshot. Without a snapshot nothing
/// follows, because the entry may have been replaced during the fsync.
pub(super) fn check_fsync(
    context: RaftTraceContext<'_>,
    upto: (TraceLogIndex, TraceTerm),
    violations: &mut RaftViolations,
) {
    if let Some((index, term, _)) = context.node_state().installed {
        check_term_order(context, (index, term), (upto, "durable up to"), violations);
    }
}

fn check_term_order(
    context: RaftTraceContext<'_>,
    before: (TraceLogIndex, TraceTerm),
    (entry_id, action): ((TraceLogIndex, TraceTerm), &str),
    violations: &mut RaftViolations,
) -> bool {
    let decreases = before.0 < entry_id.0 && before.1 > entry_id.1;
    if decreases {
        violations.add(RaftTraceRule::RisingTerms, || {
            let (first, second) =
                (format_entry(before.0, before.1), format_entry(entry_id.0, entry_id.1));
            let message = format!(
                "terms decrease in the log of {}: {second} comes after {first}",
                context.node_name()
            );
            let snapshot = context.node_state().installed.filter(|(index, ..)| *index == before.0);
            let snapshot = snapshot.map(|(.., event_ref)| {
                event_ref.with_text(format!("installs a snapshot at {first}"))
            });
            let now = context.event_ref.with_text(format!("{action} {second}"));
            (message, snapshot.into_iter().chain([now]).collect())
        });
    }
    decreases
}
