//! Rule T15 (liveness): soon after the last heal there is a leader, and every live voter has
//! applied all entries committed before the heal.
//!
//! The traces show who was leader and what was applied. The caller takes the heal time and the live
//! nodes from the history, and checks that clients got responses and the harness did not stall.

use std::collections::VecDeque;

use super::breach::{Node, Sight};
use super::event::{Index, Role, Term};
use super::names::Names;
use super::node::NodeState;

/// Election timeouts allowed for electing a leader. If each round fails with probability 1/2,
/// twenty rounds fail once in a million elections.
const ELECTION_TIMEOUTS: u64 = 20;

/// Minimum time allowed for recovery, because a two-core machine may run several clusters.
const BOUND_NS_MIN: u64 = 5_000_000_000;

/// Interval at which a node's commit and applied indexes are sampled.
const SAMPLE_NS: u64 = 50_000_000;

/// Maximum number of samples per node, and of leader tenures. The oldest are evicted first.
const KEPT_MAX: usize = 1 << 13;

/// The final fault-free period, in monotonic time and with nodes as indexes.
#[derive(Debug, Clone)]
pub(super) struct Quiet {
    pub(super) from_ns: u64,
    pub(super) until_ns: u64,
    /// The nodes that were up for the whole period.
    pub(super) live: Vec<Node>,
    /// Spare nodes, which are members only during a membership fault.
    pub(super) spares: Vec<Node>,
}

/// A period in which a node considered itself leader, in monotonic time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reign {
    /// The term in which the node was leader.
    pub term: Term,
    /// Time of the node's election.
    pub from_ns: u64,
    /// Time at which the node stepped down or restarted; `None` if it did neither.
    pub until_ns: Option<u64>,
}

/// State of rule T15: the leaders and each node's commit and applied indexes over time.
#[derive(Debug, Clone, Default)]
pub(super) struct Progress {
    pub(super) reigns: VecDeque<(Node, Reign)>,
    samples: Vec<VecDeque<Sample>>,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    time_ns: u64,
    commit: Index,
    applied: Index,
}

/// The message and evidence lines of a liveness violation.
pub(super) type Missed = (String, Vec<String>);

impl Progress {
    pub(super) fn of(n_nodes: usize) -> Progress {
        Progress { reigns: VecDeque::new(), samples: vec![VecDeque::new(); n_nodes] }
    }

    /// Ends the node's open tenure, and starts a new one if `role` is leader.
    pub(super) fn role(&mut self, sight: Sight, role: Role, term: Term) {
        let node = usize::from(sight.node);
        let mut reigns = self.reigns.iter_mut().rev();
        let reign = reigns.find(|(leader, reign)| *leader == node && reign.until_ns.is_none());
        if let Some((_, reign)) = reign {
            reign.until_ns = Some(sight.mono_ns);
        }
        if role == Role::Leader {
            let reign = Reign { term, from_ns: sight.mono_ns, until_ns: None };
            self.reigns.push_back((node, reign));
            if self.reigns.len() > KEPT_MAX {
                self.reigns.pop_front();
            }
        }
    }

    /// Returns the start time of each recorded tenure.
    pub(super) fn elections_ns(&self) -> impl Iterator<Item = u64> {
        self.reigns.iter().map(|(_, reign)| reign.from_ns)
    }

    /// Returns the most recently elected node that was leader at `time_ns`.
    pub(super) fn leader_at(&self, time_ns: u64) -> Option<Node> {
        let led = |(_, reign): &&(Node, Reign)| {
            reign.from_ns <= time_ns && reign.until_ns.is_none_or(|until_ns| until_ns > time_ns)
        };
        self.reigns.iter().rev().find(led).map(|(node, _)| *node)
    }

    /// Samples a node's commit and applied indexes.
    pub(super) fn reached(&mut self, sight: Sight, commit: Index, applied: Index) {
        let samples = &mut self.samples[usize::from(sight.node)];
        let time_ns = sight.mono_ns;
        let sample = Sample { time_ns, commit, applied };
        match samples.back_mut() {
            Some(last) if time_ns.saturating_sub(last.time_ns) < SAMPLE_NS => {
                (last.commit, last.applied) = (commit, applied);
            }
            _ => samples.push_back(sample),
        }
        if samples.len() > KEPT_MAX {
            samples.pop_front();
        }
    }

    /// Returns a liveness violation in `window`, if any. A window that is too short is not checked.
    pub(super) fn missed(
        &self,
        nodes: &[NodeState],
        names: &Names,
        quiet: &Quiet,
    ) -> Option<Missed> {
        let election_ms =
            nodes.iter().filter_map(|node| Some(node.start.as_ref()?.election_ms)).max()?;
        let bound_ns = election_ms.saturating_mul(1_000_000 * ELECTION_TIMEOUTS).max(BOUND_NS_MIN);
        let due_ns = quiet.from_ns.saturating_add(bound_ns);
        if due_ns > quiet.until_ns {
            return None;
        }
        self.no_leader(nodes, quiet, due_ns)
            .or_else(|| self.left_behind(nodes, names, quiet, due_ns))
    }

    fn no_leader(&self, nodes: &[NodeState], quiet: &Quiet, due_ns: u64) -> Option<Missed> {
        let led = |reign: &Reign| {
            reign.from_ns <= due_ns
                && reign.until_ns.is_none_or(|until_ns| until_ns >= quiet.from_ns)
        };
        // A leader that was killed never traces the end of its tenure. Whether a spare was up is
        // unknown, so it may be the leader.
        let is_up = |node: Node| quiet.live.contains(&node) || quiet.spares.contains(&node);
        let n_members = nodes.len() - quiet.spares.len();
        let counts = |node: Node, reign: &Reign| is_up(node) || reign.until_ns.is_some();
        if self.reigns.iter().any(|(node, reign)| led(reign) && counts(*node, reign))
            || quiet.live.len() <= n_members / 2
        {
            return None;
        }
        let message = format!(
            "the cluster had no leader within {} ms after the last fault was healed",
            (due_ns - quiet.from_ns) / 1_000_000
        );
        let last = self.reigns.back().map(|(node, reign)| {
            format!(
                "the last leader was {}, which became leader at time {} ns",
                nodes[*node].name, reign.from_ns
            )
        });
        Some((message, last.into_iter().collect()))
    }

    fn left_behind(
        &self,
        nodes: &[NodeState],
        names: &Names,
        quiet: &Quiet,
        due_ns: u64,
    ) -> Option<Missed> {
        let config = &nodes[self.reigns.back()?.0].config;
        let at = |node: Node, time_ns: u64| {
            self.samples[node].iter().take_while(|sample| sample.time_ns <= time_ns).last()
        };
        let target =
            (0..nodes.len()).filter_map(|node| Some(at(node, quiet.from_ns)?.commit)).max()?;
        let is_voter = |node: Node| {
            nodes[node]
                .member()
                .is_some_and(|member| config.sets().flatten().any(|voter| *voter == member))
        };
        let mut behind =
            quiet.live.iter().copied().filter(|node| is_voter(*node)).filter_map(|node| {
                let applied = at(node, due_ns)?.applied;
                (applied < target).then_some((node, applied))
            });
        let (node, applied) = behind.next()?;
        let member = nodes[node].member().map(|member| names.get(member)).unwrap_or_default();
        let message = format!(
            "{member} had applied entries only up to index {applied} by {} ms after the last \
             fault was healed, although index {target} was committed before the heal",
            (due_ns - quiet.from_ns) / 1_000_000
        );
        let others = behind
            .map(|(node, applied)| format!("{} had applied index {applied}", nodes[node].name));
        Some((message, others.collect()))
    }
}
