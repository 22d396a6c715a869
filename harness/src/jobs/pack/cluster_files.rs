//! Describes the cluster file and its scripts in an archive, before packing and after unpacking.

use std::fs;
use std::path::{Component, Path, PathBuf};

use super::select::{FileSelection, OmittedFile};
use super::{MANIFEST_FILE, PackManifest, PackedFile};
use crate::results::RunDirectory;
use crate::support::codec;
use crate::support::hash::sha256;

/// The cluster file and the files from its directory that go into an archive.
#[derive(Debug)]
pub(crate) struct ClusterFilesToPack {
    /// The directory that has the files.
    pub(crate) dir: PathBuf,
    /// The name of the directory when the run was made. It names the system of a `squall.toml`.
    pub(crate) dir_name: PathBuf,
    /// The name and the text of the cluster file.
    pub(crate) cluster_file: (PathBuf, String),
    pub(crate) selection: FileSelection,
}

/// The copy of a cluster file's directory in an unpacked run.
#[derive(Debug)]
pub(crate) struct ImportedClusterFiles {
    /// Absolute path of the copy.
    pub(crate) dir: PathBuf,
    /// The files that the archive lists, with names relative to `dir`.
    files: Vec<PackedFile>,
    /// The files that were not packed, or that a damaged archive has lost.
    pub(crate) omitted: Vec<OmittedFile>,
}

impl ImportedClusterFiles {
    /// Returns `None` unless the run came from an archive that has a cluster file.
    pub(crate) fn from_run_dir(run_dir: &RunDirectory) -> Option<ImportedClusterFiles> {
        let text = codec::read_file(run_dir.root().join(MANIFEST_FILE)).ok()?;
        let PackManifest { files, cluster_dir, mut omitted, .. } = codec::from_json(&text).ok()?;
        // The manifest is untrusted.
        let is_inside = |name: &str| {
            Path::new(name).components().all(|part| matches!(part, Component::Normal(_)))
        };
        let cluster_dir = cluster_dir.filter(|name| is_inside(name))?;
        let dir = run_dir.root().join(&cluster_dir).canonicalize().ok()?;
        let files = files.into_iter().filter(|file| is_inside(&file.name)).filter_map(|file| {
            let name = file.name.strip_prefix(&cluster_dir)?.strip_prefix('/')?.to_owned();
            Some(PackedFile { name, ..file })
        });
        let files: Vec<PackedFile> = files.collect();
        let lost = files.iter().filter(|file| !dir.join(&file.name).exists());
        omitted.extend(lost.map(|file| OmittedFile {
            name: PathBuf::from(&file.name),
            reason: "it was packed, but is missing now".into(),
            is_required: true,
        }));
        Some(ImportedClusterFiles { dir, files, omitted })
    }

    /// Returns the relative paths of the packed files that are present.
    pub(crate) fn names(&self) -> Vec<PathBuf> {
        let names = self.files.iter().map(|file| PathBuf::from(&file.name));
        names.filter(|name| self.dir.join(name).exists()).collect()
    }

    /// Returns whether `dir` has every packed file, with the same contents.
    pub(crate) fn has_copies_in(&self, dir: &Path) -> bool {
        self.files.iter().all(|file| {
            let path = dir.join(&file.name);
            fs::metadata(&path).is_ok_and(|data| data.is_file() && data.len() == file.bytes)
                && sha256(&path).is_ok_and(|hash| hash == file.sha256)
        })
    }
}
