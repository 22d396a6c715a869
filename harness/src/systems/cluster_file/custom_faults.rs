//! User-defined faults. A `[fault.NAME]` table in a cluster file gives the commands that start the
//! fault, heal it, and check the cluster's health.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::fault::command;
use squall_nemeses::{AdminRequestResult, FAULTS, FaultInfo, ProbeEvidence};

use super::format::{ClusterFile, CommandVariables};
use super::probe;
use crate::results::unverified::UNVERIFIED_SUCCESS;
use crate::systems::Member;

/// Timeout of a fault's `start` or `end` command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of one run of a fault's `check` command.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const EFFECT_TIMEOUT: Duration = Duration::from_secs(10);
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Delay between two runs of the `check` command.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Per-node variables. A fault whose commands use none of them targets the whole cluster.
const NODE_VARIABLES: [&str; 5] = ["NODE", "ID", "IP", "HOST", "PORT"];

/// A custom fault that is injected by running commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "OwnFault")]
pub struct CustomFault {
    /// The command that starts the fault.
    pub start: String,
    /// The command that heals the fault. It must also work if the fault never started. If omitted,
    /// the fault is assumed to end on its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// A health check that exits with 0 while the fault is not in effect. Squall uses it to verify
    /// that the fault took effect and that it was healed. If omitted, Squall trusts the exit status
    /// of `start` and `end`, and reports the fault as not verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
}

impl CustomFault {
    fn commands(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.start).chain(&self.end).chain(&self.check)
    }

    /// Returns whether the fault targets single nodes, i.e. a command uses a per-node variable.
    pub(crate) fn targets_nodes(&self) -> bool {
        let names_node = |line: &String| {
            NODE_VARIABLES.iter().any(|name| {
                let filled = CommandVariables::with_one_empty_variable(name).expand(line);
                filled != *line
            })
        };
        self.commands().any(names_node)
    }
}

impl ClusterFile {
    /// Validates the file's custom faults and registers them under their names.
    pub(super) fn register_custom_faults(&self) -> Result<(), String> {
        for (name, fault) in &self.fault {
            let is_invalid = |c: char| !c.is_ascii_alphanumeric() && c != '-';
            if name.is_empty() || name.contains(is_invalid) {
                return Err(format!(
                    "`fault.{name}`: a fault name may contain only letters, digits and `-`"
                ));
            }
            // Cluster files could use the name `wipe` before it was that of a built-in fault.
            let is_taken = (name != "wipe" && FAULTS.iter().any(|info| info.name == name))
                || ["all", "none", "swarm", "command"].contains(&name.as_str());
            if is_taken {
                return Err(format!(
                    "`fault.{name}`: this name is reserved for a built-in fault; choose another \
                     name"
                ));
            }
            if fault.commands().any(|line| line.trim().is_empty()) {
                return Err(format!("`fault.{name}` has an empty command"));
            }
            command::register_user_fault(name, fault.targets_nodes());
        }
        Ok(())
    }

    /// Returns the registered descriptions of the file's custom faults.
    pub(super) fn custom_fault_kinds(&self) -> Vec<&'static FaultInfo> {
        self.fault.keys().filter_map(|name| command::find_user_fault(name)).collect()
    }
}

/// Runs the commands that start and heal a cluster file's custom faults.
pub(crate) struct CustomFaultRunner {
    pub(super) faults: BTreeMap<String, CustomFault>,
    /// Command variables by node name. The empty name holds those of cluster-wide faults.
    pub(super) variables: BTreeMap<String, CommandVariables>,
    pub(super) path: String,
    pub(super) files: PathBuf,
    /// Extra time that a slow store gets on top of the timeouts for commands and for healing.
    pub(super) extra_timeout: Duration,
}

/// Whether a custom fault is being started or healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CustomFaultStep {
    /// Inject the fault by running its `start` command.
    Start,
    /// Run the `end` command.
    End,
}

impl CustomFaultRunner {
    /// Starts or heals the custom fault `name` on `node`, and returns a record of whether that
    /// worked. An empty `node` means the whole cluster.
    pub(crate) async fn apply(
        &self,
        (name, node): (&str, &str),
        step: CustomFaultStep,
    ) -> ProbeEvidence {
        let began = Instant::now();
        let said = self.run_and_verify(name, node, step).await;
        let duration_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        let ok = said.is_ok();
        let said = said.unwrap_or_else(|why| why);
        let proof = ProbeEvidence::from(AdminRequestResult { ok, said, duration_us });
        if node.is_empty() { proof } else { proof.with_node(node) }
    }

    async fn run_and_verify(
        &self,
        name: &str,
        node: &str,
        step: CustomFaultStep,
    ) -> Result<String, String> {
        let fault = self.faults.get(name).ok_or("the cluster file does not define this fault")?;
        let (field, line) = match step {
            CustomFaultStep::Start => ("start", Some(&fault.start)),
            CustomFaultStep::End => ("end", fault.end.as_ref()),
        };
        let variables = self.variables.get(node).ok_or_else(|| format!("unknown node {node}"))?;
        let location = (&*self.path, &*self.files);
        if let Some(line) = line {
            let ran = probe::run_admin_command(
                line,
                variables,
                location,
                COMMAND_TIMEOUT + self.extra_timeout,
            )
            .await;
            ran.map_err(|why| format!("`{field}` of `fault.{name}`: {why}"))?;
        }
        let Some(check) = &fault.check else {
            return Ok(format!("the `{field}` {UNVERIFIED_SUCCESS}"));
        };
        let (expect_healthy, timeout) = match step {
            CustomFaultStep::Start => (false, EFFECT_TIMEOUT),
            CustomFaultStep::End => (true, HEAL_TIMEOUT + self.extra_timeout),
        };
        let began = Instant::now();
        loop {
            let health =
                probe::run_command(check, variables, location, CHECK_TIMEOUT).await.map(drop);
            match health {
                Ok(()) if expect_healthy => return Ok("the `check` command succeeds again".into()),
                Err(why) if !expect_healthy => return Ok(format!("`check`: {why}")),
                Ok(()) if began.elapsed() > timeout => {
                    let seconds = timeout.as_secs();
                    return Err(format!(
                        "`check` of `fault.{name}` still succeeds after {seconds} s, so the fault \
                         did not take effect"
                    ));
                }
                Err(why) if began.elapsed() > timeout => {
                    return Err(format!(
                        "`check` of `fault.{name}` still fails {} s after the fault ended: {why}",
                        timeout.as_secs()
                    ));
                }
                Ok(()) | Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the shell variables for a fault that affects the whole cluster. They are those of
    /// the first member, without node-specific ones such as `$NODE`.
    pub(super) fn cluster_wide_variables(
        members: &[Member],
        variables_for: impl Fn(&Member) -> CommandVariables,
    ) -> CommandVariables {
        let mut of_first = members.first().map(variables_for).unwrap_or_default();
        NODE_VARIABLES.iter().for_each(|name| of_first.remove(name));
        of_first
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
        let fault = |start: &str| CustomFault { start: start.into(), end: None, check: None };
        assert!(fault("ssh $NODE reboot").targets_nodes() && fault("db ${ID}").targets_nodes());
        assert!(!fault("ssh db1 reboot $NODES $PEERS").targets_nodes());
        let end = CustomFault { end: Some("start $IP".into()), ..fault("stop") };
        assert!(end.targets_nodes());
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
}
