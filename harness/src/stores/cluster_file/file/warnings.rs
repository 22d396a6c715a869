//! Finds what is probably a mistake in a valid cluster file.

use std::sync::LazyLock;

use regex::Regex;
use squall_checker::history::driver_events::DriverCommand;

use crate::stores::cluster_file::{ClusterFile, ClusterFileSettings};

/// The end of a line that succeeds whatever its command did.
static SUCCESSFUL_ENDING: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(&|(?:;|\|\|)\s*(?:true|echo [^;|&>\n]*))\s*$").expect("the pattern is valid")
});

impl ClusterFileSettings {
    /// `has_peers` says that the nodes were seen to work together.
    pub(crate) fn warnings(&self, has_peers: bool) -> impl Iterator<Item = String> {
        let file = &self.cluster;
        let is_unrelated = self.nodes > 1
            && !has_peers
            && !file.describes_existing_cluster()
            && !file.learns_peers_from_squall()
            && file.has_unrelated_nodes(&self.files);
        let unrelated = "warning: no command of the cluster file names another node (`$PEERS`, `$N`, an \
             address or a name such as `n1`). If the nodes are unrelated servers, they will seem to lose writes; test one with `--nodes 1`";
        let names = file.settings.names().into_iter();
        let misplaced = names.filter(|name| ClusterFile::has_top_level_field(name)).map(|name| {
            format!(
                "warning: `{name}` is below `[settings]`, so it is a setting, not the field of that \
                 name; for the field, move the line above the first table"
            )
        });
        let commands = file.driver().into_iter().flat_map(|it| it.commands());
        let hiding = commands.filter_map(|(command, line)| {
            let ending = SUCCESSFUL_ENDING.find(line).map(|it| it.as_str().trim());
            let is_checked = line.contains("set -e") || line.contains("exit");
            let hides =
                |it: &&str| *it == "&" || (command == DriverCommand::Finally && !is_checked);
            let ending = ending.filter(hides)?;
            Some(format!("warning: `driver.{command}` ends with `{ending}`, which hides a failure"))
        });
        misplaced.chain(hiding).chain(is_unrelated.then(|| unrelated.into()))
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
            assert!(
                file.warnings(false).next().unwrap().contains("`survives` is below `[settings]`")
            );
            assert_eq!(file.warnings(false).count(), n_warnings, "{run}");
        }
    }

    #[test]
    fn an_ending_that_hides_the_exit_code_gets_a_warning() {
        for (field, n_warnings) in [
            ("finally = 'a; echo done'", 1),
            ("finally = 'a || true'", 1),
            ("run = 'a &'", 1),
            ("finally = 'a && echo done'", 0),
            ("finally = 'set -e; a; echo done'", 0),
            ("run = 'a || true'", 0),
        ] {
            let text = format!("port = 1\nrun = 'x $PEERS'\ndriver.{field}");
            let file = ClusterFileSettings::read("/x.toml".as_ref(), &text, 3).unwrap();
            assert_eq!(file.warnings(false).count(), n_warnings, "{field}");
        }
    }

    #[test]
    fn unrelated_servers_in_one_role_get_a_warning_too() {
        for (run, n_warnings) in [("x $IP", 1), ("x $PEERS_DB", 0), ("x $N_DB", 0)] {
            let text = format!("client = 'c'\n[role.db]\ncount = 3\nport = 1\nrun = '{run}'");
            let file = ClusterFileSettings::read("/x.toml".as_ref(), &text, 3).unwrap();
            assert_eq!(file.warnings(false).count(), n_warnings, "{run}");
        }
    }
}
