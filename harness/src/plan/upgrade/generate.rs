//! Lays out the stages of each variant of an upgrade, within the limits of the store.

use std::path::{Path, PathBuf};

use rand::RngExt;
use rand::seq::SliceRandom;
use squall_nemeses::DeploymentFeatures;

use super::NodeVersion::{New, Old};
use super::UpgradeStep::{CatchUp, CrashNextStart, Faults, Read, Restart, Switch};
use super::UpgradeVariant::{Calm, Crash, FullStop, Mixed};
use super::{
    NodeVersion, StageName, SwitchedNodes, UpgradePlan, UpgradeStage, UpgradeStep, UpgradeVariant,
    switch_ms,
};
use crate::plan::omission_reason;
use crate::plan::schedule::episode::mix::{claimed_kinds, survives_concurrent_kills};
use crate::stores::SystemPlan;
use crate::stores::cluster_file::upgrade_table::UpgradeTable;
use crate::stores::roles::NodeRole;
use crate::support::seed::generator;

/// The least time for which a stage serves.
const STAGE_MS_MIN: u64 = 1_000;

/// The least time for which a node falls behind.
const LAG_MS_MIN: u64 = 2_500;

/// The warm-up and the recovery of a run without faults.
const CALM_PHASES_MS: u64 = 2_000;

/// The stages may reduce the time for the faults to this, or to half of the run.
const FAULT_RUN_MS_MIN: u64 = 7_000;

/// A store, with the roles that an upgrade changes and the limits that it declares.
pub(crate) struct UpgradedStore<'a> {
    system: &'a SystemPlan,
    from: &'a Path,
    pub(crate) roles: Vec<NodeRole>,
    pub(crate) limits: UpgradeTable,
}

impl<'a> UpgradedStore<'a> {
    /// `from` is the old program.
    pub(crate) fn new(system: &'a SystemPlan, from: &'a Path) -> UpgradedStore<'a> {
        UpgradedStore {
            system,
            from,
            roles: system.roles_that_run(from),
            limits: system.spec().upgrade_limits,
        }
    }

    fn survives(&self, kind: &str) -> bool {
        let mut claimed = claimed_kinds(self.system).into_iter().filter(|it| it.name == kind);
        claimed.any(|it| omission_reason(it, self.system, DeploymentFeatures::default()).is_none())
    }

    /// Returns why `variant` does not apply to this store, or `None` if it does.
    pub(crate) fn why_not(&self, variant: UpgradeVariant) -> Option<&'static str> {
        match variant {
            Mixed | Calm if !self.limits.mixed => Some("the file has `upgrade.mixed = false`"),
            Mixed | Calm if self.roles.iter().flat_map(|it| &it.nodes).count() < 2 => {
                Some("only one node runs the program")
            }
            Crash if !self.survives("kill") => Some("the store does not claim to survive kills"),
            _ => None,
        }
    }

    /// Returns the upgrade for a run of `total_ms`, and the time that is left for the run's ordinary
    /// phases.
    ///
    /// # Errors
    /// The reason why the store cannot be upgraded like this.
    pub(crate) fn generate(
        &self,
        seed: u64,
        variant: Option<UpgradeVariant>,
        (total_ms, has_faults): (u64, bool),
    ) -> Result<(UpgradePlan, u64), String> {
        let can_mix = self.why_not(Mixed).is_none();
        let variant = variant.unwrap_or(if can_mix { Mixed } else { FullStop });
        if let Some(why) = self.why_not(variant) {
            return Err(format!("the upgrade variant `{variant}` does not apply: {why}"));
        }
        if self.limits.followers_first && self.roles.iter().all(|role| !role.has_leader) {
            return Err("`upgrade.followers_first` needs `leader` or `leads`".into());
        }
        let together = survives_concurrent_kills(self.system);
        // Peers would refill a node that a crash has damaged, unless they crash in the same way.
        let is_rolling =
            can_mix && (matches!(variant, Mixed | Calm) || variant == Crash && !together);
        let mut up = self.switches(seed, New, is_rolling);
        if variant == Mixed {
            up = self.with_catch_ups(up, LAG_MS_MIN.max(total_ms / 12));
        }
        if variant == Calm && !self.limits.followers_first {
            up = with_mixed_majorities(&up);
        }
        if variant == Crash {
            let crash = CrashNextStart { power: self.survives("power"), together };
            up = up.into_iter().flat_map(|switch| [crash.clone(), switch]).collect();
        }
        let mut last = up.split_off(up.len() - if variant == Crash { 2 } else { 1 });
        // Under faults, any node may become the leader.
        if has_faults && matches!(variant, Mixed | Calm) && !self.limits.followers_first {
            let switches = (0..up.len()).filter(|index| matches!(up[*index], Switch { .. }));
            let switches: Vec<usize> = switches.collect();
            let turn = generator(seed, "upgrade.faults").random_range(0..switches.len());
            up.splice(switches[turn] + 1..=switches[turn], [Read, Faults]);
        } else if has_faults {
            last.extend([Read, Faults]);
        }
        // In a rolling rollback, the first old node would follow a new leader.
        let rolls_back = self.limits.rollback
            && variant != Crash
            && !(is_rolling && self.limits.followers_first);
        let down = if rolls_back { self.switches(seed, Old, is_rolling) } else { Vec::new() };
        let stages = [
            (StageName::Old, vec![]),
            (StageName::Mixed, up),
            (StageName::New, last),
            (StageName::RolledBack, down),
        ];
        let stages = stages.into_iter().filter(|it| it.0 == StageName::Old || !it.1.is_empty());
        let kills = match variant {
            Mixed => seed / 2 % 2 == 1,
            Crash => is_rolling || together,
            Calm | FullStop => false,
        };
        let mut plan = UpgradePlan {
            from: self.stored_path(),
            variant,
            kills: kills && self.survives("kill") && !self.limits.clean_stop,
            stages: stages.map(|(name, steps)| UpgradeStage { name, steps, for_ms: 0 }).collect(),
        };
        let left_ms =
            |plan: &UpgradePlan| total_ms.saturating_sub(plan.expected_ms(switch_ms(self.system)));
        let for_ms = match has_faults {
            true => total_ms / 30,
            false => left_ms(&plan).saturating_sub(CALM_PHASES_MS) / plan.stages.len() as u64,
        };
        plan.stages.iter_mut().for_each(|stage| stage.for_ms = for_ms.max(STAGE_MS_MIN));
        let least_ms = if has_faults { FAULT_RUN_MS_MIN.max(total_ms / 2) } else { CALM_PHASES_MS };
        let left_ms = left_ms(&plan).max(least_ms.min(total_ms));
        Ok((plan, left_ms))
    }

    /// Returns the steps that take all nodes `to` a version. The leader goes first in one direction,
    /// and last in the other.
    fn switches(&self, seed: u64, to: NodeVersion, is_rolling: bool) -> Vec<UpgradeStep> {
        if !is_rolling {
            return vec![Switch { to, nodes: SwitchedNodes::All, role: String::new() }];
        }
        let nodes = match (seed % 2 == 1) == (to == New) && !self.limits.followers_first {
            true => SwitchedNodes::Leader,
            false => SwitchedNodes::Follower,
        };
        let mut roles = self.roles.clone();
        roles.shuffle(&mut generator(seed, "upgrade.roles"));
        let of_role = |it: NodeRole| vec![Switch { to, nodes, role: it.name }; it.nodes.len()];
        roles.into_iter().flat_map(of_role).collect()
    }

    /// Lets the first new node and the last old node of each role fall behind. All their peers then
    /// run the other version.
    fn with_catch_ups(&self, switches: Vec<UpgradeStep>, for_ms: u64) -> Vec<UpgradeStep> {
        let (mut steps, leads) = (Vec::new(), !self.limits.followers_first);
        for of_role in switches.chunk_by(PartialEq::eq) {
            let [first @ Switch { role, .. }, between @ .., last] = of_role else {
                steps.extend_from_slice(of_role);
                continue;
            };
            let catch_up = |version| CatchUp { version, role: role.clone(), for_ms, leads };
            steps.extend([first.clone(), catch_up(New), Read]);
            steps.extend_from_slice(between);
            steps.extend(leads.then(|| catch_up(Old)).into_iter().chain([last.clone()]));
        }
        steps
    }

    /// Returns the old program's path in a form that survives a move of the cluster file's directory.
    fn stored_path(&self) -> PathBuf {
        let path = std::path::absolute(self.from).ok().filter(|it| it.exists());
        let path = path.unwrap_or_else(|| self.from.to_owned());
        path.strip_prefix(self.system.own_commands().directory()).unwrap_or(&path).to_owned()
    }
}

/// Makes a leader of each version depend on a follower of the other, as one of the two directions
/// may be broken. While a version has a bare majority, one of its followers is restarted.
fn with_mixed_majorities(switches: &[UpgradeStep]) -> Vec<UpgradeStep> {
    let mut steps = Vec::new();
    for of_role in switches.chunk_by(PartialEq::eq) {
        let majority = of_role.len() / 2 + 1;
        for (n_new, switch) in of_role.iter().enumerate() {
            if let (Switch { role, nodes, .. }, true) = (switch, n_new > 0) {
                let restart = |version, nodes| Restart { version, nodes, role: role.clone() };
                if n_new == majority {
                    steps.push(restart(Old, SwitchedNodes::Leader));
                    steps.push(restart(New, SwitchedNodes::Follower));
                } else if of_role.len() - n_new == majority && *nodes == SwitchedNodes::Leader {
                    steps.push(restart(Old, SwitchedNodes::Follower));
                }
            }
            steps.push(switch.clone());
        }
    }
    steps
}
