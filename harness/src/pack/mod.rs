//! Packs a run into one `.tar.gz` file for another host. The archive omits the nodes' data and
//! starts with a manifest of all files and their hashes.
//!
//! An archive is untrusted: it is unpacked into a new directory, and links and paths outside that
//! directory are skipped. Missing or damaged files are reported, and the rest is used.

mod machine;
mod read;
#[cfg(test)]
mod tests;
mod write;

use serde::{Deserialize, Serialize};

pub(crate) use self::machine::{HostMachineInfo, MACHINE_FORMAT_FIELD};
pub(crate) use self::read::{UnpackedRun, is_packed, unpack};
pub(crate) use self::write::pack;

/// Version of the manifest format.
const FORMAT_VERSION: u32 = 1;

/// File name of the manifest, inside the archive's run directory.
const MANIFEST_FILE: &str = "pack.json";

/// The list of files in a packed run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PackManifest {
    squall_pack: u32,
    /// Name of the run directory.
    run: String,
    /// Files in order of importance, so that a truncated archive keeps the most important ones.
    files: Vec<PackedFile>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PackedFile {
    /// Path relative to the run directory.
    name: String,
    bytes: u64,
    sha256: String,
}
