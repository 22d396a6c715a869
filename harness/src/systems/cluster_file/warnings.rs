//! Finds what is probably a mistake in a valid cluster file.

use std::path::{Path, PathBuf};

use super::format::CommandVariables;
use super::{ClusterFile, ClusterFileSettings};

/// Files from this size on are taken for programs, not scripts.
const SCRIPT_BYTES_MAX: u64 = 64 << 10;

/// Returns whether `text` names a node or the list of them, or uses the variable `N`.
fn names_other_nodes(text: &str) -> bool {
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    words.any(|word| word.contains("PEERS") || ["n1", "n2"].contains(&word))
        || CommandVariables::with_one_empty_variable("N").expand(text) != text
}

impl ClusterFile {
    /// Returns whether the file has no roles, and neither its commands nor their scripts in `dir`
    /// mention another node. Several such nodes would be unrelated servers.
    pub(super) fn has_unrelated_nodes(&self, dir: &Path) -> bool {
        let mut file = self.clone();
        let mut texts: Vec<String> =
            file.templates_mut().into_iter().map(|it| it.1.clone()).collect();
        let scripts = self.command_files(dir).into_iter();
        let is_small = |path: &PathBuf| path.metadata().is_ok_and(|it| it.len() < SCRIPT_BYTES_MAX);
        let scripts: Vec<PathBuf> = scripts.filter(is_small).collect();
        texts.extend(scripts.iter().filter_map(|path| std::fs::read_to_string(path).ok()));
        !self.has_roles() && !texts.iter().any(|text| names_other_nodes(text))
    }
}

impl ClusterFileSettings {
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let file = &self.cluster;
        // A Maelstrom node learns its peers from its first message.
        let is_unrelated = self.nodes > 1
            && !file.describes_existing_cluster()
            && !file.run.contains("maelstrom")
            && file.has_unrelated_nodes(&self.files);
        let unrelated = "warning: no command of the cluster file names another node (`$PEERS`, `n1` or \
             `$N`). If the nodes are unrelated servers, they will seem to lose writes; test one with `--nodes 1`";
        let names = file.extensions().settings.names().into_iter();
        let misplaced = names.filter(|name| ClusterFile::has_top_level_field(name)).map(|name| {
            format!(
                "warning: `{name}` is below `[settings]`, so it is a setting, not the field of that \
                 name; for the field, move the line above the first table"
            )
        });
        misplaced.chain(is_unrelated.then(|| unrelated.into()))
    }
}
