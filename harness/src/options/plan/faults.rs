//! Resolves the `--faults` options (named kinds, a profile, `all`, `swarm` or `none`) into a
//! schedule recipe, and explains which kinds were omitted.

use std::ops::RangeInclusive;

use anyhow::Result;
use squall_nemeses::{Capability, FaultInfo, Mechanism, Site};

use super::PlanArgs;
use super::values::{Percents, Times};
use crate::exit::usage;
use crate::parse::typo::suggested_within;
use crate::plan::schedule::profiles::{self, Profile};
use crate::plan::schedule::{Aim, Lasts, Recipe};
use crate::plan::{Injection, Plan, Timing, fault_info, impossible, left_out, only_cuts};
use crate::report::stdout;
use crate::systems::SystemPlan;
use crate::systems::rhythm::Rhythm;

impl PlanArgs {
    /// Returns the value of `--faults`, else the cluster file's setting once that is read, else the
    /// default.
    pub(crate) fn faults(&self) -> &str {
        self.faults.as_ref().or(self.usual_faults.get()).map_or(profiles::DEFAULT, String::as_str)
    }

    /// Returns true if the default fault profile is in use, so that omitted kinds are no surprise.
    pub(crate) fn has_default_faults(&self) -> bool {
        self.faults() == profiles::DEFAULT
    }

    /// Prints the names of the omitted fault kinds, without the reasons.
    pub(crate) fn name_left_out(&self, plan: &Plan) {
        let kinds: Vec<&str> = self.left_out(plan).into_iter().map(|(kind, _)| kind).collect();
        if !kinds.is_empty() {
            stdout::note(&format!(
                "faults not injected: {}; run `squall plan` to see why",
                kinds.join(", ")
            ));
        }
    }

    /// Returns the implicitly selected fault kinds that the system cannot take, each with the
    /// reason.
    fn left_out(&self, plan: &Plan) -> Vec<(&'static str, String)> {
        // Do not report faults that need a topology or load balancer which the user did not
        // request. Spares count as available if the plan could have used them.
        let site = Site { spares: self.spares != Some(0), ..plan.site() };
        // On an external cluster, faults are expected only if they are named explicitly.
        if plan.system.settings().is_elsewhere() {
            return Vec::new();
        }
        self.unnamed_kinds(&plan.system)
            .into_iter()
            .filter(|info| info.impossible_on(site).is_none())
            .filter_map(|info| Some((info.name, left_out(info, &plan.system, site)?)))
            .collect()
    }

    /// Prints each implicitly selected fault kind that the plan omits, with the reason.
    pub(crate) fn say_left_out(&self, plan: &Plan) {
        for (kind, why) in self.left_out(plan) {
            stdout::note(&format!("omitted the fault {kind}: {why}"));
        }
        let kinds = self.unnamed_kinds(&plan.system).into_iter().filter(|info| {
            let is_off = self.off_network(info, plan.site()).is_some();
            is_off && left_out(info, &plan.system, plan.site()).is_none()
        });
        let kinds: Vec<&FaultInfo> = kinds.collect();
        if let Some(why) = kinds.first().and_then(|info| self.off_network(info, plan.site())) {
            let names: Vec<&str> = kinds.iter().map(|info| info.name).collect();
            stdout::note(&format!("omitted the faults {}: {why}", names.join(", ")));
        }
        self.say_without_room(plan);
    }

    /// For `--faults all`, prints the kinds that did not fit into a short fault phase.
    fn say_without_room(&self, plan: &Plan) {
        if self.faults() != "all" {
            return;
        }
        let kinds = self
            .unnamed_kinds(&plan.system)
            .into_iter()
            .filter(|info| self.is_possible(info, &plan.system, plan.site()));
        let absent: Vec<&str> = kinds
            .map(|info| info.name)
            .filter(|name| !plan.requested.iter().any(|kind| kind == name))
            .collect();
        if !absent.is_empty() {
            stdout::note(&format!(
                "a fault phase of {} ms is too short to include every kind of fault, so these \
                 kinds were omitted: {}; use a longer --time, or another seed to get a different \
                 selection",
                plan.timing.storm_ms,
                absent.join(", ")
            ));
        }
    }

    /// Returns true if an implicitly selected fault kind can be injected into this system and
    /// network.
    fn is_possible(&self, info: &FaultInfo, system: &SystemPlan, site: Site<'_>) -> bool {
        self.off_network(info, site).is_none() && left_out(info, system, site).is_none()
    }

    /// Returns the fault kinds selected by a profile, `all` or `swarm` rather than by name. The
    /// default profile, `all` and `swarm` also include the system's custom faults.
    fn unnamed_kinds(&self, system: &SystemPlan) -> Vec<&'static FaultInfo> {
        let of_profile = |profile: &Profile| {
            profile.kinds.iter().filter_map(|kind| fault_info(kind).ok()).collect()
        };
        let mut kinds: Vec<&FaultInfo> = match self.faults() {
            "all" | "swarm" => squall_nemeses::FAULTS.iter().collect(),
            name => Profile::named(name).map(of_profile).unwrap_or_default(),
        };
        if ["all", "swarm", profiles::DEFAULT].contains(&self.faults()) {
            kinds.extend(system.settings().own_kinds());
        }
        kinds
    }

    /// Returns why no network back end that the options allow can inject this kind. The host's
    /// limits are checked later, at run time.
    fn off_network(&self, info: &FaultInfo, site: Site<'_>) -> Option<String> {
        match info.mechanism {
            Mechanism::Links => only_cuts(self.network, site, self.topology.overlay),
            _ => None,
        }
    }

    /// Returns the run's duration: `--time`, or else a default long enough for the store's recovery
    /// times.
    pub(super) fn length_ms(&self, system: &SystemPlan, recipe: &Recipe) -> u64 {
        let is_timed = self.fault_every.is_some() || self.fault_for.is_some();
        let rhythm = system.settings().rhythm().filter(|_| !recipe.kinds.is_empty() && !is_timed);
        let usual = Timing::default().total_ms();
        let n_kinds = if recipe.all { recipe.kinds.len() } else { 0 };
        let storm_ms = |total_ms| Timing::of(total_ms, self.operation_timeout).storm_ms;
        self.time
            .unwrap_or_else(|| rhythm.map_or(usual, |rhythm| rhythm.total_ms(n_kinds, storm_ms)))
    }

    /// Prints the expected and the maximum duration of the run.
    pub(crate) fn say_length(&self, plan: &Plan) {
        let seconds = |time_ms: u64| time_ms.div_ceil(1_000);
        let (total_ms, longest_ms) = (plan.timing.total_ms(), plan.timing.longest_ms());
        let is_stretched = plan.system.settings().rhythm().is_some()
            && self.time.is_none()
            && total_ms > Timing::default().total_ms();
        let why = if is_stretched {
            " (longer than the default, to fit the restart time `returns` and the failover time \
             `takes_over` in the cluster file)"
        } else {
            ""
        };
        stdout::note(&format!(
            "expected duration: {} s of load{why}; the run can take up to {} s if the store is \
             slow",
            seconds(total_ms),
            seconds(longest_ms)
        ));
    }

    /// Warns if faults end before the store has had time to fail over.
    pub(crate) fn say_short_faults(&self, plan: &Plan) {
        let Some(rhythm) = plan.system.settings().rhythm() else { return };
        let is_short = |injection: &&Injection| injection.for_ms < rhythm.takes_over_ms;
        let (n_short, n_all) = (plan.schedule.iter().filter(is_short).count(), plan.schedule.len());
        let remedy = match (&self.fault_for, self.time) {
            _ if n_short == 0 => return,
            (Some(_), _) => "use a longer `--fault-for`",
            (None, Some(_)) => "use a longer `--time`, or remove `--time`",
            // A profile may have short faults on purpose.
            (None, None) if n_short < n_all => return,
            (None, None) => "use a longer `--fault-for`, or other `--faults`",
        };
        stdout::note(&format!(
            "warning: {n_short} of {n_all} faults are shorter than the store's failover time \
             (`takes_over` is {} ms), so they may not trigger a failover; {remedy}",
            rhythm.takes_over_ms
        ));
    }

    /// Builds the recipe for the fault schedule: the kinds, their timing and their intensity.
    pub(super) fn recipe(&self, system: &SystemPlan, site: Site<'_>, seed: u64) -> Result<Recipe> {
        let possible = self
            .unnamed_kinds(system)
            .into_iter()
            .filter(|info| self.is_possible(info, system, site));
        let possible: Vec<String> = possible.map(|info| info.name.to_owned()).collect();
        let unnamed = |kinds| Recipe { all: false, ..Recipe::from(kinds) };
        let mut recipe = match (self.faults(), Profile::named(self.faults())) {
            ("none", _) => Recipe::from(Vec::new()),
            ("all", _) => unnamed(possible),
            ("swarm", _) => unnamed(profiles::swarm(seed, &possible)),
            (name, Some(profile)) => {
                let leads = system.capabilities().contains(&Capability::Leader);
                if profile.aim == Aim::Leader && !leads {
                    return Err(usage(
                        format!(
                            "--faults {name}: this profile targets the leader, but {} has no \
                             leader",
                            system.name()
                        ),
                        "",
                    ));
                }
                if possible.is_empty()
                    && self.has_default_faults()
                    && system.settings().is_elsewhere()
                {
                    return Ok(Recipe::from(Vec::new()));
                }
                if possible.is_empty() {
                    let why = profile.kinds.iter().find_map(|kind| {
                        let info = fault_info(kind).ok()?;
                        left_out(info, system, site).or_else(|| self.off_network(info, site))
                    });
                    let why = why.map_or_else(String::new, |why| format!(": {why}"));
                    return Err(usage(
                        format!(
                            "--faults {name}: {} supports none of these faults{why}",
                            system.name()
                        ),
                        "",
                    ));
                }
                let recipe = profile.recipe(possible);
                system.settings().rhythm().map_or(recipe.clone(), |rhythm| paced(recipe, rhythm))
            }
            (list, None) => Recipe::from(named_kinds(list, system, site)?),
        };
        let is_tuned = self.fault_every.is_some()
            || self.fault_for.is_some()
            || self.fault_intensity.is_some();
        if recipe.aim == Aim::Combined && is_tuned {
            return Err(usage(
                format!("--faults {}: this profile has fixed timing and intensity", self.faults()),
                "remove --fault-every, --fault-for and --fault-intensity, or edit the faults in a \
                 plan file",
            ));
        }
        if let Some(Times(every_ms)) = &self.fault_every {
            recipe.every_ms = Some(every_ms.clone());
        }
        if let Some(Times(for_ms)) = &self.fault_for {
            recipe.lasts = Lasts::Between(for_ms.clone());
        }
        if let Some(Percents(intensity)) = &self.fault_intensity {
            recipe.intensity = intensity.clone();
        }
        Ok(recipe)
    }
}

/// Lengthens the faults and gaps of a profile designed for fast elections, to suit a slower store.
fn paced(mut recipe: Recipe, rhythm: Rhythm) -> Recipe {
    let is_short = |lasts: &RangeInclusive<u64>| lasts.start() < rhythm.lasts_ms().start();
    if recipe.aim != Aim::Drawn && matches!(&recipe.lasts, Lasts::Between(lasts) if is_short(lasts))
    {
        recipe.lasts = Lasts::Between(rhythm.lasts_ms());
        recipe.every_ms = Some(rhythm.cycle_ms()..=rhythm.cycle_ms() * 5 / 4);
    }
    recipe
}

/// Parses a comma-separated list of fault kinds, rejecting those that the system cannot take.
fn named_kinds(list: &str, system: &SystemPlan, site: Site<'_>) -> Result<Vec<String>> {
    let mut kinds: Vec<String> = Vec::new();
    for name in list.split(',').map(str::trim) {
        if let Some(what) = stands_alone(name) {
            return Err(usage(
                format!(
                    "--faults {list}: `{name}` is {what}, and cannot be combined with other faults"
                ),
                "use it alone, or list individual fault kinds; see `squall list faults`",
            ));
        }
        let info = fault_info(name).map_err(|error| {
            let profiles = profiles::PROFILES.iter().map(|profile| profile.name);
            usage(
                format!("--faults: {}", suggested_within(2, &error, profiles)),
                "see `squall list faults`; profiles, `all`, `none` and `swarm` cannot be combined",
            )
        })?;
        if let Some(why) = impossible(info, system, site) {
            return Err(usage(format!("--faults {name}: {why}"), ""));
        }
        if !kinds.iter().any(|kind| kind == name) {
            kinds.push(name.to_owned());
        }
    }
    Ok(kinds)
}

/// Describes `name` if it denotes a set of fault kinds: a profile, `all`, `swarm` or `none`.
fn stands_alone(word: &str) -> Option<String> {
    match (word, Profile::named(word)) {
        ("all", _) => Some("the set of all fault kinds".into()),
        ("swarm", _) => Some("a random subset of all fault kinds".into()),
        ("none", _) => Some("the empty set of faults".into()),
        (_, Some(profile)) => Some(format!("a profile ({})", profile.kinds.join(", "))),
        _ => None,
    }
}
