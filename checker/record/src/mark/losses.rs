//! Data that a store lost in a power failure, or dropped by design.

use serde::{Deserialize, Serialize};

/// The data that one node lost in one power failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerLoss {
    /// Name of the node.
    pub node: String,
    /// The files on the node's disk that lost data, sorted by the age of the lost change, oldest
    /// first.
    pub files: Vec<FileLoss>,
    /// Paths and sizes of the files in the node's `/tmp` and `/dev/shm`.
    pub scratch: Vec<(String, u64)>,
}

/// The data that one file on disk lost in a power failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileLoss {
    /// The path of the file.
    pub path: String,
    /// The number of bytes that were lost.
    pub bytes: u64,
    /// Age of the file's oldest change that was not durable.
    pub age_ms: u64,
    /// Whether the file lost its directory entry, not only data.
    pub lost_name: bool,
    /// Whether the node had asked for a sync of the change, which Squall blocked, failed or ignored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sync_thwarted: bool,
}

/// Why a server dropped keys. A later variant can explain more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyDropCause {
    /// Eviction of keys with an expiry time, which only locks have.
    VolatileEviction,
    /// The server does not tell whether it evicts.
    Unobserved,
    /// Eviction of any keys.
    Eviction,
    /// A crash or a failover emptied PostgreSQL's unlogged tables.
    UnloggedTables,
}
