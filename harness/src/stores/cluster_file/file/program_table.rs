//! The `[programs.NAME]` tables of a cluster file, for nodes that run several programs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::node_checks::{check_start_order, check_table_name};
use crate::stores::cluster_file::ClusterFile;
use crate::stores::roles::NodeProgram;

/// One of several programs on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProgramTable {
    /// The command that starts the program. It must stay in the foreground.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) run: Option<String>,
    /// The program that starts and restarts this one. Use this instead of `run`. The name of this
    /// table must then be the name of the process, as `ps -o comm` shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) started_by: Option<String>,
    /// The readiness check: a URL that returns status 200, or a command that exits with 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) ready: Option<String>,
    /// The programs on the same node that must be ready before this one starts for the first time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::stores::cluster_file) after: Vec<String>,
}

impl ClusterFile {
    pub(in crate::stores::cluster_file) fn node_programs(&self) -> Vec<NodeProgram> {
        let tables = self.programs.clone().into_iter();
        tables
            .map(|(name, it)| NodeProgram { name, started_by: it.started_by, after: it.after })
            .collect()
    }

    /// Returns the name and command of each program that Squall starts on a node of this role. The
    /// name of `run` is empty.
    pub(in crate::stores::cluster_file) fn start_commands(&self) -> Vec<(&str, &str)> {
        let programs = &self.programs;
        match programs.is_empty() {
            true => vec![("", &self.run)],
            false => programs
                .iter()
                .filter_map(|(name, it)| Some((&**name, it.run.as_deref()?)))
                .collect(),
        }
    }

    pub(in crate::stores::cluster_file) fn validate_programs(&self) -> Result<(), String> {
        let programs = &self.programs;
        if !programs.is_empty() && !self.run.is_empty() {
            return Err(
                "`run` cannot be used with `[programs]`; give the command a `[programs.NAME]` \
                        table of its own"
                    .into(),
            );
        }
        for (name, program) in programs {
            check_table_name(name)
                .and_then(|()| self.validate_program(program))
                .map_err(|error| format!("`programs.{name}`: {error}"))?;
        }
        let waits_for =
            |it: &ProgramTable| it.after.iter().chain(&it.started_by).cloned().collect();
        check_start_order(
            ("programs", "after"),
            &programs.iter().map(|(name, it)| (&**name, waits_for(it))).collect(),
        )
    }

    fn validate_program(&self, program: &ProgramTable) -> Result<(), String> {
        let programs = &self.programs;
        let lacks_check = |name: &&String| programs.get(*name).is_some_and(|it| it.ready.is_none());
        if let Some(name) = program.after.iter().find(lacks_check) {
            return Err(format!("`after` waits for `{name}`, which has no `ready` check; add one"));
        }
        match (program.run.as_ref().filter(|run| !run.trim().is_empty()), &program.started_by) {
            (Some(_), None) => Ok(()),
            (None, None) => {
                Err("`run` is missing; set it to the command that starts the program".into())
            }
            (_, Some(_)) if program.run.is_some() || !program.after.is_empty() => {
                Err("`started_by` cannot be used with `run` or `after`; remove one of them".into())
            }
            (_, Some(parent)) if programs.get(parent).is_some_and(|it| it.run.is_some()) => Ok(()),
            (_, Some(parent)) => {
                Err(format!("`started_by` is `{parent}`, but must name a program that has `run`"))
            }
        }
    }
}
