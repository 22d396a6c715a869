//! Generates a plan's fault schedule (kinds, times, durations, intensities and targets) as a pure
//! function of a [`ScheduleRecipe`] and a seed.
//!
//! Times, kinds, parameters and targets each have their own random stream, so that changing the
//! intervals does not change the kinds, and vice versa. [`profiles`] has the named recipes, and
//! [`outage`] computes a schedule's effect on the cluster's majority.

mod combos;
pub mod outage;
pub mod packet;
pub mod profiles;
#[cfg(test)]
mod tests;
pub mod when;

use std::ops::RangeInclusive;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use squall_nemeses::fault::disk::power::{Hits, Power};
use squall_nemeses::{Capability, Dice, Fault, TargetChoice, Topology};

use self::when::When;
use crate::plan::{INJECTIONS_MAX, Injection, Timing, node_names};
pub use crate::seed::generator;
use crate::seed::shuffle;
use crate::systems::SystemPlan;
use crate::systems::rhythm::Rhythm;

/// Interval between injections if only their duration is given; about the length of a slot.
const EVERY_MS: RangeInclusive<u64> = 1_000..=2_400;
/// Duration of a fault if only the interval is given; similar to that of slotted faults.
const FOR_MS: RangeInclusive<u64> = 750..=1_700;

/// The parameters from which a fault schedule is generated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipe {
    /// Fault kinds to inject; every kind is used once before any is repeated.
    pub kinds: Vec<String>,
    /// True if every kind must appear, because the user named them. Otherwise a short fault phase
    /// gets a subset.
    pub all: bool,
    /// Policy for choosing the targets.
    pub aim: Aim,
    /// Interval between injections, in ms. If neither this nor a duration is given, the fault phase
    /// is divided into equal slots with one fault each.
    pub every_ms: Option<RangeInclusive<u64>>,
    /// Duration of each fault.
    pub lasts: Lasts,
    /// Range of intensities, from 0 (a kind's mildest parameters) to 100 (its harshest).
    pub intensity: RangeInclusive<u32>,
}

/// Policy for choosing the nodes that a schedule's faults target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aim {
    /// Each fault chooses its own random targets.
    Drawn,
    /// The node that is the leader when the fault is injected.
    Leader,
    /// The same node for every fault.
    OneNode,
    /// As many nodes at once as still leave a majority.
    Minority,
    /// Just enough nodes at once to leave no majority.
    Majority,
    /// The node that reaches the least-tested crash point.
    CrashPoint,
    /// All nodes at once; applies only to power failures.
    All,
    /// The targets named by each step of a fault combination, which also sets the timing.
    Combined,
}

/// Duration of the faults in a schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lasts {
    /// A default duration that suits the intervals between faults.
    Suggested,
    /// A random duration in this range, in milliseconds.
    Between(RangeInclusive<u64>),
    /// A single fault that lasts for the whole fault phase.
    Storm,
}

impl From<Vec<String>> for Recipe {
    /// Requires all of `kinds`, in equal slots, with any intensity and random targets.
    fn from(kinds: Vec<String>) -> Recipe {
        Recipe {
            kinds,
            all: true,
            aim: Aim::Drawn,
            every_ms: None,
            lasts: Lasts::Suggested,
            intensity: 0..=100,
        }
    }
}

/// Start time and duration of a fault, in milliseconds.
type Period = (u64, u64);

/// Generates a fault schedule for a system and its topology, if it has one.
///
/// # Errors
/// If the fault phase is too short for all required kinds, or would have more than
/// [`INJECTIONS_MAX`] faults.
pub fn draw(
    seed: u64,
    (system, topology): (&SystemPlan, Option<&Topology>),
    timing: &Timing,
    recipe: &Recipe,
) -> Result<Vec<Injection>, String> {
    if recipe.kinds.is_empty() {
        return Ok(Vec::new());
    }
    let latency_ms = topology.map_or(0, Topology::farthest_us).div_ceil(1_000);
    let slot_ms = system.settings().settles_in_ms(latency_ms);
    if recipe.aim == Aim::Combined {
        return combos::draw(seed, (system, slot_ms), timing, &recipe.kinds);
    }
    let rhythm = system.settings().rhythm();
    let mut times = generator(seed, "schedule.times");
    let periods = draw_hours(&mut times, timing, recipe, (slot_ms, rhythm));
    if recipe.all && periods.len() < recipe.kinds.len() {
        return Err(format!(
            "the fault phase of {} ms has room for only {} faults, but {} kinds of faults were \
             requested; use a longer --time or a shorter --fault-every",
            timing.storm_ms,
            periods.len(),
            recipe.kinds.len()
        ));
    }
    let nodes = node_names(system.nodes());
    let capabilities = system.capabilities();
    let mut kinds = generator(seed, "schedule.kinds");
    let mut aims = generator(seed, "schedule.aims");
    let mut figures = generator(seed, "schedule.targets");
    let mut dice = Dice::new(&nodes, &capabilities, &mut figures);
    dice.topology = topology;
    dice.intensity = recipe.intensity.clone();
    let one_node = nodes[aims.random_range(0..nodes.len())].clone();
    // For a store with a known failover time, aim most faults at the leader to exercise failover.
    let hunts = recipe.aim == Aim::Drawn
        && rhythm.is_some_and(|rhythm| rhythm.takes_over_ms > 0)
        && capabilities.contains(&Capability::Leader);
    // With crash points, membership changes only serve to reach more of them. Only `raft` gets
    // them, since other stores need seconds without faults to complete one.
    let is_beside = |kind: &str| {
        recipe.aim == Aim::CrashPoint && kind == "membership" && recipe.kinds.len() > 1
    };
    let changes_members =
        recipe.kinds.iter().any(|kind| is_beside(kind)) && matches!(system, SystemPlan::Raft(_));
    let mut round: Vec<&String> = Vec::new();
    let mut schedule = Vec::new();
    for (place, (at_ms, for_ms)) in periods.into_iter().enumerate() {
        if round.is_empty() {
            round = recipe.kinds.iter().filter(|kind| !is_beside(kind)).collect();
            shuffle(&mut round, &mut kinds);
        }
        let kind = round.pop().expect("a round was just dealt");
        // A power failure loses the most data when it hits several nodes at once.
        let is_blackout = matches!(kind.as_str(), "power" | "torn");
        let aim = if hunts && place % 4 != 3 && !is_blackout { Aim::Leader } else { recipe.aim };
        for aim in aims_of(aim, &nodes, &one_node, &mut aims) {
            dice.aim = aim;
            schedule.push(Injection {
                id: schedule.len() as u64,
                at_ms,
                for_ms,
                when: (recipe.aim == Aim::CrashPoint).then_some(When::CrashPoint {}),
                fault: as_aimed(recipe.aim, Fault::draw(kind, &mut dice)),
                struck: None,
            });
        }
        if changes_members && place % 3 == 1 {
            dice.aim = None;
            let (id, fault) = (schedule.len() as u64, Fault::draw("membership", &mut dice));
            schedule.push(Injection { id, at_ms, for_ms, when: None, fault, struck: None });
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

/// Adjusts a power failure's targets to the policy. At a crash point it hits only the blocked node,
/// because the other nodes' disks cannot be queried meanwhile.
fn as_aimed(aim: Aim, fault: Fault) -> Fault {
    match fault {
        Fault::Power(_) if aim == Aim::All => Fault::Power(Power { hits: Hits::All }),
        Fault::Power(Power { hits: Hits::Majority(_) | Hits::Minority(_) | Hits::All })
            if aim == Aim::CrashPoint =>
        {
            Fault::Power(Power { hits: Hits::One(TargetChoice::Source) })
        }
        other => other,
    }
}

/// Returns one target for each fault of a period; `None` lets the fault choose at random.
fn aims_of(
    aim: Aim,
    nodes: &[String],
    one_node: &str,
    rng: &mut ChaCha8Rng,
) -> Vec<Option<TargetChoice>> {
    let majority = nodes.len() / 2 + 1;
    let n_together = match aim {
        Aim::Drawn | Aim::All | Aim::Combined => return vec![None],
        Aim::Leader => return vec![Some(TargetChoice::Leader)],
        // The second fault stays armed through the election and the restart that the first one
        // causes.
        Aim::CrashPoint => return vec![Some(TargetChoice::Source); 2],
        Aim::OneNode => return vec![Some(TargetChoice::Node(one_node.to_owned()))],
        Aim::Minority => nodes.len() - majority,
        // With an even number of nodes, half of them is enough.
        Aim::Majority => nodes.len() - majority + 1,
    };
    let mut order: Vec<&String> = nodes.iter().collect();
    shuffle(&mut order, rng);
    let together = order.into_iter().take(n_together.max(1));
    together.map(|node| Some(TargetChoice::Node(node.clone()))).collect()
}

/// Generates the start and duration of every fault, stopping at one more than a plan may have.
fn draw_hours(
    rng: &mut ChaCha8Rng,
    timing: &Timing,
    recipe: &Recipe,
    slots: (u64, Option<Rhythm>),
) -> Vec<Period> {
    let end_ms = timing.warm_up_ms + timing.storm_ms;
    let lasts_ms = match (&recipe.lasts, &recipe.every_ms) {
        (Lasts::Storm, _) => return vec![(timing.warm_up_ms, timing.storm_ms)],
        (Lasts::Suggested, None) => return draw_slots(rng, timing, recipe, slots),
        (Lasts::Suggested, Some(_)) => FOR_MS,
        (Lasts::Between(lasts_ms), _) => lasts_ms.clone(),
    };
    let every_ms = recipe.every_ms.clone().unwrap_or(EVERY_MS);
    let mut periods = Vec::new();
    let mut at_ms = timing.warm_up_ms;
    while at_ms < end_ms && periods.len() <= INJECTIONS_MAX {
        let for_ms = rng.random_range(lasts_ms.clone()).min(end_ms - at_ms);
        periods.push((at_ms, for_ms));
        at_ms += rng.random_range(every_ms.clone()).max(1);
    }
    periods
}

/// Divides the fault phase into equal slots with one fault each. A fault lasts 45 to 100 % of its
/// slot and may start late, so neighbours sometimes overlap. There are at least as many slots as
/// kinds, unless the kinds are implicit and do not all fit. If the store's recovery times are known
/// and fit in a slot, faults last as long as it needs and do not overlap.
fn draw_slots(
    rng: &mut ChaCha8Rng,
    timing: &Timing,
    recipe: &Recipe,
    (slot_ms, rhythm): (u64, Option<Rhythm>),
) -> Vec<Period> {
    let n_kinds = recipe.kinds.len() as u64;
    // Much shorter slots leave no time to elect a leader, which makes the run vacuous. Allow them
    // only if the user named the kinds.
    let room = if recipe.all { n_kinds } else { timing.storm_ms / (slot_ms * 7 / 8) };
    let count = (timing.storm_ms / slot_ms).max(n_kinds.min(room)).max(1);
    let slot_ms = timing.storm_ms / count;
    let end_ms = timing.warm_up_ms + timing.storm_ms;
    // Even if a slot is too short for the node to restart, a fault should outlast a failover.
    let least_ms = rhythm.filter(|it| it.takes_over_ms > 0).map_or(0, |it| *it.lasts_ms().start());
    let rhythm = rhythm.filter(|rhythm| slot_ms >= rhythm.cycle_ms());
    let period = |place: u64| {
        if let Some(rhythm) = rhythm {
            let for_ms = rng.random_range(rhythm.lasts_ms());
            let room_ms = slot_ms - rhythm.cycle_ms();
            let at_ms = timing.warm_up_ms + place * slot_ms + rng.random_range(0..=room_ms);
            return (at_ms, for_ms);
        }
        let at_ms = timing.warm_up_ms + place * slot_ms + rng.random_range(0..=slot_ms * 3 / 10);
        let for_ms = rng.random_range(slot_ms * 45 / 100..=slot_ms);
        if least_ms > slot_ms {
            return (at_ms, for_ms.min(end_ms - at_ms));
        }
        let at_ms = at_ms.min(timing.warm_up_ms + (place + 1) * slot_ms - least_ms);
        (at_ms, for_ms.max(least_ms).min(end_ms - at_ms))
    };
    (0..count).map(period).collect()
}
