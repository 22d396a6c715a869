//! Applies `--nodes`, which sets the size of a cluster or of some of its roles.

use anyhow::Result;
use serde::{Serialize, Serializer};
use squall_nemeses::Topology;

use super::peer_trial::are_nodes_unrelated;
use super::{PlanArgs, Planner};
use crate::host::sandbox::availability;
use crate::plan::options::run_options::RunOptions;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::support::console::stdout;
use crate::support::exit::usage;

const UNRELATED: &str = "three nodes neither contacted each other nor shared a write";

/// One value of `--nodes`: `5` or `master=5`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NodeCount {
    role: Option<String>,
    count: u32,
}

impl Serialize for NodeCount {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.role.iter().cloned().chain([self.count.to_string()]))
    }
}

pub(super) fn parse_node_count(text: &str) -> Result<NodeCount, String> {
    let (role, count) = text.split_once('=').map_or((None, text), |(role, it)| (Some(role), it));
    let count = count.parse().map_err(|_| "expected a number, or ROLE=NUM such as `master=5`")?;
    if role.is_some() && !(1..=100).contains(&count) {
        return Err("a role must have between 1 and 100 nodes".into());
    }
    Ok(NodeCount { role: role.map(str::to_owned), count })
}

fn resize(file: &mut ClusterFileSettings, counts: &[NodeCount]) -> Result<(), String> {
    for NodeCount { role, count } in counts {
        match (role, &file.role_sizes()[..]) {
            (Some(role), _) | (None, [(role, _)]) => {
                file.resize_roles(&[(role.clone(), *count)])?
            }
            (None, []) => file.nodes = *count,
            (None, roles) => {
                let names: Vec<&str> = roles.iter().map(|(name, _)| name.as_str()).collect();
                return Err(format!(
                    "the cluster file has the roles {}; name the one to resize, as in `--nodes \
                     {role}={count}`, or `nodes = {{ {role} = {count} }}` in `[usual]`",
                    names.join(", "),
                    role = names[0]
                ));
            }
        }
    }
    Ok(())
}

/// Applies `nodes` from the `[usual]` table.
pub(super) fn apply_usual_nodes(
    file: &mut ClusterFileSettings,
    counts: &[NodeCount],
) -> Result<(), String> {
    if !counts.is_empty() && file.cluster.describes_existing_cluster() {
        return Err("Squall cannot resize a running cluster; remove the field".into());
    }
    resize(file, counts)
}

/// What is known about whether the nodes of a cluster file work together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PeerKnowledge {
    /// The file or the options decide the number of nodes, so no trial is needed.
    FromOptions,
    Related,
    Unrelated,
    /// The trial was not made, or had no result.
    Unobserved,
}

/// Gives `file` one node if it may describe a single server, and a trial confirms that.
pub(super) fn size_by_observation(
    file: &mut ClusterFileSettings,
    options: &RunOptions,
) -> PeerKnowledge {
    if file.nodes == 1 || !file.cluster.may_be_single_server(&file.files) {
        return PeerKnowledge::FromOptions;
    }
    match are_nodes_unrelated(file, options) {
        Some(true) => {
            file.nodes = 1;
            let doubt = if availability::is_unconfined() {
                " (without the sandbox, a store may take its peers' addresses for its own)"
            } else {
                ""
            };
            stdout::print_note_once(&format!(
                "one node: {UNRELATED}{doubt}, so replication is not tested; `--nodes` sets the number"
            ));
            PeerKnowledge::Unrelated
        }
        Some(false) => PeerKnowledge::Related,
        None => PeerKnowledge::Unobserved,
    }
}

impl Planner {
    /// Returns why the number of nodes is fixed, or `None` if it is only a default. Tells the
    /// user once if the default is one node.
    pub(crate) fn fixed_node_count(&self) -> Option<&'static str> {
        let topology = self.layout.as_ref().map(|_| "the size of the topology");
        if let Some(source) = topology.or(self.source_of(|it| !it.nodes.is_empty())) {
            return Some(source);
        }
        if self.store.is_existing_cluster() {
            return Some("the running servers");
        }
        if self.store.has_roles() {
            return Some("the sizes of the roles");
        }
        match self.peers {
            PeerKnowledge::Unrelated => Some(UNRELATED),
            PeerKnowledge::Unobserved => {
                Some("the default, unless a run finds the nodes unrelated")
            }
            _ if self.store.nodes() == 1 => {
                let why = self.store.own_commands().single_server_reason()?;
                stdout::print_note_once(&format!("one node: {why}; `--nodes` starts more"));
                Some(why)
            }
            _ => None,
        }
    }
}

impl PlanArgs {
    /// Returns the value of `--nodes` that names no role.
    pub(super) fn total_nodes(&self) -> Option<u32> {
        self.nodes.iter().find(|it| it.role.is_none()).map(|it| it.count)
    }

    /// Checks that `--nodes` sets no size twice, and names roles only for a cluster file.
    pub(super) fn check_node_counts(&self, is_cluster_file: bool) -> Result<()> {
        for (index, NodeCount { role, count }) in self.nodes.iter().enumerate() {
            if self.nodes[..index].iter().any(|earlier| earlier.role == *role) {
                return Err(usage("--nodes sets the same size twice", "remove one of the values"));
            }
            if role.is_some() && !is_cluster_file {
                let what = format!("--nodes: {} has no roles", self.system_name());
                return Err(usage(what, format!("use `--nodes {count}`")));
            }
        }
        Ok(())
    }

    /// Gives a cluster that Squall starts the size that `--nodes` or the topology asks for.
    pub(super) fn resize_cluster(
        &self,
        file: &mut ClusterFileSettings,
        topology: Option<&Topology>,
    ) -> Result<()> {
        let wrong = |why: String| usage(format!("--nodes: {why}"), "");
        let listed = file.nodes;
        resize(file, &self.nodes).map_err(wrong)?;
        let count = self.topology.node_count(topology, self.total_nodes(), file.nodes)?;
        match (file.cluster.describes_existing_cluster(), file.role_sizes().is_empty()) {
            (true, _) if file.nodes != listed => Err(usage(
                "--nodes cannot change the size of a running cluster, whose nodes are listed in \
                 the cluster file",
                "",
            )),
            (false, true) => resize(file, &[NodeCount { role: None, count }]).map_err(wrong),
            (false, false) if count != file.nodes => Err(usage(
                format!("the topology has {count} nodes, but the roles have {}", file.nodes),
                "change `--topology`, or resize a role with `--nodes ROLE=NUM`",
            )),
            _ => Ok(()),
        }
    }
}
