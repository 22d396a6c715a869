//! Defines the trait that all fault kinds implement and the context in which they are validated and
//! resolved.

use super::resolve::check_target_choice;
use super::{DutyCycle, FaultInfo, ResolvedFault};
use crate::capability::Capability;
use crate::disk::DiskFaultState;
use crate::link_quality::LinkQuality;
use crate::target::{FaultSkipReason, ObservedRoles, TargetChoice};
use crate::topology::Topology;
use crate::world::DesiredState;

/// What the harness must find out about the running cluster before it can choose a fault's targets,
/// such as which node is the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeRoleQuery {
    /// Whether to look up the current leader.
    pub leader: bool,
    /// Whether to look up the nodes that are currently candidates in an election.
    pub candidate: bool,
    /// Whether to look up the length of each node's replicated log.
    pub logs: bool,
    /// Index of the key whose replicas are needed, modulo the number of keys in use.
    pub key_pick: Option<u32>,
    /// Whether to look up the node that triggered the fault. This applies to faults that are
    /// injected in response to an event on a node.
    pub source: bool,
}

impl NodeRoleQuery {
    /// A query for the leader only.
    pub const LEADER: NodeRoleQuery = NodeRoleQuery {
        leader: true,
        candidate: false,
        logs: false,
        key_pick: None,
        source: false,
    };

    /// Returns a query for only the coordinator and replicas of one key. `key_index` is taken
    /// modulo the number of keys in use.
    #[must_use]
    pub fn for_key(key_index: u32) -> NodeRoleQuery {
        NodeRoleQuery { key_pick: Some(key_index), ..NodeRoleQuery::default() }
    }

    /// Returns the capabilities that the system under test needs in order to answer this query.
    ///
    /// A query about a key needs only [`Capability::Replicas`]. The system does not have to name
    /// the key's coordinator, because in some systems any node can coordinate.
    #[must_use]
    pub fn required_capabilities(&self) -> Vec<Capability> {
        let queried = [
            (self.leader, Capability::Leader),
            (self.candidate, Capability::Candidates),
            (self.logs, Capability::Logs),
            (self.key_pick.is_some(), Capability::Replicas),
        ];
        queried.into_iter().filter_map(|(queried, needed)| queried.then_some(needed)).collect()
    }
}

/// The nodes of a cluster and their failure domains.
#[derive(Clone, Copy, Debug)]
pub struct ClusterLayout<'a> {
    /// Names of all nodes.
    pub nodes: &'a [String],
    /// The spare nodes, none of which is in `nodes`. When a fault is being resolved, this lists
    /// only the available ones, starting with those that never ran.
    pub spares: &'a [String],
    /// The nodes' racks, zones and regions, if configured.
    pub topology: Option<&'a Topology>,
}

/// The optional parts of a deployment that some fault kinds require: a topology, a load balancer
/// and spare nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeploymentFeatures<'a> {
    /// The nodes' racks, zones and regions, if configured.
    pub topology: Option<&'a Topology>,
    /// Whether a load balancer is in front of the nodes.
    pub balancer: bool,
    /// Whether there are spare nodes in addition to the members.
    pub spares: bool,
}

impl<'a> From<&'a [String]> for ClusterLayout<'a> {
    fn from(nodes: &'a [String]) -> ClusterLayout<'a> {
        ClusterLayout { nodes, spares: &[], topology: None }
    }
}

impl<'a> From<&'a Vec<String>> for ClusterLayout<'a> {
    fn from(nodes: &'a Vec<String>) -> ClusterLayout<'a> {
        ClusterLayout::from(nodes.as_slice())
    }
}

/// The current state of the cluster, from which a fault chooses its target nodes.
#[derive(Clone, Copy, Debug)]
pub struct FaultContext<'a> {
    /// The initial nodes and the spare nodes that have joined.
    pub nodes: &'a [String],
    /// The available spare nodes, with those that never ran first.
    pub spares: &'a [String],
    /// The nodes' failure domains, if configured.
    pub topology: Option<&'a Topology>,
    /// The combined effect of the faults that are currently active. Nodes that exited for other
    /// reasons are also marked as down.
    pub now: &'a DesiredState,
    /// The answers to the fault's role query.
    pub roles: &'a ObservedRoles,
}

impl FaultContext<'_> {
    /// Returns the first of `nodes` whose disk fault state satisfies `predicate`.
    pub(super) fn find_node_with_disk_fault<'n>(
        &self,
        nodes: &'n [String],
        predicate: impl Fn(&DiskFaultState) -> bool,
    ) -> Option<&'n String> {
        nodes.iter().find(|node| self.now.disks.get(*node).is_some_and(&predicate))
    }
}

/// The behaviour of one fault kind. The default methods suit faults that target chosen nodes.
pub(super) trait FaultBehaviour {
    /// Returns the static description of this fault kind.
    fn info(&self) -> &'static FaultInfo;

    /// Returns the rule for choosing the fault's target nodes, such as "the leader", if the fault
    /// has one.
    fn target(&self) -> Option<&TargetChoice>;

    /// Returns the rule for choosing the fault's target nodes, mutably, so that settings omitted
    /// from the plan can be filled in.
    fn target_mut(&mut self) -> Option<&mut TargetChoice>;

    /// Returns the list of nodes, in order of preference, from which the fault picks its targets,
    /// if it has one. If the plan omits the list, it is generated at random.
    fn target_order_mut(&mut self) -> Option<&mut Vec<String>> {
        self.target_mut().and_then(TargetChoice::preference_order_mut)
    }

    fn links_mut(&mut self) -> Option<&mut super::links::LinkSelector> {
        None
    }

    fn allows_multiple_targets(&self) -> bool {
        true
    }

    /// Chooses the target nodes and returns them with the fault's effect, such as the links to cut.
    /// Fails if the fault has to be skipped.
    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason>;

    /// Returns the on/off cycle of an intermittent fault.
    fn duty_cycle(&self) -> Option<DutyCycle> {
        None
    }

    /// Returns the quality that the fault imposes on its links, if it is a link fault.
    fn link_quality(&self) -> Option<LinkQuality> {
        None
    }

    /// Checks the fault's parameters; the error names the invalid one.
    fn validate_parameters(&self) -> Result<(), String> {
        Ok(())
    }

    /// Validates a hand-written fault; the error names the invalid field or value.
    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        self.validate_parameters()?;
        let Some(target) = self.target() else { return Ok(()) };
        match target.minority_or_majority_label().filter(|_| !self.allows_multiple_targets()) {
            Some(name) => Err(format!(
                "the target `{name}` selects several nodes, but a `{}` fault can target only one",
                self.info().name
            )),
            None => check_target_choice(target, nodes),
        }
    }

    /// Validates a hand-written fault against the cluster's nodes, topology and spare nodes. By
    /// default, only the nodes are used.
    fn validate_for_cluster(&self, cluster: ClusterLayout<'_>) -> Result<(), String> {
        self.validate(cluster.nodes)
    }

    /// Returns the roles that must be looked up before the fault can be resolved.
    fn role_query(&self) -> NodeRoleQuery {
        self.target().map_or_else(NodeRoleQuery::default, TargetChoice::required_roles)
    }
}

/// Implements `target` and `target_mut` for a fault with a `target` field.
macro_rules! hits_target {
    () => {
        fn target(&self) -> Option<&TargetChoice> {
            Some(&self.target)
        }

        fn target_mut(&mut self) -> Option<&mut TargetChoice> {
            Some(&mut self.target)
        }
    };
}

/// Implements `target` and `target_mut` for a fault without a target choice.
macro_rules! hits_no_target {
    () => {
        fn target(&self) -> Option<&TargetChoice> {
            None
        }

        fn target_mut(&mut self) -> Option<&mut TargetChoice> {
            None
        }
    };
}

pub(super) use {hits_no_target, hits_target};
