//! Finds what is probably a mistake in a valid cluster file.

use std::path::{Path, PathBuf};

use super::format::{CommandVariables, referenced_files};
use super::{ClusterFile, ClusterFileSettings};

/// Files from this size on are taken for programs, not scripts.
const SCRIPT_BYTES_MAX: u64 = 64 << 10;

/// Returns whether `text` names a node or the list of them, or uses the variable `N`.
fn names_other_nodes(text: &str) -> bool {
    // A word that begins with `-`, as in `head -n1`, is an option.
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"_-".contains(it));
    let mut parts = words.filter(|it| !it.starts_with('-')).flat_map(|it| it.split('-'));
    text.contains("PEERS")
        || parts.any(|it| it.strip_prefix('n').is_some_and(|number| number.parse::<u8>().is_ok()))
        || CommandVariables::with_one_empty_variable("N").expand(text) != text
}

impl ClusterFile {
    /// Returns whether the file has no roles, and neither its commands nor their scripts in `dir`
    /// mention another node. Several such nodes would be unrelated servers.
    pub(super) fn has_unrelated_nodes(&self, dir: &Path) -> bool {
        let mut file = self.clone();
        let mut texts: Vec<String> =
            file.templates_mut().into_iter().map(|it| it.1.clone()).collect();
        // A node's own file is named as in `$NODE.conf`.
        let of_node = |text: &String| text.replace("${NODE}", "n2").replace("$NODE", "n2");
        let lines = texts.iter().map(of_node).chain(self.program.clone());
        let scripts = lines.flat_map(|line| referenced_files(&line, dir, |_| None));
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
        let unrelated = "warning: no command of the cluster file names another node (`$PEERS`, `$N` or \
             a name such as `n1`). If the nodes are unrelated servers, they will seem to lose writes; test one with `--nodes 1`";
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_related_if_a_command_or_one_of_its_files_names_another() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a b.sh", "n2.conf", "start"] {
            std::fs::write(dir.path().join(name), "replicaof n1 6379").unwrap();
        }
        for (fields, n_nodes) in [
            ("run = 'initdb -N $NODE | head -n1'", 1),
            ("run = 'x ${N}'", 3),
            ("run = 'x --join=n3:1'", 3),
            ("run = 'sh \"$FILES/a b.sh\"'", 3),
            ("run = 'x $FILES/$NODE.conf'", 3),
            ("run = '$PROGRAM'\nprogram = './start'", 3),
        ] {
            let text =
                format!("protocol = 'redis'\nport = 1\n{fields}\n[settings]\nsurvives = ['power']");
            let mut file = ClusterFileSettings::read(&dir.path().join("x.toml"), &text, 3).unwrap();
            assert_eq!(file.nodes, n_nodes, "{fields}");
            assert!(file.warnings().next().unwrap().contains("`survives` is below `[settings]`"));
            file.nodes = 3;
            assert_eq!(file.warnings().count(), if n_nodes == 1 { 2 } else { 1 }, "{fields}");
        }
    }
}
