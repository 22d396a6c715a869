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
    check_term_does_not_decrease(
        context,
        context.node_state().log.last(),
        (entry_id, "appends"),
        violations,
    );
}

/// Checks that the entry which a node reports as its last does not have a lower term than an
/// earlier entry. Returns `true` if it found a violation.
pub(super) fn check_last_entry_term(
    context: RaftTraceContext<'_>,
    last_entry: (TraceLogIndex, TraceTerm),
    violations: &mut RaftViolations,
) -> bool {
    let log = &context.node_state().log;
    let before = if last_entry.0 > log.last_index() { log.last() } else { log.base() };
    check_term_does_not_decrease(context, before, (last_entry, "log ends with"), violations)
}

/// Checks that an fsynced entry which follows the last installed snapshot does not have a lower
/// term than the snapshot. The entry is not compared with the log, because it may have been
/// replaced during the fsync.
pub(super) fn check_synced_entry_term(
    context: RaftTraceContext<'_>,
    last_synced: (TraceLogIndex, TraceTerm),
    violations: &mut RaftViolations,
) {
    if let Some((index, term, _)) = context.node_state().installed {
        check_term_does_not_decrease(
            context,
            (index, term),
            (last_synced, "durable up to"),
            violations,
        );
    }
}

/// Reports a violation, and returns `true`, if the entry `entry_id` has a higher index but a lower
/// term than the entry `earlier_id`.
fn check_term_does_not_decrease(
    context: RaftTraceContext<'_>,
    earlier_id: (TraceLogIndex, TraceTerm),
    (entry_id, description): ((TraceLogIndex, TraceTerm), &str),
    violations: &mut RaftViolations,
) -> bool {
    let decreases = earlier_id.0 < entry_id.0 && earlier_id.1 > entry_id.1;
    if decreases {
        violations.add(RaftTraceRule::RisingTerms, || {
            let (first, second) =
                (format_entry(earlier_id.0, earlier_id.1), format_entry(entry_id.0, entry_id.1));
            let message = format!(
                "terms decrease in the log of {}: {second} comes after {first}",
                context.node_name()
            );
            let snapshot =
                context.node_state().installed.filter(|(index, ..)| *index == earlier_id.0);
            let snapshot = snapshot.map(|(.., event_ref)| {
                event_ref.with_text(format!("installs a snapshot at {first}"))
            });
            let now = context.event_ref.with_text(format!("{description} {second}"));
            (message, snapshot.into_iter().chain([now]).collect())
        });
    }
    decreases
}
