//! The two crash-consistency models of the simulated disk, and the kinds of power cut.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The crash-consistency model of a disk: what an fsync makes durable, and in which order unsynced
/// changes may reach the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Rules")]
pub enum DurabilityRules {
    /// Only the guarantees of POSIX: `fsync` of a file makes its contents, length and mode durable
    /// (`fdatasync` omits the mode), and a directory entry is durable only after `fsync` of its
    /// directory. Each unsynced sector and directory entry may survive a crash or not,
    /// independently; a rename is atomic. Sectors written after a truncation survive only if the
    /// truncation does. (fsync(2); Pillai et al., OSDI 2014, section 2.)
    #[default]
    PosixStrict,
    /// The behaviour of ext4 with `data=ordered,auto_da_alloc`: changes to directory entries,
    /// lengths and modes go into one journal that commits in order. `fsync` of a file that has
    /// changed since the last commit commits the whole journal; `fsync` of any other file commits
    /// nothing. If a file is renamed over another one, or is written and closed after being
    /// truncated to zero, its contents reach the disk before that commit. Blocks that extend a file
    /// appear atomically. (Documentation/filesystems/ext4, `auto_da_alloc`.)
    Ext4Ordered,
}

/// The effect of a power loss on data that is not yet durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Cut")]
pub enum PowerCut {
    /// Everything that is not durable is lost.
    #[default]
    Clean,
    /// Torn and reordered writes: some unsynced data survives, selected by this seed from the
    /// outcomes that the durability rules allow.
    Torn(u64),
}
