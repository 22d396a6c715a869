//! The context that a Raft rule gets with each event: the state of all nodes just before it.

use std::collections::BTreeMap;

use squall_record::trace::SharedStr;

use super::event::VoterConfig;
use super::node::TracedNode;
use super::violation::{RaftEventRef, TraceNodeIndex, TraceNodeSet};

/// The state of all nodes as a rule sees it while checking one trace event. It includes the effects
/// of every event that happened before, and possibly of some concurrent events.
#[derive(Clone, Copy)]
pub(super) struct RaftTraceContext<'a> {
    pub(super) nodes: &'a [TracedNode],
    /// The node on which each member runs, or last ran.
    pub(super) member_nodes: &'a BTreeMap<SharedStr, TraceNodeIndex>,
    /// The node that emitted the event.
    pub(super) node: TraceNodeIndex,
    pub(super) event_ref: RaftEventRef,
}

/// Describes a set of voters in which fewer than a majority met some condition, such as having an
/// entry on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct QuorumShortfall {
    /// Number of voters that met the condition, or about which nothing is known.
    pub(super) n_counted: usize,
    pub(super) n_voters: usize,
    /// The nodes that did not meet the condition.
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

    /// Returns whether two names refer to the same member. A message may be addressed by node name
    /// instead of member name.
    pub(super) fn is_same_member(&self, one: &str, other: &str) -> bool {
        one == other || self.host_name(one) == self.host_name(other)
    }

    /// Returns the name of the node that runs `member`. For example, member `n1.2` runs on node
    /// `n1`, whose disk has been replaced twice.
    fn host_name(&self, member: &'a str) -> &'a str {
        match self.member_nodes.get(member) {
            Some(node) => &self.nodes[*node].name,
            None => member,
        }
    }

    /// Returns the set of all nodes.
    pub(super) fn all_nodes(&self) -> TraceNodeSet {
        (0..self.nodes.len()).fold(0, |nodes, node| nodes | node_bit(node))
    }

    /// Checks that a majority of the voters in `config` satisfy `condition`, and returns the
    /// shortfall if they do not. A joint configuration needs a majority in each of its voter sets.
    ///
    /// A voter about which nothing is known is assumed to satisfy the condition. That is the case
    /// if it has no trace, or if its node now runs a different member.
    pub(super) fn find_quorum_shortfall(
        &self,
        config: &VoterConfig,
        condition: impl Fn(&SharedStr, &TracedNode) -> bool,
    ) -> Option<QuorumShortfall> {
        config.voter_sets().find_map(|voters| {
            let mut missing = QuorumShortfall { n_counted: 0, n_voters: voters.len(), absent: 0 };
            for voter in voters {
                let node = self
                    .member_nodes
                    .get(voter)
                    .filter(|node| self.nodes[**node].member_name() == Some(voter));
                match node {
                    Some(node) if !condition(voter, &self.nodes[*node]) => {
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
