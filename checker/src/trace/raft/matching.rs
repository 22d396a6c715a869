//! Rules T4 (log matching) and T5 (leader append-only, and no removal of committed entries).

use squall_record::trace::raft::TraceRole;

use super::context::RaftTraceContext;
use super::describe::format_entry;
use super::event::{TraceLogIndex, TraceTerm};
use super::provenance;
use super::slots::{LogSlots, TracedLogEntry};
use super::term_order;
use super::violation::{RaftTraceRule, RaftViolations};

/// Checks an append against other nodes' entries with the same index and term. Returns the new
/// prefix hash, if known from this log or from another node's.
pub(super) fn check_append_and_hash_log(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    term: TraceTerm,
    digest: u64,
    slots: &mut LogSlots,
    violations: &mut RaftViolations,
) -> Option<u64> {
    let log = &context.node_state().log;
    let hash = log.hash_after_append(term, digest);
    let (last, last_term) = log.last();
    if last.checked_add(1) != Some(index) {
        violations.add(RaftTraceRule::LogMatching, || {
            let message = format!(
                "{} appended index {index} to a log that ends at index {last}",
                context.node_name()
            );
            (
                message,
                vec![context.event_ref.with_text(format!(
                    "appends {}, after {}",
                    format_entry(index, term),
                    format_entry(last, last_term)
                ))],
            )
        });
    } else {
        term_order::check_append(context, (index, term), violations);
    }
    let slot = slots.get_or_insert(index)?;
    let Some(seen) = slot.entry(term).copied() else {
        let (is_from_leader, event_ref) =
            (provenance::may_be_first_to_append(context.node_state(), term), context.event_ref);
        slot.add_entry(TracedLogEntry {
            term,
            digest,
            hash,
            has_valid_origin: is_from_leader,
            event_ref,
        });
        return hash;
    };
    match (hash, seen.hash) {
        _ if seen.digest != digest => report_mismatch(
            context,
            index,
            term,
            &seen,
            "the two entries contain different commands",
            violations,
        ),
        (Some(hash), Some(other)) if hash != other => {
            report_mismatch(
                context,
                index,
                term,
                &seen,
                "their logs differ before that entry",
                violations,
            );
        }
        (Some(hash), None) => slot.set_hash(term, hash),
        // Assume log matching and adopt the known hash. This node's compacted prefix is not
        // compared.
        (None, known) => return known,
        _ => {}
    }
    hash
}

fn report_mismatch(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    term: TraceTerm,
    seen: &TracedLogEntry,
    difference: &str,
    violations: &mut RaftViolations,
) {
    violations.add(RaftTraceRule::LogMatching, || {
        let other = &context.nodes[usize::from(seen.event_ref.node)].name;
        let entry_text = format_entry(index, term);
        let message =
            format!("{other} and {} both have {entry_text}, but {difference}", context.node_name());
        let text = format!("appends {entry_text}");
        (message, vec![seen.event_ref.with_text(text.clone()), context.event_ref.with_text(text)])
    });
}

/// Checks that the last entry that a node reports agrees with its traced appends and truncations.
pub(super) fn check_reported_last_entry(
    context: RaftTraceContext<'_>,
    last: (TraceLogIndex, TraceTerm),
    violations: &mut RaftViolations,
) {
    let known = context.node_state().log.last();
    if last != known && !term_order::check_last_entry_term(context, last, violations) {
        violations.add(RaftTraceRule::LogMatching, || {
            let (reported, known) = (format_entry(last.0, last.1), format_entry(known.0, known.1));
            let message = format!(
                "{} reports that its log ends with {reported}, but according to its appends and \
                 truncations the log ends with {known}",
                context.node_name()
            );
            (message, vec![context.event_ref.with_text(format!("log ends with {reported}"))])
        });
    }
}

/// Checks that a truncation is within the log, is not by a leader and removes no committed entry.
pub(super) fn check_truncate(
    context: RaftTraceContext<'_>,
    from: TraceLogIndex,
    term: TraceTerm,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    let state = context.node_state();
    let now = || {
        context.event_ref.with_text(format!("truncates its log from index {from}, in term {term}"))
    };
    let last = state.log.last_index();
    if from > last {
        violations.add(RaftTraceRule::LogMatching, || {
            let message = format!(
                "{} truncated its log from index {from}, but according to its earlier appends and \
                 truncations the log ends at index {last}",
                context.node_name()
            );
            (message, vec![now()])
        });
    }
    if state.role == TraceRole::Leader {
        violations.add(RaftTraceRule::AppendOnly, || {
            let message = format!(
                "{} truncated its log from index {from} while it was the leader of term {term}",
                context.node_name()
            );
            let elected = state.role_at.map(|event_ref| event_ref.with_text("becomes leader"));
            (message, elected.into_iter().chain([now()]).collect())
        });
    }
    if from <= state.commit {
        violations.add(RaftTraceRule::AppendOnly, || {
            let message = format!(
                "{} truncated its log from index {from}, although it knew that entries up to \
                 index {} were committed",
                context.node_name(),
                state.commit
            );
            (message, vec![now()])
        });
        return;
    }
    let committed = slots.get(from).and_then(|slot| slot.committed);
    if let Some(committed) = committed
        // An entry committed in a higher term may have been uncommitted when it was removed.
        && committed.committed_in_term.is_some_and(|counted_in| counted_in <= term)
        && state.log.term_at(from) == Some(committed.term_at)
    {
        violations.add(RaftTraceRule::AppendOnly, || {
            let entry_text = format_entry(from, committed.term_at);
            let message =
                format!("{} removed {entry_text}, which was committed", context.node_name());
            (message, vec![committed.event_ref.with_text(format!("commits {entry_text}")), now()])
        });
    }
}
