//! The `[role.NAME]` tables of a cluster file.
//!
//! A role's fields override those at the top of the file. [`ClusterFile::role_files`] applies them,
//! so that all code that deals with a single node sees an ordinary cluster file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::program_table::ProgramTable;
use super::service_table::ServiceTable;
use crate::stores::cluster_file::{ClusterFile, ClusterFileDuration, ClusterFileSettings};
use crate::stores::recovery_times::StoreRecoveryTimes;
use crate::stores::roles::NodeRole;
use crate::stores::stop::ShutdownSignal;
use crate::support::codec::SourceDocument;
use crate::support::spelling::suggest_or_list;

/// A set of nodes that run the same programs. A field that the role omits defaults to the field of
/// the same name at the top of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RoleTable {
    /// Number of nodes. Defaults to 1; `--nodes NAME=COUNT` overrides it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) count: Option<u32>,
    /// Whether clients send their requests to these nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::stores::cluster_file) clients: bool,
    /// The roles that must be ready before these nodes start for the first time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::stores::cluster_file) after: Vec<String>,
    /// Roles with a lower value get the lower node numbers. Defaults to the role's position in the
    /// file, counting from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) order: Option<usize>,
    /// The port that the nodes listen on, available to commands as `$PORT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) port: Option<u16>,
    /// The command that starts a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) run: Option<String>,
    /// The container image that the nodes run from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) image: Option<String>,
    /// Further directories inside the image where a node stores its data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::stores::cluster_file) data: Vec<PathBuf>,
    /// A command that runs once in each node's directory, before the node first starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) init: Option<String>,
    /// The readiness check: a URL that returns status 200, or a command that exits with 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) ready: Option<String>,
    /// A URL or command that succeeds only on the leader of this role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) leader: Option<String>,
    /// A command that prints the groups, such as shards, that the node leads, one per line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) leads: Option<String>,
    /// The format of each node's entry in `$PEERS_NAME`. Defaults to `$IP`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) peers: Option<String>,
    /// How long a killed node takes to serve again after it is restarted, such as `2s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) returns: Option<ClusterFileDuration>,
    /// The failover time of this role, such as `6s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) takes_over: Option<ClusterFileDuration>,
    /// The signal that stops a node cleanly in an upgrade. Defaults to the image's `STOPSIGNAL`, or
    /// `SIGTERM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) stop_signal: Option<ShutdownSignal>,
    /// How long a node may take to stop before it is killed. Defaults to `10s` plus `returns`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) stop_grace_period: Option<ClusterFileDuration>,
    /// Further lists of this role's nodes: each entry gives the format for a variable `$PEERS_NAME`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::stores::cluster_file) peer_lists: BTreeMap<String, String>,
    /// Templates of configuration files, by their path in the node's directory.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::stores::cluster_file) config: BTreeMap<String, String>,
    /// The programs of each node, by name. Use this instead of `run`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::stores::cluster_file) programs: BTreeMap<String, ProgramTable>,
    /// The fields of `[service.NAME]` that apply to each node of this role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) service: Option<ServiceTable>,
}

impl RoleTable {
    pub(in crate::stores::cluster_file) fn n_nodes(&self) -> u32 {
        self.count.unwrap_or(1)
    }

    /// Overrides the fields of `file` with those that this role sets.
    fn apply_to(self, mut file: ClusterFile) -> ClusterFile {
        if self.run.is_some() || !self.programs.is_empty() {
            (file.run, file.programs) = (self.run.unwrap_or_default(), self.programs);
        }
        if self.leader.is_some() || self.leads.is_some() {
            (file.leader, file.leads) = (self.leader, self.leads);
        }
        file.image = self.image.or(file.image);
        match file.image {
            Some(_) => file.program = None,
            None => file.keep_image_env = None,
        }
        file.stop_signal = self.stop_signal.or(file.stop_signal);
        file.stop_grace_period = self.stop_grace_period.or(file.stop_grace_period);
        file.config.extend(self.config);
        file.peer_lists = self.peer_lists;
        file.data.extend(self.data);
        ClusterFile {
            port: self.port.unwrap_or(file.port),
            init: self.init.or(file.init),
            ready: self.ready.or(file.ready),
            peers: self.peers.or(file.peers),
            returns: self.returns.or(file.returns),
            takes_over: self.takes_over.or(file.takes_over),
            ..file
        }
    }
}

impl ClusterFile {
    pub(crate) fn has_roles(&self) -> bool {
        !self.role.is_empty()
    }

    /// Returns the name of each role, in the order of their nodes, with the file as it applies to that
    /// role. A file without roles has one, with an empty name.
    pub(crate) fn role_files(&self) -> Vec<(String, ClusterFile)> {
        let mut shared = self.clone();
        let mut roles = Vec::from_iter(std::mem::take(&mut shared.role));
        if roles.is_empty() {
            return vec![(String::new(), shared)];
        }
        roles.sort_by_key(|(_, role)| role.order);
        roles.into_iter().map(|(name, role)| (name, role.apply_to(shared.clone()))).collect()
    }

    /// Returns whether clients use the role `name`. A file's only role needs no `clients` field.
    pub(in crate::stores::cluster_file) fn role_serves_clients(&self, name: &str) -> bool {
        let roles = &self.role;
        roles.len() < 2 || roles[name].clients
    }

    /// Returns the images that nodes run from, starting with the one that `--program` replaces.
    pub(crate) fn images(&self) -> Vec<String> {
        let mut images: Vec<String> =
            self.start_files().into_iter().filter_map(|(.., file)| file.image).collect();
        images.sort_by_key(|image| Some(image) != self.image.as_ref());
        let mut seen = BTreeSet::new();
        images.retain(|image| seen.insert(image.clone()));
        images
    }

    /// Stores the order in which `document` lists the roles, which a plan would otherwise lose.
    pub(in crate::stores::cluster_file) fn number_roles(&mut self, document: &SourceDocument<'_>) {
        let offsets = document.offsets_of_keys("role");
        let mut roles = Vec::from_iter(&mut self.role);
        roles.sort_by_key(|(name, _)| offsets.get(name.as_str()).copied());
        for (position, (_, role)) in (1..).zip(roles) {
            role.order.get_or_insert(position);
        }
    }

    fn recovery_times(&self) -> Option<StoreRecoveryTimes> {
        self.returns.or(self.takes_over).map(|_| StoreRecoveryTimes {
            restart_ms: self.returns.map_or(0, ClusterFileDuration::as_ms),
            failover_ms: self.takes_over.map_or(0, ClusterFileDuration::as_ms),
        })
    }

    /// Returns the number of nodes in all roles, or `None` if the file has no roles.
    pub(in crate::stores::cluster_file) fn n_nodes_in_roles(&self) -> Option<u32> {
        self.role.values().map(RoleTable::n_nodes).reduce(u32::saturating_add)
    }
}

impl ClusterFileSettings {
    /// Returns the roles in the order of their nodes. There is at least one.
    pub(crate) fn roles(&self) -> Vec<NodeRole> {
        self.roles_with_files().into_iter().map(|(role, _)| role).collect()
    }

    pub(in crate::stores::cluster_file) fn roles_with_files(&self) -> Vec<(NodeRole, ClusterFile)> {
        let mut names = (1..=Self::NODES_MAX).map(|number| format!("n{number}"));
        let describe = |(name, file): (String, ClusterFile)| {
            let table = self.cluster.role.get(&name);
            let has_groups = file.leads.is_some();
            let role = NodeRole {
                nodes: names
                    .by_ref()
                    .take(table.map_or(self.nodes, RoleTable::n_nodes) as usize)
                    .collect(),
                serves_clients: self.cluster.role_serves_clients(&name),
                has_leader: has_groups || file.leader.is_some(),
                has_groups,
                times: file.recovery_times(),
                after: table.map(|table| table.after.clone()).unwrap_or_default(),
                programs: file.node_programs(),
                name,
            };
            (role, file)
        };
        self.cluster.role_files().into_iter().map(describe).collect()
    }

    /// Returns the files of the roles that serve clients.
    pub(in crate::stores::cluster_file) fn serving_files(
        &self,
    ) -> impl Iterator<Item = ClusterFile> {
        self.roles_with_files()
            .into_iter()
            .filter_map(|(role, it)| role.serves_clients.then_some(it))
    }

    /// Returns the number of nodes in each role. The result is empty if the file has no roles.
    pub(crate) fn role_sizes(&self) -> Vec<(String, u32)> {
        let roles = self.cluster.role.iter();
        roles.map(|(name, role)| (name.clone(), role.n_nodes())).collect()
    }

    /// Sets the number of nodes in some roles.
    ///
    /// # Errors
    /// If the file has no such role.
    pub(crate) fn resize_roles(&mut self, sizes: &[(String, u32)]) -> Result<(), String> {
        let roles = &mut self.cluster.role;
        for (name, count) in sizes {
            let Some(role) = roles.get_mut(name) else {
                let known: Vec<&str> = roles.keys().map(String::as_str).collect();
                return Err(match known.is_empty() {
                    true => format!("the cluster file has no roles; use `--nodes {count}`"),
                    false => format!("unknown role `{name}`{}", suggest_or_list(name, &known)),
                });
            };
            if role.n_nodes() != *count {
                role.count = Some(*count);
            }
        }
        self.nodes = self.cluster.n_nodes_in_roles().unwrap_or(self.nodes);
        Ok(())
    }
}
