//! User-defined faults. A `[fault.NAME]` table in a cluster file gives the commands that start the
//! fault, heal it, and check the cluster's health.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::fault::command;
use squall_nemeses::{Answered, FaultInfo, Proof};

use super::asker;
use super::format::{ClusterFile, Variables};
use crate::systems::Member;

/// Timeout of a fault's `start` or `end` command.
const COMMAND_BOUND: Duration = Duration::from_secs(60);

/// Timeout of one run of a fault's `check` command.
const CHECK_BOUND: Duration = Duration::from_secs(10);
const SHOWS_WITHIN: Duration = Duration::from_secs(10);
const OVER_WITHIN: Duration = Duration::from_secs(60);

/// Delay between two runs of the `check` command.
const PAUSE: Duration = Duration::from_millis(200);

/// Per-node variables. A fault whose commands use none of them targets the whole cluster.
const OF_A_NODE: [&str; 5] = ["NODE", "ID", "IP", "HOST", "PORT"];

/// A custom fault that is injected by running commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OwnFault {
    /// The command that starts the fault.
    pub start: String,
    /// The command that heals the fault. It must also work if the fault never started. If omitted,
    /// the fault is assumed to end on its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// A health check that exits with 0 while the fault is not in effect. Squall uses it to verify
    /// that the fault took effect and that it was healed. If omitted, Squall trusts the exit status
    /// of `start` and `end`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
}

impl OwnFault {
    fn lines(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.start).chain(&self.end).chain(&self.check)
    }

    /// Returns whether the fault targets single nodes, i.e. a command uses a per-node variable.
    fn is_of_nodes(&self) -> bool {
        let names_node = |line: &String| {
            OF_A_NODE.iter().any(|name| {
                let filled = Variables::only(name).fill(line);
                filled != *line
            })
        };
        self.lines().any(names_node)
    }
}

impl ClusterFile {
    /// Validates the file's custom faults and registers them under their names.
    pub(super) fn define_faults(&self) -> Result<(), String> {
        for (name, fault) in &self.fault {
            let is_odd = |letter: char| !letter.is_ascii_alphanumeric() && letter != '-';
            if name.is_empty() || name.contains(is_odd) {
                return Err(format!(
                    "`fault.{name}`: a fault name may contain only letters, digits and `-`"
                ));
            }
            let is_taken = squall_nemeses::FAULTS.iter().any(|info| info.name == name)
                || ["all", "none", "swarm", "command"].contains(&name.as_str());
            if is_taken {
                return Err(format!(
                    "`fault.{name}`: this name is reserved for a built-in fault; choose another \
                     name"
                ));
            }
            if fault.lines().any(|line| line.trim().is_empty()) {
                return Err(format!("`fault.{name}` has an empty command"));
            }
            command::define(name, fault.is_of_nodes());
        }
        Ok(())
    }

    /// Returns the registered descriptions of the file's custom faults.
    pub(super) fn own_kinds(&self) -> Vec<&'static FaultInfo> {
        self.fault.keys().filter_map(|name| command::defined(name)).collect()
    }
}

/// Runs the commands that start and heal a cluster file's custom faults.
pub(crate) struct OwnFaults {
    pub(super) faults: BTreeMap<String, OwnFault>,
    /// Command variables by node name. The empty name holds those of cluster-wide faults.
    pub(super) variables: BTreeMap<String, Variables>,
    pub(super) path: String,
    pub(super) files: PathBuf,
    /// Time added to the command and heal timeouts for a slow store.
    pub(super) allowance: Duration,
}

/// Whether a custom fault is being started or healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Run the `start` command.
    Begin,
    /// Run the `end` command.
    End,
}

impl OwnFaults {
    /// Starts or heals fault `name` on `node` (empty for the whole cluster) and returns the
    /// evidence.
    pub(crate) async fn tell(&self, (name, node): (&str, &str), step: Step) -> Proof {
        let began = Instant::now();
        let said = self.done(name, node, step).await;
        let duration_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        let ok = said.is_ok();
        let said = said.unwrap_or_else(|why| why);
        let proof = Proof::from(Answered { ok, said, duration_us });
        if node.is_empty() { proof } else { proof.on(node) }
    }

    async fn done(&self, name: &str, node: &str, step: Step) -> Result<String, String> {
        let fault = self.faults.get(name).ok_or("the cluster file does not define this fault")?;
        let (field, line) = match step {
            Step::Begin => ("start", Some(&fault.start)),
            Step::End => ("end", fault.end.as_ref()),
        };
        let variables = self.variables.get(node).ok_or_else(|| format!("unknown node {node}"))?;
        let places = (&*self.path, &*self.files);
        if let Some(line) = line {
            let ran = asker::act(line, variables, places, COMMAND_BOUND + self.allowance).await;
            ran.map_err(|why| format!("`{field}` of `fault.{name}`: {why}"))?;
        }
        let Some(check) = &fault.check else {
            return Ok(format!("the `{field}` command exited with status 0"));
        };
        let (wanted, bound) = match step {
            Step::Begin => (false, SHOWS_WITHIN),
            Step::End => (true, OVER_WITHIN + self.allowance),
        };
        let began = Instant::now();
        loop {
            let looked = asker::run(check, variables, places, CHECK_BOUND).await.map(drop);
            match looked {
                Ok(()) if wanted => return Ok("the `check` command succeeds again".into()),
                Err(why) if !wanted => return Ok(format!("`check`: {why}")),
                Ok(()) if began.elapsed() > bound => {
                    let seconds = bound.as_secs();
                    return Err(format!(
                        "`check` of `fault.{name}` still succeeds after {seconds} s, so the fault \
                         did not take effect"
                    ));
                }
                Err(why) if began.elapsed() > bound => {
                    return Err(format!(
                        "`check` of `fault.{name}` still fails {} s after the fault ended: {why}",
                        bound.as_secs()
                    ));
                }
                Ok(()) | Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Returns the variables for a cluster-wide fault: the first member's, minus the per-node ones.
    pub(super) fn of_none(
        members: &[Member],
        variables: impl Fn(&Member) -> Variables,
    ) -> Variables {
        let mut of_first = members.first().map(variables).unwrap_or_default();
        OF_A_NODE.iter().for_each(|name| of_first.forget(name));
        of_first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(faults: &str) -> Result<ClusterFile, String> {
        ClusterFile::from_toml(&format!("run = 'x'\nport = 1\nclient = 'c'\n{faults}"))
    }

    #[test]
    fn a_fault_whose_commands_name_a_node_hits_nodes() {
        let of = |start: &str| OwnFault { start: start.into(), end: None, check: None };
        assert!(of("ssh $NODE reboot").is_of_nodes() && of("db ${ID}").is_of_nodes());
        assert!(!of("ssh db1 reboot $NODES $PEERS").is_of_nodes());
        let end = OwnFault { end: Some("start $IP".into()), ..of("stop") };
        assert!(end.is_of_nodes());
    }

    #[test]
    fn a_name_that_is_taken_or_odd_is_refused() {
        for (name, said) in [
            ("kill", "name is reserved"),
            ("swarm", "name is reserved"),
            ("'a b'", "letters, digits and `-`"),
        ] {
            let error = file(&format!("[fault.{name}]\nstart = 'x'\n")).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
        assert!(file("[fault.x]\nstart = ' '\n").unwrap_err().contains("empty command"));
        assert!(file("[fault.x]\nend = 'y'\n").unwrap_err().contains("start"));
        let kinds = file("[fault.fail-over]\nstart = 'x'\n").unwrap().own_kinds();
        assert_eq!(kinds[0].name, "fail-over");
    }
}
