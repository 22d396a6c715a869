//! Resolves the `--faults` options (named kinds, a profile, `all`, `swarm` or `none`) into a
//! schedule recipe, and explains which kinds were omitted.

use std::ops::RangeInclusive;

use anyhow::Result;
use rand::RngExt;
use squall_nemeses::fault::partition::{PartitionFault, PartitionShape};
use squall_nemeses::fault::rounds::ROUNDS;
use squall_nemeses::{
    Capability, DeploymentFeatures, Fault, FaultInfo, FaultMechanism, TargetChoice,
};

use super::values::{DurationRange, PercentRange};
use super::{Planner, UsualScope};
use crate::host::sandbox::availability;
use crate::plan::options::run_options::RunOptions;
use crate::plan::schedule::aim::{FaultAim, split_aim};
use crate::plan::schedule::episode::EPISODES;
use crate::plan::schedule::episode::mix::claimed_kinds;
use crate::plan::schedule::profiles::{self, FaultProfile};
use crate::plan::schedule::{FaultDuration, ScheduleRecipe, TargetPolicy, links_and_clocks};
use crate::plan::{
    FaultInjection, RunPlan, RunTiming, fault_info, is_rounds, omission_reason, unsupported_reason,
    why_links_cannot_degrade, why_network_has_no_gates,
};
use crate::stores::SystemPlan;
use crate::stores::cluster_file::CONCURRENT_KILLS;
use crate::stores::recovery_times::StoreRecoveryTimes;
use crate::support::command_line::{SquallCommand, TypedArguments};
use crate::support::console::stdout;
use crate::support::exit::usage;
use crate::support::parse::fault::unknown_fault_message;
use crate::support::seed::{generator, seed_for_run};

/// Time that each further role or program adds to a run of default length.
const TIME_PER_ROLE_MS: u64 = 7_000;

/// The profile that stands for `rounds` wherever that fault can run.
const NAME_FOR_ROUNDS: &str = "short-terms";

/// The default length of a run that has only rounds, unless its store fails over slowly.
const ROUNDS_RUN_MS: u64 = 30_000;
const FAILOVERS_PER_ROUNDS_RUN: u64 = 15;

/// The faults of a run in the syntax of `--faults`, and why it has them.
pub(super) struct FaultChoice {
    spec: String,
    /// Whether no option names the faults. A default includes those that the store `survives`.
    is_default: bool,
    pub(super) reason: &'static str,
}

impl FaultChoice {
    pub(super) fn new(given: &RunOptions, merged: &RunOptions, system: &SystemPlan) -> FaultChoice {
        let (named, storm) = (merged.test.named_faults(), profiles::DEFAULT);
        let is_undisturbed = merged.upgrade.is_undisturbed();
        let needs_fixed_times = merged.test.has_fixed_fault_times() || merged.mode.exact;
        let is_relayed_etcd = system.spec().elects_slowly && availability::is_turned_off();
        let (spec, reason) = match named {
            Some(spec) if given.test.named_faults().is_some() => (spec, "set on the command line"),
            _ if is_undisturbed => ("none", "this variant of an upgrade has no other faults"),
            Some(spec) => (spec, "set in `[usual]`"),
            // A partition of `storm` often ends before etcd has elected a leader, and fewer brief
            // races show through the relay.
            None if is_relayed_etcd && !needs_fixed_times => {
                (EPISODES, "the default for etcd without the sandbox")
            }
            None if system.spec().has_known_pace => (storm, "the default for a built-in system"),
            None if system.spec().is_existing_cluster => {
                (storm, "a running cluster has only the faults that its file defines")
            }
            None if needs_fixed_times => (
                storm,
                "`--fault-for`, `--fault-every` and `--exact` need fixed times, with any faults in `survives`",
            ),
            None => (EPISODES, "the default for a cluster file, with any faults in `survives`"),
        };
        FaultChoice {
            spec: spec.to_owned(),
            is_default: named.is_none() && !is_undisturbed,
            reason,
        }
    }
}

impl Planner {
    /// Replaces the name of the profile that stands for `rounds`, unless the run cannot have them.
    pub(super) fn resolve_name_for_rounds(&mut self) {
        let is_possible = self.fault_choice.spec == NAME_FOR_ROUNDS
            && self.scope != UsualScope::Simulator
            && !(self.options.mode.exact || self.has_fixed_fault_times())
            && self.options.upgrade.upgrade_from.is_none()
            && fault_info(ROUNDS.name).is_ok_and(is_rounds)
            && self.is_injectable(&ROUNDS, &self.store, self.deployment_features())
            && (availability::is_unconfined() || squall_nemeses::switch::check_access().is_ok());
        if is_possible {
            self.fault_choice.spec = ROUNDS.name.to_owned();
        }
    }

    /// Returns whether the run is a series of bouts of rounds.
    pub(super) fn has_only_rounds(&self) -> bool {
        fault_info(self.faults_spec()).is_ok_and(is_rounds) && !self.has_fixed_fault_times()
    }

    /// Returns whether `squall run` adds link faults and clock skew to `storm` for these options.
    pub(crate) fn is_default_run_of_built_in_store(&self) -> bool {
        self.store.spec().is_built_in
            && self.fault_choice.is_default
            && self.time.is_none()
            && !self.has_fixed_fault_times()
            && !self.options.mode.exact
            && self.options.plan.is_none()
            && self.options.upgrade.upgrade_from.is_none()
    }

    /// Adds the link faults and the clock skew that `plan` can take without a change of its network.
    pub(super) fn add_link_and_clock_faults(&self, plan: &mut RunPlan) {
        let deployment = plan.deployment_features();
        let no_links =
            why_links_cannot_degrade(Some(plan.network_kind()), deployment, plan.overlay);
        let has_links = no_links.is_none() && plan.system.nodes() > 1;
        let kinds = links_and_clocks::KINDS.iter().filter_map(|kind| fault_info(kind).ok());
        let kinds: Vec<&str> = kinds
            .filter(|info| info.mechanism != FaultMechanism::Links || has_links)
            .filter(|info| omission_reason(info, &plan.system, deployment).is_none())
            .map(|info| info.name)
            .collect();
        let intensity = self.fault_intensity.as_ref().map(|range| &range.0);
        plan.add_link_and_clock_faults(&kinds, intensity);
    }

    /// Returns the fault selection, such as `all` or a profile name.
    pub(crate) fn faults_spec(&self) -> &str {
        self.faults_and_aim().0
    }

    /// Returns the fault selection and, for a profile or another set of kinds, the text after `@`.
    pub(super) fn faults_and_aim(&self) -> (&str, Option<&str>) {
        match split_aim(&self.fault_choice.spec) {
            (set, aim) if describe_fault_set(set).is_some() => (set, aim),
            _ => (&self.fault_choice.spec, None),
        }
    }

    /// Aims the `kinds` of a profile at the role or program after its `@`, and drops those that cannot
    /// hit it.
    fn aim_kinds(&self, kinds: Vec<String>, system: &SystemPlan) -> Result<Vec<String>> {
        let (set, Some(aim)) = self.faults_and_aim() else { return Ok(kinds) };
        let policy = FaultProfile::named(set).map_or(TargetPolicy::Drawn, |profile| profile.aim);
        let mut kinds: Vec<String> = kinds.iter().map(|kind| format!("{kind}@{aim}")).collect();
        let mut error = None;
        kinds.retain(|kind| {
            FaultAim::for_kind(kind, system, policy).map_err(|why| error = Some(why)).is_ok()
        });
        match error.filter(|_| kinds.is_empty()) {
            Some(why) => Err(usage(format!("--faults {set}@{aim}: {why}"), "")),
            None => Ok(kinds),
        }
    }

    /// Spares a running cluster: faults that are spread evenly do not overlap, and a default partition
    /// cuts off one node.
    pub(super) fn limit_to_one_node_at_a_time(&self, plan: &mut RunPlan, policy: TargetPolicy) {
        if !plan.system.has_host_faults() || policy != TargetPolicy::Drawn {
            return;
        }
        let (has_leader, mut next_ms) =
            (plan.system.capabilities().contains(&Capability::Leader), u64::MAX);
        let mut rng = generator(plan.seed, "schedule.isolated");
        for injection in plan.schedule.iter_mut().rev() {
            if self.fault_choice.is_default || !self.has_fixed_fault_times() {
                injection.for_ms =
                    injection.for_ms.min(next_ms.saturating_sub(injection.at_ms).max(1));
                next_ms = injection.at_ms;
            }
            if let Fault::Partition(PartitionFault { shape }) = &mut injection.fault
                && self.fault_choice.is_default
            {
                let target = match has_leader && rng.random_ratio(3, 4) {
                    true => TargetChoice::Leader,
                    false => TargetChoice::Node(format!(
                        "n{}",
                        rng.random_range(1..=plan.system.nodes())
                    )),
                };
                *shape = PartitionShape::IsolateOne { target };
            }
        }
    }

    /// Returns whether a default fault profile is in use. These profiles are expected to include
    /// fault kinds that some systems do not support.
    pub(crate) fn has_default_faults(&self) -> bool {
        [profiles::DEFAULT, EPISODES].contains(&self.faults_spec())
    }

    /// Prints the names of the fault kinds that the plan leaves out, without the reasons. `typed`
    /// are these options as the user gave them.
    pub(crate) fn print_omitted_fault_kinds(&self, plan: &RunPlan, typed: &TypedArguments) {
        let kinds: Vec<&str> = self.omitted_kinds(plan).into_iter().map(|(kind, _)| kind).collect();
        if !kinds.is_empty() {
            stdout::print_note(&format!(
                "faults not injected: {}; run `{}` to see why",
                kinds.join(", "),
                SquallCommand::new("plan").typed(typed)
            ));
        }
    }

    /// Returns the fault kinds that a profile, `all` or `swarm` selected but the system does not
    /// support, each with the reason.
    fn omitted_kinds(&self, plan: &RunPlan) -> Vec<(&'static str, String)> {
        // Do not report faults that need a topology or load balancer which the user did not
        // request. Spares count as available if the plan could have used them.
        let deployment =
            DeploymentFeatures { spares: self.spares != Some(0), ..plan.deployment_features() };
        // On an external cluster, faults are expected only if they are named explicitly.
        if plan.system.spec().is_existing_cluster {
            return Vec::new();
        }
        self.fault_kinds_in_selected_set(&plan.system)
            .into_iter()
            .filter(|info| info.unsupported_reason(deployment).is_none())
            .filter(|info| !plan.fault_kinds().contains(info.name))
            .filter_map(|info| Some((info.name, omission_reason(info, &plan.system, deployment)?)))
            .collect()
    }

    /// Prints each fault kind that a profile, `all` or `swarm` selected but the plan leaves out,
    /// with the reason.
    pub(crate) fn print_omitted_faults_with_reasons(&self, plan: &RunPlan) {
        for (kind, why) in self.omitted_kinds(plan) {
            stdout::print_note(&format!("omitted the fault {kind}: {why}"));
        }
        let kinds = self.fault_kinds_in_selected_set(&plan.system).into_iter().filter(|info| {
            let is_unsupported =
                self.unsupported_network_reason(info, plan.deployment_features()).is_some();
            is_unsupported
                && omission_reason(info, &plan.system, plan.deployment_features()).is_none()
        });
        let kinds: Vec<&FaultInfo> = kinds.collect();
        if let Some(why) = kinds
            .first()
            .and_then(|info| self.unsupported_network_reason(info, plan.deployment_features()))
        {
            let names: Vec<&str> = kinds.iter().map(|info| info.name).collect();
            stdout::print_note(&format!("omitted the faults {}: {why}", names.join(", ")));
        }
        self.print_faults_omitted_for_time(plan);
    }

    /// Returns the fault kinds in `survives`.
    fn survived_kinds(&self) -> Vec<&'static FaultInfo> {
        if self.store.spec().survives.is_none() {
            return Vec::new();
        }
        let store = self.store.settings();
        squall_nemeses::FAULTS.iter().filter(|it| store.claims_to_survive(it.name)).collect()
    }

    /// Names the entries of `survives` that never `took_effect` or, before the runs, that none of
    /// `plans` has. `why`
    /// replaces the usual reason.
    pub(crate) fn describe_untested_claims(
        &self,
        plans: &[RunPlan],
        why: Option<&str>,
        took_effect: Option<&dyn Fn(&str) -> bool>,
    ) -> Option<String> {
        let survives = self.store.spec().survives?;
        let has_episodes = plans.iter().any(RunPlan::has_episodes);
        let lists_kills = survives.iter().any(|it| it == CONCURRENT_KILLS);
        let is_planned =
            |it: &&FaultInfo| plans.iter().any(|plan| plan.fault_kinds().contains(it.name));
        let has_taken_effect = |kind: &str| took_effect.map(|took_effect| took_effect(kind));
        let open =
            self.survived_kinds().into_iter().filter(|it| has_taken_effect(it.name) != Some(true));
        let (planned, missing): (Vec<&FaultInfo>, Vec<_>) = open.partition(is_planned);
        let planned = planned
            .iter()
            .map(|it| it.name)
            .chain((lists_kills && has_episodes).then_some(CONCURRENT_KILLS));
        let idle = planned.filter(|kind| has_taken_effect(kind) == Some(false));
        let idle = idle.map(|kind| format!("{kind} (took effect in no conclusive run)"));
        let (mut kinds, mut parts) = (Vec::new(), Vec::from_iter(idle));
        for info in missing {
            match omission_reason(info, &self.store, plans.first()?.deployment_features()) {
                Some(why) => parts.push(format!("{} ({why})", info.name)),
                None => kinds.push(info.name),
            }
        }
        if lists_kills && !has_episodes && has_taken_effect(CONCURRENT_KILLS) != Some(true) {
            kinds.push(CONCURRENT_KILLS);
        }
        let usual = match (self.store.is_existing_cluster(), has_episodes) {
            (true, _) => "a running cluster has only the faults that its file defines",
            (_, true) => {
                "the seed and the duration select only some kinds; `--overlap` chooses the first ones"
            }
            _ => "`--time` limits the kinds that fit, and only episodes plan concurrent kills",
        };
        let why = why.or(self.fault_choice.is_default.then_some(usual))?;
        parts.extend((!kinds.is_empty()).then(|| format!("{} ({why})", kinds.join(", "))));
        (!parts.is_empty()).then(|| format!("left out of `survives`: {}", parts.join("; ")))
    }

    /// Returns a line if the file can change its members, but no such fault `took_effect`.
    pub(crate) fn describe_untested_membership(
        &self,
        took_effect: &dyn Fn(&str) -> bool,
    ) -> Option<String> {
        let is_supported = self.store.spec().has_member_commands
            && !self.store.own_faults().disclaims("membership");
        if !is_supported || ["membership", "shrink", "grow", "replace"].into_iter().any(took_effect)
        {
            return None;
        }
        Some("not tested: membership changes".to_owned())
    }

    /// Returns the plans of the first runs of a series, which show what faults the series has.
    pub(crate) fn first_plans(&self, seed: u64, n_runs: u32) -> Vec<RunPlan> {
        let seeds = (0..n_runs.min(50)).map(|number| seed_for_run(seed, number.into()));
        seeds.filter_map(|seed| self.plan(seed).ok()).collect()
    }

    /// Prints the notes that the user should see before `plan` and any further `--runs` start.
    pub(crate) fn print_notes(&self, plan: &RunPlan) {
        if plan.scenario.is_some() {
            return;
        }
        self.print_expected_duration(plan);
        if self.options.plan.is_none() {
            self.warn_about_limited_rate();
            self.warn_about_short_faults(plan);
            let plans = self.first_plans(plan.seed, self.options.mode.runs.unwrap_or(1));
            self.describe_untested_claims(&plans, None, None).inspect(|it| stdout::print_note(it));
        }
    }

    /// With `--faults all`, prints the fault kinds that were left out because the run is too short.
    fn print_faults_omitted_for_time(&self, plan: &RunPlan) {
        if self.faults_spec() != "all" {
            return;
        }
        let kinds = self
            .fault_kinds_in_selected_set(&plan.system)
            .into_iter()
            .filter(|info| self.is_injectable(info, &plan.system, plan.deployment_features()));
        let absent: Vec<&str> = kinds
            .map(|info| info.name)
            .filter(|name| !plan.requested.iter().any(|kind| kind == name))
            .collect();
        if !absent.is_empty() {
            stdout::print_note(&format!(
                "a fault phase of {} ms is too short to include every kind of fault, so these \
                 kinds were omitted: {}; use a longer --time, or another seed to get a different \
                 selection",
                plan.timing.storm_ms,
                absent.join(", ")
            ));
        }
    }

    /// Returns whether a fault kind can be injected into this system and network. Used to filter
    /// the kinds that a profile, `all` or `swarm` selects.
    fn is_injectable(
        &self,
        info: &FaultInfo,
        system: &SystemPlan,
        deployment: DeploymentFeatures<'_>,
    ) -> bool {
        self.unsupported_network_reason(info, deployment).is_none()
            && omission_reason(info, system, deployment).is_none()
    }

    /// Returns the fault kinds that `--faults` selects if it names a set: a profile, `all` or
    /// `swarm`. The result is empty if it lists the kinds one by one.
    ///
    /// The default profile, `all` and `swarm` include the system's custom faults.
    fn fault_kinds_in_selected_set(&self, system: &SystemPlan) -> Vec<&'static FaultInfo> {
        let profile_kinds = |profile: &FaultProfile| {
            profile.kinds.iter().filter_map(|kind| fault_info(kind).ok()).collect()
        };
        let mut kinds: Vec<&FaultInfo> = match self.faults_spec() {
            "all" => squall_nemeses::FAULTS.iter().collect(),
            // A bout would keep the other faults waiting.
            "swarm" => squall_nemeses::FAULTS.iter().filter(|info| !is_rounds(info)).collect(),
            EPISODES => claimed_kinds(system),
            name => FaultProfile::named(name).map(profile_kinds).unwrap_or_default(),
        };
        if self.fault_choice.is_default {
            let mut more = self.survived_kinds();
            more.retain(|info| kinds.iter().all(|known| known.name != info.name));
            kinds.extend(more);
        }
        if ["all", "swarm", profiles::DEFAULT].contains(&self.faults_spec()) {
            kinds.extend(system.spec().user_defined_fault_kinds);
        }
        kinds
    }

    /// Returns why this fault kind cannot be injected with the chosen network options, or `None` if
    /// it can. The host's limits are checked later, at run time.
    fn unsupported_network_reason(
        &self,
        info: &FaultInfo,
        deployment: DeploymentFeatures<'_>,
    ) -> Option<String> {
        match info.mechanism {
            FaultMechanism::Links => {
                why_links_cannot_degrade(self.network, deployment, self.topology.overlay)
            }
            FaultMechanism::Gates => {
                why_network_has_no_gates(self.network, deployment.balancer, self.topology.overlay)
            }
            _ => None,
        }
    }

    /// Returns the run's duration and its reason: `--time`, or else a default long enough for the
    /// store's recovery times.
    pub(super) fn run_duration_ms(
        &self,
        system: &SystemPlan,
        recipe: &ScheduleRecipe,
    ) -> (u64, &'static str) {
        let is_timed = self.has_fixed_fault_times();
        let rhythm = system.spec().recovery_times.filter(|_| !recipe.kinds.is_empty() && !is_timed);
        let n_aims = match self.faults_and_aim() {
            (EPISODES, None) => FaultAim::each_role_and_program(system).len(),
            _ if recipe.kinds.iter().all(|kind| split_aim(kind).1.is_some()) => 1,
            _ => system.roles().len(),
        };
        let default_ms = RunTiming::default().total_ms() + TIME_PER_ROLE_MS * (n_aims as u64 - 1);
        let n_kinds = n_aims.max(if recipe.all { recipe.kinds.len() } else { 0 });
        let storm_ms = |total_ms| self.timing_for(total_ms).storm_ms;
        let needed_ms = rhythm.map_or(0, |rhythm| rhythm.min_run_duration_ms(n_kinds, storm_ms));
        match self.time.zip(self.source_of(|it| it.time.is_some())) {
            Some(chosen) => chosen,
            None if self.has_only_rounds() && self.named_faults() == Some(ROUNDS.name) => {
                let failover_ms = rhythm.map_or(0, |it| it.failover_ms);
                (
                    ROUNDS_RUN_MS.max(needed_ms).max(FAILOVERS_PER_ROUNDS_RUN * failover_ms),
                    "long enough for several bouts of rounds",
                )
            }
            None if self.faults_spec() == EPISODES
                && recipe.kinds.iter().any(|it| it == "membership") =>
            {
                (needed_ms.max(default_ms) * 2, "twice the usual time, for membership changes")
            }
            None if needed_ms > default_ms => {
                (needed_ms, "long enough for `returns` and `takes_over`")
            }
            None if n_aims > 1 => {
                (default_ms, "the default, with 7 s for each further role or program")
            }
            None => (default_ms, "the default"),
        }
    }

    /// Prints the expected and the maximum duration of the run.
    fn print_expected_duration(&self, plan: &RunPlan) {
        let seconds = |time_ms: u64| time_ms.div_ceil(1_000);
        let (total_ms, longest_ms) = (plan.expected_ms(), plan.worst_case_ms());
        let is_stretched = plan.system.spec().recovery_times.is_some()
            && self.time.is_none()
            && self.options.plan.is_none()
            && total_ms > RunTiming::default().total_ms();
        let asked_ms = self.time.unwrap_or(RunTiming::default().total_ms());
        let why =
            if plan.upgrade.is_some() && self.options.plan.is_none() && total_ms > asked_ms + 1_000
            {
                " (longer than `--time` or its default, to fit the stages of the upgrade)"
            } else if is_stretched {
                " (longer than the default, to fit the store's roles, restarts and failovers)"
            } else {
                ""
            };
        stdout::print_note(&format!(
            "expected duration: {} s of load{why}; the run can take up to {} s if the store is \
             slow",
            seconds(total_ms),
            seconds(longest_ms)
        ));
    }

    /// Warns if faults end before the store has had time to fail over.
    fn warn_about_short_faults(&self, plan: &RunPlan) {
        let Some(rhythm) = plan.system.spec().recovery_times else { return };
        let is_short = |injection: &&FaultInjection| {
            injection.for_ms < rhythm.failover_ms && !injection.is_paced_crash()
        };
        let (n_short, n_all) = (plan.schedule.iter().filter(is_short).count(), plan.schedule.len());
        // Episodes have short faults on purpose.
        if plan.has_episodes() && n_short < n_all {
            return;
        }
        let remedy = match (&self.fault_for, self.time) {
            _ if n_short == 0 => return,
            (Some(_), _) => "use a longer `--fault-for`",
            (None, Some(_)) => "use a longer `--time`, or remove `--time`",
            // A profile may have short faults on purpose.
            (None, None) if n_short < n_all => return,
            (None, None) => "use a longer `--fault-for`, or other `--faults`",
        };
        stdout::print_note(&format!(
            "warning: {n_short} of {n_all} faults are shorter than the store's failover time \
             (`takes_over` is {} ms), so they may not trigger a failover; {remedy}",
            rhythm.failover_ms
        ));
    }

    /// Builds the parameters from which the fault schedule is generated: the fault kinds, their
    /// timing and their intensity.
    pub(super) fn schedule_recipe(
        &self,
        system: &SystemPlan,
        deployment: DeploymentFeatures<'_>,
        seed: u64,
    ) -> Result<ScheduleRecipe> {
        let possible = self
            .fault_kinds_in_selected_set(system)
            .into_iter()
            .filter(|info| self.is_injectable(info, system, deployment));
        let possible =
            self.aim_kinds(possible.map(|info| info.name.to_owned()).collect(), system)?;
        let implicit = |kinds| ScheduleRecipe { all: false, ..ScheduleRecipe::from(kinds) };
        let mut recipe = match (self.faults_spec(), FaultProfile::named(self.faults_spec())) {
            ("none", _) => ScheduleRecipe::from(Vec::new()),
            ("all" | EPISODES, _) => implicit(possible),
            ("swarm", _) => implicit(profiles::choose_swarm_subset(seed, &possible)),
            (name, Some(profile)) => {
                let has_leader = system.capabilities().contains(&Capability::Leader);
                if profile.aim == TargetPolicy::Leader && !has_leader {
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
                    && system.spec().is_existing_cluster
                {
                    return Ok(ScheduleRecipe::from(Vec::new()));
                }
                if possible.is_empty() {
                    let why = profile.kinds.iter().find_map(|kind| {
                        let info = fault_info(kind).ok()?;
                        omission_reason(info, system, deployment)
                            .or_else(|| self.unsupported_network_reason(info, deployment))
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
                system.spec().recovery_times.map_or(recipe.clone(), |rhythm| {
                    lengthen_faults_for_slow_recovery(recipe, rhythm)
                })
            }
            (list, None) => {
                ScheduleRecipe::from(parse_fault_kinds(("--faults", list), system, deployment)?)
            }
        };
        let is_tuned = self.has_fixed_fault_times() || self.fault_intensity.is_some();
        if recipe.aim == TargetPolicy::Combined && is_tuned {
            return Err(usage(
                format!(
                    "--faults {}: this profile has fixed timing and intensity",
                    self.faults_spec()
                ),
                "remove --fault-every, --fault-for and --fault-intensity, or edit the faults in a \
                 plan file",
            ));
        }
        if let Some(DurationRange(every_ms)) = &self.fault_every {
            recipe.every_ms = Some(every_ms.clone());
        }
        if let Some(DurationRange(for_ms)) = &self.fault_for {
            recipe.lasts = FaultDuration::Between(for_ms.clone());
        }
        if let Some(PercentRange(intensity)) = &self.fault_intensity {
            recipe.intensity = intensity.clone();
        }
        Ok(recipe)
    }
}

/// Lengthens the faults and gaps of a profile designed for fast elections, to suit a slower store.
fn lengthen_faults_for_slow_recovery(
    mut recipe: ScheduleRecipe,
    recovery_times: StoreRecoveryTimes,
) -> ScheduleRecipe {
    let is_short =
        |lasts: &RangeInclusive<u64>| lasts.start() < recovery_times.fault_duration_ms().start();
    if recipe.aim != TargetPolicy::Drawn
        && matches!(&recipe.lasts, FaultDuration::Between(lasts) if is_short(lasts))
    {
        recipe.lasts = FaultDuration::Between(recovery_times.fault_duration_ms());
        recipe.every_ms = Some(
            recovery_times.time_between_fault_starts_ms()
                ..=recovery_times.time_between_fault_starts_ms() * 5 / 4,
        );
    }
    recipe
}

/// Parses a comma-separated list of fault kinds, rejecting those that the system cannot take.
pub(super) fn parse_fault_kinds(
    (flag, list): (&str, &str),
    system: &SystemPlan,
    deployment: DeploymentFeatures<'_>,
) -> Result<Vec<String>> {
    let mut kinds: Vec<String> = Vec::new();
    for aimed in list.split(',').map(str::trim) {
        let name = if flag == "--faults" { split_aim(aimed).0 } else { aimed };
        if let Some(what) = describe_fault_set(name) {
            return Err(usage(
                format!(
                    "{flag} {list}: `{name}` is {what}, and cannot be combined with other faults"
                ),
                "use it alone, or list individual fault kinds; see `squall list faults`",
            ));
        }
        let info = fault_info(name).map_err(|_| {
            let all = squall_nemeses::FAULTS.iter().chain(system.spec().user_defined_fault_kinds);
            let possible =
                all.filter(|info| unsupported_reason(info, system, deployment).is_none());
            let profiles = profiles::PROFILES.iter().map(|profile| profile.name);
            let sets = profiles.chain([EPISODES, "all", "none", "swarm"]);
            let sets = sets.filter(|_| flag == "--faults" && !list.contains(','));
            let valid = possible.map(|info| info.name).chain(sets);
            usage(
                format!("{flag}: {}", unknown_fault_message(name, valid)),
                "see `squall list faults`; profiles, `all`, `none` and `swarm` cannot be combined",
            )
        })?;
        if let Some(why) = unsupported_reason(info, system, deployment) {
            return Err(usage(format!("{flag} {name}: {why}"), ""));
        }
        FaultAim::for_kind(aimed, system, TargetPolicy::Drawn)
            .map_err(|why| usage(format!("{flag} {aimed}: {why}"), ""))?;
        if !kinds.iter().any(|kind| kind == aimed) {
            kinds.push(aimed.to_owned());
        }
    }
    Ok(kinds)
}

/// Describes `name` if it denotes a set of fault kinds: a profile, `all`, `swarm` or `none`.
fn describe_fault_set(name: &str) -> Option<String> {
    match (name, FaultProfile::named(name)) {
        ("all", _) => Some("the set of all fault kinds".into()),
        ("swarm", _) => Some("a random subset of all fault kinds".into()),
        (EPISODES, _) => Some("a profile".into()),
        ("none", _) => Some("the empty set of faults".into()),
        (_, Some(profile)) => Some(format!("a profile ({})", profile.kinds.join(", "))),
        _ => None,
    }
}
