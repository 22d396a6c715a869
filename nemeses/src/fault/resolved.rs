//! Defines the result of resolving a fault, as recorded in receipts.

use serde::{Deserialize, Deserializer, Serialize};

use crate::target::KeyRoles;
use crate::world::State;

/// The on/off cycle of an intermittent fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pulse {
    /// Duration of each active phase, in milliseconds.
    pub on_ms: u64,
    /// Duration of each inactive phase, in milliseconds.
    pub off_ms: u64,
}

/// A fault with concrete targets; it holds enough to replay the same injection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resolved {
    /// The target nodes, if any. Injection and heal are verified on each. Older histories have a
    /// single name in the field `node`.
    #[serde(
        default,
        alias = "node",
        deserialize_with = "one_or_several",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub nodes: Vec<String>,
    /// The key whose coordinator or replicas are targeted, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyRoles>,
    /// The state that the fault imposes.
    pub state: State,
}

/// Deserialises a list of node names, or the single name that older histories contain.
fn one_or_several<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Names {
        One(String),
        Several(Vec<String>),
    }
    Ok(match Option::<Names>::deserialize(deserializer)? {
        None => Vec::new(),
        Some(Names::One(node)) => vec![node],
        Some(Names::Several(nodes)) => nodes,
    })
}
