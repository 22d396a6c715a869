//! The fields for stores that were written to run on one machine: `first_run` and `localhost_ports`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::stores::cluster_file::ClusterFile;

/// One port, or a list of ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a port, or a list of ports")]
pub(crate) enum NodePorts {
    One(u16),
    Several(Vec<u16>),
}

impl NodePorts {
    fn as_slice(&self) -> &[u16] {
        match self {
            NodePorts::One(port) => std::slice::from_ref(port),
            NodePorts::Several(ports) => ports,
        }
    }
}

impl ClusterFile {
    /// Returns whether one of these fields shows that the nodes form one cluster.
    pub(in crate::stores::cluster_file) fn relates_nodes(&self) -> bool {
        self.first_run.is_some() || !self.localhost_ports.is_empty()
    }

    /// Returns the entries of `localhost_ports` by node.
    pub(crate) fn ports_by_node(&self) -> BTreeMap<String, Vec<u16>> {
        let entries = self.localhost_ports.iter().zip(1..);
        entries.map(|(ports, number)| (format!("n{number}"), ports.as_slice().to_vec())).collect()
    }

    /// Returns the port at which `node` serves clients: its counterpart of the `port` of `n1`.
    pub(crate) fn client_port_of(&self, node: &str) -> u16 {
        let ports = self.ports_by_node();
        let own = || {
            ports.get(node)?.get(ports.get("n1")?.iter().position(|it| *it == self.port)?).copied()
        };
        own().unwrap_or(self.port)
    }

    pub(in crate::stores::cluster_file) fn validate_habits(
        &self,
        n_nodes: u32,
    ) -> Result<(), String> {
        let has_kinds_of_nodes = self.has_roles() || !self.service.is_empty();
        if self.first_run.is_some()
            && (has_kinds_of_nodes || !self.programs.is_empty() || self.image.is_some())
        {
            return Err("`first_run` cannot be used with roles, services, `programs` or `image`; give the first node a role, and name it in `after`".into());
        }
        let Some(first) = self.localhost_ports.first() else { return Ok(()) };
        if has_kinds_of_nodes {
            return Err("`localhost_ports` cannot be used with roles or services".into());
        }
        let mut lists = self.localhost_ports.iter().map(NodePorts::as_slice);
        if lists.any(|it| it.len() != first.as_slice().len() || it.is_empty() || it.contains(&0)) {
            return Err("`localhost_ports` must give every node the same number of ports, and none may be 0".into());
        }
        let n_listed = self.localhost_ports.len();
        if n_listed != n_nodes as usize {
            return Err(format!(
                "`localhost_ports` is for {n_listed} nodes, not {n_nodes}; add `usual.nodes = {n_listed}`, or list the ports of each node"
            ));
        }
        Ok(())
    }
}
