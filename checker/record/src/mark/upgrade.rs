//! The events of a staged upgrade.

use serde::{Deserialize, Serialize};

/// An event in the course of an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the checker's `UpgradeRecord` describes the fields")]
pub enum UpgradeEvent {
    Planned { variant: String, stages: Vec<String>, first_fault: u64 },
    StageBegan { stage: String },
    StageVerified { stage: String },
    StageFailed { stage: String, reason: String },
    FaultsBegan,
    Outage(UpgradeOutage),
    Untested { what: String },
    StopForced { node: String, signal: String, waited_ms: u64 },
}

/// The time for which one node was down, without any other fault.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeOutage {
    /// The node's name.
    pub node: String,
    /// The node's role; empty if the cluster has no roles.
    pub role: String,
    /// Whether the node had said that it leads.
    pub was_leader: bool,
    /// The time until the store acknowledged a new write, if it did within `limit_ms`.
    pub served_ms: Option<u64>,
    /// How long Squall would wait for that write.
    pub limit_ms: u64,
    /// The stage, which follows from the order of the events. It is empty after the last stage.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stage: String,
}
