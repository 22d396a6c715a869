//! Rule T16: a leader serves a read only after a majority has confirmed its leadership.
//!
//! For ReadIndex (Ongaro 2014, §6.4), a majority must send a message in the leader's term after the
//! read arrived. For a lease read, those messages may precede the read by up to one election
//! timeout. The leader must also not have started a leadership transfer in this term, because an
//! election can then happen at any moment.
//!
//! **No clocks are compared between nodes.** A confirmation is "after the read" if the peer sent it
//! after receiving a message that, by the leader's clock, left after the read arrived. That peer
//! had not moved to a higher term when the read began, so no newer leader can have acknowledged
//! anything by then. Message ids give the order. Confirmations evicted from memory count as given.
//!
//! A follower gets its read index from the leader; T12 checks those reads.

use std::collections::VecDeque;

use squall_record::trace::raft::{ReadBasis, TraceMessageKind, TraceRole};

use super::context::{RaftTraceContext, node_bit};
use super::event::{TraceTerm, VoterConfig};
use super::send_times::{SendTimes, SentMessageId, push_bounded};
use super::violation::{
    RaftEventRef, RaftTraceRule, RaftViolations, TraceNodeIndex, ViolationPreconditions,
};

/// Number of send times remembered per node, about one second's worth.
const SENT_MAX: usize = 1 << 14;

/// Maximum number of entries in [`PeerMessageLog::received_at_send`]. It is large enough to cover
/// all messages that can be in flight to one peer.
const RECEIVED_AT_SEND_MAX: usize = 1 << 12;

/// Number of terms for which a peer's confirmations are kept.
const TERMS_MAX: usize = 4;

const NS_PER_MS: u64 = 1_000_000;

/// State for checking that a leader serves a read only after a majority has confirmed its
/// leadership (rule T16).
#[derive(Debug, Clone)]
pub(super) struct ReadConfirmationRule {
    nodes: Vec<NodeMessageLog>,
}

#[derive(Debug, Clone, Default)]
struct NodeMessageLog {
    sent: SendTimes<SENT_MAX>,
    /// The term and event of the node's last leadership transfer (TimeoutNow).
    transfer: Option<(TraceTerm, RaftEventRef)>,
    peers: Vec<PeerMessageLog>,
}

/// The messages that one node has exchanged with one peer.
#[derive(Debug, Clone, Default)]
struct PeerMessageLog {
    /// The highest message id received from the peer.
    last_received: Option<SentMessageId>,
    /// Records what this node had received from the peer when it sent each message. Each entry is
    /// (ID of the sent message, `last_received` at that time), in ascending order. An entry is
    /// added only when `last_received` has changed.
    received_at_send: VecDeque<(SentMessageId, SentMessageId)>,
    /// For each recent term, the latest message that shows the peer was in that term, sorted by
    /// term. Entries for older terms remain valid after the peer moves to a higher one.
    confirmations: VecDeque<TermConfirmation>,
    /// The highest term whose entry was removed from `confirmations` because the queue was full.
    evicted_term: Option<TraceTerm>,
}

/// A message from a peer that shows which term the peer was in.
#[derive(Debug, Clone, Copy)]
struct TermConfirmation {
    term: TraceTerm,
    /// ID of the last message from this node that the peer had received when it sent the
    /// confirmation. It proves that the confirmation is newer than that message.
    after: Option<SentMessageId>,
    at: RaftEventRef,
}

/// The id, type and term of a message in a `send` or `receive` event.
#[derive(Debug, Clone, Copy)]
pub(super) struct TracedMessage {
    pub(super) id: SentMessageId,
    pub(super) message: TraceMessageKind,
    pub(super) term: TraceTerm,
}

/// The fields of a `read` event that are needed to check that a majority confirmed the leader.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadToConfirm {
    pub(super) basis: ReadBasis,
    /// Arrival time of the request, by the node's own clock.
    pub(super) begun_ns: u64,
    pub(super) term: TraceTerm,
}

impl ReadConfirmationRule {
    pub(super) fn new(n_nodes: usize) -> ReadConfirmationRule {
        let peers = vec![PeerMessageLog::default(); n_nodes];
        let sender = NodeMessageLog { peers, ..NodeMessageLog::default() };
        ReadConfirmationRule { nodes: vec![sender; n_nodes] }
    }

    /// Records a sent message. `recipient` is `None` if that node writes no trace.
    pub(super) fn on_send(
        &mut self,
        event_ref: RaftEventRef,
        recipient: Option<TraceNodeIndex>,
        message: TracedMessage,
    ) {
        let node_log = &mut self.nodes[usize::from(event_ref.node)];
        node_log.sent.record_send(message.id, event_ref.mono_ns);
        if message.message == TraceMessageKind::TimeoutNow {
            node_log.transfer = Some((message.term, event_ref));
        }
        let Some(peer) = recipient.and_then(|recipient| node_log.peers.get_mut(recipient)) else {
            return;
        };
        if let Some(last_received) = peer.last_received
            && peer.received_at_send.back().is_none_or(|(_, known)| *known < last_received)
        {
            push_bounded(
                &mut peer.received_at_send,
                (message.id, last_received),
                RECEIVED_AT_SEND_MAX,
            );
        }
    }

    /// Records a message received from node `from`.
    pub(super) fn on_receive(
        &mut self,
        event_ref: RaftEventRef,
        from: TraceNodeIndex,
        traced: TracedMessage,
    ) {
        let TracedMessage { id, message, term } = traced;
        let to = usize::from(event_ref.node);
        let history = &mut self.nodes[from].peers[to].received_at_send;
        while history.get(1).is_some_and(|(since, _)| *since <= id) {
            history.pop_front();
        }
        let after = history.front().map(|(_, last_received)| *last_received);
        let peer = &mut self.nodes[to].peers[from];
        peer.last_received = peer.last_received.max(Some(id));
        // Pre-votes carry a prospective term, not the sender's own. None of the three confirms a
        // leader.
        if !matches!(
            message,
            TraceMessageKind::PreVote | TraceMessageKind::PreVoteReply | TraceMessageKind::Vote
        ) {
            peer.record_term_confirmation(TermConfirmation { term, after, at: event_ref });
        }
    }

    /// Checks that a majority confirmed the leader for this ReadIndex or lease read.
    pub(super) fn check_read(
        &self,
        context: RaftTraceContext<'_>,
        read: ReadToConfirm,
        violations: &mut RaftViolations,
    ) {
        let Some(start) = context
            .node_state()
            .start
            .as_ref()
            .filter(|_| context.node_state().role == TraceRole::Leader)
        else {
            return;
        };
        // A read that starts after it ends has an unusable timestamp.
        if read.begun_ns > context.event_ref.mono_ns {
            return;
        }
        let (since_ns, requirement) = match read.basis {
            ReadBasis::ReadIndex => (read.begun_ns, "since the read arrived"),
            ReadBasis::Lease => {
                self.check_no_lease_read_after_handover(context, read, violations);
                let lease_ns = start.election_ms.saturating_mul(NS_PER_MS);
                (
                    read.begun_ns.saturating_sub(lease_ns),
                    "within one election timeout before the read arrived",
                )
            }
            ReadBasis::Local | ReadBasis::Other => return,
        };
        let node_log = &self.nodes[context.node];
        let has_confirmed = |node: TraceNodeIndex| {
            let peer = &node_log.peers[node];
            let confirmation =
                peer.confirmations.iter().find(|confirmation| confirmation.term == read.term);
            let after = confirmation
                .and_then(|confirmation| confirmation.after)
                .filter(|(incarnation, _)| *incarnation == context.node_state().incarnation);
            node == context.node
                || peer.evicted_term >= Some(read.term)
                || after.is_some_and(|after| node_log.sent_ns(after) >= since_ns)
        };
        // During joint consensus, every election needs a majority of the old voters, so their
        // confirmations suffice. The new voters may not know of the change yet.
        let config = &context.node_state().config;
        let deciding = VoterConfig {
            voters: config.voters_old.as_ref().unwrap_or(&config.voters).clone(),
            voters_old: None,
        };
        let missing = context.find_quorum_shortfall(&deciding, |member, _| {
            context.member_nodes.get(member).is_none_or(|home| has_confirmed(*home))
        });
        let Some(missing) = missing else { return };
        let assumptions = ViolationPreconditions {
            complete_traces: missing.absent,
            comparable_clocks: node_bit(context.node),
        };
        violations.add_with_preconditions(RaftTraceRule::ConfirmedReads, assumptions, || {
            let (name, term, at) = (context.node_name(), read.term, context.event_ref);
            let message = format!(
                "{name} served a read as the leader of term {term} without a majority: there are \
                 {} voters, but only {} had confirmed its leadership {requirement}",
                missing.n_voters, missing.n_counted
            );
            let last = (0..self.nodes.len())
                .filter(|node| *node != context.node && !has_confirmed(*node))
                .filter_map(|node| {
                    let confirmation = node_log.peers[node]
                        .confirmations
                        .iter()
                        .rfind(|confirmation| confirmation.term <= read.term)?;
                    let text = format!(
                        "the last confirmation from {} before the read, in term {}",
                        context.nodes[node].name, confirmation.term
                    );
                    Some(confirmation.at.with_text(text))
                });
            let waited_us = at.mono_ns.saturating_sub(read.begun_ns) / 1_000;
            let response = at.with_text(format!(
                "serves a read in term {term}; the request arrived {waited_us} us earlier"
            ));
            (message, last.chain([response]).collect())
        });
    }

    fn check_no_lease_read_after_handover(
        &self,
        context: RaftTraceContext<'_>,
        read: ReadToConfirm,
        violations: &mut RaftViolations,
    ) {
        let transfer = self.nodes[context.node].transfer.filter(|(term, _)| *term == read.term);
        let Some((term, transfer)) = transfer else { return };
        violations.add(RaftTraceRule::ConfirmedReads, || {
            let name = context.node_name();
            let message = format!(
                "{name} served a lease read in term {term} after it had started a leadership \
                 transfer"
            );
            let evidence = vec![
                transfer.with_text(format!("starts a leadership transfer in term {term}")),
                context.event_ref.with_text(format!("serves a lease read in term {term}")),
            ];
            (message, evidence)
        });
    }
}

impl PeerMessageLog {
    fn record_term_confirmation(&mut self, latest: TermConfirmation) {
        let index =
            self.confirmations.partition_point(|confirmation| confirmation.term < latest.term);
        match self.confirmations.get_mut(index) {
            Some(confirmation) if confirmation.term == latest.term => {
                if confirmation.after <= latest.after {
                    *confirmation = latest;
                }
            }
            _ => self.confirmations.insert(index, latest),
        }
        if self.confirmations.len() > TERMS_MAX {
            self.evicted_term = self
                .evicted_term
                .max(self.confirmations.pop_front().map(|confirmation| confirmation.term));
        }
    }
}

impl NodeMessageLog {
    /// Returns the time at which the message was sent. Only recent messages are remembered, so for
    /// an older one the result is an upper bound.
    fn sent_ns(&self, id: SentMessageId) -> u64 {
        self.sent.first_send_at_or_after(id).map_or(u64::MAX, |(_, left_ns)| left_ns)
    }
}
