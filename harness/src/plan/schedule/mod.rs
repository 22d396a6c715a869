//! The schedule of a plan: which faults, when, for how long, how hard, against whom. A pure
//! function of a [`Recipe`] and a seed.
//!
//! Every concern has a generator of its own (times, kinds, figures and targets, aims), so that
//! another interval moves no kind and another kind no time. What a recipe can be called by a name
//! is in [`profiles`]; what a schedule as a whole does to the cluster in [`outage`].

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

/// From one injection to the next where only their length is given: about a slot.
const EVERY_MS: RangeInclusive<u64> = 1_000..=2_400;
/// How long a fault lasts where only the intervals are given: what slots come to.
const FOR_MS: RangeInclusive<u64> = 750..=1_700;

/// What a schedule is drawn from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipe {
    /// Kinds of faults; each appears before any appears again.
    pub kinds: Vec<String>,
    /// Whether each of them must appear: they were asked for by name. Else a short storm has some
    /// of them.
    pub all: bool,
    /// Whom they hit.
    pub aim: Aim,
    /// From one injection to the next, in milliseconds. None, and no length either: the storm is
    /// cut into equal slots, one fault in each.
    pub every_ms: Option<RangeInclusive<u64>>,
    /// How long each lasts.
    pub lasts: Lasts,
    /// How hard they are, in percent of the way from the mildest to the hardest that a kind draws.
    pub intensity: RangeInclusive<u32>,
}

/// Whom the faults of a schedule hit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aim {
    /// Whoever each draws.
    Drawn,
    /// Whoever leads when it is due.
    Leader,
    /// Always the same node.
    OneNode,
    /// As many nodes at once as can be away while a majority is left.
    Minority,
    /// As many nodes at once as leave no majority.
    Majority,
    /// Whoever is at a point where nodes were crashed least often.
    CrashPoint,
    /// All nodes at once; only a power failure can do that.
    All,
    /// Whom each step of a combination of faults names. The combinations bring their own times.
    Combined,
}

/// How long the faults of a schedule last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lasts {
    /// What the intervals suggest.
    Suggested,
    /// So many milliseconds.
    Between(RangeInclusive<u64>),
    /// One fault, for the whole storm.
    Storm,
}

impl From<Vec<String>> for Recipe {
    /// All of these kinds in equal slots, of any intensity, against whomever they draw.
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

/// When a fault begins and how long it lasts, in milliseconds.
type Period = (u64, u64);

/// Draws a schedule for a system, and the failure domains of its nodes, if they are in any.
///
/// # Errors
/// If the storm is too short for every kind to appear that must, or has room for more than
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
    // A takeover is what such a store is to be seen at. Some faults hit others all the same.
    let hunts = recipe.aim == Aim::Drawn
        && rhythm.is_some_and(|rhythm| rhythm.takes_over_ms > 0)
        && capabilities.contains(&Capability::Leader);
    // At crash points a change of the members is only an occasion. Stores that need seconds of calm for
    // one would never get to it.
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
        // A power failure loses most where several nodes have it at once.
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

/// Gives a power failure the nodes of its aim. At a crash point it hits only the node that is held there,
/// as the disks of others could not be asked meanwhile.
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

/// Whom the faults of one period hit, one each; `None` is whoever the fault draws.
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
        // The second one waits through the election and the return that the first one causes.
        Aim::CrashPoint => return vec![Some(TargetChoice::Source); 2],
        Aim::OneNode => return vec![Some(TargetChoice::Node(one_node.to_owned()))],
        Aim::Minority => nodes.len() - majority,
        // Of an even number half is enough.
        Aim::Majority => nodes.len() - majority + 1,
    };
    let mut order: Vec<&String> = nodes.iter().collect();
    shuffle(&mut order, rng);
    let together = order.into_iter().take(n_together.max(1));
    together.map(|node| Some(TargetChoice::Node(node.clone()))).collect()
}

/// The periods of all faults; of too many one more than a plan may have.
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

/// Cuts the storm into equal slots and puts one fault into each: lengths are 45 to 100 % of a slot
/// and starts may lie late in it, so that neighbours sometimes overlap. There are as many slots as
/// kinds, unless nobody named the kinds and there is no room for all of them. Where a store's own times
/// are known, faults last as long as it needs, and no neighbours overlap.
fn draw_slots(
    rng: &mut ChaCha8Rng,
    timing: &Timing,
    recipe: &Recipe,
    (slot_ms, rhythm): (u64, Option<Rhythm>),
) -> Vec<Period> {
    let n_kinds = recipe.kinds.len() as u64;
    // In much shorter slots faults stand in each other's way: there is no leader to be found, and
    // nothing is proved. Only who names the kinds gets them.
    let room = if recipe.all { n_kinds } else { timing.storm_ms / (slot_ms * 7 / 8) };
    let count = (timing.storm_ms / slot_ms).max(n_kinds.min(room)).max(1);
    let slot_ms = timing.storm_ms / count;
    let end_ms = timing.warm_up_ms + timing.storm_ms;
    // Even where a slot has no room for the node's return, a fault should outlast a takeover.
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
