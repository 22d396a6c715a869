//! Checks rule T6, State Machine Safety: a log index identifies one entry and one state, whichever
//! node commits it, applies it or gets it from a snapshot.

use squall_record::trace::raft::{ApplyEvent, RaftStartEvent};

use super::context::RaftTraceContext;
use super::describe::format_entry;
use super::event::{TraceLogIndex, TraceTerm};
use super::slots::{AppliedEntry, CommittedEntry, LogSlots};
use super::violation::{RaftTraceRule, RaftViolations};

/// Checks a node's claim that all entries up to `commit_index` are committed.
pub(super) fn check_commit_advance(
    context: RaftTraceContext<'_>,
    commit_index: TraceLogIndex,
    entry_term: TraceTerm,
    slots: &mut LogSlots,
    violations: &mut RaftViolations,
) {
    let log = &context.node_state().log;
    if commit_index > log.last_index() {
        violations.add(RaftTraceRule::StateMachine, || {
            let last = log.last_index();
            let message = format!(
                "{} considers index {commit_index} committed, but its log ends at index {last}",
                context.node_name()
            );
            (
                message,
                vec![context.event_ref.with_text(format!(
                    "commits up to {}",
                    format_entry(commit_index, entry_term)
                ))],
            )
        });
        return;
    }
    check_committed_terms_agree(context, commit_index, entry_term, slots, violations);
    // The term in the commit event must also match the term in the node's own log.
    if let Some(own) = log.term_at(commit_index).filter(|own| *own != entry_term) {
        check_committed_terms_agree(context, commit_index, own, slots, violations);
    }
}

/// Checks that all nodes commit the same term at `index`. The first commit sets that term.
fn check_committed_terms_agree(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    entry_term: TraceTerm,
    slots: &mut LogSlots,
    violations: &mut RaftViolations,
) {
    let Some(slot) = slots.get_or_insert(index) else { return };
    let event_ref = context.event_ref;
    let committed = *slot.committed.get_or_insert(CommittedEntry {
        term_at: entry_term,
        committed_in_term: None,
        event_ref,
    });
    if committed.term_at != entry_term {
        violations.add(RaftTraceRule::StateMachine, || {
            let other = &context.nodes[usize::from(committed.event_ref.node)].name;
            let (first, second) = (committed.term_at, entry_term);
            let message = format!(
                "{other} and {} committed different entries at index {index}: one from term \
                 {first} and one from term {second}",
                context.node_name()
            );
            let describe = |term| format!("commits {}", format_entry(index, term));
            (
                message,
                vec![
                    committed.event_ref.with_text(describe(first)),
                    event_ref.with_text(describe(second)),
                ],
            )
        });
    }
}

/// Checks an applied entry against the node's commit index, its log and other nodes' results.
pub(super) fn check_applied_entry(
    context: RaftTraceContext<'_>,
    apply: &ApplyEvent,
    slots: &mut LogSlots,
    violations: &mut RaftViolations,
) {
    let node = context.node_state();
    let entry_text = format_entry(apply.index, apply.term_at);
    if apply.index > node.commit {
        violations.add(RaftTraceRule::StateMachine, || {
            let message = format!(
                "{} applied {entry_text}, but its commit index is only {}",
                context.node_name(),
                node.commit
            );
            (message, vec![context.event_ref.with_text(format!("applies {entry_text}"))])
        });
    }
    if let Some(own) = node.log.get(apply.index)
        && (own.term, own.digest) != (apply.term_at, apply.digest.0)
    {
        violations.add(RaftTraceRule::StateMachine, || {
            let own = format_entry(apply.index, own.term);
            let message = format!(
                "{} applied {entry_text}, but its own log has a different entry there: {own}",
                context.node_name()
            );
            (message, vec![context.event_ref.with_text(format!("applies {entry_text}"))])
        });
    }
    let Some(slot) = slots.get_or_insert(apply.index) else { return };
    let event_ref = context.event_ref;
    let first =
        slot.applied.get_or_insert_with(|| AppliedEntry { apply: apply.clone(), event_ref });
    if let Some(difference_text) = describe_difference(&first.apply, apply) {
        violations.add(RaftTraceRule::StateMachine, || {
            let other = &context.nodes[usize::from(first.event_ref.node)].name;
            let message = format!(
                "{other} and {} both applied index {}, but {difference_text}",
                context.node_name(),
                apply.index
            );
            let describe = |apply: &ApplyEvent| {
                format!(
                    "applies {}; state hash {:016x}",
                    format_entry(apply.index, apply.term_at),
                    apply.state_hash.0
                )
            };
            (
                message,
                vec![
                    first.event_ref.with_text(describe(&first.apply)),
                    event_ref.with_text(describe(apply)),
                ],
            )
        });
    }
}

fn describe_difference(one: &ApplyEvent, other: &ApplyEvent) -> Option<&'static str> {
    if (one.term_at, one.digest.0) != (other.term_at, other.digest.0) {
        Some("they applied different entries")
    } else if one.took_effect() != other.took_effect() {
        Some("one node executed the entry's command and the other skipped it")
    } else if one.state_hash.0 != other.state_hash.0 {
        Some("they reached different states")
    } else {
        None
    }
}

/// Checks the state hash that a node reports at startup.
pub(super) fn check_startup_state_hash(
    context: RaftTraceContext<'_>,
    start: &RaftStartEvent,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    if start.applied > 0 {
        check_state_hash_agrees(
            context,
            "starts with entries applied up to",
            start.applied,
            start.state_hash.0,
            slots,
            violations,
        );
    }
}

/// Checks a snapshot that a node takes of its own state.
pub(super) fn check_locally_created_snapshot(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    last_term: TraceTerm,
    state_hash: u64,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    let node = context.node_state();
    if index > node.applied {
        violations.add(RaftTraceRule::StateMachine, || {
            let message = format!(
                "{} took a snapshot at index {index}, but had applied entries only up to index {}",
                context.node_name(),
                node.applied
            );
            (
                message,
                vec![
                    context.event_ref.with_text(format!(
                        "takes a snapshot at {}",
                        format_entry(index, last_term)
                    )),
                ],
            )
        });
    }
    check_snapshot_contents(
        context,
        "takes a snapshot at",
        index,
        last_term,
        state_hash,
        slots,
        violations,
    );
}

/// Checks a snapshot that a node installs from another node.
pub(super) fn check_snapshot_installed(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    term_at: TraceTerm,
    state_hash: u64,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    check_snapshot_contents(
        context,
        "installs a snapshot at",
        index,
        term_at,
        state_hash,
        slots,
        violations,
    );
}

fn check_snapshot_contents(
    context: RaftTraceContext<'_>,
    verb: &str,
    index: TraceLogIndex,
    last_term: TraceTerm,
    state_hash: u64,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    let committed = slots.get(index).and_then(|slot| slot.committed);
    if let Some(committed) = committed.filter(|committed| committed.term_at != last_term) {
        violations.add(RaftTraceRule::StateMachine, || {
            let (own, other) =
                (format_entry(index, last_term), format_entry(index, committed.term_at));
            let message =
                format!("{} {verb} {own}, but the committed entry is {other}", context.node_name());
            (
                message,
                vec![
                    committed.event_ref.with_text(format!("commits {other}")),
                    context.event_ref.with_text(format!("{verb} {own}")),
                ],
            )
        });
    }
    check_state_hash_agrees(context, verb, index, state_hash, slots, violations);
}

/// Checks that `state_hash` matches the state of the first node that applied `index`.
fn check_state_hash_agrees(
    context: RaftTraceContext<'_>,
    verb: &str,
    index: TraceLogIndex,
    state_hash: u64,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    let applied = slots.get(index).and_then(|slot| slot.applied.as_ref());
    if let Some(applied) = applied.filter(|applied| applied.apply.state_hash.0 != state_hash) {
        violations.add(RaftTraceRule::StateMachine, || {
            let other = &context.nodes[usize::from(applied.event_ref.node)].name;
            let message = format!(
                "{} {verb} index {index}, but its state differs from the state of {other} at that \
                 index",
                context.node_name()
            );
            let applied_text =
                format!("applies index {index}; state hash {:016x}", applied.apply.state_hash.0);
            let own = format!("{verb} index {index}; state hash {state_hash:016x}");
            (
                message,
                vec![applied.event_ref.with_text(applied_text), context.event_ref.with_text(own)],
            )
        });
    }
}
