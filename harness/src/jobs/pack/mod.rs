//! Packs a run into one `.tar.gz` file for another host. The archive omits the nodes' data and
//! starts with a manifest of all files and their hashes. For a cluster file, it also has that file
//! and the files that its commands use.
//!
//! An archive is untrusted: it is unpacked into a new directory, and links and paths outside that
//! directory are skipped. Missing or damaged files are reported, and the rest is used.

mod cluster_files;
mod machine;
mod mask;
mod opened;
mod read;
mod scan;
mod select;
#[cfg(test)]
mod select_tests;
#[cfg(test)]
mod tests;
mod words;
mod write;

use serde::{Deserialize, Serialize};

pub(crate) use self::cluster_files::{ClusterFilesToPack, ImportedClusterFiles};
pub(crate) use self::machine::{HostMachineInfo, MACHINE_FORMAT_FIELD};
pub(crate) use self::mask::ArchiveMask;
pub(crate) use self::opened::{OpenedFilesWatch, read_opened_files};
pub(crate) use self::read::{UnpackedRun, has_manifest, is_packed, unpack};
pub(crate) use self::select::{FileRequest, OmittedFile, format_size, select_files};
pub(crate) use self::write::{BuiltArchive, build_archive};

use crate::results::PACK_MANIFEST_FILE as MANIFEST_FILE;

/// Version of the manifest format.
const FORMAT_VERSION: u32 = 1;

/// The subdirectory of the archive's run directory that holds the cluster file's directory.
const CLUSTER_FILES_DIR: &str = "files";

/// The list of files in a packed run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PackManifest {
    squall_pack: u32,
    /// Name of the run directory.
    run: String,
    /// Files in order of importance, so that a truncated archive keeps the most important ones.
    files: Vec<PackedFile>,
    /// The copy of the cluster file's directory, relative to the run directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_dir: Option<String>,
    /// The files from the cluster file's directory that the run uses, but that were not packed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    omitted: Vec<OmittedFile>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PackedFile {
    /// Path relative to the run directory.
    name: String,
    bytes: u64,
    sha256: String,
}
