//! Tests the styles of schedules, the further aimed clients and the last restart.

use std::collections::{BTreeMap, BTreeSet};

use super::{CLAIMS, plans, plans_of_seeds, step};
use crate::plan::{AimedRequest, FaultInjection, RunPlan};
use crate::support::codec::to_json;
use crate::support::seed::seed_for_run;

fn held(plan: &RunPlan) -> Vec<&FaultInjection> {
    plan.schedule.iter().filter(|it| it.episode.as_ref().is_some_and(|it| it.held)).collect()
}

/// Returns how often the commonest sequence of kinds is an episode, and with how many timings.
fn most_repetitions(plan: &RunPlan) -> (usize, usize) {
    let mut timings: BTreeMap<Vec<&str>, Vec<String>> = BTreeMap::new();
    for episode in plan.schedule.chunk_by(|one, next| step(one).number == step(next).number) {
        let delays = episode.iter().map(|it| (it.for_ms, step(it).after.map(|it| it.delay_ms)));
        let kinds = episode.iter().map(|it| it.fault.kind()).collect();
        timings.entry(kinds).or_default().push(to_json(&Vec::from_iter(delays)));
    }
    timings.values().map(|all| (all.len(), BTreeSet::from_iter(all).len())).max().unwrap()
}

#[test]
fn any_four_runs_of_a_series_have_all_styles() {
    for first in [0, 7, 4_000_000_002] {
        let seeds = (0..4).map(|run| seed_for_run(first, run));
        let plans = Vec::from_iter(
            seeds.flat_map(|it| plans_of_seeds(it..it + 1, "survives = ['clock']", "")),
        );
        let kinds = |plan| Vec::from_iter(held(plan).into_iter().map(|it| it.fault.kind()));
        let all = Vec::from_iter(plans.iter().map(kinds));
        for style in [vec![], vec!["clock", "delay"], vec!["clock", "partition"]] {
            assert!(all.contains(&style), "{all:?}");
        }
        let repeated = plans.iter().map(most_repetitions).filter(|it| it.0 >= 10 && it.1 >= 10);
        assert_eq!(repeated.count(), 1, "{first}");
    }
}

#[test]
fn a_store_without_a_leader_serves_under_asymmetric_faults_early() {
    let slow_replica = r#"{"delay":{"on":{"#;
    let by_style: [&[&str]; 4] =
        [&[slow_replica, "bridge", "one-way"], &["one-way"], &[slow_replica, "bridge"], &[]];
    for (plan, parts) in plans_of_seeds(0..12, "", "").iter().zip(by_style.iter().cycle()) {
        let early = plan.schedule.iter().filter(|it| step(it).number < 7);
        let lasting = early.filter(|it| step(it).until.is_none() && it.for_ms >= 1_000);
        let texts = String::from_iter(lasting.map(|it| to_json(&it.fault)));
        assert!(parts.iter().all(|part| texts.contains(part)), "seed {}: {texts}", plan.seed);
    }
}

#[test]
fn held_faults_vary_and_last_to_the_end() {
    let mut texts = String::new();
    for plan in plans_of_seeds(0..40, &format!("returns = '1s'\n{CLAIMS}"), "") {
        for fault in held(&plan) {
            assert_eq!(fault.at_ms + fault.for_ms, plan.timing.warm_up_ms + plan.timing.storm_ms);
            texts += &to_json(&fault.fault);
        }
    }
    for part in ["bridge", "freeze", r#""offset_ms":9000"#, r#""offset_ms":-9000"#, "around"] {
        assert!(texts.contains(part), "{part}");
    }
}

#[test]
fn a_held_fault_keeps_away_what_needs_a_healthy_cluster() {
    for plan in plans("survives = ['wipe']", "--time 60s") {
        for fault in held(&plan) {
            let n_later = |kind| {
                plan.schedule
                    .iter()
                    .filter(|it| it.id > fault.id && it.fault.kind() == kind)
                    .count()
            };
            assert_eq!(n_later("wipe"), 0);
            assert!(fault.fault.kind() != "partition" || n_later("kill") <= 1, "{}", plan.seed);
        }
    }
}

#[test]
fn the_last_restart_follows_the_claims() {
    let restart = |plan: &RunPlan| plan.last_restart().map(|it| it.fault.kind());
    for (fields, options, expected) in [
        ("", "--overlap power+kill", None),
        (CLAIMS, "", Some("power")),
        (CLAIMS, "--faults power", None),
        (CLAIMS, "--workload queue", None),
        ("survives = ['concurrent-kills']", "--overlap power+kill", Some("kill")),
    ] {
        let mut plan = plans_of_seeds(0..1, fields, options).remove(0);
        assert_eq!(restart(&plan), expected, "{fields} {options}");
        plan.remove_unavailable_faults(&[("power".into(), "no FUSE".into())].into());
        assert_eq!(restart(&plan), expected.and(Some("kill")));
    }
}

#[test]
fn aimed_deletes_and_transactions_belong_to_their_workloads() {
    let fields =
        "operations = ['delete']\n[promises]\nregister = 'linearizable'\nlist-append = 'si'";
    let mut plan = plans_of_seeds(0..1, fields, "").remove(0);
    assert_eq!(plan.aimed_client_groups(200)[2].request, AimedRequest::Round);
    plan.retain_injections(|it| it.fault.kind() != "rounds");
    let [deletes, transactions] = &plan.aimed_client_groups(200)[..] else { panic!() };
    let parts = plan.workload.component_workloads();
    assert!(parts[deletes.workload].options().deletes_percent > 0);
    assert_eq!(parts[transactions.workload].name(), "list-append");
    assert_eq!((&transactions.clients, &deletes.clients), (&(191..197), &(197..200)));
    assert_eq!(plan.aimed_client_layout(200).unwrap().all().end, 191);
    // A plan of an earlier release keeps its clients.
    plan.aimed_requests.clear();
    assert_eq!(plan.aimed_client_layout(200).unwrap().all(), 183..200);
    let alone = plans_of_seeds(0..1, fields, "--workload list-append").remove(0);
    assert_eq!(alone.aimed_requests, [AimedRequest::Txn, AimedRequest::Late]);
}
