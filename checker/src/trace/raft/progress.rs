//! Rule T15 (liveness): soon after the last heal there is a leader, and every live voter has
//! applied all entries committed before the heal.
//!
//! The traces show who was leader and what was applied. The caller takes the heal time and the live
//! nodes from the history, and checks that clients got responses and the harness did not stall.

use std::collections::VecDeque;

use squall_record::trace::raft::TraceRole;

use super::event::{TraceLogIndex, TraceTerm};
use super::node::TracedNode;
use super::violation::{RaftEventRef, TraceNodeIndex};

/// Election timeouts allowed for electing a leader. If each round fails with probability 1/2,
/// twenty rounds fail once in a million elections.
const ELECTION_TIMEOUTS: u64 = 20;

/// Lower bound on the time that a cluster gets to recover after the last fault. It is generous
/// because a two-core machine may be running several clusters at once.
const BOUND_NS_MIN: u64 = 5_000_000_000;

/// Interval at which a node's commit and applied indexes are sampled.
const SAMPLE_INTERVAL_NS: u64 = 50_000_000;

/// Maximum number of samples per node, and of leader tenures. The oldest are evicted first.
const KEPT_MAX: usize = 1 << 13;

/// The fault-free period at the end of a run, in which the cluster must make progress. Times are on
/// the monotonic clock.
#[derive(Debug, Clone)]
pub(super) struct LivenessWindow {
    pub(super) from_ns: u64,
    pub(super) until_ns: u64,
    /// The nodes that were running throughout this fault-free period.
    pub(super) live: Vec<TraceNodeIndex>,
    /// Extra nodes that are normally outside the cluster. They join only while a membership fault
    /// is active.
    pub(super) spares: Vec<TraceNodeIndex>,
}

/// A period in which a node considered itself leader, in monotonic time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeadershipPeriod {
    /// The term in which the node was leader.
    pub term: TraceTerm,
    /// Time of the node's election.
    pub from_ns: u64,
    /// Time at which the node stepped down or restarted; `None` if it did neither.
    pub until_ns: Option<u64>,
}

/// State of the liveness check (rule T15): who was leader when, and each node's commit and applied
/// indexes over time.
#[derive(Debug, Clone, Default)]
pub(super) struct LivenessRule {
    pub(super) tenures: VecDeque<(TraceNodeIndex, LeadershipPeriod)>,
    samples: Vec<VecDeque<ProgressSample>>,
}

#[derive(Debug, Clone, Copy)]
struct ProgressSample {
    time_ns: u64,
    commit: TraceLogIndex,
    applied: TraceLogIndex,
}

/// The message and evidence lines of a liveness violation.
pub(super) type LivenessViolationText = (String, Vec<String>);

impl LivenessRule {
    pub(super) fn new(n_nodes: usize) -> LivenessRule {
        LivenessRule { tenures: VecDeque::new(), samples: vec![VecDeque::new(); n_nodes] }
    }

    /// Records that a node changed its role. This ends its current period as leader, if any, and
    /// starts a new one if `role` is leader.
    pub(super) fn on_role_change(
        &mut self,
        event_ref: RaftEventRef,
        role: TraceRole,
        term: TraceTerm,
    ) {
        let node = usize::from(event_ref.node);
        let mut tenures = self.tenures.iter_mut().rev();
        let tenure = tenures.find(|(leader, tenure)| *leader == node && tenure.until_ns.is_none());
        if let Some((_, tenure)) = tenure {
            tenure.until_ns = Some(event_ref.mono_ns);
        }
        if role == TraceRole::Leader {
            let tenure = LeadershipPeriod { term, from_ns: event_ref.mono_ns, until_ns: None };
            self.tenures.push_back((node, tenure));
            if self.tenures.len() > KEPT_MAX {
                self.tenures.pop_front();
            }
        }
    }

    /// Returns the time of each recorded leader election.
    pub(super) fn election_times_ns(&self) -> impl Iterator<Item = u64> {
        self.tenures.iter().map(|(_, tenure)| tenure.from_ns)
    }

    /// Returns the most recently elected node that was leader at `time_ns`.
    pub(super) fn leader_at(&self, time_ns: u64) -> Option<TraceNodeIndex> {
        let was_leader = |(_, tenure): &&(TraceNodeIndex, LeadershipPeriod)| {
            tenure.from_ns <= time_ns && tenure.until_ns.is_none_or(|until_ns| until_ns > time_ns)
        };
        self.tenures.iter().rev().find(was_leader).map(|(node, _)| *node)
    }

    /// Samples a node's commit and applied indexes.
    pub(super) fn record_sample(
        &mut self,
        event_ref: RaftEventRef,
        commit: TraceLogIndex,
        applied: TraceLogIndex,
    ) {
        let samples = &mut self.samples[usize::from(event_ref.node)];
        let time_ns = event_ref.mono_ns;
        let sample = ProgressSample { time_ns, commit, applied };
        match samples.back_mut() {
            Some(last) if time_ns.saturating_sub(last.time_ns) < SAMPLE_INTERVAL_NS => {
                (last.commit, last.applied) = (commit, applied);
            }
            _ => samples.push_back(sample),
        }
        if samples.len() > KEPT_MAX {
            samples.pop_front();
        }
    }

    /// Returns a liveness violation in `window`, if any. A window that is too short is not checked.
    pub(super) fn find_violation(
        &self,
        nodes: &[TracedNode],
        window: &LivenessWindow,
    ) -> Option<LivenessViolationText> {
        let election_ms =
            nodes.iter().filter_map(|node| Some(node.start.as_ref()?.election_ms)).max()?;
        let bound_ns = election_ms.saturating_mul(1_000_000 * ELECTION_TIMEOUTS).max(BOUND_NS_MIN);
        let due_ns = window.from_ns.saturating_add(bound_ns);
        if due_ns > window.until_ns {
            return None;
        }
        self.check_leader_elected(nodes, window, due_ns)
            .or_else(|| self.check_voters_caught_up(nodes, window, due_ns))
    }

    fn check_leader_elected(
        &self,
        nodes: &[TracedNode],
        window: &LivenessWindow,
        due_ns: u64,
    ) -> Option<LivenessViolationText> {
        let was_leader = |tenure: &LeadershipPeriod| {
            tenure.from_ns <= due_ns
                && tenure.until_ns.is_none_or(|until_ns| until_ns >= window.from_ns)
        };
        // A leader that was killed never traces the end of its tenure. Whether a spare was up is
        // unknown, so it may be the leader.
        let is_up =
            |node: TraceNodeIndex| window.live.contains(&node) || window.spares.contains(&node);
        let n_members = nodes.len() - window.spares.len();
        let counts = |node: TraceNodeIndex, tenure: &LeadershipPeriod| {
            is_up(node) || tenure.until_ns.is_some()
        };
        if self.tenures.iter().any(|(node, tenure)| was_leader(tenure) && counts(*node, tenure))
            || window.live.len() <= n_members / 2
        {
            return None;
        }
        let message = format!(
            "the cluster had no leader within {} ms after the last fault was healed",
            (due_ns - window.from_ns) / 1_000_000
        );
        let last = self.tenures.back().map(|(node, tenure)| {
            format!(
                "the last leader was {}, which became leader at time {} ns",
                nodes[*node].name, tenure.from_ns
            )
        });
        Some((message, last.into_iter().collect()))
    }

    fn check_voters_caught_up(
        &self,
        nodes: &[TracedNode],
        window: &LivenessWindow,
        due_ns: u64,
    ) -> Option<LivenessViolationText> {
        let config = &nodes[self.tenures.back()?.0].config;
        let sample_at = |node: TraceNodeIndex, time_ns: u64| {
            self.samples[node].iter().take_while(|sample| sample.time_ns <= time_ns).last()
        };
        let target = (0..nodes.len())
            .filter_map(|node| Some(sample_at(node, window.from_ns)?.commit))
            .max()?;
        let is_voter = |node: TraceNodeIndex| {
            nodes[node]
                .member_name()
                .is_some_and(|member| config.voter_sets().flatten().any(|voter| voter == member))
        };
        let mut behind =
            window.live.iter().copied().filter(|node| is_voter(*node)).filter_map(|node| {
                let applied = sample_at(node, due_ns)?.applied;
                (applied < target).then_some((node, applied))
            });
        let (node, applied) = behind.next()?;
        let member = nodes[node].member_name().cloned().unwrap_or_default();
        let message = format!(
            "{member} had applied entries only up to index {applied} by {} ms after the last \
             fault was healed, although index {target} was committed before the heal",
            (due_ns - window.from_ns) / 1_000_000
        );
        let others = behind
            .map(|(node, applied)| format!("{} had applied index {applied}", nodes[node].name));
        Some((message, others.collect()))
    }
}
