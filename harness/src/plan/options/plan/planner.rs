//! Turns the options of a run into its plan. A [`Planner`] reads the files that the options name.
//! From then on, the plan and the reason for each choice depend only on the seed.

use std::ops::Deref;

use anyhow::Result;
use squall_nemeses::disk::DurabilityRules;
use squall_nemeses::{DeploymentFeatures, Topology};

use super::checkout::CheckoutSearch;
use super::cluster_file::locate_in_usual_table;
use super::faults::FaultChoice;
use super::nodes::{PeerKnowledge, size_by_observation};
use super::{PlanArgs, read_plan, read_text};
use crate::plan::options::run_options::RunOptions;
use crate::plan::options::usual::usual_options;
use crate::plan::scenario::without_comment;
use crate::plan::schedule::outage::excessive_quorum_loss_ms;
use crate::plan::schedule::profiles;
use crate::plan::upgrade::generate::UpgradedStore;
use crate::plan::upgrade::{UpgradePlan, UpgradeVariant};
use crate::plan::{LASTING_KEYS_DEFAULT, NodeBinding, PlanOptions, RunPlan, RunTiming};
use crate::stores::SystemPlan;
use crate::stores::cluster_file::START_TIMEOUT_MS;
use crate::stores::cluster_file::location::move_cluster_dir;
use crate::stores::recovery_times::StoreRecoveryTimes;
use crate::support::console::stdout;
use crate::support::exit::usage;
use crate::support::files::parent_of;
use crate::support::seed::random_seed;

/// The options of `[usual]` that a command uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UsualScope {
    All,
    /// All but those that say how to execute a run, which a job decides itself.
    WithoutMode,
    /// The same, for the simulator, which has no rounds.
    Simulator,
    /// Neither those nor the upgrade.
    WithoutModeOrUpgrade,
}

/// The options of a run with everything that they refer to.
pub(crate) struct Planner {
    /// The options that were given, without those of `[usual]`.
    pub(crate) given: RunOptions,
    /// The options of `[usual]`.
    pub(crate) usual: RunOptions,
    /// Both, merged.
    pub(crate) options: RunOptions,
    pub(crate) store: SystemPlan,
    pub(super) layout: Option<Topology>,
    pub(super) fault_choice: FaultChoice,
    /// The plan of `--plan`.
    saved: Option<RunPlan>,
    /// The lines of `--scenario FILE`.
    scenario_lines: Option<Vec<String>>,
    pub(super) scope: UsualScope,
    pub(super) peers: PeerKnowledge,
}

impl Deref for Planner {
    type Target = PlanArgs;

    fn deref(&self) -> &PlanArgs {
        &self.options.test
    }
}

/// Returns the plan that `squall run` would execute with `args`.
///
/// # Errors
/// The usage error that `squall run` would report.
pub fn plan_from_args(args: &[String]) -> Result<RunPlan> {
    RunOptions::parse(args)?.to_plan()
}

/// Like [`plan_from_args`], for the simulator.
pub(crate) fn simulated_plan_from_args(args: &[String]) -> Result<RunPlan> {
    RunOptions::parse(args)?.to_simulated_plan()
}

impl RunOptions {
    pub(crate) fn to_simulated_plan(&self) -> Result<RunPlan> {
        let planner = Planner::new(self, UsualScope::Simulator)?;
        planner.plan_with_upgrade(planner.first_seed()?)
    }

    /// Returns the planner for a run of a job.
    pub(crate) fn planner(&self) -> Result<Planner> {
        Planner::new(self, UsualScope::WithoutMode)
    }

    /// Returns the plan for a run of a job, with a random seed if none is given.
    pub(crate) fn to_plan(&self) -> Result<RunPlan> {
        let planner = self.planner()?;
        planner.plan_with_upgrade(planner.first_seed()?)
    }
}

impl Planner {
    /// # Errors
    /// A usage error if a file is invalid, or an option does not fit the system.
    pub(crate) fn new(given: &RunOptions, scope: UsualScope) -> Result<Planner> {
        let has_system = given.plan.is_none() || given.test.system.is_some();
        let mut file = has_system.then(|| given.test.read_cluster_file()).transpose()?.flatten();
        let usual = file.as_ref().and_then(|it| usual_options(&it.cluster, &it.files).ok());
        let usual = usual.unwrap_or_default();
        let mut options = given.or(&given.applicable_defaults(&usual, scope));
        given
            .check_requirements(&options)
            .map_err(|why| usage(why, "see `squall run --help-all`"))?;
        let saved =
            given.plan.as_deref().map(|path| given.test.override_cluster_file(read_plan(path)?));
        let (saved, layout) = (saved.transpose()?, options.test.topology.load_topology());
        let locate = |error| locate_in_usual_table(error, given.test.system_name());
        let layout = layout.map_err(locate)?;
        let mut peers = PeerKnowledge::FromOptions;
        let is_sized = saved.is_some()
            || layout.is_some()
            || !given.test.nodes.is_empty()
            || !usual.test.nodes.is_empty();
        if let Some(file) = &mut file
            && !is_sized
        {
            peers = size_by_observation(file, &options);
        }
        let store = match &saved {
            Some(plan) => plan.system.clone(),
            None => options.test.system_plan(file, layout.as_ref(), peers).map_err(locate)?,
        };
        if let Some(upgrade) = saved.as_ref().and_then(|plan| plan.upgrade.as_ref()) {
            options.upgrade.upgrade_from.get_or_insert_with(|| upgrade.old_program(&store));
        }
        if options.upgrade.is_undisturbed() && given.test.named_faults().is_none() {
            options.test.clear_faults();
        }
        if given.scenario.is_some() {
            options.test.faults = Some(given.test.faults.clone().unwrap_or("none".into()));
        }
        if given.reads_steps_from_input() {
            options.mode.runs = None;
        }
        let fault_choice = FaultChoice::new(given, &options, &store);
        let mut planner = Planner {
            given: given.clone(),
            usual,
            options,
            store,
            layout,
            fault_choice,
            saved,
            scenario_lines: read_scenario(given)?,
            scope,
            peers,
        };
        planner.resolve_name_for_rounds();
        Ok(planner)
    }

    /// Lets the plan of `--plan` use the files of this checkout, unless a cluster file is named.
    ///
    /// # Errors
    /// A usage error if the checkout in which it was saved may be meant too.
    pub(crate) fn move_saved_plan_to_this_checkout(&mut self) -> Result<()> {
        let (Some(plan), Some(path), None) =
            (&mut self.saved, &self.given.plan, &self.given.test.system)
        else {
            return Ok(());
        };
        let Some(settings) = plan.system.file_mut() else { return Ok(()) };
        let hint = "name the cluster file, as in `squall run squall.toml --plan PLAN`";
        if let Some(dir) = CheckoutSearch::new(settings, parent_of(path)).current_dir(hint)? {
            move_cluster_dir(settings, &dir);
            self.store = plan.system.clone();
            if let Some(upgrade) = &plan.upgrade
                && self.given.upgrade.upgrade_from.is_none()
            {
                self.options.upgrade.upgrade_from = Some(upgrade.old_program(&self.store));
            }
        }
        Ok(())
    }

    /// Returns the seed that is given, or else a random one.
    pub(crate) fn first_seed(&self) -> Result<u64> {
        self.saved.as_ref().map(|plan| plan.seed).or(self.seed).map_or_else(random_seed, Ok)
    }

    /// Returns the plan for `seed`, which may have a rollback that the versions rule out. A saved plan
    /// keeps its seed.
    ///
    /// # Errors
    /// A usage error if the options are inconsistent.
    pub(crate) fn plan(&self, seed: u64) -> Result<RunPlan> {
        let plan = self.saved.clone().map_or_else(|| Ok(self.choose(seed)?.0), Ok);
        let plan = plan.map_err(|error| locate_in_usual_table(error, self.system_name()))?;
        match (&self.given.scenario, &self.scenario_lines) {
            (Some(path), Some(lines)) => plan
                .with_scenario(lines.clone())
                .map_err(|why| usage(format!("{}: {why}", path.display()), "")),
            (Some(_), None) => Ok(plan.with_steps_from_input()),
            (None, _) => Ok(plan),
        }
    }

    /// Returns the plan for `seed`. An upgrade needs the versions of both programs, so this may
    /// download them.
    pub(crate) fn plan_with_upgrade(&self, seed: u64) -> Result<RunPlan> {
        let mut plan = self.plan(seed)?;
        if self.saved.is_none() && self.options.upgrade.upgrade_from.is_some() {
            let program = self.options.program.program_from_flag(&plan.system)?;
            self.options.upgrade.fit_to_versions(&mut plan, program.as_ref())?;
        }
        Ok(plan)
    }

    /// Returns the reason for a choice if an option has made it: the command line or `[usual]`.
    pub(super) fn source_of(&self, is_given: fn(&PlanArgs) -> bool) -> Option<&'static str> {
        match is_given(&self.given.test) {
            true => Some("set on the command line"),
            false => is_given(&self.usual.test).then_some("set in `[usual]`"),
        }
    }

    /// Returns the parts of the deployment that some faults need: a topology, a load balancer and
    /// spare nodes. Spare nodes are available unless `--spares 0` is given.
    pub(super) fn deployment_features(&self) -> DeploymentFeatures<'_> {
        let (topology, balancer) = (self.layout.as_ref(), self.topology.lb);
        DeploymentFeatures { topology, balancer, spares: self.spares != Some(0) }
    }

    /// Generates the plan for `seed`, and gives the reasons for its nodes, workload, faults and
    /// duration.
    pub(crate) fn choose(&self, seed: u64) -> Result<(RunPlan, [&'static str; 4])> {
        let (system, deployment) = (&self.store, self.deployment_features());
        if self.topology.lb && system.spec().is_existing_cluster {
            return Err(usage(
                "--lb: Squall cannot put a load balancer in front of a running cluster",
                "remove the option; to test your own load balancer, list it in `nodes`",
            ));
        }
        let (workload, feeds, workload_reason) = self.workload_plan(seed)?;
        let mut faults = self.schedule_recipe(system, deployment, seed)?;
        let episodes = self.episode_recipe((system, deployment), &faults.kinds)?;
        let (total_ms, duration_reason) = self.run_duration_ms(system, &faults);
        let (upgrade, left_ms) =
            self.upgrade_plan(seed, (total_ms, !faults.kinds.is_empty()))?.unzip();
        let left_ms = left_ms.filter(|_| !self.has_fixed_fault_times());
        let mut timing = self.timing_for(left_ms.unwrap_or(total_ms));
        if !system.spec().has_known_pace {
            let rhythm = system.spec().recovery_times;
            timing.start_bound_ms =
                START_TIMEOUT_MS + rhythm.map_or(0, StoreRecoveryTimes::timeout_extension_ms);
            timing.recovery_bound_ms +=
                rhythm.map_or(0, StoreRecoveryTimes::final_recovery_allowance_ms);
        }
        if episodes.is_some() {
            faults.kinds.clear();
        }
        let (policy, intensity) = (faults.aim, faults.intensity.clone());
        let mut plan = RunPlan::generate(PlanOptions {
            seed,
            faults,
            network: self.network,
            pcap: self.pcap,
            topology: self.layout.clone(),
            spares: self.spares,
            system: system.clone(),
            workload,
            bind: self.bind.unwrap_or_else(|| NodeBinding::default_for(system)),
            timing,
        })
        .map_err(|error| usage(error, "see the \"Faults\" section of `squall run --help-all`"))?;
        if let Some(profile) = profiles::FaultProfile::named(self.faults_spec()) {
            profile.align_fault_pairs(seed, &mut plan.schedule);
        }
        self.limit_to_one_node_at_a_time(&mut plan, policy);
        plan.lasting_keys = self.lasting_keys.unwrap_or(LASTING_KEYS_DEFAULT);
        plan.feeds = feeds;
        plan.balancer = self.topology.lb;
        plan.overlay = self.topology.overlay;
        plan.upgrade = upgrade;
        // The measurements and limits of jobs assume the faults of `storm`.
        if self.scope == UsualScope::All && self.is_default_run_of_built_in_store() {
            self.add_link_and_clock_faults(&mut plan);
        }
        if let Some(recipe) = &episodes {
            self.add_episodes(&mut plan, recipe);
        } else if self.has_only_rounds() {
            self.shorten_calm_phases(&mut plan);
            plan.generate_bouts(intensity);
        } else if self.options.upgrade.upgrade_variant == Some(UpgradeVariant::FullStop) {
            // Their last writes before the stop are never overwritten.
            plan.add_aimed_clients();
        }
        let has_pairs = episodes.is_some_and(|it| !it.pairs.is_empty() && it.aims.is_empty());
        if has_pairs || self.faults_spec() == "one-down" {
            plan.add_last_failover();
        }
        plan.aim_link_faults_at_clients();
        plan.disk_rules =
            self.disk_rules.map_or(plan.system.spec().disk_rules, DurabilityRules::from);
        match plan.system.file_mut() {
            Some(it) => it.cluster.usual.flush_after_setup |= self.flush_after_setup,
            _ if self.flush_after_setup => {
                return Err(usage(
                    "--flush-after-setup needs a cluster file",
                    "remove the option, or test a cluster file",
                ));
            }
            _ => {}
        }
        plan.validate().map_err(|error| usage(error, "see `squall run --help-all`"))?;
        let node_reason = self.fixed_node_count().unwrap_or("the default");
        Ok((plan, [node_reason, workload_reason, self.fault_choice.reason, duration_reason]))
    }

    /// Returns the store as `--upgrade-from` changes it, if that is given.
    pub(crate) fn upgraded_store(&self) -> Option<UpgradedStore<'_>> {
        Some(UpgradedStore::new(&self.store, self.options.upgrade.upgrade_from.as_deref()?))
    }

    fn upgrade_plan(&self, seed: u64, run: (u64, bool)) -> Result<Option<(UpgradePlan, u64)>> {
        let variant = self.options.upgrade.upgrade_variant;
        let upgrade = self.upgraded_store().map(|store| store.generate(seed, variant, run));
        upgrade.transpose().map_err(|why| usage(why, ""))
    }

    pub(super) fn timing_for(&self, total_ms: u64) -> RunTiming {
        let default_ms = RunTiming::default().operation_timeout_ms;
        RunTiming::from_total(total_ms, self.operation_timeout.unwrap_or(default_ms))
    }
}

/// Returns the lines of the scenario that `options` name, unless they come from standard input.
fn read_scenario(options: &RunOptions) -> Result<Option<Vec<String>>> {
    /// Maximum size of the file.
    const BYTES_MAX: u64 = 1 << 20;
    let Some(path) = &options.scenario else { return Ok(None) };
    if options.reads_steps_from_input() {
        return Ok(None);
    }
    let text = read_text(path, BYTES_MAX)
        .map_err(|why| usage(format!("{}: {why}", path.display()), ""))?;
    Ok(Some(text.lines().map(|line| without_comment(line).to_owned()).collect()))
}

impl RunOptions {
    /// Returns the part of `usual` that is merged with these options as a whole.
    fn applicable_defaults(&self, usual: &RunOptions, scope: UsualScope) -> RunOptions {
        let mut defaults = RunOptions { program: usual.program.clone(), ..RunOptions::default() };
        // A saved plan describes the whole test, except for the program.
        if self.plan.is_none() {
            defaults = usual.clone();
            // These are merged by name, or add to the file's own declarations.
            let PlanArgs { nodes, set, sql, workload, .. } = &mut defaults.test;
            (*nodes, *set, *sql, *workload) = Default::default();
        }
        if scope != UsualScope::All {
            defaults.mode = Default::default();
        }
        if scope == UsualScope::WithoutModeOrUpgrade {
            defaults.upgrade = Default::default();
        }
        defaults
    }
}

/// Warns about settings that have no effect, and about faults that leave no majority for too long.
pub(crate) fn print_plan_warnings(plan: &RunPlan) {
    let idle = plan.topology.iter().flat_map(Topology::unused_latency_warnings);
    idle.for_each(|why| stdout::print_note(&why));
    if plan.retry() != plan.workload.options().retry {
        stdout::print_note(&format!(
            "{} has no idempotency keys, so `--retry idempotent` behaves like `--retry blind`: a \
             retried write counts as a new write",
            plan.system.name()
        ));
    }
    if let Some(without_ms) = excessive_quorum_loss_ms(plan) {
        stdout::print_note(&format!(
            "for {without_ms} ms of the {} ms fault phase, the faults leave no majority of nodes \
             up and connected, so this run may be inconclusive",
            plan.timing.storm_ms
        ));
    }
}
