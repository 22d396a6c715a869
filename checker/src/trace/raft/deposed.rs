//! Rule T20: a leader steps down when it learns of a higher term.
//!
//! Only replies to the leader's own messages count. A leader may ignore vote requests (leader
//! stickiness), and a pre-vote carries a term that no node has started.

use super::context::RaftTraceContext;
use super::event::{TraceMessageKind, TraceRole, TraceTerm};
use super::names::NameId;
use super::node::TracedNode;
use super::violation::{RaftEventRef, RaftTraceRule, RaftViolations};

/// A higher term that a leader learned of, and the event that delivered it.
pub(super) type HigherTerm = (TraceTerm, RaftEventRef);

/// Returns the message's term if the message obliges `receiver`, a leader, to step down.
pub(super) fn deposing_term(
    receiver: &TracedNode,
    sender: &TracedNode,
    (from, message, term): (NameId, TraceMessageKind, TraceTerm),
) -> Option<TraceTerm> {
    let is_reply = matches!(
        message,
        TraceMessageKind::AppendReply
            | TraceMessageKind::HeartbeatReply
            | TraceMessageKind::SnapshotReply
    );
    // Nodes ignore messages from a former member.
    let counts = sender.member() == Some(from);
    (is_reply && counts && receiver.role == TraceRole::Leader && term > receiver.hard.0)
        .then_some(term)
}

/// Checks that a node does not send a leader's message in a term that it knows is over.
pub(super) fn check_send(
    context: RaftTraceContext<'_>,
    message: TraceMessageKind,
    term: TraceTerm,
    violations: &mut RaftViolations,
) {
    let is_leader_message = matches!(
        message,
        TraceMessageKind::Append | TraceMessageKind::Heartbeat | TraceMessageKind::Snapshot
    );
    let Some((higher, at)) =
        context.node_state().higher_term.filter(|(higher, _)| is_leader_message && term < *higher)
    else {
        return;
    };
    violations.add(RaftTraceRule::Deposed, || {
        let message = format!(
            "{} kept acting as the leader of term {term} after it had learned of term {higher}",
            context.node_name()
        );
        let evidence = vec![
            at.with_text(format!("receives a response with term {higher}")),
            context.event_ref.with_text(format!("still acts as leader in term {term}")),
        ];
        (message, evidence)
    });
}
