//! Fault targets: descriptions of nodes, and target choices that are resolved only when the fault
//! is due.
//!
//! A plan cannot know which node will be the leader at a given time. It therefore names a role,
//! such as "the leader", or gives an order in which to search for a running node. At run time the
//! choice is resolved deterministically from the harness's observations, and the result is recorded
//! (`fault/resolve.rs`).

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::shorthand::{
    ExternallyTagged, add_bare_variant_names_to_schema, deserialize_name_or_table,
};

/// The properties of a node that are needed to inject faults into it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TargetNode {
    /// Name of the node, for example `n3`.
    pub id: String,
    /// The node's IP address, which is the source address of all its traffic.
    pub address: Ipv4Addr,
    /// Path of the node's network namespace, for example `/run/netns/n3`.
    pub namespace: PathBuf,
    /// The router-side interface of the node's link, for example `v-n3`.
    pub interface: String,
    /// PID of the node's init process in the harness's PID namespace; `None` while the node is
    /// down.
    pub init_pid: Option<u32>,
    /// The node's data directory.
    pub data: PathBuf,
}

/// The network namespace that forwards all traffic between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouterNamespace {
    /// Path of the router's network namespace.
    pub namespace: PathBuf,
}

/// How the target nodes are chosen. A choice without settings can be written as a plain string; an
/// omitted `order` is generated from the plan's seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, remote = "Self")]
#[schemars(transform = add_bare_variant_names_to_schema)]
pub enum TargetChoice {
    /// The node with this name.
    Node(String),
    /// The first node in a random order that is not down (and, for a pause, not already paused).
    Any {
        /// All nodes.
        #[serde(default)]
        order: Vec<String>,
    },
    /// The node that reports itself as the leader.
    Leader,
    /// The first node in a random order that is up and does not report itself as the leader.
    Follower {
        /// All nodes.
        #[serde(default)]
        order: Vec<String>,
    },
    /// A candidate: a node between its election timeout and the end of the election.
    Candidate,
    /// The first node in a random order among those with the most recent log: the highest last
    /// term, then the highest last index (Ongaro 2014, section 3.6.1). Nodes that do not respond
    /// are excluded.
    Newest {
        /// All nodes.
        #[serde(default)]
        order: Vec<String>,
    },
    /// The node on which the event that triggered the fault occurred.
    Source,
    /// The coordinator of a key in use.
    Coordinator {
        /// A random number that selects the key: its index among the keys in use, modulo their
        /// count.
        #[serde(default)]
        key_pick: u32,
        /// If any node can coordinate, the first node in this order that is up is chosen.
        #[serde(default)]
        order: Vec<String>,
    },
    /// The largest minority of the members, all at once: two of five, one of four.
    Minority(TargetNodeSelection),
    /// The smallest majority of the members, all at once: three of five, three of four.
    Majority(TargetNodeSelection),
}

/// Selects several target nodes at once: the first eligible nodes in `order`, followed by nodes
/// that joined later.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct TargetNodeSelection {
    /// All nodes, in the order in which they are selected.
    #[serde(default)]
    pub order: Vec<String>,
    /// Whether the leader must be included (true) or excluded (false); if omitted, `order` alone
    /// decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<bool>,
}

impl Serialize for TargetChoice {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        TargetChoice::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for TargetChoice {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TargetChoice, D::Error> {
        deserialize_name_or_table(deserializer)
    }
}

impl ExternallyTagged for TargetChoice {
    fn deserialize_tagged<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<TargetChoice, D::Error> {
        TargetChoice::deserialize(deserializer)
    }
}

/// The nodes' roles at the moment when a fault is injected. They turn a target such as "the leader"
/// into a node name. See [`crate::Fault::role_query`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObservedRoles {
    /// The node that reports itself as the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// A candidate: a node between its election timeout and the end of the election.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub candidate: Option<String>,
    /// Term and index of the last log entry, for each node that reports them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub logs: BTreeMap<String, (u64, u64)>,
    /// The node on which the event that triggered the fault occurred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// For a fault that targets a key's nodes: the key, its coordinator and its replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyPlacement>,
    /// When a run is replayed, the nodes that this fault hit in the original run. The replay hits
    /// the same nodes, even if their roles differ this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub struck: Option<RecordedTargets>,
}

/// The targets that a fault actually had.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Struck")]
pub struct RecordedTargets {
    /// The nodes that were chosen.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The spare nodes that were used.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spares: Vec<String>,
    /// The key whose coordinator or replicas were targeted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyPlacement>,
}

/// The nodes that serve a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "KeyRoles")]
pub struct KeyPlacement {
    /// The key.
    pub key: String,
    /// The key's coordinator; absent if any node can coordinate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coordinator: Option<String>,
    /// The nodes that store the key.
    pub replicas: Vec<String>,
}

/// The reason why a scheduled fault could not be injected. Such a fault is reported as skipped, and
/// does not make the run fail.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FaultSkipReason(pub String);
