//! Tracks which of the two programs of an upgrade each node runs.
//!
//! In a plan without stages, each `kill` of a named node restarts that node with the other program.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use squall_checker::history::mark::HistoryHeader;
use squall_nemeses::fault::process::KillFault;
use squall_nemeses::{Fault, TargetChoice};

use super::NodeVersion;
use crate::plan::RunPlan;
use crate::results::{RunDirectory, versioned_json};
use crate::stores::System;
use crate::stores::program::TestedProgram;

/// Name of the format version field in `upgrade.json`.
pub(crate) const UPGRADE_FORMAT: &str = "squall_upgrade";

/// Environment variable that enables a planted upgrade bug: the node imitates a later version with
/// an incompatible message format (node/src/driver/schema.rs).
const NEXT_SCHEMA_VARIABLE: &str = "SQUALL_NEXT_SCHEMA";

/// Settings of a rolling upgrade, including the old program that the nodes start with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RollingUpgrade {
    pub(crate) from: TestedProgram,
    /// Enables a planted upgrade bug: the new version writes values to a field that the old version
    /// drops.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) schema_bug: bool,
    /// Short names of the old and the new version. They are equal if the programs are.
    #[serde(default)]
    pub(crate) names: [String; 2],
}

impl RollingUpgrade {
    /// Reads the upgrade settings in a history's header, if it has any.
    pub(crate) fn from_header(header: &HistoryHeader) -> Option<RollingUpgrade> {
        crate::support::codec::from_value(header.upgrade.as_ref()?).ok()
    }

    /// Reads the upgrade settings of a run, or returns `None` if it has none.
    ///
    /// # Errors
    /// If `upgrade.json` cannot be read.
    pub(crate) fn from_run_dir(run_dir: &RunDirectory) -> Result<Option<RollingUpgrade>> {
        versioned_json::read(&run_dir.upgrade_info_file(), UPGRADE_FORMAT)
            .context("cannot read the run's upgrade settings")
    }

    /// Sets up the old version of the system, and returns a tracker in which every node runs that
    /// version.
    ///
    /// # Errors
    /// If the system cannot be opened with the old program.
    pub(crate) fn initial_node_versions(self, plan: &RunPlan) -> Result<NodeVersions> {
        let mut old_plan = plan.clone();
        // A planted bug applies only to the version under test.
        old_plan.system.remove_planted_bug();
        let old: Arc<dyn System> = old_plan.open_system_with_program(Some(&self.from))?.into();
        let (upgraded, restart_lock) = (Mutex::default(), tokio::sync::Mutex::default());
        let restart_lock = plan.upgrade.is_none().then_some(restart_lock);
        Ok(NodeVersions { old, upgraded, restart_lock, settings: self })
    }
}

/// Tracks whether each node runs the old or the new program.
pub(crate) struct NodeVersions {
    pub(crate) old: Arc<dyn System>,
    /// Nodes that run the new program from their next start.
    upgraded: Mutex<BTreeSet<String>>,
    /// In a plan without stages: held during a restart, so that nodes switch one at a time.
    restart_lock: Option<tokio::sync::Mutex<()>>,
    pub(crate) settings: RollingUpgrade,
}

/// Guard that gives one node the exclusive right to switch its program.
pub(crate) struct UpgradeGuard<'a> {
    versions: &'a NodeVersions,
    node: &'a str,
    _lock: tokio::sync::MutexGuard<'a, ()>,
}

impl NodeVersions {
    /// Returns the program that `node` would run if it started now.
    pub(crate) fn version_of(&self, node: &str) -> NodeVersion {
        if self.lock_upgraded_nodes().contains(node) { NodeVersion::New } else { NodeVersion::Old }
    }

    /// Makes `node` run `version` from its next start.
    pub(crate) fn set_version(&self, node: &str, version: NodeVersion) {
        match version {
            NodeVersion::New => self.lock_upgraded_nodes().insert(node.to_owned()),
            NodeVersion::Old => self.lock_upgraded_nodes().remove(node),
        };
    }

    fn lock_upgraded_nodes(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.upgraded.lock().expect("no holder of this lock panics")
    }

    /// If `fault` switches a node's program, waits for the previous switch to finish and returns a
    /// guard.
    pub(crate) async fn begin_version_switch<'a>(
        &'a self,
        fault: &'a Fault,
    ) -> Option<UpgradeGuard<'a>> {
        let Fault::Kill(KillFault { target: TargetChoice::Node(node) }) = fault else {
            return None;
        };
        Some(UpgradeGuard { versions: self, node, _lock: self.restart_lock.as_ref()?.lock().await })
    }

    /// Returns the extra environment variable for nodes that run the new program, if any.
    pub(crate) fn new_version_env(&self) -> Option<(String, String)> {
        self.settings.schema_bug.then(|| (NEXT_SCHEMA_VARIABLE.to_owned(), "1".to_owned()))
    }
}

impl UpgradeGuard<'_> {
    /// Makes the node, which is down, restart with the other program.
    pub(crate) fn switch_node_version(&self) {
        let mut upgraded = self.versions.lock_upgraded_nodes();
        if !upgraded.remove(self.node) {
            upgraded.insert(self.node.to_owned());
        }
    }
}
