//! Rule T19: every applied entry originates from the leader of its term.
//!
//! Client commands enter the log only at the leader, so the leader's `append` precedes all others.
//! An entry that a restarted node recovers from its log is exempt, because its trace line may have
//! been lost in the crash.

use squall_record::trace::raft::{ApplyEvent, TraceRole};

use super::context::RaftTraceContext;
use super::describe::format_entry;
use super::event::TraceTerm;
use super::node::TracedNode;
use super::slots::LogSlots;
use super::violation::{RaftTraceRule, RaftViolations};

/// Returns whether `node` may legitimately be the first to append an entry of `term`.
pub(super) fn may_be_first_to_append(node: &TracedNode, term: TraceTerm) -> bool {
    node.replay.is_some() || (node.role == TraceRole::Leader && node.hard_state.0 == term)
}

/// Checks that an applied entry was created by the leader of its term. Call it once per entry, when
/// the first node applies it.
pub(super) fn check_entry_came_from_leader(
    context: RaftTraceContext<'_>,
    apply: &ApplyEvent,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    let slot = slots.get(apply.index);
    let Some(seen) =
        slot.and_then(|slot| slot.entry(apply.term_at)).filter(|seen| !seen.has_valid_origin)
    else {
        return;
    };
    violations.add_assuming_complete_traces(RaftTraceRule::Provenance, context.all_nodes(), || {
        let entry_text = format_entry(apply.index, apply.term_at);
        let first = &context.nodes[usize::from(seen.event_ref.node)].name;
        let message = format!(
            "{} applied {entry_text}, which no client requested: the entry first appeared on {first}, \
             which was not the leader of that term",
            context.node_name()
        );
        let facts = vec![
            seen.event_ref.with_text(format!("is the first node to append {entry_text}")),
            context.event_ref.with_text(format!("applies {entry_text}")),
        ];
        (message, facts)
    });
}
