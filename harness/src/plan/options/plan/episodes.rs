//! Resolves `--faults episodes` and `--overlap` into a generated schedule.

use std::collections::BTreeSet;

use anyhow::Result;
use squall_nemeses::DeploymentFeatures;

use super::faults::parse_fault_kinds;
use super::values::PercentRange;
use super::{Planner, UsualScope};
use crate::plan::schedule::aim::{FaultAim, split_aim};
use crate::plan::schedule::episode::EPISODES;
use crate::plan::schedule::episode::generate::EpisodeRecipe;
use crate::plan::schedule::episode::mix::{claimed_kinds, runs_alone, survives_concurrent_kills};
use crate::plan::upgrade::StageName;
use crate::plan::{RunPlan, RunTiming, fault_info, is_rounds};
use crate::stores::SystemPlan;
use crate::support::exit::usage;

/// Length of the warm-up, and minimum length of the recovery phase. Both phases grow until the store
/// has served enough operations, so they need no padding.
const CALM_PHASE_MS: u64 = 1_000;

/// What a run of default length takes off those two phases, to pay for the final reads of the aimed
/// clients' keys.
const DEFAULT_CUTS_MS: [u64; 2] = [500, 300];

impl Planner {
    /// Returns the recipe for the episodes, or `None` if other faults are selected. `kinds` are the
    /// kinds of the profile that the system supports.
    pub(super) fn episode_recipe(
        &self,
        (system, deployment): (&SystemPlan, DeploymentFeatures<'_>),
        kinds: &[String],
    ) -> Result<Option<EpisodeRecipe>> {
        let refuse =
            |what: &str, hint: &str| Err(usage(format!("--faults {EPISODES}: {what}"), hint));
        if self.faults_spec() != EPISODES {
            return match self.overlap.is_empty() {
                true => Ok(None),
                false => Err(usage(
                    format!("--overlap needs `--faults {EPISODES}`, not `{}`", self.faults_spec()),
                    "remove `--faults`",
                )),
            };
        }
        if self.has_fixed_fault_times() {
            let hint = "remove --fault-every and --fault-for, or use `--faults storm`";
            return refuse("events decide when these faults start and end", hint);
        }
        let pairs = self.overlap.iter().map(|pair| parse_pair(pair, system, deployment));
        let pairs: Vec<[String; 2]> = pairs.collect::<Result<_>>()?;
        let aims =
            self.faults_and_aim().1.map_or(Ok(Vec::new()), |aim| FaultAim::parse(aim, system));
        let aims = aims.map_err(|why| usage(format!("--faults: {why}"), ""))?;
        let mut kinds: Vec<String> =
            kinds.iter().map(|kind| split_aim(kind).0.to_owned()).collect();
        kinds.extend(pairs.iter().flatten().cloned());
        let mut seen = BTreeSet::new();
        kinds.retain(|kind| seen.insert(kind.clone()));
        let rounds = kinds.extract_if(.., |kind| fault_info(kind).is_ok_and(is_rounds));
        // A campaign has runs of rounds alone, and an upgrade needs its time for the restarts.
        let has_bout =
            rounds.count() > 0 && pairs.is_empty() && self.options.upgrade.upgrade_from.is_none();
        if kinds.is_empty() {
            return refuse(&format!("{} supports none of these faults", system.name()), "");
        }
        let intensity =
            self.fault_intensity.as_ref().map_or(0..=100, |PercentRange(it)| it.clone());
        let concurrent_kills = survives_concurrent_kills(system);
        let mut repeatable = kinds.clone();
        repeatable.retain(|kind| system.own_faults().is_instantaneous(kind));
        Ok(Some(EpisodeRecipe {
            kinds,
            repeatable,
            pairs,
            has_bout,
            concurrent_kills,
            intensity,
            aims,
        }))
    }

    /// Returns the fault kinds that `--overlap` names.
    pub(crate) fn overlapping_kinds(&self) -> impl Iterator<Item = &str> {
        self.overlap.iter().flat_map(|pair| pair.split('+')).map(|kind| split_aim(kind.trim()).0)
    }

    /// Makes a run of `plan` vacuous unless each kind that `--overlap` names takes effect.
    pub(crate) fn request_overlapping_kinds(&self, plan: &mut RunPlan) {
        for kind in self.overlapping_kinds() {
            if plan.requested.iter().all(|requested| requested != kind) {
                plan.requested.push(kind.to_owned());
            }
        }
    }

    /// Gives most of the time of `plan` to the fault phase.
    pub(super) fn shorten_calm_phases(&self, plan: &mut RunPlan) {
        let RunTiming { warm_up_ms, recovery_ms, .. } = plan.timing;
        let times = plan.system.spec().recovery_times;
        let needed_ms = times.map_or(0, |it| it.failover_ms.max(it.restart_ms)).max(CALM_PHASE_MS);
        let total_ms = plan.timing.total_ms();
        let (warm_up_ms, recovery_ms) = (warm_up_ms.min(CALM_PHASE_MS), recovery_ms.min(needed_ms));
        let storm_ms = total_ms - warm_up_ms - recovery_ms;
        let [warm_up_cut_ms, recovery_cut_ms] =
            if self.time.is_none() { DEFAULT_CUTS_MS } else { [0; 2] };
        let warm_up_ms = warm_up_ms.saturating_sub(warm_up_cut_ms);
        let recovery_ms = recovery_ms.saturating_sub(recovery_cut_ms);
        plan.timing = RunTiming { warm_up_ms, storm_ms, recovery_ms, ..plan.timing };
    }

    /// Gives `plan` its episodes and, where they apply, aimed clients and the last restart.
    pub(super) fn add_episodes(&self, plan: &mut RunPlan, recipe: &EpisodeRecipe) {
        self.shorten_calm_phases(plan);
        plan.add_aimed_clients();
        plan.generate_episodes(recipe);
        // A campaign chooses pairs itself, and counts those that its runs reach.
        if self.scope == UsualScope::All {
            self.request_overlapping_kinds(plan);
        }
        // After a rollback, the last restart would test the old version.
        let last_stage = plan.upgrade.as_ref().and_then(|it| it.stages.last());
        let is_new = last_stage.is_none_or(|it| it.name == StageName::New);
        if recipe.concurrent_kills && recipe.aims.is_empty() && is_new {
            let claimed = claimed_kinds(&plan.system);
            plan.add_last_restart(|kind| {
                recipe.kinds.iter().any(|it| it == kind) && claimed.iter().any(|it| it.name == kind)
            });
        }
    }
}

/// Parses a pair of fault kinds such as `kill+clock`.
fn parse_pair(
    pair: &str,
    system: &SystemPlan,
    deployment: DeploymentFeatures<'_>,
) -> Result<[String; 2]> {
    let kinds =
        pair.split('+').map(|kind| parse_fault_kinds(("--overlap", kind), system, deployment));
    let kinds: Vec<String> = kinds.collect::<Result<Vec<_>>>()?.concat();
    if let Some(kind) = kinds.iter().find(|kind| fault_info(kind).is_ok_and(runs_alone)) {
        let why = format!("--overlap {pair}: no fault may overlap `{kind}`");
        return Err(usage(why, format!("remove this pair; `--faults {kind}` runs it on its own")));
    }
    if system.nodes() == 1 && matches!(&kinds[..], [one, other] if one == other) {
        let why = format!("--overlap {pair}: two faults of one kind need two nodes");
        return Err(usage(why, "choose two different kinds, or more nodes"));
    }
    kinds.try_into().map_err(|_| {
        usage(format!("--overlap {pair}: expected two fault kinds"), "write a pair as `kill+clock`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::options::run_options::RunOptions;

    #[test]
    fn both_kinds_of_a_named_pair_must_take_effect() {
        let options = RunOptions::from_line("raft --faults episodes --overlap kill+clock").unwrap();
        let requested = Planner::new(&options, UsualScope::All).unwrap().plan(1).unwrap().requested;
        assert!(requested.contains(&"kill".into()) && requested.contains(&"clock".into()));
    }
}
