//! Detects files that image-based nodes write outside their data directories, where disk faults
//! have no effect. A store that kept its data there would survive every simulated power failure.
//!
//! Many images write configuration files at start-up. Files that exist before the workload and do
//! not change during it cannot hold client data, and are ignored.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use squall_checker::history::mark::{HarnessEvent, UncoveredDirectory};

use crate::host::sandbox::container::{WRITABLE_LAYER_DIR, upper_dir};
use crate::results::RunDirectory;
use crate::run::cluster::NodeCluster;
use crate::run::record::RecorderHandle;
use crate::run::services::RunVolumes;
use crate::support::hash::sha256;
use crate::support::tasks;

/// Prefix of the JVM's performance data files, which a killed JVM leaves in `/tmp`.
const JVM_PERF_DATA_PREFIX: &str = "tmp/hsperfdata_";

/// SHA-256 hashes of files, by path relative to the root.
type FileHashes = BTreeMap<PathBuf, String>;

/// The files in each node's writable layer and shared mounts before the workload starts.
pub(super) struct FileBaseline {
    nodes: Vec<NodeBaseline>,
}

struct NodeBaseline {
    node: String,
    image_root: PathBuf,
    writable_layer: PathBuf,
    /// The path at which the node sees `writable_layer`, if that is a shared mount.
    shared_target: Option<PathBuf>,
    hashes: FileHashes,
}

impl FileBaseline {
    /// Hashes the files that nodes have written so far. Returns `None` unless they run from an
    /// image. Without `has_disk_faults` it skips the writable layers, which a wipe does erase.
    pub(super) async fn hash_current_files(
        cluster: &Arc<NodeCluster>,
        (run_dir, volumes): (&RunDirectory, &RunVolumes),
        has_disk_faults: bool,
    ) -> Option<FileBaseline> {
        let written = |node: &str| upper_dir(&run_dir.node(node).root().join(WRITABLE_LAYER_DIR));
        let mut nodes = Vec::new();
        for node in cluster.nodes() {
            let Some(image_root) = cluster.system().hosting().image_root(node) else { continue };
            let shared = volumes.writable_shared_mounts(&node.id).into_iter();
            let layer = has_disk_faults.then(|| (written(&node.id), None));
            let dirs = shared.map(|(dir, target)| (dir, Some(target))).chain(layer);
            nodes.extend(dirs.map(|dir| (node.id.clone(), image_root.clone(), dir)));
        }
        if nodes.is_empty() {
            return None;
        }
        let task = tasks::run_blocking(move || {
            let nodes =
                nodes.into_iter().map(|(node, image_root, (writable_layer, shared_target))| {
                    NodeBaseline {
                        node,
                        shared_target,
                        image_root,
                        hashes: hash_files(&writable_layer),
                        writable_layer,
                    }
                });
            FileBaseline { nodes: nodes.collect() }
        });
        task.await.ok()
    }

    /// Records in the history how many files each node has changed since this baseline was
    /// captured, by directory. Call this after all nodes have exited.
    pub(super) async fn record_changes(self, history: &RecorderHandle) {
        let found = tasks::run_blocking(move || {
            let mut found: BTreeMap<String, BTreeMap<String, u64>> = BTreeMap::new();
            for baseline in &self.nodes {
                found
                    .entry(baseline.node.clone())
                    .or_default()
                    .extend(baseline.count_changed_files());
            }
            found
        });
        for (node, counters) in found.await.unwrap_or_default() {
            if !counters.is_empty() {
                history.record(HarnessEvent::Counters { node, counters });
            }
        }
    }
}

impl NodeBaseline {
    fn count_changed_files(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for (path, hash) in hash_files(&self.writable_layer) {
            let is_runtime_cache = path.to_string_lossy().starts_with(JVM_PERF_DATA_PREFIX)
                || path.parent().is_some_and(|dir| dir.ends_with("__pycache__"));
            // Changing a file's owner copies it to the writable layer with the same contents.
            let matches_image = || sha256(&self.image_root.join(&path)).is_ok_and(|it| it == hash);
            if self.hashes.get(&path) == Some(&hash) || is_runtime_cache || matches_image() {
                continue;
            }
            let dir = Path::new("/").join(path.parent().unwrap_or(Path::new("")));
            let directory = UncoveredDirectory {
                path: self.shared_target.as_ref().unwrap_or(&dir).display().to_string(),
                is_shared: self.shared_target.is_some(),
            };
            *counts.entry(directory.counter_name()).or_default() += 1;
        }
        counts
    }
}

/// Hashes all non-empty files below `root`, skipping unreadable ones.
fn hash_files(root: &Path) -> FileHashes {
    let (mut found, mut pending) = (FileHashes::new(), vec![root.to_owned()]);
    // A mount may be a single file.
    found.extend(root.is_file().then(|| (PathBuf::new(), sha256(root).unwrap_or_default())));
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
            let (path, metadata) = (entry.path(), entry.metadata());
            match metadata {
                Ok(metadata) if metadata.is_dir() => pending.push(path),
                Ok(metadata) if metadata.is_file() && metadata.len() > 0 => {
                    let Ok(hash) = sha256(&path) else { continue };
                    let name = path.strip_prefix(root).expect("the path is under the root");
                    found.insert(name.to_owned(), hash);
                }
                _ => {}
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caches_of_runtimes_are_ignored() {
        let written = tempfile::tempdir().unwrap();
        for folder in ["tmp/hsperfdata_root", "lib/__pycache__", "tmp/store"] {
            fs::create_dir_all(written.path().join(folder)).unwrap();
            fs::write(written.path().join(folder).join("7"), "x").unwrap();
        }
        let before = NodeBaseline {
            node: "n1".into(),
            image_root: written.path().join("image"),
            writable_layer: written.path().into(),
            shared_target: None,
            hashes: FileHashes::new(),
        };
        let changed = before.count_changed_files();
        assert_eq!(Vec::from_iter(changed.into_keys()), ["out_of_reach /tmp/store"]);
    }
}
