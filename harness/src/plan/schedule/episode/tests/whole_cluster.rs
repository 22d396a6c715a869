//! Tests what the walk generates for a store with a coordinator, shards and a custom fault.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::super::FaultMilestone::{Healed, Injected, Settled};
use super::super::{FaultMoment, StepTarget};
use super::{first_of_walk, plans_of_seeds, step};
use crate::plan::{FaultInjection, RunPlan};

const STORE: &str = r#"
survives = ["power", "torn", "fsync", "clock"]
[role.coordinator]
returns = "1s"
[role.data]
count = 3
clients = true
leads = "true"
returns = "1500ms"
takes_over = "1500ms"
[fault.move]
start = "true"
"#;

/// The number of faults of each walk that are examined.
const FAULTS_PER_WALK: usize = 34;

static PLANS: LazyLock<Vec<RunPlan>> = LazyLock::new(|| plans_of_seeds(0..50, STORE, ""));

fn reached(plan: &RunPlan) -> &[FaultInjection] {
    &plan.schedule[..first_of_walk(plan) + FAULTS_PER_WALK]
}

/// Returns whether `fault` is a further member of a group of nodes that stop together.
fn joins_group(fault: &FaultInjection) -> bool {
    matches!(step(fault).on, Some(StepTarget::OtherThan(_)))
        && step(fault).after.is_some_and(|it| (it.event, it.delay_ms) == (Injected, 0))
}

/// Names the class of the fault at `index`, from what the plan says about it.
fn class_of(faults: &[FaultInjection], index: usize) -> String {
    let fault = &faults[index];
    let action = match fault.fault.kind() {
        "kill" | "power" | "torn" => "crash",
        "partition" if fault.cut_from.len() == 2 => "isolate",
        "pause" => "pause",
        "delay" | "reset" => return "links".into(),
        other => return other.into(),
    };
    let target = match step(fault).on {
        _ if fault.role.as_deref() == Some("coordinator") => "other role",
        None => "all",
        Some(StepTarget::Leader | StepTarget::SuccessorOf(_)) => "leader",
        Some(StepTarget::SameAs(_)) => "same",
        _ if joins_group(fault) || faults.get(index + 1).is_some_and(joins_group) => "replicas",
        _ => "replica",
    };
    format!("{action} {target}")
}

#[test]
fn every_run_begins_with_the_custom_fault_and_cuts_a_leader_off_from_all_roles() {
    for plan in PLANS.iter() {
        let [custom, restart, cut, ..] = &plan.schedule[..] else { panic!("too few faults") };
        assert_eq!(custom.fault.kind(), "move");
        let classes = [1, 2].map(|index| class_of(&plan.schedule, index));
        assert_eq!(classes, ["crash other role", "isolate leader"]);
        assert_eq!(step(cut).after.map(|it| (it.fault, it.event)), Some((restart.id, Healed)));
        assert_eq!(step(cut).until.map(|it| (it.fault, it.event)), Some((cut.id, Settled)));
    }
}

#[test]
fn every_ordered_pair_of_classes_occurs_within_fifty_runs() {
    let (mut classes, mut in_a_run, mut in_an_episode) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for faults in PLANS.iter().map(reached) {
        let steps = (0..faults.len()).filter(|index| !joins_group(&faults[*index]));
        let steps: Vec<_> =
            steps.map(|it| (step(&faults[it]).number, class_of(faults, it))).collect();
        for (index, (episode, first)) in steps.iter().enumerate() {
            classes.insert(first.clone());
            for (other, second) in &steps[index + 1..] {
                in_a_run.insert((first.clone(), second.clone()));
                in_an_episode.extend((episode == other).then(|| (first.clone(), second.clone())));
            }
        }
    }
    assert_eq!(classes.len(), 19, "{classes:?}");
    assert_eq!(in_a_run.len(), 19 * 19);
    assert!(in_an_episode.len() * 100 >= 97 * 19 * 19, "{}", in_an_episode.len());
}

#[test]
fn shapes_that_found_bugs_come_out_of_the_walk() {
    type Shape = fn([&FaultInjection; 2], [&str; 2]) -> bool;
    fn is_at(moment: Option<FaultMoment>, fault: &FaultInjection, is_heal: bool) -> bool {
        moment.is_some_and(|it| {
            it.fault == fault.id && it.event == if is_heal { Healed } else { Injected }
        })
    }
    /// Without a failover, a leader is its own successor.
    fn is_same_node(second: &FaultInjection, first: &FaultInjection) -> bool {
        use StepTarget::{SameAs, SuccessorOf};
        matches!(step(second).on, Some(SameAs(id) | SuccessorOf(id)) if id == first.id)
    }
    let shapes: [(&str, Shape); 6] = [
        ("another role restarts during a failover", |[first, second], classes| {
            classes == ["isolate leader", "crash other role"]
                && is_at(step(second).after, first, false)
        }),
        ("a paused leader resumes while it is cut off", |[first, second], classes| {
            classes == ["pause leader", "isolate same"] && is_at(step(second).until, first, true)
        }),
        ("a node is hit again after a short outage", |[first, second], _| {
            step(first).until.is_none() && is_same_node(second, first)
        }),
        ("the leader is lost as a node returns", |[first, second], classes| {
            step(first).until.is_some()
                && classes[1].ends_with("leader")
                && is_at(step(second).after, first, true)
        }),
        ("nodes stop together and return in reverse", |[first, second], _| {
            joins_group(second) && is_at(step(first).until, second, true)
        }),
        ("a custom fault repeats during an outage", |[first, second], classes| {
            first.repeat_ms.is_some()
                && step(first).number == step(second).number
                && classes[1] == "isolate leader"
        }),
    ];
    for (name, is_shape) in shapes {
        let has_shape = |faults: &&[FaultInjection]| {
            let classes: Vec<String> = (0..faults.len()).map(|it| class_of(faults, it)).collect();
            let mut pairs = (0..faults.len()).flat_map(|it| (0..it).map(move |first| [first, it]));
            pairs.any(|pair| is_shape(pair.map(|it| &faults[it]), pair.map(|it| &*classes[it])))
        };
        let n_runs = PLANS.iter().map(reached).filter(has_shape).count();
        // A campaign of 100 runs must find a bug that needs this shape with 95 % confidence. A
        // schedule with the shape shows its bug in one of three runs.
        let miss_rate = 1.0 - n_runs as f64 / PLANS.len() as f64 / 3.0;
        assert!(miss_rate.powi(100) <= 0.05, "{name}: in {n_runs} of 50 runs");
    }
}
