//! Defines the policies by which a client picks the node for its operations.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which node a client sends its operations to.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Bind")]
pub enum NodeBinding {
    /// Stay on the same node, even after an error, so that both sides of a partition get requests.
    /// Exception: if Squall cannot query the store for its leader, clients follow redirects.
    #[default]
    Node,
    /// After an error, switch to the node that the response redirects to, or else to the next node
    /// in the cluster.
    Any,
    /// Start on the node that reports itself as the leader. After an error, follow the redirect, or
    /// else look up the leader again; if there is no leader, switch to the next node.
    Leader,
    /// Like `any`, with two exceptions. Half of the clients stay on their node after a timeout, so
    /// that a deposed leader still gets requests. One client in five behaves as with `node`, so
    /// that both sides of a partition get requests.
    Follow,
}
