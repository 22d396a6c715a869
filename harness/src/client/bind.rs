//! Which node a client talks to.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which node a client sends its operations to.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub enum Bind {
    /// Each client always uses the same node (client i uses node i mod n), so the minority side of
    /// a partition is tested too.
    #[default]
    Node,
    /// Switch to the next node after each failed operation.
    Any,
    /// Use the node that reports itself as the leader; if there is no leader, try the next node.
    Leader,
    /// After a failed operation, follow the redirect to the leader, or else try the next node. Half
    /// of the clients do not switch after a timeout, so a deposed leader still gets requests. One
    /// client in five never switches, so both sides of a partition get requests.
    Follow,
}
