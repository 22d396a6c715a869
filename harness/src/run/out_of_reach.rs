//! What nodes that run from an image wrote beside their data folders, where no fault of a disk
//! reaches. A store that keeps its data there would survive every power failure.
//!
//! Many images write their settings when they start. What stood there before the load, and is the same
//! after it, holds nothing that a client wrote.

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

/// Notes of a Java machine on itself, which it leaves in `/tmp` when it is killed.
const OF_JAVA: &str = "tmp/hsperfdata_";

/// Paths of files below the root, and their hashes.
type Files = BTreeMap<PathBuf, String>;

/// The files of all nodes before the load.
pub(super) struct Before {
    nodes: Vec<(String, PathBuf, Files)>,
    first_files: PathBuf,
}

impl Before {
    /// Looks at what the nodes have written until now; `None` if they have no file tree of their own.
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

    /// Records what each node has written since, by folder. No node runs any more.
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
            // A file whose owner was changed is there as a copy.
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

/// The files with bytes below a folder. What cannot be read is not there.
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
