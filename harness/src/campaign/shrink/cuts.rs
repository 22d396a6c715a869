//! Enumerates the reductions (cuts) that shrinking can make to a plan, and applies them.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use squall_workloads::Options;

use crate::codec;
use crate::plan::{Plan, WorkloadPlan, node_names};
use crate::systems::SystemPlan;

/// Minimum number of clients that a workload accepts.
const CLIENTS_MIN: u32 = 3;

/// Smallest cluster that still has a minority.
const NODES_MIN: u32 = 3;

/// Smallest amount of time worth cutting from the fault phase.
const TAIL_MS_MIN: u64 = 500;

/// Workload time kept after the violation, since the witness may end slightly later in the next
/// run.
const MARGIN_MS: u64 = 500;

/// Minimum duration to which a fault is shortened.
const FAULT_MS_MIN: u64 = 200;

/// One reduction of a plan. Equally promising cuts are tried in this order, so that faults of the
/// same kind are removed together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cut {
    /// Ends the fault phase at this time.
    Until { at_ms: u64 },
    /// Removes one fault.
    Fault { kind: String, id: u64 },
    /// Removes one workload from a mix.
    Workload(String),
    /// Reduces the cluster to this many nodes.
    Nodes(u32),
    /// Reduces the workload to this many clients.
    Clients(u32),
    /// Uses only one key at a time.
    KeysAtOnce,
    /// Removes the keys that stay in use for the whole fault phase.
    LastingKeys,
    /// Removes the scripted operations on all keys except this one.
    OtherKeys(String),
    /// Halves the duration of a fault.
    Half { id: u64, for_ms: u64 },
    /// Removes the idle time before the first fault.
    Head,
}

impl fmt::Display for Cut {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cut::Until { at_ms } => write!(formatter, "everything after {at_ms} ms"),
            Cut::Fault { kind, id } => write!(formatter, "{kind} {id}"),
            Cut::Workload(label) => write!(formatter, "the workload {label}"),
            Cut::Nodes(nodes) => write!(formatter, "all but {nodes} nodes"),
            Cut::Clients(clients) => write!(formatter, "all but {clients} clients"),
            Cut::KeysAtOnce => formatter.write_str("concurrent use of several keys"),
            Cut::LastingKeys => formatter.write_str("the long-lived keys"),
            Cut::OtherKeys(key) => write!(formatter, "all keys but `{key}`"),
            Cut::Half { id, .. } => write!(formatter, "half of the duration of fault {id}"),
            Cut::Head => formatter.write_str("the time before the first fault"),
        }
    }
}

/// Information from a failing run that suggests where to cut its plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clue {
    /// End of the witness, in milliseconds since the workload started.
    pub(crate) proved_ms: Option<u64>,
    /// Key on which the violation occurred.
    pub(crate) key: Option<String>,
}

/// Returns the cuts that leave a valid plan. Cuts that shorten faults or the lead-in need
/// `with_lengths`, since they are best tried after most faults have been removed.
pub(crate) fn cuts(plan: &Plan, clue: &Clue, with_lengths: bool) -> Vec<Cut> {
    let fault = |injection: &crate::plan::Injection| Cut::Fault {
        kind: injection.fault.kind().to_owned(),
        id: injection.id,
    };
    let mut all: Vec<Cut> = plan.schedule.iter().map(fault).collect();
    let options = plan.workload.options();
    all.extend(until(plan, clue));
    if let WorkloadPlan::Mixed(mixed) = &plan.workload {
        all.extend(mixed.labels().map(Cut::Workload));
    }
    all.extend(fewer_nodes(plan));
    all.extend(
        (options.clients > CLIENTS_MIN)
            .then(|| Cut::Clients((options.clients / 2).max(CLIENTS_MIN))),
    );
    all.extend((options.keys_at_once > 1).then_some(Cut::KeysAtOnce));
    all.extend((plan.lasting_keys > 0).then_some(Cut::LastingKeys));
    all.extend(clue.key.iter().filter(|key| has_others(plan, key)).cloned().map(Cut::OtherKeys));
    if with_lengths {
        let long = plan.schedule.iter().filter(|it| it.for_ms / 2 >= FAULT_MS_MIN);
        all.extend(long.map(|it| Cut::Half { id: it.id, for_ms: it.for_ms }));
        let first_ms = plan.schedule.iter().map(|it| it.at_ms).min();
        let quiet_ms = first_ms.map_or(0, |at_ms| at_ms - plan.timing.warm_up_ms);
        all.extend((quiet_ms >= TAIL_MS_MIN && plan.script.is_empty()).then_some(Cut::Head));
    }
    all.retain(|cut| without(plan, cut).is_some());
    all
}

/// Returns a cut that ends the fault phase after the witness or the last fault, whichever is
/// earlier.
fn until(plan: &Plan, clue: &Clue) -> Option<Cut> {
    let end_ms = plan.timing.warm_up_ms + plan.timing.storm_ms;
    let last_ms = plan.schedule.iter().map(|it| it.at_ms + it.for_ms).max();
    let proved = clue.proved_ms.map(|at_ms| at_ms + MARGIN_MS);
    let at_ms = [proved, last_ms].into_iter().flatten().min()?;
    let at_ms = at_ms.max(plan.timing.warm_up_ms + TAIL_MS_MIN);
    (at_ms + TAIL_MS_MIN <= end_ms).then_some(Cut::Until { at_ms })
}

fn fewer_nodes(plan: &Plan) -> Option<Cut> {
    let nodes = plan.system.nodes();
    // A topology assigns each node a location, such as a rack, so its node count is fixed.
    let is_free = plan.topology.is_none() && plan.spares == 0;
    (is_free && nodes > NODES_MIN).then(|| Cut::Nodes((nodes - 2).max(NODES_MIN)))
}

fn has_others(plan: &Plan, key: &str) -> bool {
    let is_it = |it: &crate::plan::Scripted| it.key == key;
    plan.script.iter().any(is_it) && !plan.script.iter().all(is_it)
}

/// Applies `cuts` in order, skipping invalid ones. Returns the smaller plan and the cuts applied.
pub(crate) fn without_all(plan: &Plan, cuts: &[Cut]) -> (Plan, Vec<Cut>) {
    let mut done = Vec::new();
    let mut smaller = plan.clone();
    for cut in cuts {
        if let Some(next) = without(&smaller, cut) {
            smaller = next;
            done.push(cut.clone());
        }
    }
    (smaller, done)
}

/// Applies one cut, or returns `None` if the result is not a valid plan.
fn without(plan: &Plan, cut: &Cut) -> Option<Plan> {
    let mut plan = plan.clone();
    match cut {
        Cut::Until { at_ms } => end_at(&mut plan, *at_ms),
        Cut::Fault { id, .. } => plan.schedule.retain(|injection| injection.id != *id),
        Cut::Workload(label) => {
            let WorkloadPlan::Mixed(mixed) = &plan.workload else { return None };
            plan.workload = mixed.without(label, plan.seed)?;
        }
        Cut::Nodes(nodes) => keep_nodes(&mut plan, *nodes)?,
        Cut::Clients(clients) => {
            plan.script.retain(|scripted| scripted.client < *clients);
            change(&mut plan, |options| {
                options.clients = *clients;
                options.clients_per_key = options.clients_per_key.min(*clients);
            });
        }
        Cut::KeysAtOnce => change(&mut plan, |options| options.keys_at_once = 1),
        Cut::LastingKeys => plan.lasting_keys = 0,
        Cut::OtherKeys(key) => plan.script.retain(|scripted| scripted.key == *key),
        Cut::Half { id, .. } => {
            plan.schedule.iter_mut().find(|it| it.id == *id)?.for_ms /= 2;
        }
        Cut::Head => begin_at_first(&mut plan)?,
    }
    let is_left = |kind: &String| plan.schedule.iter().any(|it| it.fault.kind() == kind);
    plan.requested = plan.requested.iter().filter(|kind| is_left(kind)).cloned().collect();
    plan.validate().is_ok().then_some(plan)
}

fn change(plan: &mut Plan, change: impl FnOnce(&mut Options)) {
    change(plan.workload.options_mut());
}

fn end_at(plan: &mut Plan, end_ms: u64) {
    plan.schedule.retain(|injection| injection.at_ms < end_ms);
    for injection in &mut plan.schedule {
        injection.for_ms = injection.for_ms.min(end_ms - injection.at_ms);
    }
    plan.timing.storm_ms = end_ms.saturating_sub(plan.timing.warm_up_ms);
    plan.script.retain(|scripted| scripted.at_us < plan.timing.total_ms() * 1_000);
}

/// Shifts the faults to the start of the fault phase, and shortens the phase by the same amount.
fn begin_at_first(plan: &mut Plan) -> Option<()> {
    let first_ms = plan.schedule.iter().map(|injection| injection.at_ms).min()?;
    let quiet_ms = first_ms - plan.timing.warm_up_ms;
    plan.schedule.iter_mut().for_each(|injection| injection.at_ms -= quiet_ms);
    plan.timing.storm_ms -= quiet_ms;
    Some(())
}

/// Removes the highest-numbered nodes. A fault that targeted one picks a new target by role.
fn keep_nodes(plan: &mut Plan, nodes: u32) -> Option<()> {
    match &mut plan.system {
        SystemPlan::Quorum(settings) => settings.nodes = nodes,
        SystemPlan::Raft(settings) => settings.nodes = nodes,
        SystemPlan::Etcd(settings) => settings.nodes = nodes,
        SystemPlan::ClusterFile(settings) => settings.nodes = nodes,
    }
    let names = node_names(nodes);
    for injection in &mut plan.schedule {
        let is_there = |struck: &squall_nemeses::Struck| {
            struck.key.is_none() && struck.nodes.iter().all(|node| names.contains(node))
        };
        if !injection.struck.as_ref().is_none_or(is_there) {
            injection.struck = None;
        }
        let mut fault = codec::value(&injection.fault);
        forget_nodes(&mut fault, &names);
        injection.fault = codec::from_value(&fault).ok()?;
    }
    Some(())
}

/// Removes nodes that are not in `names` from every node list in the JSON of a fault.
fn forget_nodes(value: &mut Value, names: &[String]) {
    let is_gone = |it: &Value| {
        let number = it.as_str().and_then(|name| name.strip_prefix('n'));
        number.is_some_and(|number| number.parse::<u32>().is_ok())
            && !names.iter().any(|name| it == name)
    };
    match value {
        Value::Array(all) => {
            all.retain(|it| !is_gone(it));
            all.iter_mut().for_each(|it| forget_nodes(it, names));
        }
        Value::Object(fields) => fields.values_mut().for_each(|it| forget_nodes(it, names)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::plan::of_words;

    #[test]
    fn of_several_workloads_each_can_be_left_out_until_one_is_left() {
        let plan = of_words(&["raft".into(), "--seed=1".into()]).expect("a plan");
        let is_other = |cut: &Cut| matches!(cut, Cut::Workload(label) if label != "bank");
        let others: Vec<Cut> =
            cuts(&plan, &Clue::default(), false).into_iter().filter(is_other).collect();
        let (smaller, done) = without_all(&plan, &others);
        assert_eq!((smaller.workload.name(), done), ("bank", others));
        assert_eq!(Plan::from_json(&smaller.to_json()), Ok(smaller));
    }
}
