//! Describes the roles of a cluster's nodes, and the programs that run on them.

use std::path::Path;

use super::SystemPlan;
use super::recovery_times::StoreRecoveryTimes;

/// A set of nodes that run the same programs. A system without roles has one, with an empty name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeRole {
    pub(crate) name: String,
    pub(crate) nodes: Vec<String>,
    pub(crate) serves_clients: bool,
    /// Whether the nodes report if they lead.
    pub(crate) has_leader: bool,
    /// Whether the nodes lead groups, such as shards, so that several can lead at once.
    pub(crate) has_groups: bool,
    pub(crate) times: Option<StoreRecoveryTimes>,
    /// The roles that must be ready before these nodes first start.
    pub(crate) after: Vec<String>,
    /// The named programs of each node; empty if a node has one command.
    pub(crate) programs: Vec<NodeProgram>,
}

/// One of several named programs on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeProgram {
    pub(crate) name: String,
    /// The program that starts and restarts this one, unless Squall does.
    pub(crate) started_by: Option<String>,
    /// The programs on the same node that must be ready before this one first starts.
    pub(crate) after: Vec<String>,
}

impl NodeRole {
    pub(crate) fn contains(&self, node: &str) -> bool {
        self.nodes.iter().any(|own| own == node)
    }

    pub(crate) fn program(&self, name: &str) -> Option<&NodeProgram> {
        self.programs.iter().find(|program| program.name == name)
    }
}

impl SystemPlan {
    /// Returns the roles whose nodes run `program`, or all if none names it.
    pub(crate) fn roles_that_run(&self, program: &Path) -> Vec<NodeRole> {
        let names = self.file().map(|it| it.cluster.roles_that_run(program)).unwrap_or_default();
        let mut roles = self.roles();
        roles.retain(|role| names.is_empty() || names.contains(&role.name));
        roles
    }

    /// Returns the roles in the order of their nodes. There is at least one.
    pub(crate) fn roles(&self) -> Vec<NodeRole> {
        match self {
            SystemPlan::ClusterFile(settings) => settings.roles(),
            _ => vec![self.all_nodes_as_one_role()],
        }
    }

    /// Returns whether the system is a cluster file with `[role.NAME]` tables.
    pub(crate) fn has_roles(&self) -> bool {
        matches!(self, SystemPlan::ClusterFile(settings) if settings.cluster.has_roles())
    }

    /// Returns the nodes whose role serves clients.
    pub(crate) fn nodes_for_clients(&self) -> Vec<String> {
        self.roles().into_iter().filter(|it| it.serves_clients).flat_map(|it| it.nodes).collect()
    }

    pub(crate) fn n_nodes_for_clients(&self) -> u32 {
        u32::try_from(self.nodes_for_clients().len()).unwrap_or(u32::MAX)
    }

    /// Describes the whole cluster, for a fault that is not limited to a role.
    pub(crate) fn all_nodes_as_one_role(&self) -> NodeRole {
        NodeRole {
            nodes: (1..=self.nodes()).map(|number| format!("n{number}")).collect(),
            serves_clients: true,
            has_leader: self.capabilities().contains(&squall_nemeses::Capability::Leader),
            times: self.spec().recovery_times,
            ..NodeRole::default()
        }
    }
}
