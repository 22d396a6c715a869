//! Generates a plan's fault schedule (kinds, times, durations, intensities and targets) as a pure
//! function of a [`ScheduleRecipe`] and a seed.
//!
//! Times, kinds, parameters and targets each have their own random stream, so that changing the
//! intervals does not change the kinds, and vice versa. [`profiles`] has the named recipes, and
//! [`outage`] computes a schedule's effect on the cluster's majority.

pub(crate) mod aim;
mod combos;
pub(crate) mod crash_points;
pub(crate) mod episode;
pub(crate) mod links_and_clocks;
pub(crate) mod outage;
pub(crate) mod packet;
pub(crate) mod profiles;
#[cfg(test)]
mod tests;
pub(crate) mod trigger;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use squall_nemeses::fault::disk::power::{PowerLossFault, PowerLossScope};
use squall_nemeses::{Fault, FaultRng, TargetChoice, Topology};

use self::aim::{FaultAim, split_aim};
use crate::plan::{FaultInjection, INJECTIONS_MAX, RunTiming};
use crate::stores::SystemPlan;
use crate::stores::recovery_times::StoreRecoveryTimes;
pub(crate) use crate::support::seed::generator;
use crate::support::seed::shuffle;

/// Interval between faults if the user specified their duration but no interval. It is close to the
/// interval that results when neither is specified.
const DEFAULT_INTERVAL_MS: RangeInclusive<u64> = 1_000..=2_400;
/// Default duration of a fault if the user gave only the interval; similar to that in the default
/// schedule.
const DEFAULT_DURATION_MS: RangeInclusive<u64> = 750..=1_700;

/// The parameters from which a fault schedule is generated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ScheduleRecipe {
    /// Fault kinds to inject; every kind is used once before any is repeated. A kind may name a role
    /// or a program, as in `kill@master`.
    pub kinds: Vec<String>,
    /// Whether every entry of `kinds` must be injected, as when the user listed them explicitly. If
    /// false, kinds that do not fit into the fault phase are left out.
    pub all: bool,
    /// Policy for choosing the targets.
    pub aim: TargetPolicy,
    /// Interval between injections, in ms. If neither this nor a duration is given, the faults are
    /// spread evenly over the fault phase.
    pub every_ms: Option<RangeInclusive<u64>>,
    /// How long each injected fault lasts before it is healed.
    pub lasts: FaultDuration,
    /// Range from which each fault's intensity is drawn: 0 gives the mildest parameters of its
    /// kind, and 100 the harshest.
    pub intensity: RangeInclusive<u32>,
}

/// Policy for choosing the nodes that a schedule's faults target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetPolicy {
    /// The targets are chosen at random, separately for each fault.
    Drawn,
    /// The node that is the leader when the fault is injected.
    Leader,
    /// The same node for every fault.
    OneNode,
    /// As many nodes at once as still leave a majority.
    Minority,
    /// Just enough nodes at once to leave no majority.
    Majority,
    /// Crashes a node just before a file operation, preferring the operations at which the fewest
    /// crashes have been tried so far.
    CrashPoint,
    /// All nodes at once; applies only to power failures.
    All,
    /// The faults come from predefined combinations, which fix both the targets and the timing.
    Combined,
}

/// Duration of the faults in a schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FaultDuration {
    /// The default duration, which Squall chooses to fit the interval between faults.
    Suggested,
    /// A random duration in this range, in milliseconds.
    Between(RangeInclusive<u64>),
    /// One fault is injected, and it lasts for the whole fault phase.
    Storm,
}

impl From<Vec<String>> for ScheduleRecipe {
    /// Returns a recipe that injects every one of `kinds`, spread evenly over the fault phase, with
    /// random intensities and targets.
    fn from(kinds: Vec<String>) -> ScheduleRecipe {
        ScheduleRecipe {
            kinds,
            all: true,
            aim: TargetPolicy::Drawn,
            every_ms: None,
            lasts: FaultDuration::Suggested,
            intensity: 0..=100,
        }
    }
}

/// Start time and duration of a fault, in milliseconds.
type FaultPeriod = (u64, u64);

/// Generates a fault schedule for a system and its topology, if it has one.
///
/// # Errors
/// If the fault phase is too short for all required kinds, or would have more than
/// [`INJECTIONS_MAX`] faults.
pub(crate) fn generate(
    seed: u64,
    (system, topology): (&SystemPlan, Option<&Topology>),
    timing: &RunTiming,
    recipe: &ScheduleRecipe,
) -> Result<Vec<FaultInjection>, String> {
    if recipe.kinds.is_empty() {
        return Ok(Vec::new());
    }
    if recipe.aim == TargetPolicy::CrashPoint {
        return Ok(crash_points::generate(seed, (system, topology), timing, recipe));
    }
    let latency_ms = topology.map_or(0, Topology::max_latency_us).div_ceil(1_000);
    let slot_ms = system.spec().settle_time_ms(latency_ms);
    if recipe.aim == TargetPolicy::Combined {
        return combos::generate(seed, (system, slot_ms), timing, &recipe.kinds);
    }
    let rhythm = system.spec().recovery_times;
    let mut time_rng = generator(seed, "schedule.times");
    let periods = generate_fault_periods(&mut time_rng, timing, recipe, (slot_ms, rhythm));
    if recipe.all && periods.len() < recipe.kinds.len() {
        return Err(format!(
            "the fault phase of {} ms has room for only {} of the {} kinds of faults that were \
             requested; use a longer --time or a shorter --fault-every",
            timing.storm_ms,
            periods.len(),
            recipe.kinds.len()
        ));
    }
    let aims = recipe
        .kinds
        .iter()
        .map(|kind| Ok((split_aim(kind).0, FaultAim::for_kind(kind, system, recipe.aim)?)));
    let kinds: Vec<(&str, Vec<FaultAim>)> = aims.collect::<Result<_, String>>()?;
    let mut kind_rng = generator(seed, "schedule.kinds");
    let mut target_rng = generator(seed, "schedule.aims");
    let mut parameter_rng = generator(seed, "schedule.targets");
    let one_node = target_rng.random_range(0..system.nodes() as usize);
    let mut n_faults_by_role: BTreeMap<&str, usize> = BTreeMap::new();
    let mut round = Vec::new();
    let mut schedule = Vec::new();
    for (at_ms, for_ms) in periods {
        if round.is_empty() {
            round = kinds.iter().collect();
            shuffle(&mut round, &mut kind_rng);
        }
        let (kind, aims) = round.pop().expect("an empty round was just refilled");
        let aim = aims
            .iter()
            .min_by_key(|aim| n_faults_by_role.get(&*aim.role.name))
            .expect("every kind has an aim");
        let n_faults = n_faults_by_role.entry(&aim.role.name).or_default();
        *n_faults += 1;
        let (nodes, capabilities) = (&aim.role.nodes, aim.capabilities(system));
        let mut fault_rng = FaultRng::new(nodes, &capabilities, &mut parameter_rng);
        fault_rng.topology = topology;
        fault_rng.intensity = recipe.intensity.clone();
        // For a store with a known failover time, aim most faults at the leader to exercise failover.
        let targets_leader = recipe.aim == TargetPolicy::Drawn
            && aim.role.times.is_some_and(|times| times.failover_ms > 0)
            && aim.role.has_leader;
        // A power failure loses the most data when it hits several nodes at once.
        let is_blackout = matches!(*kind, "power" | "torn");
        let policy = if targets_leader && !n_faults.is_multiple_of(4) && !is_blackout {
            TargetPolicy::Leader
        } else {
            recipe.aim
        };
        let one_node = &nodes[one_node % nodes.len()];
        for target in choose_concurrent_targets(policy, nodes, one_node, &mut target_rng) {
            fault_rng.aim = target;
            let fault = apply_target_policy(recipe.aim, Fault::generate(kind, &mut fault_rng));
            let injection = FaultInjection::new(schedule.len() as u64, at_ms, for_ms, fault);
            schedule.push(aim.apply(injection, &mut target_rng));
        }
        if schedule.len() > INJECTIONS_MAX {
            return Err(format!(
                "a plan may have at most {INJECTIONS_MAX} faults, but the fault phase of {} ms \
                 would have more; use a longer --fault-every or a shorter --time",
                timing.storm_ms
            ));
        }
    }
    Ok(schedule)
}

/// Changes which nodes a power failure hits, as `policy` requires. Other faults are returned
/// unchanged.
fn apply_target_policy(policy: TargetPolicy, fault: Fault) -> Fault {
    match fault {
        Fault::Power(_) if policy == TargetPolicy::All => {
            Fault::Power(PowerLossFault { hits: PowerLossScope::All })
        }
        other => other,
    }
}

/// Returns one target for each of the faults to inject at the same time; `None` lets the fault
/// choose at random.
fn choose_concurrent_targets(
    policy: TargetPolicy,
    nodes: &[String],
    node_for_one_node_policy: &str,
    rng: &mut ChaCha8Rng,
) -> Vec<Option<TargetChoice>> {
    let majority = nodes.len() / 2 + 1;
    let n_together = match policy {
        TargetPolicy::Drawn | TargetPolicy::All | TargetPolicy::Combined => return vec![None],
        TargetPolicy::Leader => return vec![Some(TargetChoice::Leader)],
        TargetPolicy::CrashPoint => return vec![Some(TargetChoice::Source)],
        TargetPolicy::OneNode => {
            return vec![Some(TargetChoice::Node(node_for_one_node_policy.to_owned()))];
        }
        TargetPolicy::Minority => nodes.len() - majority,
        // With an even number of nodes, half of them is enough.
        TargetPolicy::Majority => nodes.len() - majority + 1,
    };
    let mut order: Vec<&String> = nodes.iter().collect();
    shuffle(&mut order, rng);
    let together = order.into_iter().take(n_together.max(1));
    together.map(|node| Some(TargetChoice::Node(node.clone()))).collect()
}

/// Generates the start and duration of every fault. Stops after `INJECTIONS_MAX + 1`, so that the
/// caller can tell that there are too many.
fn generate_fault_periods(
    rng: &mut ChaCha8Rng,
    timing: &RunTiming,
    recipe: &ScheduleRecipe,
    slot_and_recovery_times: (u64, Option<StoreRecoveryTimes>),
) -> Vec<FaultPeriod> {
    let end_ms = timing.warm_up_ms + timing.storm_ms;
    let duration_ms = match (&recipe.lasts, &recipe.every_ms) {
        (FaultDuration::Storm, _) => return vec![(timing.warm_up_ms, timing.storm_ms)],
        (FaultDuration::Suggested, None) => {
            return generate_evenly_spread_periods(rng, timing, recipe, slot_and_recovery_times);
        }
        (FaultDuration::Suggested, Some(_)) => DEFAULT_DURATION_MS,
        (FaultDuration::Between(duration_ms), _) => duration_ms.clone(),
    };
    let every_ms = recipe.every_ms.clone().unwrap_or(DEFAULT_INTERVAL_MS);
    let mut periods = Vec::new();
    let mut at_ms = timing.warm_up_ms;
    while at_ms < end_ms && periods.len() <= INJECTIONS_MAX {
        let for_ms = rng.random_range(duration_ms.clone()).min(end_ms - at_ms);
        periods.push((at_ms, for_ms));
        at_ms += rng.random_range(every_ms.clone()).max(1);
    }
    periods
}

/// Divides the fault phase into equal slots, and returns the start and duration of one fault per
/// slot.
///
/// A fault lasts 45 to 100 % of its slot and may start late, so neighbours sometimes overlap. If
/// the store's recovery times are known and fit in a slot, they determine the duration instead, and
/// faults do not overlap.
///
/// Every fault kind gets a slot, unless the user did not name the kinds and they do not all fit.
fn generate_evenly_spread_periods(
    rng: &mut ChaCha8Rng,
    timing: &RunTiming,
    recipe: &ScheduleRecipe,
    (slot_ms, recovery_times): (u64, Option<StoreRecoveryTimes>),
) -> Vec<FaultPeriod> {
    let n_kinds = recipe.kinds.len() as u64;
    // Much shorter slots leave no time to elect a leader, which makes the run vacuous. Allow them
    // only if the user named the kinds.
    let max_slots = if recipe.all { n_kinds } else { timing.storm_ms / (slot_ms * 7 / 8) };
    let count = (timing.storm_ms / slot_ms).max(n_kinds.min(max_slots)).max(1);
    let slot_ms = timing.storm_ms / count;
    let end_ms = timing.warm_up_ms + timing.storm_ms;
    // Even if a slot is too short for the node to restart, a fault should outlast a failover.
    let min_duration_ms = recovery_times
        .filter(|it| it.failover_ms > 0)
        .map_or(0, |it| *it.fault_duration_ms().start());
    let recovery_times = recovery_times
        .filter(|recovery_times| slot_ms >= recovery_times.time_between_fault_starts_ms());
    let period = |index: u64| {
        if let Some(recovery_times) = recovery_times {
            let for_ms = rng.random_range(recovery_times.fault_duration_ms());
            let room_ms = slot_ms - recovery_times.time_between_fault_starts_ms();
            let at_ms = timing.warm_up_ms + index * slot_ms + rng.random_range(0..=room_ms);
            return (at_ms, for_ms);
        }
        let at_ms = timing.warm_up_ms + index * slot_ms + rng.random_range(0..=slot_ms * 3 / 10);
        let for_ms = rng.random_range(slot_ms * 45 / 100..=slot_ms);
        if min_duration_ms > slot_ms {
            return (at_ms, for_ms.min(end_ms - at_ms));
        }
        let at_ms = at_ms.min(timing.warm_up_ms + (index + 1) * slot_ms - min_duration_ms);
        (at_ms, for_ms.max(min_duration_ms).min(end_ms - at_ms))
    };
    (0..count).map(period).collect()
}
