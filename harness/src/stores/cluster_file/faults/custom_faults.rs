//! User-defined faults. A `[fault.NAME]` table in a cluster file gives the commands that start the
//! fault, heal it, and check the cluster's health.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use squall_nemeses::fault::command;
use squall_nemeses::{FAULTS, FaultInfo};

use crate::stores::cluster_file::format::{ClusterFile, CommandVariables};
use crate::stores::cluster_file::nodes::single_server::read_scripts;

/// The built-in faults that a `hold` command can carry out on a running cluster.
pub(crate) const HOST_FAULTS: [&str; 3] = ["partition", "kill", "pause"];

/// Per-node variables. A fault whose commands use none of them targets the whole cluster.
pub(in crate::stores::cluster_file) const NODE_VARIABLES: [&str; 5] =
    ["NODE", "ID", "IP", "HOST", "PORT"];

/// A custom fault that is injected by running commands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "OwnFault")]
pub(crate) struct CustomFault {
    /// The command that starts the fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The command that heals the fault. It must also work if the fault never started. If omitted,
    /// the fault is assumed to end on its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// Instead of `start` and `end`: a command that begins the fault, prints a line, and heals the
    /// fault when its input ends. Squall writes a newline to it twice a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
    /// With `hold`, for a running cluster: a command that must succeed on each node before the first
    /// fault. That of `partition` prints the host's addresses and the store's sockets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inspect: Option<String>,
    /// A health check that exits with 0 while the fault is not in effect. Squall uses it to verify
    /// that the fault took effect and that it was healed. If omitted, Squall trusts the other
    /// commands, and reports the fault as not verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
}

/// The words with which a command asks for a crash, in lower case.
const CRASH_WORDS: &str = "abort abrt bus crash fpe ill panic quit segfault segv";

/// The numbers of the signals among them.
const CRASH_SIGNAL_NUMBERS: [&str; 6] = ["3", "4", "6", "7", "8", "11"];

fn asks_for_crash(line: &str) -> bool {
    let line = line.to_lowercase();
    let words = Vec::from_iter(line.split(|it: char| !it.is_ascii_alphanumeric()));
    let is_crash_word = |word: &&str| {
        let name = word.strip_prefix("sig").unwrap_or(word);
        CRASH_WORDS.split(' ').any(|it| it == name)
    };
    let has_signal_number = words.iter().any(|it| CRASH_SIGNAL_NUMBERS.contains(it));
    words.iter().any(is_crash_word) || (line.contains("kill") && has_signal_number)
}

impl CustomFault {
    /// Returns whether a command, or a script in `files` that it names, asks for a crash.
    pub(super) fn may_crash_processes(&self, files: &Path) -> bool {
        let commands = [&self.start, &self.end, &self.hold].into_iter().flatten();
        let mut texts =
            commands.flat_map(|it| read_scripts(it, files).into_iter().chain([it.clone()]));
        texts.any(|text| text.lines().any(asks_for_crash))
    }

    pub(in crate::stores::cluster_file) fn deserialize_all<'de, D: Deserializer<'de>>(
        input: D,
    ) -> Result<BTreeMap<String, CustomFault>, D::Error> {
        let tables = BTreeMap::deserialize(input)?;
        for (name, CustomFault { start, end, hold, inspect, .. }) in &tables {
            let wrong = match (start.as_ref().or(end.as_ref()), hold) {
                (Some(_), Some(_)) => "has `hold`, which replaces `start` and `end`",
                (_, None) if start.is_none() => "needs `start` or `hold`",
                (_, None) if inspect.is_some() => "has `inspect`, which needs `hold`",
                _ => continue,
            };
            return Err(serde::de::Error::custom(format!("`fault.{name}` {wrong}")));
        }
        Ok(tables)
    }

    fn commands(&self) -> impl Iterator<Item = &String> {
        [&self.start, &self.hold, &self.end, &self.check].into_iter().flatten()
    }

    /// Returns whether the fault targets single nodes, i.e. a command uses a per-node variable.
    pub(crate) fn targets_nodes(&self) -> bool {
        self.commands().any(|line| NODE_VARIABLES.iter().any(|name| uses_variable(line, name)))
    }
}

fn uses_variable(line: &str, name: &str) -> bool {
    CommandVariables::with_one_empty_variable(name).expand(line) != line
}

impl ClusterFile {
    /// Validates the file's custom faults and registers them under their names.
    pub(in crate::stores::cluster_file) fn register_custom_faults(&self) -> Result<(), String> {
        for (name, fault) in &self.fault {
            let is_invalid = |c: char| !c.is_ascii_alphanumeric() && c != '-';
            if name.is_empty() || name.contains(is_invalid) {
                return Err(format!(
                    "`fault.{name}`: a fault name may contain only letters, digits and `-`"
                ));
            }
            if fault.commands().any(|line| line.trim().is_empty()) {
                return Err(format!("`fault.{name}` has an empty command"));
            }
            if fault.inspect.is_some() && !self.describes_existing_cluster() {
                return Err(format!("`fault.{name}.inspect` needs a running cluster in `nodes`"));
            }
            if self.has_host_fault(name) {
                self.validate_host_fault(name, fault)?;
                continue;
            }
            // Cluster files could use these names before they were those of built-in faults.
            let is_taken = (!["wipe", "rounds"].contains(&name.as_str())
                && FAULTS.iter().any(|info| info.name == name))
                || ["all", "none", "swarm", "command"].contains(&name.as_str());
            if is_taken {
                let or_hold = match HOST_FAULTS.contains(&name.as_str()) {
                    true => ", or use `hold` and list a running cluster in `nodes`",
                    false => "",
                };
                return Err(format!(
                    "`fault.{name}`: this name is reserved for a built-in fault; choose another \
                     name{or_hold}"
                ));
            }
            command::register_user_fault(name, fault.targets_nodes());
        }
        Ok(())
    }

    /// Returns whether the fault `name` has a `hold` command.
    pub(crate) fn is_held(&self, name: &str) -> bool {
        self.fault.get(name).is_some_and(|fault| fault.hold.is_some())
    }

    /// Returns whether the file's commands carry out the built-in fault `kind` on a running cluster.
    pub(crate) fn has_host_fault(&self, kind: &str) -> bool {
        self.describes_existing_cluster() && HOST_FAULTS.contains(&kind) && self.is_held(kind)
    }

    fn validate_host_fault(&self, name: &str, fault: &CustomFault) -> Result<(), String> {
        let (Some(hold), Some(check)) = (&fault.hold, &fault.check) else {
            return Err(format!("`fault.{name}` needs `check`, because it is a built-in fault"));
        };
        let uses = |line: &str, names: &[&str]| names.iter().any(|it| uses_variable(line, it));
        let hosts: BTreeSet<&str> = self.parse_hosts()?.into_iter().map(|it| it.0).collect();
        let wrong = match name {
            _ if !uses(hold, &NODE_VARIABLES) || !uses(check, &NODE_VARIABLES) => {
                "`hold` and `check` must name their node, as with `$HOST`"
            }
            "partition" if !uses(hold, &["BLOCK"]) || !uses(check, &["OTHER"]) => {
                "`hold` must use `$BLOCK`, and `check` must use `$OTHER`"
            }
            "partition" if hosts.len() < self.nodes.len() => "each node needs a host of its own",
            _ => return Ok(()),
        };
        Err(format!("`fault.{name}`: {wrong}"))
    }

    pub(crate) fn has_custom_fault(&self, name: &str) -> bool {
        self.fault.contains_key(name) && !self.has_host_fault(name)
    }

    /// Returns the registered descriptions of the file's custom faults.
    pub(in crate::stores::cluster_file) fn custom_fault_kinds(&self) -> Vec<&'static FaultInfo> {
        self.fault.keys().filter_map(|name| command::find_user_fault(name)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_with_faults(faults: &str) -> Result<ClusterFile, String> {
        ClusterFile::from_toml(&format!("run = 'x'\nport = 1\nclient = 'c'\n{faults}"))
    }

    #[test]
    fn a_fault_whose_commands_name_a_node_hits_nodes() {
        let fault = |start: &str| CustomFault { start: Some(start.into()), ..Default::default() };
        assert!(fault("ssh $NODE reboot").targets_nodes() && fault("db ${ID}").targets_nodes());
        assert!(!fault("ssh db1 reboot $NODES $PEERS").targets_nodes());
        let end = CustomFault { end: Some("start $IP".into()), ..fault("stop") };
        assert!(end.targets_nodes());
    }

    #[test]
    fn a_hold_survives_a_round_trip_and_can_be_a_built_in_fault_of_a_running_cluster() {
        let parse = |nodes: &str, table: &str| {
            ClusterFile::from_toml(&format!("nodes = [{nodes}]\nclient = 'c'\n{table}"))
        };
        let cut = "[fault.partition]\nhold = 'cut $HOST $BLOCK'\ncheck = 'ping $OTHER $IP'\n";
        let file = parse("'a:1', 'b:1'", cut).unwrap();
        assert!(file.has_host_fault("partition") && file.custom_fault_kinds().is_empty());
        let json = serde_json::to_value(&file).unwrap();
        assert_eq!(json["fault"]["partition"]["hold"], "cut $HOST $BLOCK");
        assert_eq!(serde_json::from_value::<ClusterFile>(json).unwrap(), file);
        assert!(parse("'a:1', 'a:2'", cut).unwrap_err().contains("a host of its own"));
        assert!(parse_with_faults(cut).unwrap_err().contains("running cluster in `nodes`"));
        for (table, expected) in [
            (&*cut.replace(" $BLOCK", ""), "must use `$BLOCK`"),
            ("[fault.kill]\nhold = 'stop $HOST'", "needs `check`"),
            ("[fault.kill]\nhold = 'stop'\ncheck = 'up $HOST'", "must name their node"),
            ("[fault.x]\nhold = 'a'\nend = 'b'", "replaces `start` and `end`"),
        ] {
            let error = parse("'a:1', 'b:1'", table).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_name_that_is_taken_or_odd_is_refused() {
        for (name, expected) in [
            ("kill", "name is reserved"),
            ("swarm", "name is reserved"),
            ("'a b'", "letters, digits and `-`"),
        ] {
            let error = parse_with_faults(&format!("[fault.{name}]\nstart = 'x'\n")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        assert!(
            parse_with_faults("[fault.x]\nstart = ' '\n").unwrap_err().contains("empty command")
        );
        assert!(parse_with_faults("[fault.x]\nend = 'y'\n").unwrap_err().contains("start"));
        let kinds =
            parse_with_faults("[fault.fail-over]\nstart = 'x'\n").unwrap().custom_fault_kinds();
        assert_eq!(kinds[0].name, "fail-over");
    }

    #[test]
    fn only_a_command_that_asks_for_a_crash_may_cause_one() {
        for line in [
            "pkill -SEGV worker",
            "kill -6 $pid",
            "os.kill(pid, signal.SIGABRT)",
            "cli debug segfault",
        ] {
            assert!(asks_for_crash(line), "{line}");
        }
        for line in ["echo $IP; sleep 3", "cli compact", "pkill -KILL worker", "kill -9 $pid"] {
            assert!(!asks_for_crash(line), "{line}");
        }
    }
}
