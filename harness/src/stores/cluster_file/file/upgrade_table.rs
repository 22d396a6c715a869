//! The cluster file's `upgrade` table, which limits how the store may be upgraded.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kinds of upgrade that the store supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct UpgradeTable {
    /// Whether the old version can start on the data of the new one. Defaults to `true`.
    pub(crate) rollback: bool,
    /// Whether the two versions can run in one cluster. Defaults to `true`.
    pub(crate) mixed: bool,
    /// Whether the leader must be upgraded last, so that no old node follows a new one.
    pub(crate) followers_first: bool,
    /// Whether a node may change its version only after a clean shutdown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) clean_stop: bool,
}

impl Default for UpgradeTable {
    fn default() -> UpgradeTable {
        UpgradeTable { rollback: true, mixed: true, followers_first: false, clean_stop: false }
    }
}
