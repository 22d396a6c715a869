//! The record of each time that a run read all of its data.

use serde::{Deserialize, Serialize};

/// One pass over all data while no client wrote, with the reads that had to be repeated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckpointRecord {
    /// One of `opening`, `stage`, `final` and `restart`.
    pub purpose: String,
    /// When the load was paused for it, if the load was running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_ns: Option<u64>,
    /// When its reads began.
    pub began_ns: u64,
    /// When they had ended.
    pub ended_ns: u64,
    /// The number of reads that no node answered.
    pub unread: u64,
    /// At a stage of an upgrade, the number of keys for which every node lacked a write that the store
    /// promised to keep. If there are any, the load stays paused, and these reads count as final.
    pub lost: u64,
}
