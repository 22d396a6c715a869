//! What can be left out of a plan, and the plan without it.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use squall_workloads::Options;

use crate::codec;
use crate::plan::{Plan, WorkloadPlan, node_names};
use crate::systems::SystemPlan;

/// Fewest clients that a workload takes.
const CLIENTS_MIN: u32 = 3;

/// Fewest nodes that still have a minority.
const NODES_MIN: u32 = 3;

/// A storm is not cut for less.
const TAIL_MS_MIN: u64 = 500;

/// Load that stays after the violation: the proof may end a little later in the next run.
const MARGIN_MS: u64 = 500;

/// Faults are not made shorter than that.
const FAULT_MS_MIN: u64 = 200;

/// One thing to leave out. Equal chances are tried in this order, so that faults of one kind go
/// together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cut {
    /// Everything after this time.
    Until { at_ms: u64 },
    /// One fault.
    Fault { kind: String, id: u64 },
    /// One of several workloads.
    Workload(String),
    /// Nodes above this number.
    Nodes(u32),
    /// Clients above this number.
    Clients(u32),
    /// All keys but those that are used one at a time.
    KeysAtOnce,
    /// The keys that stay for the whole storm.
    LastingKeys,
    /// All keys of a script but this one.
    OtherKeys(String),
    /// The second half of a fault's time.
    Half { id: u64, for_ms: u64 },
    /// The time before the first fault.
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

/// What a failing run says of where to cut.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clue {
    /// When the proof was complete, in milliseconds since the load began.
    pub(crate) proved_ms: Option<u64>,
    /// The object that was wrong.
    pub(crate) key: Option<String>,
}

/// The cuts that leave a valid plan. Lengths come last: most faults are gone by then.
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

/// The end of the storm: after the proof, or after the last fault.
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
    // Racks and the like say where each node is.
    let is_free = plan.topology.is_none() && plan.spares == 0;
    (is_free && nodes > NODES_MIN).then(|| Cut::Nodes((nodes - 2).max(NODES_MIN)))
}

fn has_others(plan: &Plan, key: &str) -> bool {
    let is_it = |it: &crate::plan::Scripted| it.key == key;
    plan.script.iter().any(is_it) && !plan.script.iter().all(is_it)
}

/// The plan without several things, and those that could be left out together.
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

/// The plan without one thing, if that is a plan.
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

/// Moves the faults to the beginning of the storm, which gets shorter by as much.
fn begin_at_first(plan: &mut Plan) -> Option<()> {
    let first_ms = plan.schedule.iter().map(|injection| injection.at_ms).min()?;
    let quiet_ms = first_ms - plan.timing.warm_up_ms;
    plan.schedule.iter_mut().for_each(|injection| injection.at_ms -= quiet_ms);
    plan.timing.storm_ms -= quiet_ms;
    Some(())
}

/// Takes the last nodes away. A fault that hit one of them looks for another by its role.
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

/// Takes the nodes that are gone out of all lists of nodes in a fault, whatever its kind is.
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
