//! Detects files that image-based nodes write outside their data directories, where disk faults
//! have no effect. A store that kept its data there would survive every simulated power failure.
//!
//! Many images write configuration files at start-up. Files that exist before the workload and do
//! not change during it cannot hold client data, and are ignored.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use squall_checker::history::mark::{Finding, OUT_OF_REACH};

use crate::results::RunFolder;
use crate::run::cluster::Cluster;
use crate::run::record::RecorderHandle;
use crate::sandbox::container::{WRITTEN, above};
use crate::systems::program::sha256;
use crate::tasks;

/// Prefix of the JVM's performance data files, which a killed JVM leaves in `/tmp`.
const OF_JAVA: &str = "tmp/hsperfdata_";

/// SHA-256 hashes of files, by path relative to the root.
type Files = BTreeMap<PathBuf, String>;

/// The files in each node's writable layer before the workload starts.
pub(super) struct Before {
    nodes: Vec<(String, PathBuf, Files)>,
    first_files: PathBuf,
}

impl Before {
    /// Hashes the files that nodes have written so far. Returns `None` unless they run from an
    /// image.
    pub(super) async fn look(cluster: &Arc<Cluster>, folder: &RunFolder) -> Option<Before> {
        let first_files = cluster.system().first_files()?;
        let written = |node: &str| above(&folder.node(node).root().join(WRITTEN));
        let nodes = cluster.nodes().iter().map(|node| (node.id.clone(), written(&node.id)));
        let nodes: Vec<_> = nodes.collect();
        let looked = tasks::blocking(move || {
            let nodes = nodes.into_iter().map(|(node, written)| {
                let files = files_in(&written);
                (node, written, files)
            });
            Before { nodes: nodes.collect(), first_files }
        });
        looked.await.ok()
    }

    /// Records how many files each node has changed since, by directory. Call after all nodes exit.
    pub(super) async fn record(self, history: &RecorderHandle) {
        let found = tasks::blocking(move || {
            let of_node = |(node, written, before): &(String, PathBuf, Files)| {
                (node.clone(), self.changed(written, before))
            };
            self.nodes.iter().map(of_node).collect::<Vec<_>>()
        });
        for (node, counters) in found.await.unwrap_or_default() {
            if !counters.is_empty() {
                history.finding(Finding::Counters { node, counters });
            }
        }
    }

    fn changed(&self, written: &Path, before: &Files) -> BTreeMap<String, u64> {
        let mut folders = BTreeMap::new();
        for (path, hash) in files_in(written) {
            let is_of_java = path.to_string_lossy().starts_with(OF_JAVA);
            // Changing a file's owner copies it to the writable layer with the same contents.
            let is_as_first = || sha256(&self.first_files.join(&path)).is_ok_and(|it| it == hash);
            if before.get(&path) == Some(&hash) || is_of_java || is_as_first() {
                continue;
            }
            let folder = Path::new("/").join(path.parent().unwrap_or(Path::new("")));
            *folders.entry(format!("{OUT_OF_REACH}{}", folder.display())).or_default() += 1;
        }
        folders
    }
}

/// Hashes all non-empty files below `root`, skipping unreadable ones.
fn files_in(root: &Path) -> Files {
    let (mut found, mut left) = (Files::new(), vec![root.to_owned()]);
    while let Some(folder) = left.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let (path, data) = (entry.path(), entry.metadata());
            match data {
                Ok(data) if data.is_dir() => left.push(path),
                Ok(data) if data.is_file() && data.len() > 0 => {
                    let Ok(hash) = sha256(&path) else { continue };
                    let name = path.strip_prefix(root).expect("it was found below the root");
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
    fn what_a_java_machine_notes_of_itself_is_not_data() {
        let written = tempfile::tempdir().unwrap();
        for folder in ["tmp/hsperfdata_root", "tmp/store"] {
            fs::create_dir_all(written.path().join(folder)).unwrap();
            fs::write(written.path().join(folder).join("7"), "x").unwrap();
        }
        let before = Before { nodes: Vec::new(), first_files: written.path().join("image") };
        let changed = before.changed(written.path(), &Files::new());
        assert_eq!(Vec::from_iter(changed.into_keys()), [format!("{OUT_OF_REACH}/tmp/store")]);
    }
}
