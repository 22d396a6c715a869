//! The context that a Raft rule gets with each event: the state of all nodes just before it.

use std::collections::BTreeMap;

use super::event::VoterConfig;
use super::names::{NameId, RaftNameInterner};
use super::node::TracedNode;
use super::violation::{RaftEventRef, TraceNodeIndex, TraceNodeSet};

/// The cluster state at one event. It reflects every event that happened before that one, and
/// possibly some concurrent events.
#[derive(Clone, Copy)]
pub(super) struct RaftTraceContext<'a> {
    pub(super) nodes: &'a [TracedNode],
    pub(super) names: &'a RaftNameInterner,
    /// The node on which each member runs, or last ran.
    pub(super) member_nodes: &'a BTreeMap<NameId, TraceNodeIndex>,
    /// The node that emitted the event.
    pub(super) node: TraceNodeIndex,
    pub(super) event_ref: RaftEventRef,
}

/// The result of a voter count that fell short of a majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MissingMajority {
    /// Number of voters that were counted, out of `n_voters`.
    pub(super) n_counted: usize,
    pub(super) n_voters: usize,
    /// The nodes of the voters that were not counted.
    pub(super) absent: TraceNodeSet,
}

impl<'a> RaftTraceContext<'a> {
    /// Returns the state of the node that emitted the event.
    pub(super) fn node_state(&self) -> &'a TracedNode {
        &self.nodes[self.node]
    }

    /// Returns the name of the node that emitted the event.
    pub(super) fn node_name(&self) -> &'a str {
        &self.node_state().name
    }

    pub(super) fn member_name(&self, member: NameId) -> &'a str {
        self.names.resolve(member)
    }

    /// Returns whether two names refer to the same member. A message may be addressed by node name
    /// instead of member name.
    pub(super) fn is_same_member(&self, one: NameId, other: NameId) -> bool {
        one == other || self.host_name(one) == self.host_name(other)
    }

    /// Returns the name of the node that hosts `member`: `n1.2` is node `n1` on its third disk.
    fn host_name(&self, member: NameId) -> &'a str {
        match self.member_nodes.get(&member) {
            Some(node) => &self.nodes[*node].name,
            None => self.member_name(member),
        }
    }

    /// Returns the set of all nodes.
    pub(super) fn all_nodes(&self) -> TraceNodeSet {
        (0..self.nodes.len()).fold(0, |nodes, node| nodes | node_bit(node))
    }

    /// Returns the first voter set of `config` in which no majority satisfies `is_counted`, if any.
    /// A voter that has no traced node, or whose node has since become another member, is counted,
    /// because nothing is known about it.
    pub(super) fn find_missing_majority(
        &self,
        config: &VoterConfig,
        is_counted: impl Fn(NameId, &TracedNode) -> bool,
    ) -> Option<MissingMajority> {
        config.voter_sets().find_map(|voters| {
            let mut missing = MissingMajority { n_counted: 0, n_voters: voters.len(), absent: 0 };
            for voter in voters {
                let node = self
                    .member_nodes
                    .get(voter)
                    .filter(|node| self.nodes[**node].member() == Some(*voter));
                match node {
                    Some(node) if !is_counted(*voter, &self.nodes[*node]) => {
                        missing.absent |= node_bit(*node)
                    }
                    _ => missing.n_counted += 1,
                }
            }
            (missing.n_counted < voters.len() / 2 + 1).then_some(missing)
        })
    }
}

/// Returns the node set that contains only `node`.
pub(super) fn node_bit(node: TraceNodeIndex) -> TraceNodeSet {
    1 << node
}
