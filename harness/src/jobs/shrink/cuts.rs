//! Enumerates the reductions that shrinking can make to a plan, and applies them.

use std::fmt;

use serde_json::Value;
use squall_nemeses::Fault;
use squall_workloads::Options;

use super::ShrinkHint;
use crate::plan::{RunPlan, RunWorkload, is_rounds, node_names};
use crate::support::codec;

/// Minimum number of clients that a workload accepts.
const CLIENTS_MIN: u32 = 3;

/// Minimum number of nodes to shrink to. With fewer, no node can fail without losing the majority.
const NODES_MIN: u32 = 3;

/// Smallest amount of time worth cutting from the fault phase.
const TAIL_MS_MIN: u64 = 500;

/// Time for which a shortened plan keeps running past the violation, since the violation may occur
/// slightly later in the next run.
const MARGIN_MS: u64 = 500;

/// Duration of the recovery phase of a plan that has no faults left.
const RECOVERY_MS_MIN: u64 = 1_000;

/// Minimum duration to which a fault is shortened.
const FAULT_MS_MIN: u64 = 200;

/// The most bouts from which single rounds are removed.
const BOUTS_MAX: usize = 3;

/// One way of making a plan smaller. Equally promising reductions are tried in the order of these
/// variants, so that faults of the same kind are removed together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PlanReduction {
    /// Ends the fault phase early, at `at_ms`.
    EndFaultsAt { at_ms: u64 },
    /// Removes every fault.
    AllFaults,
    /// Shortens the recovery phase.
    Recovery,
    /// Removes one fault.
    Fault { kind: String, id: u64 },
    /// Removes one round from a bout.
    Round { id: u64, number: u32 },
    /// Removes the step on this line of a scenario.
    Step { line: u32, text: String },
    /// Removes one workload from a mix.
    Workload(String),
    /// Reduces the cluster to this many nodes.
    Nodes(u32),
    /// Reduces the workload to this many clients.
    Clients(u32),
    /// Keep only this many copies of the driver.
    Drivers(u32),
    /// Makes the workload operate on one key at a time instead of several.
    OneKeyAtATime,
    /// Removes the workload's long-lived keys, which clients use throughout the fault phase.
    LastingKeys,
    /// Removes the scripted operations on all keys except this one.
    OtherKeys(String),
    /// Halves the duration of a fault.
    HalveFault { id: u64, for_ms: u64 },
    /// Removes the idle time before the first fault.
    LeadIn,
}

impl fmt::Display for PlanReduction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlanReduction::EndFaultsAt { at_ms } => {
                write!(formatter, "everything after {at_ms} ms")
            }
            PlanReduction::AllFaults => formatter.write_str("all faults"),
            PlanReduction::Recovery => formatter.write_str("most of the recovery phase"),
            PlanReduction::Fault { kind, id } => write!(formatter, "{kind} {id}"),
            PlanReduction::Round { id, number } => {
                write!(formatter, "round {number} of fault {id}")
            }
            PlanReduction::Step { text, .. } => write!(formatter, "the step `{text}`"),
            PlanReduction::Workload(label) => write!(formatter, "the workload {label}"),
            PlanReduction::Nodes(nodes) => write!(formatter, "all but {nodes} nodes"),
            PlanReduction::Clients(clients) => write!(formatter, "all but {clients} clients"),
            PlanReduction::Drivers(count) => write!(formatter, "all but {count} of the drivers"),
            PlanReduction::OneKeyAtATime => formatter.write_str("concurrent use of several keys"),
            PlanReduction::LastingKeys => formatter.write_str("the long-lived keys"),
            PlanReduction::OtherKeys(key) => write!(formatter, "all keys but `{key}`"),
            PlanReduction::HalveFault { id, .. } => {
                write!(formatter, "half of the duration of fault {id}")
            }
            PlanReduction::LeadIn => formatter.write_str("the time before the first fault"),
        }
    }
}

/// Returns the large steps to try before the search, best first. The suspected fault often
/// suffices, those after the witness cannot have caused it, and many violations need no fault at all.
pub(crate) fn opening_reductions(plan: &RunPlan, hint: &ShrinkHint) -> Vec<Vec<PlanReduction>> {
    let end = hint.proved_ms.and_then(|at_ms| end_at(plan, at_ms + MARGIN_MS));
    let no_faults = (!plan.schedule.is_empty()).then_some(PlanReduction::AllFaults);
    let mut steps = Vec::new();
    if let Some(suspect) = hint.suspected_fault
        && plan.schedule.len() > 1
        && plan.schedule.iter().any(|it| it.id == suspect)
    {
        let others = plan.schedule.iter().filter(|it| it.id != suspect);
        let removal = |it: &crate::plan::FaultInjection| PlanReduction::Fault {
            kind: it.fault.kind().to_owned(),
            id: it.id,
        };
        let mut alone = Vec::from_iter(others.map(removal));
        alone.extend(time_around_bout(plan, suspect));
        steps.push(alone);
    }
    if let Some(end) = &end {
        // Without faults, there is nothing to recover from.
        let recovery =
            (plan.timing.recovery_ms > RECOVERY_MS_MIN).then_some(PlanReduction::Recovery);
        steps
            .push([Some(end.clone()), no_faults.clone(), recovery].into_iter().flatten().collect());
    }
    steps.extend([end, no_faults].into_iter().flatten().map(|reduction| vec![reduction]));
    steps.dedup();
    steps
}

/// If fault `id` is a bout, returns the reductions that leave little more than the time that it took.
fn time_around_bout(plan: &RunPlan, id: u64) -> Vec<PlanReduction> {
    let Some(bout) = plan.schedule.iter().find(|it| it.id == id && is_rounds(it.fault.info()))
    else {
        return Vec::new();
    };
    let next_ms = plan.schedule.iter().map(|it| it.at_ms).filter(|ms| *ms > bout.at_ms).min();
    let end = next_ms.and_then(|ms| end_at(plan, ms + (ms - bout.at_ms) / 2));
    end.into_iter().chain([PlanReduction::LeadIn]).collect()
}

/// Returns the reductions that leave a valid plan. Those that shorten a fault or the idle time
/// before the first fault are included only with `include_durations`; they are best tried once most
/// faults are gone.
pub(crate) fn candidate_reductions(
    plan: &RunPlan,
    hint: &ShrinkHint,
    include_durations: bool,
) -> Vec<PlanReduction> {
    let fault = |injection: &crate::plan::FaultInjection| PlanReduction::Fault {
        kind: injection.fault.kind().to_owned(),
        id: injection.id,
    };
    let mut all: Vec<PlanReduction> = plan.schedule.iter().map(fault).collect();
    let options = plan.workload.options();
    all.extend(early_end_reduction(plan, hint));
    all.extend(round_reductions(plan));
    let steps = plan.scenario_steps().unwrap_or_default().into_iter();
    // Without an earlier step, even a correct store might break an expectation.
    if steps.clone().all(|it| !it.text.split(' ').any(|word| word == "expect")) {
        all.extend(steps.map(|it| PlanReduction::Step { line: it.line, text: it.text }));
    }
    if let RunWorkload::Mixed(mixed) = &plan.workload {
        all.extend(mixed.labels().map(PlanReduction::Workload));
    }
    all.extend(node_count_reduction(plan));
    all.extend(
        (options.clients > CLIENTS_MIN)
            .then(|| PlanReduction::Clients((options.clients / 2).max(CLIENTS_MIN))),
    );
    all.extend(
        (options.keys_at_once > 1 && plan.script.is_empty())
            .then_some(PlanReduction::OneKeyAtATime),
    );
    let n_drivers = plan.system.driver().map_or(0, |driver| driver.n_copies());
    all.extend((n_drivers > 1).then_some(PlanReduction::Drivers(n_drivers / 2)));
    let has_lasting_keys = plan.lasting_keys > 0 && plan.system.has_client();
    all.extend(has_lasting_keys.then_some(PlanReduction::LastingKeys));
    all.extend(
        hint.key
            .iter()
            .filter(|key| script_uses_key_and_others(plan, key))
            .cloned()
            .map(PlanReduction::OtherKeys),
    );
    if include_durations {
        let long = plan.schedule.iter().filter(|it| it.for_ms / 2 >= FAULT_MS_MIN);
        // These end by themselves.
        let long = long.filter(|it| !is_rounds(it.fault.info()) && !it.after_final_reads);
        all.extend(long.map(|it| PlanReduction::HalveFault { id: it.id, for_ms: it.for_ms }));
        let quiet_ms = lead_in_ms(plan).unwrap_or(0);
        all.extend(
            (quiet_ms >= TAIL_MS_MIN && plan.script.is_empty()).then_some(PlanReduction::LeadIn),
        );
    }
    all.retain(|cut| apply_reduction(plan, cut).is_some());
    all
}

/// Returns a reduction for each round, once so few bouts are left that most of their rounds matter.
fn round_reductions(plan: &RunPlan) -> Vec<PlanReduction> {
    let mut reductions = Vec::new();
    let mut n_bouts = 0;
    for injection in &plan.schedule {
        if let Fault::Rounds(bout) = &injection.fault {
            n_bouts += 1;
            let reduction =
                |number: &u32| PlanReduction::Round { id: injection.id, number: *number };
            reductions.extend(bout.play.iter().map(reduction));
        }
    }
    if n_bouts <= BOUTS_MAX { reductions } else { Vec::new() }
}

/// Returns a reduction that ends the fault phase after the violation or after the last fault,
/// whichever is earlier.
fn early_end_reduction(plan: &RunPlan, hint: &ShrinkHint) -> Option<PlanReduction> {
    // A crash at a crash point waits for the recovery from the last, however long that takes.
    let are_ends_known = plan.schedule.iter().filter(|it| it.is_paced_crash()).count() <= 1;
    let last_ms = plan.schedule.iter().map(|it| it.at_ms + it.for_ms).max();
    let last_ms = last_ms.filter(|_| are_ends_known);
    let proved = hint.proved_ms.map(|at_ms| at_ms + MARGIN_MS);
    end_at(plan, [proved, last_ms].into_iter().flatten().min()?)
}

/// Returns a reduction that ends the fault phase at `at_ms`, if that saves enough time.
fn end_at(plan: &RunPlan, at_ms: u64) -> Option<PlanReduction> {
    let end_ms = plan.timing.warm_up_ms + plan.timing.storm_ms;
    let at_ms = at_ms.max(plan.timing.warm_up_ms + TAIL_MS_MIN);
    (at_ms + TAIL_MS_MIN <= end_ms).then_some(PlanReduction::EndFaultsAt { at_ms })
}

fn node_count_reduction(plan: &RunPlan) -> Option<PlanReduction> {
    let nodes = plan.system.nodes();
    // A topology assigns each node a location, such as a rack, so its node count is fixed.
    let is_free = plan.topology.is_none() && plan.spares == 0 && plan.upgrade.is_none();
    let is_free = is_free && !plan.system.spec().is_existing_cluster && !plan.system.has_roles();
    (is_free && nodes > NODES_MIN).then(|| PlanReduction::Nodes((nodes - 2).max(NODES_MIN)))
}

fn script_uses_key_and_others(plan: &RunPlan, key: &str) -> bool {
    let is_it = |it: &crate::plan::ScriptedOperation| it.key == key;
    plan.script.iter().any(is_it) && !plan.script.iter().all(is_it)
}

/// Applies `reductions` in order, skipping invalid ones. Returns the smaller plan and the
/// reductions that were applied.
pub(crate) fn apply_reductions(
    plan: &RunPlan,
    reductions: &[PlanReduction],
) -> (RunPlan, Vec<PlanReduction>) {
    let mut applied = Vec::new();
    let mut smaller = plan.clone();
    for reduction in reductions {
        if let Some(next) = apply_reduction(&smaller, reduction) {
            smaller = next;
            applied.push(reduction.clone());
        }
    }
    (smaller, applied)
}

/// Applies one reduction, or returns `None` if the result is not a valid plan.
fn apply_reduction(plan: &RunPlan, reduction: &PlanReduction) -> Option<RunPlan> {
    let had_script = !plan.script.is_empty();
    let mut plan = plan.clone();
    match reduction {
        PlanReduction::EndFaultsAt { at_ms } => truncate_fault_phase(&mut plan, *at_ms),
        PlanReduction::AllFaults => plan.retain_injections(|_| false),
        PlanReduction::Recovery => {
            plan.timing.recovery_ms = RECOVERY_MS_MIN;
            let end_us = plan.timing.total_ms() * 1_000;
            plan.script.retain(|scripted| scripted.at_us < end_us);
        }
        PlanReduction::Fault { id, .. } => plan.retain_injections(|injection| injection.id != *id),
        PlanReduction::Round { id, number } => {
            let injection = plan.schedule.iter_mut().find(|it| it.id == *id)?;
            let Fault::Rounds(bout) = &mut injection.fault else { return None };
            bout.play.retain(|it| it != number);
        }
        PlanReduction::Step { line, .. } => {
            let mut lines = plan.scenario.as_ref()?.lines.clone();
            lines.get_mut(*line as usize - 1)?.clear();
            return plan.with_scenario(lines).ok();
        }
        PlanReduction::Workload(label) => {
            let RunWorkload::Mixed(mixed) = &plan.workload else { return None };
            plan.workload = mixed.without_workload(label, plan.seed)?;
        }
        PlanReduction::Nodes(nodes) => truncate_nodes(&mut plan, *nodes)?,
        PlanReduction::Clients(clients) => {
            plan.script.retain(|scripted| scripted.client < *clients);
            update_workload_options(&mut plan, |options| {
                options.clients = *clients;
                options.clients_per_key = options.clients_per_key.min(*clients);
            });
        }
        PlanReduction::Drivers(count) => {
            let file = plan.system.file_mut()?;
            file.cluster.driver_mut()?.count = Some(*count);
        }
        PlanReduction::OneKeyAtATime => {
            update_workload_options(&mut plan, |options| options.keys_at_once = 1)
        }
        PlanReduction::LastingKeys => plan.lasting_keys = 0,
        PlanReduction::OtherKeys(key) => plan.script.retain(|scripted| scripted.key == *key),
        PlanReduction::HalveFault { id, .. } => {
            plan.schedule.iter_mut().find(|it| it.id == *id)?.for_ms /= 2;
        }
        PlanReduction::LeadIn => remove_delay_before_first_fault(&mut plan)?,
    }
    let is_left = |kind: &String| plan.possible_faults().any(|it| it.kind() == kind);
    plan.requested = plan.requested.iter().filter(|kind| is_left(kind)).cloned().collect();
    // Without its script, the plan would generate other operations.
    let has_lost_script = had_script && plan.script.is_empty();
    (plan.validate().is_ok() && !has_lost_script).then_some(plan)
}

fn update_workload_options(plan: &mut RunPlan, change: impl FnOnce(&mut Options)) {
    change(plan.workload.options_mut());
}

fn truncate_fault_phase(plan: &mut RunPlan, end_ms: u64) {
    plan.retain_injections(|injection| injection.at_ms < end_ms);
    for injection in &mut plan.schedule {
        injection.for_ms = injection.for_ms.min(end_ms - injection.at_ms);
    }
    plan.timing.storm_ms = end_ms.saturating_sub(plan.timing.warm_up_ms);
    plan.script.retain(|scripted| scripted.at_us < plan.timing.total_ms() * 1_000);
}

/// Returns the idle time before the first fault. The last restart has no time of its own.
fn lead_in_ms(plan: &RunPlan) -> Option<u64> {
    let timed = plan.schedule.iter().filter(|it| !it.after_final_reads);
    Some(timed.map(|it| it.at_ms).min()? - plan.timing.warm_up_ms)
}

/// Removes the idle time before the first fault: moves all faults earlier, and shortens the fault
/// phase by the same amount.
fn remove_delay_before_first_fault(plan: &mut RunPlan) -> Option<()> {
    let quiet_ms = lead_in_ms(plan)?;
    for injection in plan.schedule.iter_mut().filter(|it| !it.after_final_reads) {
        injection.at_ms -= quiet_ms;
    }
    plan.timing.storm_ms -= quiet_ms;
    Some(())
}

/// Removes the highest-numbered nodes. A fault that targeted one picks a new target by role.
fn truncate_nodes(plan: &mut RunPlan, nodes: u32) -> Option<()> {
    plan.system.set_nodes(nodes);
    let names = node_names(nodes);
    for injection in &mut plan.schedule {
        let is_there = |targets: &squall_nemeses::RecordedTargets| {
            targets.key.is_none() && targets.nodes.iter().all(|node| names.contains(node))
        };
        if !injection.struck.as_ref().is_none_or(is_there) {
            injection.struck = None;
        }
        let mut fault = codec::to_value(&injection.fault);
        prune_node_lists(&mut fault, &names);
        injection.fault = codec::from_value(&fault).ok()?;
    }
    Some(())
}

/// Removes nodes that are not in `names` from every node list in the JSON of a fault.
fn prune_node_lists(value: &mut Value, names: &[String]) {
    let is_gone = |it: &Value| {
        let number = it.as_str().and_then(|name| name.strip_prefix('n'));
        number.is_some_and(|number| number.parse::<u32>().is_ok())
            && !names.iter().any(|name| it == name)
    };
    match value {
        Value::Array(all) => {
            all.retain(|it| !is_gone(it));
            all.iter_mut().for_each(|it| prune_node_lists(it, names));
        }
        Value::Object(fields) => fields.values_mut().for_each(|it| prune_node_lists(it, names)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::options::plan::plan_from_args;

    #[test]
    fn the_last_restart_does_not_hide_the_idle_time() {
        let mut plan = plan_from_args(&["raft".into(), "--seed=1".into()]).unwrap();
        let warm_up_ms = plan.timing.warm_up_ms;
        plan.schedule.truncate(2);
        plan.schedule[0].at_ms = warm_up_ms + 3_000;
        (plan.schedule[1].at_ms, plan.schedule[1].after_final_reads) = (warm_up_ms, true);
        remove_delay_before_first_fault(&mut plan).unwrap();
        assert!(plan.schedule.iter().all(|it| it.at_ms == warm_up_ms));
    }

    #[test]
    fn workloads_can_be_removed_until_one_remains() {
        let plan = plan_from_args(&["raft".into(), "--seed=1".into()]).expect("a plan");
        let is_other =
            |cut: &PlanReduction| matches!(cut, PlanReduction::Workload(label) if label != "bank");
        let others: Vec<PlanReduction> = candidate_reductions(&plan, &ShrinkHint::default(), false)
            .into_iter()
            .filter(is_other)
            .collect();
        let (smaller, done) = apply_reductions(&plan, &others);
        assert_eq!((smaller.workload.name(), done), ("bank", others));
        assert_eq!(RunPlan::from_json(&smaller.to_json()), Ok(smaller));
    }
}
