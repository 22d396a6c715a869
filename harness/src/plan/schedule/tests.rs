//! Tests of fault schedules: every requested kind appears, times stay in their ranges, profiles
//! select the right targets, and generation is deterministic for a seed.

use std::collections::BTreeSet;

use super::outage::excessive_quorum_loss_ms;
use super::profiles::{FaultProfile, PROFILES, choose_swarm_subset};
use super::*;
use crate::plan::{NodeBinding, PlanOptions, RunPlan, RunWorkload, fault_info};
use crate::stores::{etcd, raft};
use squall_nemeses::topology::TopologyShape;

fn raft_system(nodes: u32) -> SystemPlan {
    SystemPlan::Raft(raft::RaftSettings {
        nodes,
        reads: Default::default(),
        snapshot_every: 1_000,
        bug: None,
    })
}

fn generate_plan(seed: u64, nodes: u32, recipe: ScheduleRecipe) -> RunPlan {
    let plan = RunPlan::generate(PlanOptions {
        seed,
        system: raft_system(nodes),
        workload: RunWorkload::Register(squall_workloads::Options::default()),
        bind: NodeBinding::Follow,
        timing: RunTiming::from_total(20_000, 1_000),
        network: None,
        pcap: false,
        topology: Some(format!("{nodes}x1").parse::<TopologyShape>().expect("a shape").into()),
        spares: None,
        faults: recipe,
    });
    let plan = plan.expect("20 s are enough");
    plan.validate().expect("what is drawn is valid");
    plan
}

fn kinds(names: &[&str]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

#[test]
fn every_profile_lists_known_faults_and_generates_a_valid_plan() {
    for profile in PROFILES {
        assert!(profile.kinds.iter().all(|kind| fault_info(kind).is_ok()), "{}", profile.name);
        assert_eq!(FaultProfile::named(profile.name).map(|found| found.name), Some(profile.name));
        for seed in 0..20 {
            let plan = generate_plan(seed, 5, profile.recipe(kinds(profile.kinds)));
            let generated: BTreeSet<&str> =
                plan.schedule.iter().map(|injection| injection.fault.kind()).collect();
            let mut listed: BTreeSet<&str> = profile.kinds.iter().copied().collect();
            // Crash points use kills only in place of power failures.
            listed.retain(|kind| profile.aim != TargetPolicy::CrashPoint || *kind != "kill");
            // A fault phase of the default length has room for only some of the combinations.
            let is_some = profile.aim == TargetPolicy::Combined
                && generated.len() > 3
                && generated.is_subset(&listed);
            assert!(
                generated == listed || is_some,
                "{} with seed {seed}: {generated:?}",
                profile.name
            );
        }
    }
}

#[test]
fn requested_kinds_each_get_a_slot_and_others_only_as_time_allows() {
    let names: Vec<&str> = squall_nemeses::FAULTS.iter().map(|info| info.name).collect();
    let check = |all: bool, storm_ms: u64, expected: usize| {
        let timing = RunTiming { storm_ms, ..RunTiming::from_total(20_000, 1_000) };
        let recipe = ScheduleRecipe { all, ..ScheduleRecipe::from(kinds(&names)) };
        let periods = generate_fault_periods(
            &mut generator(7, "schedule.times"),
            &timing,
            &recipe,
            (1_700, None),
        );
        assert_eq!(periods.len(), expected, "all must appear: {all}, storm of {storm_ms} ms");
    };
    check(true, 17_000, names.len());
    check(false, 17_000, 11);
    check(false, 100, 1);
    check(false, 120_000, names.len().max(70));
}

#[test]
fn times_stay_in_range_and_do_not_depend_on_the_fault_kinds() {
    let recipe = |names: &[&str]| ScheduleRecipe {
        every_ms: Some(300..=500),
        lasts: FaultDuration::Between(100..=200),
        ..ScheduleRecipe::from(kinds(names))
    };
    let periods = |names: &[&str]| -> Vec<(u64, u64)> {
        let plan = generate_plan(7, 3, recipe(names));
        plan.schedule.iter().map(|injection| (injection.at_ms, injection.for_ms)).collect()
    };
    let generated = periods(&["kill"]);
    assert!(generated.len() > 20, "{generated:?}");
    assert!(
        generated.windows(2).all(|pair| (300..=500).contains(&(pair[1].0 - pair[0].0))),
        "{generated:?}"
    );
    assert!(
        generated[..generated.len() - 1].iter().all(|(_, for_ms)| (100..=200).contains(for_ms)),
        "{generated:?}"
    );
    assert_eq!(generated, periods(&["kill", "pause", "partition"]));
}

#[test]
fn a_fault_phase_too_short_for_its_kinds_is_rejected() {
    let recipe = ScheduleRecipe {
        every_ms: Some(6_000..=6_000),
        ..ScheduleRecipe::from(kinds(&["kill", "pause", "partition", "cpu"]))
    };
    let error =
        generate(1, (&raft_system(3), None), &RunTiming::from_total(20_000, 1_000), &recipe)
            .unwrap_err();
    assert!(error.starts_with("the fault phase of "), "{error}");
    let unnamed = ScheduleRecipe { all: false, ..recipe };
    let requested = generate_plan(1, 3, unnamed).requested;
    assert_eq!(
        requested.len(),
        3,
        "what a profile has no time for is not requested: {requested:?}"
    );
}

#[test]
fn each_profile_targets_the_nodes_that_its_name_implies() {
    let targets_of = |name: &str, nodes: u32| -> Vec<(u64, Option<TargetChoice>)> {
        let profile = FaultProfile::named(name).expect("it exists");
        let plan = generate_plan(3, nodes, profile.recipe(kinds(&["kill"])));
        let target = |injection: &FaultInjection| match &injection.fault {
            Fault::Kill(kill) => Some(kill.target.clone()),
            _ => None,
        };
        plan.schedule.iter().map(|injection| (injection.at_ms, target(injection))).collect()
    };
    assert!(
        targets_of("leader-hunt", 3)
            .iter()
            .all(|(_, target)| *target == Some(TargetChoice::Leader))
    );
    assert_eq!(targets_of("one-down", 3).len(), 1);
    for (name, nodes, n_together) in [
        ("minority", 5, 2),
        ("minority", 3, 1),
        ("majority", 5, 3),
        ("majority", 4, 2),
        ("majority", 3, 2),
    ] {
        let targets = targets_of(name, nodes);
        let first: BTreeSet<String> = targets
            .iter()
            .filter(|(at_ms, _)| *at_ms == targets[0].0)
            .map(|(_, target)| format!("{target:?}"))
            .collect();
        assert_eq!(first.len(), n_together, "{name} of {nodes}: {targets:?}");
    }
}

#[test]
fn faults_in_pairs_begin_almost_at_once_and_in_their_order() {
    let profile = FaultProfile::named("members").expect("it exists");
    let recipe = profile.recipe(kinds(profile.kinds));
    let mut plan = generate_plan(5, 3, recipe);
    profile.align_fault_pairs(5, &mut plan.schedule);
    plan.validate().expect("it is still valid");
    assert!(plan.schedule.len() > 10, "{:?}", plan.schedule);
    for pair in plan.schedule.as_chunks::<2>().0 {
        assert_eq!(pair[0].fault.kind(), "partition", "{pair:?}");
        assert_eq!(pair[1].fault.kind(), "membership", "{pair:?}");
        assert!(pair[1].at_ms - pair[0].at_ms <= 120, "{pair:?}");
    }
}

#[test]
fn swarm_picks_a_non_empty_subset_that_depends_on_the_seed() {
    let all = kinds(&["partition", "kill", "pause", "cpu"]);
    let subsets: BTreeSet<Vec<String>> =
        (0..200).map(|seed| choose_swarm_subset(seed, &all)).collect();
    assert_eq!(subsets.len(), 15, "every part but the empty one");
    assert_eq!(choose_swarm_subset(7, &all), choose_swarm_subset(7, &all));
    assert_eq!(choose_swarm_subset(7, &[]), Vec::<String>::new());
}

#[test]
fn intensity_sets_the_severity_of_a_fault() {
    let percents = |intensity: RangeInclusive<u32>| -> BTreeSet<u32> {
        let recipe = ScheduleRecipe { intensity, ..ScheduleRecipe::from(kinds(&["cpu"])) };
        let figure = |injection: FaultInjection| match injection.fault {
            Fault::Cpu(cpu) => cpu.percent,
            other => panic!("not asked for: {other:?}"),
        };
        generate_plan(1, 3, recipe).schedule.into_iter().map(figure).collect()
    };
    assert_eq!(percents(0..=0), BTreeSet::from([20]));
    assert_eq!(percents(100..=100), BTreeSet::from([1]));
}

#[test]
fn only_a_plan_that_never_has_a_majority_is_reported() {
    let down = |n_nodes: u32, spans: &[(u64, u64)]| {
        let mut plan = generate_plan(1, n_nodes, ScheduleRecipe::from(Vec::new()));
        let warm_up_ms = plan.timing.warm_up_ms;
        let injection = |(id, (from, to)): (u64, &(u64, u64))| {
            FaultInjection::new(
                id,
                warm_up_ms + from,
                to - from,
                serde_json::from_str(&format!(
                    r#"{{"kill":{{"target":{{"node":"n{}"}}}}}}"#,
                    id % 5 + 1
                ))
                .expect("a fault"),
            )
        };
        plan.schedule = (0..).zip(spans).map(injection).collect();
        let storm_ms = plan.timing.storm_ms;
        (excessive_quorum_loss_ms(&plan), storm_ms)
    };
    let (_, storm_ms) = down(3, &[]);
    assert_eq!(down(3, &[(0, storm_ms)]).0, None, "two of three are left");
    assert_eq!(down(3, &[(0, storm_ms), (0, storm_ms)]).0, Some(storm_ms));
    assert_eq!(down(4, &[(0, storm_ms), (0, storm_ms)]).0, Some(storm_ms), "half is no majority");
    assert_eq!(down(3, &[(0, storm_ms), (0, storm_ms / 2)]).0, None, "half of the storm has one");
}

#[test]
fn a_fault_on_a_majority_is_reported_only_if_it_lasts_throughout() {
    let loses_majority = |fault: &str, for_ms: u64| {
        let mut plan = generate_plan(1, 5, ScheduleRecipe::from(Vec::new()));
        plan.schedule = vec![FaultInjection::new(
            0,
            plan.timing.warm_up_ms,
            for_ms.min(plan.timing.storm_ms),
            serde_json::from_str(fault).expect("a fault"),
        )];
        excessive_quorum_loss_ms(&plan).is_some()
    };
    let takes_a_majority = [
        r#"{"kill":{"target":"majority"}}"#,
        r#"{"pause":{"target":"majority"}}"#,
        r#"{"memory":{"target":"majority","spare_kib":64}}"#,
        r#"{"power":{"hits":"majority"}}"#,
        r#"{"power":{"hits":"all"}}"#,
    ];
    for fault in takes_a_majority {
        assert!(loses_majority(fault, u64::MAX) && !loses_majority(fault, 1_000), "{fault}");
    }
    let leaves_one = [
        r#"{"kill":{"target":"minority"}}"#,
        r#"{"power":{"hits":"minority"}}"#,
        r#"{"clock":{"target":"majority","shape":"freeze"}}"#,
        r#"{"stutter":{"target":"majority","stop_ms":50,"run_ms":50}}"#,
    ];
    assert!(leaves_one.iter().all(|fault| !loses_majority(fault, u64::MAX)));
}

#[test]
fn an_unsupported_fault_is_rejected_at_plan_time() {
    let mut plan = generate_plan(1, 3, ScheduleRecipe::from(kinds(&["membership"])));
    plan.system =
        serde_json::from_value(serde_json::json!({"quorum": {"nodes": 3, "n": 3, "r": 2, "w": 2}}))
            .expect("a system");
    assert_eq!(
        plan.validate().unwrap_err(),
        "`requested` lists the fault `membership`: quorum cannot remove members and add them again"
    );
    plan.requested.clear();
    assert_eq!(
        plan.validate().unwrap_err(),
        "injection 0: membership: quorum cannot remove members and add them again"
    );
}

#[test]
fn a_role_that_the_system_cannot_report_is_rejected_at_plan_time() {
    let check = |system: serde_json::Value, target: serde_json::Value, expected: &str| {
        let mut plan = generate_plan(1, 3, ScheduleRecipe::from(kinds(&["kill"])));
        plan.system = serde_json::from_value(system).expect("a system");
        plan.schedule[0].fault =
            serde_json::from_value(serde_json::json!({"kill": {"target": target}}))
                .expect("a fault");
        assert_eq!(plan.validate().err().as_deref().unwrap_or(""), expected);
    };
    let order = serde_json::json!({"newest": {"order": ["n1", "n2", "n3"]}});
    let raft = || serde_json::to_value(raft_system(3)).expect("a system");
    let etcd = || serde_json::json!({"etcd": {"nodes": 3, "serializable": false}});
    check(raft(), "candidate".into(), "");
    check(raft(), order.clone(), "");
    check(etcd(), order, "");
    check(
        etcd(),
        "candidate".into(),
        "injection 0: kill: cannot select the fault's target, because etcd cannot report which nodes are election candidates",
    );
    let unknown_node = serde_json::json!({"newest": {"order": ["n1", "n9"]}});
    check(etcd(), unknown_node, "injection 0: unknown node `n9`; the nodes are n1, n2, n3");
}

#[test]
fn an_impossible_target_is_rejected_at_plan_time() {
    let check = |system: SystemPlan, when: Option<&str>, fault: &str, expected: &str| {
        let mut plan = generate_plan(1, 3, ScheduleRecipe::from(kinds(&["kill"])));
        plan.system = system;
        plan.schedule.truncate(1);
        plan.schedule[0].when = when.map(|when| serde_json::from_str(when).expect("an event"));
        plan.schedule[0].fault = serde_json::from_str(fault).expect("a fault");
        assert_eq!(plan.validate().err().as_deref().unwrap_or(""), expected, "{fault}");
    };
    let quorum: SystemPlan =
        serde_json::from_str(r#"{"quorum":{"nodes":3,"n":3,"r":2,"w":2}}"#).expect("a system");
    let etcd: SystemPlan = serde_json::from_str(r#"{"etcd":{}}"#).expect("a system");
    let source = r#"{"kill":{"target":"source"}}"#;
    check(
        raft_system(3),
        None,
        source,
        "injection 0: kill: the fault targets `source` (the node that triggered it) but has no \
         trigger; add a `when` field, or change the target",
    );
    check(
        raft_system(3),
        Some(r#"{"operations":{"completed":5}}"#),
        source,
        "injection 0: kill: the fault targets `source` (the node that triggered it), but the \
         trigger `operations` does not occur on a specific node; change the target",
    );
    check(raft_system(3), Some(r#"{"append":{}}"#), source, "");
    check(
        raft_system(3),
        Some(r#"{"leader-elected":{}}"#),
        r#"{"power":{"hits":{"one":"source"}}}"#,
        "",
    );
    check(
        raft_system(3),
        None,
        r#"{"partition":{"shape":{"isolate-one":{"target":"source"}}}}"#,
        "injection 0: partition: the fault targets `source` (the node that triggered it) but has \
         no trigger; add a `when` field, or change the target",
    );
    let coordinator =
        r#"{"kill":{"target":{"coordinator":{"key_pick":3,"order":["n1","n2","n3"]}}}}"#;
    let cut_coordinator =
        r#"{"partition":{"shape":{"cut-coordinator":{"key_pick":3,"order":["n1","n2","n3"]}}}}"#;
    check(
        raft_system(3),
        None,
        coordinator,
        "injection 0: kill: the target is the coordinator of a key, but raft has no coordinators",
    );
    check(
        etcd,
        None,
        cut_coordinator,
        "injection 0: partition: the target is the coordinator of a key, but etcd has no coordinators",
    );
    check(quorum.clone(), None, coordinator, "");
    check(quorum, None, cut_coordinator, "");
    for fault in [
        r#"{"kill":{"target":{"any":{"order":ORDER}}}}"#,
        r#"{"torn":{"hits":{"one":{"follower":{"order":ORDER}}},"seed":1}}"#,
        r#"{"partition":{"shape":{"isolate-one":{"target":{"newest":{"order":ORDER}}}}}}"#,
        r#"{"delay":{"on":{"to":{"any":{"order":ORDER}}},"quality":{"delay_us":30000}}}"#,
    ] {
        let with = |order: &str, expected: &str| {
            check(raft_system(3), None, &fault.replace("ORDER", order), expected)
        };
        with("[]", "injection 0: `order` is empty, so no node can be targeted");
        with(r#"["n2","n9"]"#, "injection 0: unknown node `n9`; the nodes are n1, n2, n3");
        with(r#"["n2","n2"]"#, "injection 0: the list n2, n2 contains the same node twice");
        with(r#"["n2"]"#, "");
    }
}

#[test]
fn an_impossible_trigger_is_rejected_at_plan_time() {
    let check = |system: &SystemPlan, when: &str, expected: &str| {
        let when: trigger::FaultTrigger = serde_json::from_str(when).expect("an event");
        assert_eq!(
            when.validate(system, &crate::plan::node_names(3)).err().as_deref().unwrap_or(""),
            expected
        );
    };
    let etcd = SystemPlan::Etcd(etcd::EtcdSettings { nodes: 3, serializable: false });
    check(&raft_system(3), r#"{"leader-elected":{}}"#, "");
    check(&raft_system(3), r#"{"append":{"nth":0}}"#, "`nth` is 0; counting starts at 1");
    check(
        &raft_system(3),
        r#"{"append":{"on":{"node":"n9"}}}"#,
        "unknown node `n9`; the nodes are n1, n2, n3",
    );
    check(
        &etcd,
        r#"{"append":{}}"#,
        "the trigger `append` does not work with etcd, which does not report log appends; use \
         `before-fsync`, `before-packet` or `operations`, which work with every system",
    );
    check(&etcd, r#"{"leader-elected":{}}"#, "");
    check(&etcd, r#"{"before-fsync":{"nth":9,"on":"leader"}}"#, "");
    check(&raft_system(3), r#"{"before-fsync":{"nth":0}}"#, "`nth` is 0; counting starts at 1");
    let quorum: SystemPlan = serde_json::from_value(serde_json::json!({"quorum": {
        "nodes": 3, "n": 3, "r": 2, "w": 2, "write_back": true, "versions": "quorum",
    }}))
    .expect("a system");
    check(&quorum, r#"{"before-fsync":{}}"#, "");
    check(
        &quorum,
        r#"{"before-fsync":{"on":"leader"}}"#,
        "`leader`: the `quorum` store has no leader",
    );
    check(&etcd, r#"{"operations":{"completed":500}}"#, "");
    check(&etcd, r#"{"before-packet":{"from":"leader","to":"follower","min_bytes":100}}"#, "");
    check(&quorum, r#"{"before-packet":{"nth":3,"from":"clients","to":{"node":"n2"}}}"#, "");
    check(
        &quorum,
        r#"{"before-packet":{"to":"follower"}}"#,
        "`leader`: the `quorum` store has no leader",
    );
    check(&etcd, r#"{"before-packet":{"nth":0}}"#, "`nth` is 0; counting starts at 1");
    check(
        &etcd,
        r#"{"before-packet":{"to":{"node":"n7"}}}"#,
        "unknown node `n7`; the nodes are n1, n2, n3",
    );
    check(
        &etcd,
        r#"{"before-packet":{"from":{"node":"n1"},"to":{"node":"n1"}}}"#,
        "`before-packet`: the sender and the receiver are the same; `from` and `to` must differ",
    );
}

#[test]
fn all_down_always_cuts_power_to_every_node() {
    let profile = FaultProfile::named("all-down").expect("it is a profile");
    let schedule = generate_plan(1, 5, profile.recipe(kinds(profile.kinds))).schedule;
    let is_of_all = |it: &FaultInjection| {
        it.fault == Fault::Power(PowerLossFault { hits: PowerLossScope::All })
    };
    assert!(schedule.len() > 2 && schedule.iter().all(is_of_all), "{schedule:?}");
}
