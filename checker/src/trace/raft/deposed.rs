//! Rule T20: a leader steps down when it learns of a higher term.
//!
//! Only replies to the leader's own messages count. A leader may ignore vote requests (leader
//! stickiness), and a pre-vote carries a term that no node has started.

use squall_record::trace::SharedStr;
use squall_record::trace::raft::{TraceMessageKind, TraceRole};

use super::context::RaftTraceContext;
use super::event::TraceTerm;
use super::node::TracedNode;
use super::violation::{RaftEventRef, RaftTraceRule, RaftViolations};

/// A higher term that a leader learned of, and the event that delivered it.
pub(super) type ObservedHigherTerm = (TraceTerm, RaftEventRef);

/// Returns the message's term if `receiver` is a leader and the message is a reply from a higher
/// term, so that it must step down.
pub(super) fn higher_term_in_reply(
    receiver: &TracedNode,
    sender: &TracedNode,
    (from, message, term): (&SharedStr, TraceMessageKind, TraceTerm),
) -> Option<TraceTerm> {
    let is_reply = matches!(
        message,
        TraceMessageKind::AppendReply
            | TraceMessageKind::HeartbeatReply
            | TraceMessageKind::SnapshotReply
    );
    // Nodes ignore messages from a former member.
    let counts = sender.member_name() == Some(from);
    (is_reply && counts && receiver.role == TraceRole::Leader && term > receiver.hard_state.0)
        .then_some(term)
}

/// Checks that a node stops sending appends, heartbeats and snapshots for `term` once it has
/// learned of a higher term.
pub(super) fn check_deposed_leader_is_silent(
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
