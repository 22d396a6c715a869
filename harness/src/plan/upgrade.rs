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
use squall_nemeses::fault::process::Kill;
use squall_nemeses::{Fault, TargetChoice};

use crate::plan::{Injection, Plan, node_names};
use crate::results::{RunFolder, stored};
use crate::systems::program::Program;
use crate::systems::{System, SystemPlan};

/// History header field that holds the run's [`RollingUpgrade`].
pub(crate) const UPGRADE: &str = "upgrade";

/// Name of the format version field in `upgrade.json`.
pub(crate) const UPGRADE_FORMAT: &str = "squall_upgrade";

/// Minimum time between two restarts. A node is down for a third of it, and must then serve.
const TURN_MS_MIN: u64 = 600;

/// Maximum time for which a node is down during its restart.
const AWAY_MS_MAX: u64 = 500;

/// Environment variable that makes a node with planted bugs write a newer data format
/// (node/src/driver/schema.rs).
const NEXT_SCHEMA: &str = "SQUALL_NEXT_SCHEMA";

/// Settings of a rolling upgrade, including the old program that the nodes start with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Upgrade {
    pub(crate) from: Program,
    /// True if the new version writes values to a field that the old version drops.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) schema_bug: bool,
}

impl Upgrade {
    /// Reads the upgrade settings of a run, or returns `None` if it has none.
    ///
    /// # Errors
    /// If `upgrade.json` cannot be read.
    pub(crate) fn in_folder(folder: &RunFolder) -> Result<Option<Upgrade>> {
        stored::read(&folder.upgrade(), UPGRADE_FORMAT)
            .context("cannot read the run's upgrade settings")
    }

    /// Instantiates the old version of the system, with all nodes initially running it.
    ///
    /// # Errors
    /// Those of [`Plan::open_system_with_program`].
    pub(crate) fn open(self, plan: &Plan) -> Result<Versions> {
        let mut before = plan.clone();
        // A planted bug applies only to the version under test.
        match &mut before.system {
            SystemPlan::Quorum(settings) => settings.bug = None,
            SystemPlan::Raft(settings) => settings.bug = None,
            SystemPlan::Etcd(_) | SystemPlan::ClusterFile(_) => {}
        }
        let old: Arc<dyn System> = before.open_program(Some(&self.from))?.into();
        let (changed, turns) = (Mutex::default(), tokio::sync::Mutex::default());
        Ok(Versions { old, changed, turns, schema_bug: self.schema_bug })
    }
}

/// Tracks whether each node runs the old or the new program.
pub(crate) struct Versions {
    pub(crate) old: Arc<dyn System>,
    /// Nodes that run the new program from their next start.
    changed: Mutex<BTreeSet<String>>,
    /// Held during a restart, so that nodes switch programs one at a time.
    turns: tokio::sync::Mutex<()>,
    schema_bug: bool,
}

/// Guard that gives one node the exclusive right to switch its program.
pub(crate) struct Turn<'a> {
    versions: &'a Versions,
    node: &'a str,
    _alone: tokio::sync::MutexGuard<'a, ()>,
}

impl Versions {
    /// Returns true if `node` would run the old program if it started now.
    pub(crate) fn is_old(&self, node: &str) -> bool {
        !self.changed().contains(node)
    }

    fn changed(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.changed.lock().expect("no holder of this lock panics")
    }

    /// If `fault` switches a node's program, waits for the previous switch to finish and returns a
    /// guard.
    pub(crate) async fn turn<'a>(&'a self, fault: &'a Fault) -> Option<Turn<'a>> {
        let Fault::Kill(Kill { target: TargetChoice::Node(node) }) = fault else { return None };
        Some(Turn { versions: self, node, _alone: self.turns.lock().await })
    }

    /// Returns the extra environment variable for nodes that run the new program, if any.
    pub(crate) fn environment(&self) -> Option<(String, String)> {
        self.schema_bug.then(|| (NEXT_SCHEMA.to_owned(), "1".to_owned()))
    }
}

impl Turn<'_> {
    /// Makes the node, which is down, restart with the other program.
    pub(crate) fn change_program(&self) {
        let mut changed = self.versions.changed();
        if !changed.remove(self.node) {
            changed.insert(self.node.to_owned());
        }
    }
}

/// Adds a restart of each member to the plan, spread over the fault phase. If `and_back` is set,
/// adds a second round for the downgrade.
///
/// # Errors
/// If the fault phase is too short.
pub(crate) fn add_restarts(plan: &mut Plan, and_back: bool) -> Result<(), String> {
    let nodes = node_names(plan.system.nodes());
    let turns: Vec<&String> =
        if and_back { nodes.iter().chain(&nodes).collect() } else { nodes.iter().collect() };
    let count = turns.len() as u64;
    let turn_ms = plan.timing.storm_ms / count;
    if turn_ms < TURN_MS_MIN {
        // The fault phase is at least two thirds of a run.
        let least_s = (count * TURN_MS_MIN * 3 / 2).div_ceil(1_000) + 1;
        return Err(format!(
            "the run is too short for the {count} consecutive node restarts of the rolling \
             upgrade; use `--time {least_s}s`"
        ));
    }
    let first_id = plan.schedule.iter().map(|injection| injection.id + 1).max().unwrap_or(0);
    for (turn, node) in (0..).zip(turns) {
        plan.schedule.push(Injection {
            id: first_id + turn,
            at_ms: plan.timing.warm_up_ms + turn * turn_ms + turn_ms / 10,
            for_ms: (turn_ms / 3).min(AWAY_MS_MAX),
            when: None,
            fault: Fault::Kill(Kill { target: TargetChoice::Node(node.clone()) }),
            struck: None,
        });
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
    use crate::options::plan::of_words;

    fn plan(words: &[&str]) -> Plan {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        of_words(&words).unwrap()
    }

    #[test]
    fn each_member_changes_its_program_and_back() {
        let mut plan = plan(&["raft", "--seed=7", "--faults=none", "--time=10s"]);
        add_restarts(&mut plan, true).unwrap();
        plan.validate().unwrap();
        assert_eq!((plan.schedule.len(), plan.requested.as_slice()), (6, &["kill".to_owned()][..]));
        let from = Program {
            path: PathBuf::from("/old/squall"),
            version: "0.0.9".into(),
            sha256: "0".into(),
            named: true,
            release: None,
            starts: None,
        };
        let versions = Upgrade { from, schema_bug: false }.open(&plan).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut is_old = vec![versions.is_old("n1")];
        for injection in &plan.schedule {
            let turn = runtime.block_on(versions.turn(&injection.fault)).expect("each is one");
            turn.change_program();
            is_old.push(versions.is_old("n1"));
        }
        assert_eq!(is_old, [true, false, false, false, true, true, true]);
    }

    #[test]
    fn a_run_that_is_too_short_says_how_long_it_must_be() {
        let mut short = plan(&["quorum", "--seed=7", "--time=3s"]);
        let why = add_restarts(&mut short, true).unwrap_err();
        assert!(why.contains("--time 10s"), "{why}");
        add_restarts(&mut plan(&["quorum", "--seed=7", "--time=10s"]), true).unwrap();
    }
}
