//! Rules T8 and T9: a leader commits only entries of its own term that are durable on a majority.
//!
//! **Why comparing clocks is sound.** A follower sends its acknowledgement after fsync returns, and
//! timestamps the `fsync` event in between, on the same CLOCK_MONOTONIC as the leader's `commit`.
//! In a correct run, the fsync is therefore never later than the commit. If `clocks` finds that the
//! clocks disagree, only the causal order is checked.

use squall_record::trace::raft::{CommitSource, TraceRole};

use super::clocks::ClockMonitor;
use super::context::{QuorumShortfall, RaftTraceContext, node_bit};
use super::describe::format_entry;
use super::event::{TraceLogIndex, TraceTerm};
use super::node::TracedNode;
use super::slots::{CommittedEntry, LogSlots};
use super::violation::{
    EventEvidence, RaftEventRef, RaftTraceRule, RaftViolations, TraceNodeSet,
    ViolationPreconditions,
};

/// State for checking that leaders commit only entries of their own term (rule T8) that are durable
/// on a majority (rule T9).
#[derive(Debug, Clone, Default)]
pub(super) struct CommitRules {
    /// The highest index that any leader committed, or that a node knew to be committed at
    /// start-up.
    highest_commit: TraceLogIndex,
    /// The highest log index for which the committed entry has been recorded.
    recorded_upto: TraceLogIndex,
}

impl CommitRules {
    /// Records a node's commit index at start-up, which may predate the traces.
    pub(super) fn on_node_start(&mut self, commit_index: TraceLogIndex) {
        self.highest_commit = self.highest_commit.max(commit_index);
    }

    /// Checks a commit that a node made after counting acknowledgements from a majority. Returns
    /// whether the node was allowed to do so: it must be the leader, and the entry must be from its
    /// current term (rule T8).
    pub(super) fn check_leader_commit(
        &mut self,
        context: RaftTraceContext<'_>,
        (commit_index, entry_term, current_term): (TraceLogIndex, TraceTerm, TraceTerm),
        clocks: &ClockMonitor,
        slots: &mut LogSlots,
        violations: &mut RaftViolations,
    ) -> bool {
        let is_own = check_commit_is_in_own_term(
            context,
            commit_index,
            entry_term,
            current_term,
            violations,
        );
        self.check_durable_majority(context, commit_index, entry_term, clocks, violations);
        self.highest_commit = self.highest_commit.max(commit_index);
        self.record_committed_entries(context, commit_index, current_term, slots);
        is_own
    }

    /// Checks that a committed entry is durable on a majority of each current voter set (rule T9).
    fn check_durable_majority(
        &self,
        context: RaftTraceContext<'_>,
        to: TraceLogIndex,
        term_at: TraceTerm,
        clocks: &ClockMonitor,
        violations: &mut RaftViolations,
    ) {
        let config = &context.node_state().config;
        let has_entry = |node: &TracedNode| is_durable(context, node, to, term_at, clocks);
        let Some(missing) = context.find_quorum_shortfall(config, |_, node| has_entry(node)) else {
            return;
        };
        let assumptions = ViolationPreconditions {
            complete_traces: missing.absent,
            comparable_clocks: nodes_with_compared_clocks(context, to, term_at, missing.absent),
        };
        violations.add_with_preconditions(RaftTraceRule::DurableMajority, assumptions, || {
            let QuorumShortfall { n_counted: n_there, n_voters, .. } = missing;
            let entry_text = format_entry(to, term_at);
            let message = format!(
                "{} committed {entry_text}, but the entry was durable on only {n_there} of {n_voters} \
                 voters",
                context.node_name()
            );
            let mut evidence: Vec<EventEvidence> =
                context.nodes.iter().filter_map(
                    |node| fsync_evidence_for_entry(node, to)
                ).collect();
            evidence.push(
                context.event_ref.with_text(format!("commits {entry_text} by counting replicas"))
            );
            (message, evidence)
        });
    }

    /// Records in `slots` which entry the leader committed at each index up to `commit_index`.
    fn record_committed_entries(
        &mut self,
        context: RaftTraceContext<'_>,
        commit_index: TraceLogIndex,
        term: TraceTerm,
        slots: &mut LogSlots,
    ) {
        let log = &context.node_state().log;
        // Compacted entries were committed earlier. The log's end bounds the loop if `commit_index`
        // is corrupt.
        let begin = self.recorded_upto.max(log.base_index());
        for index in begin + 1..=commit_index.min(log.last_index()) {
            let (Some(term_at), Some(slot)) = (log.term_at(index), slots.get_or_insert(index))
            else {
                continue;
            };
            let event_ref = context.event_ref;
            let committed = slot.committed.get_or_insert(CommittedEntry {
                term_at,
                committed_in_term: None,
                event_ref,
            });
            if committed.term_at == term_at {
                committed.committed_in_term.get_or_insert(term);
            }
        }
        self.recorded_upto = self.recorded_upto.max(commit_index.min(log.last_index()));
    }

    /// Checks that a follower's commit index does not exceed what any leader has committed.
    pub(super) fn check_follower_commit(
        &self,
        context: RaftTraceContext<'_>,
        commit_index: TraceLogIndex,
        entry_term: TraceTerm,
        source: CommitSource,
        violations: &mut RaftViolations,
    ) {
        if commit_index <= self.highest_commit
            || matches!(source, CommitSource::Start | CommitSource::Other)
        {
            return;
        }
        violations.add_assuming_complete_traces(RaftTraceRule::DurableMajority, context.all_nodes(),
            || {
            let message = format!(
                "{} considers index {commit_index} committed, but no leader had committed beyond index {}",
                context.node_name(),
                self.highest_commit
            );
            (
                message,
                vec![
                    context
                        .event_ref
                        .with_text(
                            format!("commits up to {}", format_entry(commit_index, entry_term))
                        ),
                ],
            )
        });
    }

    /// Checks that an entry acknowledged to a client was committed by a leader.
    pub(super) fn check_client_ack(
        &self,
        context: RaftTraceContext<'_>,
        index: TraceLogIndex,
        term_at: TraceTerm,
        violations: &mut RaftViolations,
    ) {
        if index <= self.highest_commit {
            return;
        }
        violations.add_assuming_complete_traces(RaftTraceRule::DurableMajority, context.all_nodes(),
            || {
            let entry_text = format_entry(index, term_at);
            let message = format!(
                "{} acknowledged {entry_text} to a client, but no leader had committed beyond index {}",
                context.node_name(),
                self.highest_commit
            );
            (message, vec![context.event_ref.with_text(format!("responds ok for {entry_text}"))])
        });
    }
}

/// T8: checks that only a leader commits by counting replicas, and only an entry of its own term
/// (Raft §5.4.2, Figure 8). Returns whether the rule holds.
fn check_commit_is_in_own_term(
    context: RaftTraceContext<'_>,
    commit_index: TraceLogIndex,
    entry_term: TraceTerm,
    term: TraceTerm,
    violations: &mut RaftViolations,
) -> bool {
    let state = context.node_state();
    let is_leader = state.role == TraceRole::Leader;
    if is_leader && entry_term == term {
        return true;
    }
    violations.add(RaftTraceRule::OwnTermCommit, || {
        let entry_text = format_entry(commit_index, entry_term);
        let message = if is_leader {
            format!(
                "{}, the leader of term {term}, committed {entry_text} by counting replicas, which is \
                 only allowed for entries of its own term",
                context.node_name()
            )
        } else {
            format!(
                "{} committed {entry_text} by counting replicas, but is not the leader of term {term}",
                context.node_name()
            )
        };
        let role = state.role_at.map(
            |event_ref| event_ref.with_text("the node's last role change")
        );
        let count =
            context.event_ref.with_text(
                format!("commits {entry_text} by counting replicas, in term {term}")
            );
        (message, role.into_iter().chain([count]).collect())
    });
    false
}

/// Returns whether the entry was durable on `node` before the current event; true if unknown.
fn is_durable(
    context: RaftTraceContext<'_>,
    node: &TracedNode,
    index: TraceLogIndex,
    term: TraceTerm,
    clocks: &ClockMonitor,
) -> bool {
    if index <= node.snapshot || index <= node.log.base_index() {
        return true;
    }
    if index <= node.maybe_durable_upto && node.log.term_at(index) == Some(term) {
        return true;
    }
    durable_since(node, index, term)
        .is_some_and(|at| !clocks.is_certainly_later(at, context.event_ref))
}

/// Returns the trace event that first made the log entry with this index and term durable on
/// `node`, or `None` if there has been none yet.
fn durable_since(node: &TracedNode, index: TraceLogIndex, term: TraceTerm) -> Option<RaftEventRef> {
    let mark = node.durable.first_fsync_covering(index)?;
    (node.log.term_at(index) == Some(term)).then_some(mark.event_ref)
}

/// Returns the nodes whose clocks a durability violation relies on.
///
/// If a node in `not_durable` did sync the entry, but only after the commit, the violation rests on
/// comparing its clock with the leader's. The result has those nodes and the leader, or is empty if
/// there are none.
fn nodes_with_compared_clocks(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    term: TraceTerm,
    not_durable: TraceNodeSet,
) -> TraceNodeSet {
    let late = |node: &usize| {
        not_durable & node_bit(*node) != 0
            && durable_since(&context.nodes[*node], index, term).is_some()
    };
    let late = (0..context.nodes.len()).filter(late).fold(0, |nodes, node| nodes | node_bit(node));
    if late == 0 { 0 } else { late | node_bit(context.node) }
}

fn fsync_evidence_for_entry(node: &TracedNode, index: TraceLogIndex) -> Option<EventEvidence> {
    let mark = node.durable.first_fsync_covering(index).or_else(|| node.durable.last())?;
    Some(
        mark.event_ref
            .with_text(format!("durable up to {}", format_entry(mark.upto, mark.term_at))),
    )
}

/// Checks that durable entries survive a restart (rule T9). Call it when the node has finished
/// replaying its log.
pub(super) fn check_recovered_log(
    context: RaftTraceContext<'_>,
    start_event: RaftEventRef,
    violations: &mut RaftViolations,
) {
    let state = context.node_state();
    let Some(expected) = state.replay.and_then(|replay| replay.must_recover) else {
        return;
    };
    if expected.upto <= state.snapshot || state.log.term_at(expected.upto) == Some(expected.term_at)
    {
        return;
    }
    violations.add(RaftTraceRule::DurableMajority, || {
        let entry_text = format_entry(expected.upto, expected.term_at);
        let (last, term) = state.log.last();
        let message = format!(
            "{} lost {entry_text} in a restart, although the entry was durable",
            context.node_name()
        );
        let evidence = vec![
            expected.event_ref.with_text(format!("durable up to {entry_text}")),
            start_event.with_text(format!("starts with a log up to {}", format_entry(last, term))),
        ];
        (message, evidence)
    });
}
