//! Tests generated episodes: they are valid plans, stay within what a store claims, and vary.

use std::collections::BTreeSet;
use std::ops::Range;

use super::*;
use crate::plan::options::plan::plan_from_args;

mod members;
mod scripted;
mod styles;
mod whole_cluster;

const CLAIMS: &str = "survives = [\"power\", \"fsync\", \"clock\"]";

/// Returns the plans of the first seeds for a cluster file with the extra lines `fields`.
fn plans(fields: &str, options: &str) -> Vec<RunPlan> {
    plans_of_seeds(0..12, fields, options)
}

fn plans_of_seeds(seeds: Range<u64>, fields: &str, options: &str) -> Vec<RunPlan> {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("store.toml");
    let text = format!("port = 1\nrun = \"sleep 1\"\nclient = \"cat\"\n{fields}");
    std::fs::write(&file, text).expect("it is writable");
    let plan = |seed: u64| {
        let mut args = vec![file.display().to_string(), format!("--seed={seed}")];
        args.extend(options.split_whitespace().map(str::to_owned));
        let plan = plan_from_args(&args).unwrap_or_else(|error| panic!("{args:?}: {error:#}"));
        plan.validate().unwrap_or_else(|error| panic!("{args:?}: {error}"));
        plan
    };
    seeds.map(plan).collect()
}

fn kinds(plans: &[RunPlan]) -> BTreeSet<&str> {
    plans.iter().flat_map(|plan| &plan.schedule).map(|it| it.fault.kind()).collect()
}

fn step(injection: &FaultInjection) -> &EpisodeStep {
    injection.episode.as_ref().expect("a step of an episode")
}

/// Returns the index of the first fault after the scripted episodes, for a store that claims
/// `power`.
fn first_of_walk(plan: &RunPlan) -> usize {
    1 + plan.schedule.iter().position(|it| it.fault.kind() == "power").expect("a power failure")
}

#[test]
fn every_cluster_size_and_pace_gets_valid_episodes() {
    for times in ["", "leader = \"true\"\ntakes_over = \"12s\"\nreturns = \"5s\""] {
        for nodes in [1, 2, 3, 5] {
            let plans = plans(&format!("{times}\n{CLAIMS}"), &format!("--nodes {nodes}"));
            assert!(plans.iter().all(RunPlan::has_episodes), "{nodes} nodes, {times}");
        }
    }
}

#[test]
fn disk_and_clock_faults_need_a_claim_and_disclaimed_faults_never_occur() {
    assert_eq!(
        kinds(&plans("", "")),
        ["delay", "kill", "partition", "pause", "reset", "rounds"].into()
    );
    assert_eq!(kinds(&plans("disclaims = [\"partition\"]", "")), ["kill", "pause"].into());
    let claimed = plans(CLAIMS, "");
    assert!(kinds(&claimed).is_superset(&["fsync", "power"].into()));
    assert!(!kinds(&claimed).contains("torn"));
}

#[test]
fn without_a_claim_a_kill_waits_until_the_last_victim_has_recovered() {
    for plan in plans("leader = \"true\"", "") {
        let kills: Vec<_> = plan.schedule.iter().filter(|it| it.fault.kind() == "kill").collect();
        for pair in kills.windows(2) {
            let waits = |it: &FaultInjection| {
                step(it).after.is_some_and(|moment| {
                    (moment.fault, moment.event) == (pair[0].id, FaultMilestone::Recovered)
                        && moment.delay_ms >= 500
                })
            };
            // Either the kill waits itself, or the first step of a later episode does.
            let next = plan
                .schedule
                .iter()
                .find(|it| step(it).number > step(pair[0]).number && !step(it).held);
            let is_safe = waits(pair[1]) || next.is_some_and(|it| waits(it) && it.id < pair[1].id);
            assert!(is_safe, "seed {}: {pair:?}", plan.seed);
        }
    }
}

#[test]
fn the_mix_of_faults_varies_between_seeds() {
    let mut plans = plans(CLAIMS, "");
    for plan in &mut plans {
        plan.schedule = plan.schedule[first_of_walk(plan)..].to_vec();
        plan.schedule.retain(|it| it.episode.as_ref().is_some_and(|step| !step.held));
    }
    let mixes: BTreeSet<_> = plans.chunks(1).map(kinds).collect();
    assert!(mixes.len() >= 4, "{mixes:?}");
}

#[test]
fn aimed_clients_send_compare_and_set_only_if_it_is_declared() {
    let uses_cas = |fields| plans(fields, "")[0].aimed_client_layout(100).unwrap().uses_cas;
    assert!(uses_cas("operations = [\"cas\"]") && !uses_cas("operations = [\"delete\"]"));
}

#[test]
fn a_requested_pair_overlaps_in_the_first_episode() {
    for plan in plans("", "--overlap kill+pause,delay+partition") {
        let [first, second, ..] = &plan.schedule[..] else { panic!("too few faults") };
        let pair = BTreeSet::from([first.fault.kind(), second.fault.kind()]);
        assert_eq!(pair, ["kill", "pause"].into());
        let moment = |it: Option<FaultMoment>| it.map(|it| (it.fault, it.event));
        assert_eq!(moment(step(second).after), Some((first.id, FaultMilestone::Injected)));
        assert_eq!(moment(step(first).until), Some((second.id, FaultMilestone::Injected)));
    }
}

#[test]
fn removing_steps_leaves_a_valid_plan() {
    for (mut plan, modulus) in plans(CLAIMS, "").into_iter().zip([2, 3, 5].into_iter().cycle()) {
        plan.retain_injections(|injection| injection.id % modulus != 0);
        assert_eq!(plan.validate_episodes(), Ok(()));
    }
}

#[test]
fn a_step_inherits_the_end_of_a_removed_step() {
    let mut plan = plans("leader = \"true\"", "").remove(0);
    let moment = |fault, event, delay_ms| Some(FaultMoment { fault, event, delay_ms });
    plan.schedule.truncate(3);
    let steps = [
        (None, moment(1, FaultMilestone::Healed, 7)),
        (moment(0, FaultMilestone::Injected, 1), moment(0, FaultMilestone::Settled, 30)),
        (moment(1, FaultMilestone::Recovered, 5), None),
    ];
    for (injection, (after, until)) in plan.schedule.iter_mut().zip(steps) {
        injection.episode = Some(EpisodeStep { after, until, ..EpisodeStep::default() });
    }
    plan.retain_injections(|injection| injection.id != 1);
    assert_eq!(step(&plan.schedule[0]).until, moment(0, FaultMilestone::Settled, 37));
    assert_eq!(step(&plan.schedule[1]).after, moment(0, FaultMilestone::Settled, 35));
}

#[test]
fn a_wipe_needs_its_own_claim_and_gets_an_episode_to_itself() {
    for options in ["", "--faults all --time 5m", "--faults swarm --time 5m"] {
        assert!(!kinds(&plans("survives = [\"disk\"]", options)).contains("wipe"), "{options}");
    }
    assert!(!kinds(&plans("survives = [\"wipe\"]", "--nodes 1")).contains("wipe"));
    for plan in plans("survives = [\"wipe\"]", "") {
        let mut wipes = plan.schedule.iter().filter(|it| it.fault.kind() == "wipe").peekable();
        assert!(wipes.peek().is_some() && plan.faults_outside_fault_model().is_empty());
        for wipe in wipes {
            let beside = plan.schedule.iter().filter(|it| step(it).number == step(wipe).number);
            assert_eq!(beside.count(), 1, "seed {}", plan.seed);
        }
    }
}

#[test]
fn a_step_cannot_wait_for_itself() {
    let mut plan = plans("", "").remove(0);
    let after = Some(FaultMoment { fault: 0, event: FaultMilestone::Healed, delay_ms: 0 });
    plan.schedule[0].episode = Some(EpisodeStep { after, ..EpisodeStep::default() });
    assert!(plan.validate_episodes().unwrap_err().contains("`after` refers to fault 0"));
}

#[test]
fn a_default_run_is_no_longer_than_one_with_fixed_times() {
    for times in ["", "takes_over = \"1s\"", "takes_over = \"12s\"\nreturns = \"5s\""] {
        let total_ms = |options| plans(times, options)[0].timing.total_ms();
        assert!(total_ms("") <= total_ms("--faults storm"), "{times}");
    }
}
