//! Implements rolling upgrades and downgrades. Nodes start with an older program and restart one at
//! a time with the program under test, keeping their data.
//!
//! Each `kill` of a named node restarts that node with the other program, so the plan determines
//! when each node switches, and all other faults continue meanwhile. The two programs are stored
//! next to the plan, like any program under test.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use squall_checker::sorting::LightSort as _;
use squall_nemeses::fault::process::KillFault;
use squall_nemeses::{Fault, TargetChoice};

use crate::plan::{FaultInjection, RunPlan, node_names};
use crate::results::{RunDirectory, versioned_json};
use crate::systems::program::TestedProgram;
use crate::systems::{System, SystemPlan};

/// History header field that holds the run's [`RollingUpgrade`].
pub(crate) const UPGRADE_FIELD: &str = "upgrade";

/// Name of the format version field in `upgrade.json`.
pub(crate) const UPGRADE_FORMAT: &str = "squall_upgrade";

/// Minimum time between two restarts of a rolling upgrade. The node is down for a third of this
/// time, and has the rest to start serving again.
const RESTART_INTERVAL_MS_MIN: u64 = 600;

/// Maximum time for which a node is down during its restart.
const DOWNTIME_MS_MAX: u64 = 500;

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
}

impl RollingUpgrade {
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
        match &mut old_plan.system {
            SystemPlan::Quorum(settings) => settings.bug = None,
            SystemPlan::Raft(settings) => settings.bug = None,
            SystemPlan::Etcd(_) | SystemPlan::ClusterFile(_) => {}
        }
        let old: Arc<dyn System> = old_plan.open_system_with_program(Some(&self.from))?.into();
        let (upgraded, restart_lock) = (Mutex::default(), tokio::sync::Mutex::default());
        Ok(NodeVersions { old, upgraded, restart_lock, schema_bug: self.schema_bug })
    }
}

/// Tracks whether each node runs the old or the new program.
pub(crate) struct NodeVersions {
    pub(crate) old: Arc<dyn System>,
    /// Nodes that run the new program from their next start.
    upgraded: Mutex<BTreeSet<String>>,
    /// Held during a restart, so that nodes switch programs one at a time.
    restart_lock: tokio::sync::Mutex<()>,
    schema_bug: bool,
}

/// Guard that gives one node the exclusive right to switch its program.
pub(crate) struct UpgradeGuard<'a> {
    versions: &'a NodeVersions,
    node: &'a str,
    _lock: tokio::sync::MutexGuard<'a, ()>,
}

impl NodeVersions {
    /// Returns true if `node` would run the old program if it started now.
    pub(crate) fn runs_old_version(&self, node: &str) -> bool {
        !self.lock_upgraded_nodes().contains(node)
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
        Some(UpgradeGuard { versions: self, node, _lock: self.restart_lock.lock().await })
    }

    /// Returns the extra environment variable for nodes that run the new program, if any.
    pub(crate) fn new_version_env(&self) -> Option<(String, String)> {
        self.schema_bug.then(|| (NEXT_SCHEMA_VARIABLE.to_owned(), "1".to_owned()))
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

/// Adds a restart of each member to the plan, spread over the fault phase. If `with_downgrade` is
/// set, adds a second round for the downgrade.
///
/// # Errors
/// If the fault phase is too short.
pub(crate) fn add_rolling_restarts(plan: &mut RunPlan, with_downgrade: bool) -> Result<(), String> {
    let nodes = node_names(plan.system.nodes());
    let restarts: Vec<&String> =
        if with_downgrade { nodes.iter().chain(&nodes).collect() } else { nodes.iter().collect() };
    let count = restarts.len() as u64;
    let interval_ms = plan.timing.storm_ms / count;
    if interval_ms < RESTART_INTERVAL_MS_MIN {
        // The fault phase is at least two thirds of a run.
        let min_time_s = (count * RESTART_INTERVAL_MS_MIN * 3 / 2).div_ceil(1_000) + 1;
        return Err(format!(
            "the run is too short for the {count} consecutive node restarts of the rolling \
             upgrade; use `--time {min_time_s}s`"
        ));
    }
    // The last restart would hit the old version after a rollback.
    plan.schedule.retain(|injection| !injection.after_final_reads);
    let first_id = plan.schedule.iter().map(|injection| injection.id + 1).max().unwrap_or(0);
    for (index, node) in (0..).zip(restarts) {
        plan.schedule.push(FaultInjection::new(
            first_id + index,
            plan.timing.warm_up_ms + index * interval_ms + interval_ms / 10,
            (interval_ms / 3).min(DOWNTIME_MS_MAX),
            Fault::Kill(KillFault { target: TargetChoice::Node(node.clone()) }),
        ));
    }
    plan.schedule.light_sort_by_key(|injection| injection.at_ms);
    if !plan.requested.iter().any(|kind| kind == "kill") {
        plan.requested.push("kill".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::options::plan::plan_from_args;

    fn plan(args: &[&str]) -> RunPlan {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        plan_from_args(&args).unwrap()
    }

    #[test]
    fn each_member_changes_its_program_and_back() {
        let mut plan = plan(&["raft", "--seed=7", "--faults=none", "--time=10s"]);
        add_rolling_restarts(&mut plan, true).unwrap();
        plan.validate().unwrap();
        assert_eq!((plan.schedule.len(), plan.requested.as_slice()), (6, &["kill".to_owned()][..]));
        let from = TestedProgram {
            path: PathBuf::from("/old/squall"),
            version: "0.0.9".into(),
            sha256: "0".into(),
            named: true,
            release: None,
            starts: None,
            other_images: Default::default(),
        };
        let versions =
            RollingUpgrade { from, schema_bug: false }.initial_node_versions(&plan).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut is_old = vec![versions.runs_old_version("n1")];
        for injection in &plan.schedule {
            let turn = runtime
                .block_on(versions.begin_version_switch(&injection.fault))
                .expect("each is one");
            turn.switch_node_version();
            is_old.push(versions.runs_old_version("n1"));
        }
        assert_eq!(is_old, [true, false, false, false, true, true, true]);
    }

    #[test]
    fn a_run_that_is_too_short_says_how_long_it_must_be() {
        let mut short = plan(&["quorum", "--seed=7", "--time=3s"]);
        let why = add_rolling_restarts(&mut short, true).unwrap_err();
        assert!(why.contains("--time 10s"), "{why}");
        add_rolling_restarts(&mut plan(&["quorum", "--seed=7", "--time=10s"]), true).unwrap();
    }
}
