//! The context that a Raft rule gets with each event: the state of all nodes just before it.

use std::collections::BTreeMap;

use super::breach::{Node, Nodes, Sight};
use super::event::Config;
use super::names::{NameId, Names};
use super::node::NodeState;

/// The cluster state at one event. It reflects every event that happened before that one, and
/// possibly some concurrent events.
#[derive(Clone, Copy)]
pub(super) struct Scene<'a> {
    pub(super) nodes: &'a [NodeState],
    pub(super) names: &'a Names,
    /// The node on which each member runs, or last ran.
    pub(super) homes: &'a BTreeMap<NameId, Node>,
    /// The node that emitted the event.
    pub(super) node: Node,
    pub(super) sight: Sight,
}

/// The result of a voter count that fell short of a majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Missing {
    /// Number of voters that were counted, out of `n_voters`.
    pub(super) n_there: usize,
    pub(super) n_voters: usize,
    /// The nodes of the voters that were not counted.
    pub(super) absent: Nodes,
}

impl<'a> Scene<'a> {
    /// Returns the state of the node that emitted the event.
    pub(super) fn me(&self) -> &'a NodeState {
        &self.nodes[self.node]
    }

    /// Returns the name of the node that emitted the event.
    pub(super) fn name(&self) -> &'a str {
        &self.me().name
    }

    pub(super) fn text(&self, member: NameId) -> &'a str {
        self.names.get(member)
    }

    /// Returns whether two names refer to the same member. A message may be addressed by node name
    /// instead of member name.
    pub(super) fn is_same(&self, one: NameId, other: NameId) -> bool {
        one == other || self.node_name(one) == self.node_name(other)
    }

    /// Returns the name of the node that hosts `member`: `n1.2` is node `n1` on its third disk.
    fn node_name(&self, member: NameId) -> &'a str {
        match self.homes.get(&member) {
            Some(home) => &self.nodes[*home].name,
            None => self.text(member),
        }
    }

    /// Returns the set of all nodes.
    pub(super) fn everybody(&self) -> Nodes {
        (0..self.nodes.len()).fold(0, |nodes, node| nodes | bit(node))
    }

    /// Returns the first voter set of `config` in which no majority satisfies `is_counted`, if any.
    /// A voter that has no traced node, or whose node has since become another member, is counted,
    /// because nothing is known about it.
    pub(super) fn majority_missing(
        &self,
        config: &Config,
        is_there: impl Fn(NameId, &NodeState) -> bool,
    ) -> Option<Missing> {
        config.sets().find_map(|voters| {
            let mut missing = Missing { n_there: 0, n_voters: voters.len(), absent: 0 };
            for voter in voters {
                let home = self
                    .homes
                    .get(voter)
                    .filter(|home| self.nodes[**home].member() == Some(*voter));
                match home {
                    Some(home) if !is_there(*voter, &self.nodes[*home]) => {
                        missing.absent |= bit(*home)
                    }
                    _ => missing.n_there += 1,
                }
            }
            (missing.n_there < voters.len() / 2 + 1).then_some(missing)
        })
    }
}

/// Returns the node set that contains only `node`.
pub(super) fn bit(node: Node) -> Nodes {
    1 << node
}
