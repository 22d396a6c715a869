//! Defines the trait that all fault kinds implement and the context in which they are validated and
//! resolved.

use super::resolve::check_target_choice;
use super::{DutyCycle, FaultInfo, ResolvedFault};
use crate::capability::Capability;
use crate::disk::DiskFaultState;
use crate::link_quality::LinkQuality;
use crate::target::{ObservedRoles, SkipReason, TargetChoice};
use crate::topology::Topology;
use crate::world::DesiredState;

/// The roles that the harness must look up before a fault can be resolved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoleQuery {
    /// Whether the current leader is needed.
    pub leader: bool,
    /// Whether the current election candidates are needed.
    pub candidate: bool,
    /// Whether the length of each node's log is needed.
    pub logs: bool,
    /// Index of the key whose replicas are needed, modulo the number of keys in use.
    pub key_pick: Option<u32>,
    /// Whether the node that emitted the fault's trigger event is needed.
    pub source: bool,
}

impl RoleQuery {
    /// A query for the leader only.
    pub const LEADER: RoleQuery =
        RoleQuery { leader: true, candidate: false, logs: false, key_pick: None, source: false };

    /// Returns a query for only the coordinator and replicas of the key that `key_pick` selects.
    #[must_use]
    pub fn for_key(key_pick: u32) -> RoleQuery {
        RoleQuery { key_pick: Some(key_pick), ..RoleQuery::default() }
    }

    /// Returns the capabilities needed to answer this query. A key needs only its replicas, because
    /// in some systems any node can coordinate.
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
    /// Spare nodes, disjoint from `nodes`. When resolving a fault, only the available ones, with
    /// those that never ran first.
    pub spares: &'a [String],
    /// The nodes' racks, zones and regions, if configured.
    pub topology: Option<&'a Topology>,
}

/// The features of a deployment that determine which fault kinds are possible.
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

/// The cluster state against which a fault is resolved.
#[derive(Clone, Copy, Debug)]
pub struct FaultContext<'a> {
    /// The initial nodes and the spare nodes that have joined.
    pub nodes: &'a [String],
    /// The available spare nodes, with those that never ran first.
    pub spares: &'a [String],
    /// The nodes' failure domains, if configured.
    pub topology: Option<&'a Topology>,
    /// The current desired state, plus nodes that are down for other reasons.
    pub now: &'a DesiredState,
    /// The answers to the fault's role query.
    pub roles: &'a ObservedRoles,
}

impl FaultContext<'_> {
    /// Returns the first of `nodes` whose disk fault state satisfies `predicate`.
    pub(super) fn find_node_by_disk_fault<'n>(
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

    /// Returns the fault's target choice, if it has one.
    fn target(&self) -> Option<&TargetChoice>;

    /// Returns the target choice mutably, to fill in defaults that a plan omits.
    fn target_mut(&mut self) -> Option<&mut TargetChoice>;

    /// Returns the node order used to select targets, if any. An order that the plan omits is
    /// generated at random.
    fn order_mut(&mut self) -> Option<&mut Vec<String>> {
        self.target_mut().and_then(TargetChoice::order_mut)
    }

    fn allows_multiple_targets(&self) -> bool {
        true
    }

    /// Chooses the target nodes and computes the state that the fault imposes.
    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, SkipReason>;

    /// Returns the on/off cycle of an intermittent fault.
    fn pulse(&self) -> Option<DutyCycle> {
        None
    }

    /// Returns the quality that the fault imposes on its links, if it is a link fault.
    fn quality(&self) -> Option<LinkQuality> {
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
        match target.group_name().filter(|_| !self.allows_multiple_targets()) {
            Some(name) => Err(format!(
                "the target `{name}` selects several nodes, but a `{}` fault can target only one",
                self.info().name
            )),
            None => check_target_choice(target, nodes),
        }
    }

    /// Like [`FaultBehaviour::validate`], for kinds that also depend on the topology or spare
    /// nodes.
    fn validate_for_cluster(&self, cluster: ClusterLayout<'_>) -> Result<(), String> {
        self.validate(cluster.nodes)
    }

    /// Returns the roles that must be looked up before the fault can be resolved.
    fn role_query(&self) -> RoleQuery {
        self.target().map_or_else(RoleQuery::default, TargetChoice::required_roles)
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
