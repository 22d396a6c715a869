//! Controls the named programs of a node, through the supervisors of `sandbox/programs.rs`.

use std::fs;

use anyhow::{Context, Result};
use squall_nemeses::process::program::ProgramProcesses;

use super::NodeCluster;
use super::log::read_tail;
use crate::host::sandbox::programs::{ProgramFiles, supervisor_args};
use crate::stores::roles::NodeProgram;

/// A named program on a specific node.
pub(crate) struct ProgramOnNode<'a> {
    pub(crate) node: &'a str,
    pub(crate) program: &'a NodeProgram,
    siblings: &'a [NodeProgram],
    files: ProgramFiles,
}

impl NodeCluster {
    pub(super) fn program_files(&self, node: &str) -> ProgramFiles {
        ProgramFiles::in_node_dir(self.node_dir(node))
    }

    /// Returns the named programs of `node`.
    pub(crate) fn programs<'a>(&'a self, node: &'a str) -> Vec<ProgramOnNode<'a>> {
        let siblings = self.role_of(node).map_or(&[][..], |role| &role.programs);
        let on_node =
            |program| ProgramOnNode { node, program, siblings, files: self.program_files(node) };
        siblings.iter().map(on_node).collect()
    }

    pub(super) fn create_program_dir(&self, node: &str) -> Result<()> {
        if self.programs(node).is_empty() {
            return Ok(());
        }
        fs::create_dir_all(self.program_files(node).dir())
            .with_context(|| format!("cannot create a directory for the programs of {node}"))
    }

    /// Returns whether a fault has killed one of the programs of `node`, and keeps it down.
    pub(super) fn has_killed_program(&self, node: &str) -> bool {
        let is_killed = |it: &ProgramOnNode<'_>| {
            it.files.hold(&it.program.name).exists()
                || it.files.expected_exit(it.supervised_name()).exists()
        };
        self.history.has_recorded_fault() && self.programs(node).iter().any(is_killed)
    }

    /// Returns the program whose crash has ended `node`, and makes its last lines the node's log tail.
    pub(super) fn take_crashed_program(&self, node: &str) -> Option<String> {
        let files = self.program_files(node);
        let name = fs::read_to_string(files.crashed()).ok()?;
        fs::remove_file(files.crashed()).ok()?;
        let tail = read_tail(&files.log(&self.role_of(node)?.program(&name)?.name));
        *self.node_resources(node).tail.lock().expect("no holder of this lock panics") = tail;
        Some(name)
    }
}

impl ProgramOnNode<'_> {
    /// Returns the program below whose supervisor this one runs: itself, or the one that starts it.
    fn supervised_name(&self) -> &str {
        self.program.started_by.as_ref().unwrap_or(&self.program.name)
    }

    pub(crate) fn processes(&self) -> ProgramProcesses {
        let children = self.siblings.iter().filter(|other| other.started_by.is_some());
        ProgramProcesses {
            supervisor_args: supervisor_args(self.supervised_name()),
            only: self.program.started_by.as_ref().map(|_| self.program.name.clone()),
            except: children.map(|child| child.name.clone()).collect(),
        }
    }

    /// Keeps Squall from starting the program, also when its node restarts.
    pub(crate) fn hold(&self) -> Result<()> {
        fs::write(self.files.hold(&self.program.name), "").context("cannot hold a program")
    }

    /// Announces that a fault will kill the program. The program that started it may exit, too.
    pub(crate) fn expect_exit(&self) -> Result<()> {
        fs::write(self.files.expected_exit(self.supervised_name()), "")
            .context("cannot announce the kill of a program")
    }

    /// Undoes [`ProgramOnNode::hold`].
    pub(crate) fn release(&self) -> Result<()> {
        // If the parent has survived the kill, a later exit is a crash again.
        if let Some(parent) =
            self.program.started_by.as_ref().filter(|it| !self.files.hold(it).exists())
        {
            let _ = fs::remove_file(self.files.expected_exit(parent));
        }
        fs::remove_file(self.files.hold(&self.program.name)).context("cannot release a program")
    }
}
