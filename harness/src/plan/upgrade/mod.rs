//! Defines an upgrade as a sequence of stages. Nodes start with an older program, and restart with the
//! program under test on their data.
//!
//! - [`generate`] lays out the stages of each variant
//! - [`versions`] tracks which program each node runs

pub(crate) mod generate;
#[cfg(test)]
mod tests;
pub(crate) mod versions;

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schedule::episode::pace::StorePace;
use super::{DAY_MS, RunPlan};
use crate::stores::SystemPlan;

/// Time for reading all keys, or for a node to start, that is assumed in estimates.
const STEP_MS: u64 = 500;

/// An upgrade from an older program to the program under test. The faults of the plan's schedule
/// count their times from the step `faults`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct UpgradePlan {
    /// The older program, unless `--upgrade-from` names another. A relative path starts in the
    /// cluster file's directory.
    pub(crate) from: PathBuf,
    /// The variant from which the stages were generated.
    pub(crate) variant: UpgradeVariant,
    /// Whether nodes are stopped by a kill, instead of SIGTERM.
    #[serde(default)]
    pub(crate) kills: bool,
    /// The stages. Each begins when the one before has been verified.
    pub(crate) stages: Vec<UpgradeStage>,
}

/// A way to upgrade a cluster.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    JsonSchema,
    clap::ValueEnum,
    strum::Display,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum UpgradeVariant {
    /// One node at a time, with faults while the versions are mixed. A node of each version falls
    /// behind and catches up
    Mixed,
    /// One node at a time, without other faults
    Calm,
    /// All nodes at once, without other faults
    FullStop,
    /// Nodes crash at the crash points of the new version's first start
    Crash,
}

/// Some steps, after which the store must acknowledge writes and return all data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct UpgradeStage {
    /// The versions that the nodes run after the steps.
    pub(crate) name: StageName,
    /// The steps, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) steps: Vec<UpgradeStep>,
    /// How long the store serves before all data is read, in milliseconds.
    pub(crate) for_ms: u64,
}

/// The versions in a cluster.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    JsonSchema,
    strum::Display,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum StageName {
    Old,
    Mixed,
    New,
    RolledBack,
}

/// One of the two programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum NodeVersion {
    Old,
    New,
}

/// A step of an upgrade. It ends when its nodes are ready and the store acknowledges writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "step", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum UpgradeStep {
    /// Restarts nodes that run the other version.
    Switch {
        /// The version that they start with.
        to: NodeVersion,
        /// Which of them.
        nodes: SwitchedNodes,
        /// Their role. Defaults to all roles that run the program.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        role: String,
    },
    /// Restarts nodes without changing their version.
    Restart {
        /// The version that they run.
        version: NodeVersion,
        /// Which of them.
        nodes: SwitchedNodes,
        /// Their role. Defaults to all roles that run the program.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        role: String,
    },
    /// Crashes the nodes of the next `switch` at each crash point of their start.
    CrashNextStart {
        /// Whether power failures take turns with the kills.
        power: bool,
        /// Whether all those nodes crash, and not only one.
        together: bool,
    },
    /// Keeps a node down while the store takes writes, and lets it catch up.
    CatchUp {
        /// The node's version.
        version: NodeVersion,
        /// The node's role. Defaults to all roles that run the program.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        role: String,
        /// How long it stays down, in milliseconds.
        for_ms: u64,
        /// Whether its peers are then restarted until it leads.
        leads: bool,
    },
    /// Verifies the store, as at the end of the stage.
    Read,
    /// Runs the plan's fault phase.
    Faults,
}

/// The nodes that one step restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum SwitchedNodes {
    /// One node, if possible a leader.
    Leader,
    /// One node, if possible no leader.
    Follower,
    All,
}

impl UpgradePlan {
    pub(crate) fn steps(&self) -> impl Iterator<Item = &UpgradeStep> {
        self.stages.iter().flat_map(|stage| &stage.steps)
    }

    /// Returns the old program in the form of `--upgrade-from`.
    pub(crate) fn old_program(&self, system: &SystemPlan) -> PathBuf {
        let beside = system.own_commands().directory().join(&self.from);
        if beside.exists() { beside } else { self.from.clone() }
    }

    /// Estimates the time of all stages, apart from the fault phase.
    fn expected_ms(&self, switch_ms: u64) -> u64 {
        let of_stage = |stage: &UpgradeStage| {
            let of_step = |step: &UpgradeStep| match step {
                UpgradeStep::Switch { .. } | UpgradeStep::Restart { .. } => switch_ms,
                UpgradeStep::CrashNextStart { .. } => 20 * STEP_MS,
                UpgradeStep::CatchUp { for_ms, leads, .. } => {
                    for_ms + switch_ms * if *leads { 3 } else { 1 }
                }
                UpgradeStep::Read => stage.for_ms + STEP_MS,
                UpgradeStep::Faults => 0,
            };
            stage.steps.iter().chain([&UpgradeStep::Read]).map(of_step).sum::<u64>()
        };
        self.stages.iter().map(of_stage).sum()
    }
}

/// Estimates the time of one restart.
fn switch_ms(system: &SystemPlan) -> u64 {
    let times = system.spec().recovery_times;
    2 * STEP_MS + times.map_or(0, |it| it.restart_ms + it.failover_ms / 2)
}

impl RunPlan {
    /// Returns whether anything disturbs the store.
    pub(crate) fn has_faults(&self) -> bool {
        self.possible_faults().next().is_some() || self.upgrade.is_some()
    }

    pub(super) fn crashes_first_start(&self) -> bool {
        let mut steps = self.upgrade.iter().flat_map(UpgradePlan::steps);
        steps.any(|step| matches!(step, UpgradeStep::CrashNextStart { .. }))
    }

    /// Returns the expected duration of the load.
    pub(crate) fn expected_ms(&self) -> u64 {
        let stages_ms = self.upgrade.as_ref().map(|it| it.expected_ms(switch_ms(&self.system)));
        self.timing.total_ms() + stages_ms.unwrap_or(0) + self.scenario_expected_ms()
    }

    /// Returns how long the upgrade waits for a write while one node is down.
    pub(crate) fn outage_limit_ms(&self) -> u64 {
        (3 * StorePace::from_plan(self).patience_ms).max(10_000)
    }

    /// Returns the time that the upgrade takes if every step reaches its limits.
    pub(super) fn upgrade_worst_case_ms(&self) -> u64 {
        let Some(upgrade) = &self.upgrade else { return 0 };
        let limits_ms = self.timing.recovery_bound_ms.saturating_mul(3) + self.outage_limit_ms();
        2 * upgrade.expected_ms(limits_ms.min(DAY_MS))
    }

    pub(super) fn validate_upgrade(&self) -> Result<(), String> {
        let Some(upgrade) = &self.upgrade else { return Ok(()) };
        let n_fault_phases = upgrade.steps().filter(|it| **it == UpgradeStep::Faults).count();
        let is_too_long = |step: &UpgradeStep| matches!(step, UpgradeStep::CatchUp { for_ms, .. } if *for_ms > DAY_MS);
        let need = match () {
            () if self.system.spec().is_existing_cluster => "a cluster that Squall starts",
            () if upgrade.stages.is_empty() => "at least one stage",
            () if n_fault_phases > 1 || (n_fault_phases == 0 && !self.schedule.is_empty()) => {
                "exactly one step `faults` for the schedule"
            }
            () if upgrade.steps().any(is_too_long)
                || upgrade.stages.iter().any(|it| it.for_ms > DAY_MS) =>
            {
                "a `for_ms` of at most one day"
            }
            () => return Ok(()),
        };
        Err(format!("`upgrade` needs {need}"))
    }
}
