//! Checks rule T6, State Machine Safety: a log index identifies one entry and one state, whichever
//! node commits it, applies it or gets it from a snapshot.

use super::context::RaftTraceContext;
use super::describe::format_entry;
use super::event::{ApplyEvent, RaftStartEvent, TraceLogIndex, TraceTerm};
use super::slots::{AppliedEntry, CommittedEntry, LogSlots};
use super::violation::{RaftTraceRule, RaftViolations};

/// Checks a node's claim that all entries up to index `to` are committed.
pub(super) fn check_commit(
    context: RaftTraceContext<'_>,
    to: TraceLogIndex,
    term_at: TraceTerm,
    slots: &mut LogSlots,
    violations: &mut RaftViolations,
) {
    let log = &context.node_state().log;
    if to > log.last_index() {
        violations.add(RaftTraceRule::StateMachine, || {
            let last = log.last_index();
            let message = format!(
                "{} considers index {to} committed, but its log ends at index {last}",
                context.node_name()
            );
            (
                message,
                vec![
                    context
                        .event_ref
                        .with_text(format!("commits up to {}", format_entry(to, term_at))),
                ],
            )
        });
        return;
    }
    check_committed_term(context, to, term_at, slots, violations);
    // The term in the commit event must also match the term in the node's own log.
    if let Some(own) = log.term_at(to).filter(|own| *own != term_at) {
        check_committed_term(context, to, own, slots, violations);
    }
}

/// Checks that all nodes commit the same term at `index`. The first commit sets that term.
fn check_committed_term(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    term_at: TraceTerm,
    slots: &mut LogSlots,
    violations: &mut RaftViolations,
) {
    let Some(slot) = slots.get_or_insert(index) else { return };
    let event_ref = context.event_ref;
    let committed =
        *slot.committed.get_or_insert(CommittedEntry { term_at, counted_in: None, event_ref });
    if committed.term_at != term_at {
        violations.add(RaftTraceRule::StateMachine, || {
            let other = &context.nodes[usize::from(committed.event_ref.node)].name;
            let (first, second) = (committed.term_at, term_at);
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
pub(super) fn check_apply(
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
        && (own.term, own.digest) != (apply.term_at, apply.digest)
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
    let first = *slot.applied.get_or_insert(AppliedEntry { apply: *apply, event_ref });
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
                    apply.state_hash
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
    if (one.term_at, one.digest) != (other.term_at, other.digest) {
        Some("they applied different entries")
    } else if one.effect != other.effect {
        Some("one node executed the entry's command and the other skipped it")
    } else if one.state_hash != other.state_hash {
        Some("they reached different states")
    } else {
        None
    }
}

/// Checks the state hash that a node reports at startup.
pub(super) fn check_start(
    context: RaftTraceContext<'_>,
    start: &RaftStartEvent,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    if start.applied > 0 {
        check_state_hash(
            context,
            "starts with entries applied up to",
            start.applied,
            start.state_hash,
            slots,
            violations,
        );
    }
}

/// Checks a snapshot that a node takes of its own state.
pub(super) fn check_snapshot_taken(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    term_at: TraceTerm,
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
                    context
                        .event_ref
                        .with_text(format!("takes a snapshot at {}", format_entry(index, term_at))),
                ],
            )
        });
    }
    check_snapshot(context, "takes a snapshot at", index, term_at, state_hash, slots, violations);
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
    check_snapshot(
        context,
        "installs a snapshot at",
        index,
        term_at,
        state_hash,
        slots,
        violations,
    );
}

fn check_snapshot(
    context: RaftTraceContext<'_>,
    action: &str,
    index: TraceLogIndex,
    term_at: TraceTerm,
    state_hash: u64,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    let committed = slots.get(index).and_then(|slot| slot.committed);
    if let Some(committed) = committed.filter(|committed| committed.term_at != term_at) {
        violations.add(RaftTraceRule::StateMachine, || {
            let (own, other) =
                (format_entry(index, term_at), format_entry(index, committed.term_at));
            let message = format!(
                "{} {action} {own}, but the committed entry is {other}",
                context.node_name()
            );
            (
                message,
                vec![
                    committed.event_ref.with_text(format!("commits {other}")),
                    context.event_ref.with_text(format!("{action} {own}")),
                ],
            )
        });
    }
    check_state_hash(context, action, index, state_hash, slots, violations);
}

/// Checks that `state_hash` matches the state of the first node that applied `index`.
fn check_state_hash(
    context: RaftTraceContext<'_>,
    action: &str,
    index: TraceLogIndex,
    state_hash: u64,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    let applied = slots.get(index).and_then(|slot| slot.applied);
    if let Some(applied) = applied.filter(|applied| applied.apply.state_hash != state_hash) {
        violations.add(RaftTraceRule::StateMachine, || {
            let other = &context.nodes[usize::from(applied.event_ref.node)].name;
            let message = format!(
                "{} {action} index {index}, but its state differs from the state of {other} at that \
                 index",
                context.node_name()
            );
            let applied_text =
                format!("applies index {index}; state hash {:016x}", applied.apply.state_hash);
            let own = format!("{action} index {index}; state hash {state_hash:016x}");
            (message, vec![applied.event_ref.with_text(applied_text), context.event_ref.with_text(own)])
        });
    }
}
