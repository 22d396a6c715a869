//! Generates the schedule of the `combos` profile: combinations of faults that replicated stores
//! tend to mishandle.
//!
//! Independent random faults rarely coincide like this, for example a leader failing just as a
//! stale follower returns. `combos.toml` lists the combinations. None is specific to one store, and
//! each is used once before any is repeated.

use std::sync::LazyLock;

use rand::RngExt;
use serde::Deserialize;
use serde_json::Value;
use squall_nemeses::Fault;

use super::TargetPolicy;
use super::aim::{FaultAim, split_aim};
use super::trigger::FaultTrigger;
use crate::plan::{FaultInjection, INJECTIONS_MAX, RunTiming};
use crate::stores::SystemPlan;
use crate::support::codec::{self, SourceDocument};
use crate::support::seed::{generator, shuffle};

/// Pause between the end of one combination of faults and the start of the next.
const GAP_MS: std::ops::RangeInclusive<u64> = 250..=450;

/// Failover time that the timings in `combos.toml` assume.
const BASE_FAILOVER_MS: u64 = 300;

/// Time that a store needs to settle after a fault, if its failover time is [`BASE_FAILOVER_MS`].
const BASE_SETTLE_MS: u64 = 1_150;

/// Maximum factor, in percent, by which the timings in `combos.toml` are stretched for a slow
/// store. At this limit, three combinations of faults still fit in a minute.
const SCALE_PERCENT_MAX: u64 = 700;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ComboFile {
    combo: Vec<FaultCombo>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultCombo {
    /// Minimum number of nodes; three by default.
    nodes_min: Option<u32>,
    /// Extra time that the store needs to recover after this combination of faults.
    #[serde(default)]
    rests_ms: u64,
    step: Vec<ComboStep>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ComboStep {
    at_ms: (u64, u64),
    for_ms: (u64, u64),
    when: Option<FaultTrigger>,
    faults: Vec<Value>,
}

static COMBOS: LazyLock<Vec<FaultCombo>> = LazyLock::new(|| {
    let table = SourceDocument::from_toml(include_str!("combos.toml"))
        .and_then(|text| text.deserialise::<ComboFile>());
    table.expect("combos.toml is valid, as a test verifies").combo
});

/// Returns the factor, in percent, by which the durations in `combos.toml` are stretched for a
/// system that recovers more slowly than they assume.
fn time_scale_percent(system: &SystemPlan, settle_ms: u64) -> u64 {
    let percent = match system.spec().recovery_times {
        Some(rhythm) => 100 * rhythm.failover_ms / BASE_FAILOVER_MS,
        None => 100 * settle_ms / BASE_SETTLE_MS,
    };
    percent.clamp(100, SCALE_PERCENT_MAX)
}

/// Parses a fault from `combos.toml`, scaling all its times by `percent`.
fn scaled_fault(fault: &Value, percent: u64) -> Fault {
    fn scale_times(value: &mut Value, percent: u64) {
        for (name, field) in value.as_object_mut().into_iter().flatten() {
            match field.as_u64().filter(|_| name.ends_with("_us") || name.ends_with("_ms")) {
                Some(time) => *field = (time * percent / 100).into(),
                None => scale_times(field, percent),
            }
        }
    }
    let mut fault = fault.clone();
    scale_times(&mut fault, percent);
    codec::from_value(&fault).expect("every fault in combos.toml is valid, as a test verifies")
}

/// Generates as many fault combinations of the given `kinds` as fit into the fault phase.
/// `settle_ms` is the time that the store needs to settle after a fault.
///
/// # Errors
/// If no combination suits the system or fits into the fault phase.
pub(super) fn generate(
    seed: u64,
    (system, settle_ms): (&SystemPlan, u64),
    timing: &RunTiming,
    kinds: &[String],
) -> Result<Vec<FaultInjection>, String> {
    // Most combinations need a leader, so the seed chooses among the roles that have one.
    let mut aims = FaultAim::for_kind(&kinds[0], system, TargetPolicy::Combined)?;
    aims.truncate(aims.iter().filter(|aim| aim.role.has_leader).count().max(1));
    let aim = &aims[generator(seed, "schedule.aims").random_range(0..aims.len())];
    let (percent, capabilities) = (time_scale_percent(system, settle_ms), aim.capabilities(system));
    let is_possible = |fault: &Fault| {
        kinds.iter().any(|kind| split_aim(kind).0 == fault.kind())
            && fault
                .role_query()
                .required_capabilities()
                .iter()
                .all(|need| capabilities.contains(need))
    };
    let possible_faults = |step: &ComboStep| {
        let all = step.faults.iter().map(|fault| scaled_fault(fault, percent));
        all.filter(is_possible).collect::<Vec<Fault>>()
    };
    let fits = |combo: &&FaultCombo| {
        aim.role.nodes.len() >= combo.nodes_min.unwrap_or(3) as usize
            && combo.step.iter().all(|step| !possible_faults(step).is_empty())
    };
    let all: Vec<&FaultCombo> = COMBOS.iter().filter(fits).collect();
    let returns_ms = system.spec().recovery_times.map_or(0, |rhythm| rhythm.restart_ms);
    let mut rng = generator(seed, "schedule.combos");
    let (mut at_ms, end_ms) = (timing.warm_up_ms, timing.warm_up_ms + timing.storm_ms);
    let (mut schedule, mut round) = (Vec::new(), Vec::new());
    while schedule.len() < INJECTIONS_MAX - 3 {
        if round.is_empty() {
            round.clone_from(&all);
            shuffle(&mut round, &mut rng);
        }
        // Near the end of the fault phase, a shorter combination may still fit.
        let length_ms = |combo: &FaultCombo| {
            let ends = combo.step.iter().map(|step| step.at_ms.1 + step.for_ms.1);
            ends.max().unwrap_or(0) * percent / 100
        };
        let next = round.iter().rposition(|combo| at_ms + length_ms(combo) <= end_ms);
        let Some(combo) = next.map(|index| round.remove(index)) else { break };
        let began_ms = at_ms;
        for step in &combo.step {
            let mut time = |(least, most)| rng.random_range(least..=most) * percent / 100;
            let (start_ms, for_ms) = (began_ms + time(step.at_ms), time(step.for_ms));
            let mut faults = possible_faults(step);
            let mut fault = faults.swap_remove(rng.random_range(0..faults.len()));
            if let Some(order) = fault.unset_target_order_mut() {
                order.clone_from(&aim.role.nodes);
                shuffle(order, &mut rng);
            }
            let (id, when) = (schedule.len() as u64, step.when.clone());
            let injection =
                FaultInjection { when, ..FaultInjection::new(id, start_ms, for_ms, fault) };
            schedule.push(aim.apply(injection, &mut rng));
            at_ms = at_ms.max(start_ms + for_ms);
        }
        at_ms += rng.random_range(GAP_MS) + returns_ms.max(combo.rests_ms * percent / 100);
    }
    match (schedule.is_empty(), all.is_empty()) {
        (false, _) => Ok(schedule),
        (true, true) => {
            Err(format!("none of the fault combinations can be injected into {}", system.name()))
        }
        (true, false) => Err(format!(
            "the fault phase of {} ms is too short for any combination of faults; use a longer \
             --time",
            timing.storm_ms
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::plan::RunPlan;
    use crate::plan::options::plan::plan_from_args;
    use crate::plan::schedule::profiles::FaultProfile;

    fn plan(args: &str) -> RunPlan {
        let args = format!("{args} --faults combos");
        plan_from_args(&args.split(' ').map(str::to_owned).collect::<Vec<_>>())
            .expect("a valid plan")
    }

    #[test]
    fn the_profile_lists_the_kinds_of_the_table() {
        let faults = COMBOS.iter().flat_map(|combo| &combo.step).flat_map(|step| &step.faults);
        let kinds: BTreeSet<&str> = faults.map(|fault| scaled_fault(fault, 100).kind()).collect();
        let listed = FaultProfile::named("combos").expect("it is a profile").kinds;
        assert_eq!(kinds, listed.iter().copied().collect());
    }

    #[test]
    fn every_store_gets_faults_that_it_can_take_and_that_overlap() {
        for store in ["raft", "raft --nodes 5", "quorum", "etcd", "etcd --nodes 1"] {
            for seed in 0..20 {
                let plan = plan(&format!("{store} --seed {seed} --time 30s"));
                let overlap = |two: &[FaultInjection]| two[1].at_ms < two[0].at_ms + two[0].for_ms;
                assert!(plan.schedule.windows(2).any(overlap), "{store}, seed {seed}");
                assert_eq!(RunPlan::from_json(&plan.to_json()), Ok(plan), "{store}, seed {seed}");
            }
        }
    }

    #[test]
    fn a_slow_store_gets_slow_faults() {
        let delay =
            serde_json::json!({ "delay": { "on": "everywhere", "quality": { "delay_us": 30 } } });
        assert_eq!(codec::to_value(&scaled_fault(&delay, 300))["delay"]["quality"]["delay_us"], 90);
        let faults = |store: &str| plan(&format!("{store} --seed 1 --time 60s")).schedule.len();
        assert!(faults("etcd") < faults("raft"));
    }
}
