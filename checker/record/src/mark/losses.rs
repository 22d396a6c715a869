//! Data that a store lost in a power failure, dropped by design, or kept out of the reach of
//! faults.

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
    /// Whether the node had asked for a sync of the change, which Squall blocked, failed or
    /// ignored.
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

/// A directory in which a node changed files that disk faults cannot reach. A history stores it in
/// the name of a counter of those files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncoveredDirectory {
    /// The path of the directory.
    pub path: String,
    /// Whether it is a mount that the node shares with another service.
    pub is_shared: bool,
}

impl UncoveredDirectory {
    fn prefix(is_shared: bool) -> &'static str {
        if is_shared { "shared_out_of_reach " } else { "out_of_reach " }
    }

    /// Returns the name of the counter for this directory.
    pub fn counter_name(&self) -> String {
        format!("{}{}", UncoveredDirectory::prefix(self.is_shared), self.path)
    }

    /// Returns the directory that a counter stands for, if any.
    pub fn from_counter_name(name: &str) -> Option<UncoveredDirectory> {
        [false, true].into_iter().find_map(|is_shared| {
            let path = name.strip_prefix(UncoveredDirectory::prefix(is_shared))?;
            Some(UncoveredDirectory { path: path.to_owned(), is_shared })
        })
    }
}
