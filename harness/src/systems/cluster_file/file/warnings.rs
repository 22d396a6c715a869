//! Finds what is probably a mistake in a valid cluster file.

use crate::systems::cluster_file::{ClusterFile, ClusterFileSettings};

impl ClusterFileSettings {
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let file = &self.cluster;
        // A Maelstrom node learns its peers from its first message.
        let is_unrelated = self.nodes > 1
            && !file.describes_existing_cluster()
            && !file.run.contains("maelstrom")
            && file.has_unrelated_nodes(&self.files);
        let unrelated = "warning: no command of the cluster file names another node (`$PEERS`, `$N`, an \
             address or a name such as `n1`). If the nodes are unrelated servers, they will seem to lose writes; test one with `--nodes 1`";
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
    fn a_misplaced_field_and_unrelated_nodes_get_a_warning() {
        for (run, n_warnings) in [("x $NODE", 2), ("x $PEERS", 1), ("x --seed 10.77.0.2", 1)] {
            let text =
                format!("protocol = 'redis'\nrun = '{run}'\nport = 1\nsettings.survives = [1]");
            let file = ClusterFileSettings::read("/x.toml".as_ref(), &text, 3).unwrap();
            assert!(file.warnings().next().unwrap().contains("`survives` is below `[settings]`"));
            assert_eq!(file.warnings().count(), n_warnings, "{run}");
        }
    }

    #[test]
    fn unrelated_servers_in_one_role_get_a_warning_too() {
        for (run, n_warnings) in [("x $IP", 1), ("x $PEERS_DB", 0), ("x $N_DB", 0)] {
            let text = format!("client = 'c'\n[role.db]\ncount = 3\nport = 1\nrun = '{run}'");
            let file = ClusterFileSettings::read("/x.toml".as_ref(), &text, 3).unwrap();
            assert_eq!(file.warnings().count(), n_warnings, "{run}");
        }
    }
}
