//! Defines the result of resolving a fault, as recorded in receipts.

use serde::{Deserialize, Serialize};

use crate::target::KeyPlacement;
use crate::world::DesiredState;

/// The on/off cycle of an intermittent fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DutyCycle {
    /// Duration of each active phase, in milliseconds.
    pub on_ms: u64,
    /// Duration of each inactive phase, in milliseconds.
    pub off_ms: u64,
}

/// A fault whose target nodes have been chosen. It has everything needed to replay the same
/// injection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResolvedFault {
    /// The target nodes, if any. Injection and heal are verified on each. Older histories have a
    /// single name in the field `node`.
    #[serde(
        default,
        alias = "node",
        deserialize_with = "crate::stored::deserialize_one_or_many",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub nodes: Vec<String>,
    /// The key whose coordinator or replicas are targeted, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyPlacement>,
    /// The state that the fault imposes.
    pub state: DesiredState,
}
