//! Simulated runs of the Raft store with sound and unsound settings.

use squall_checker::history::mark::InjectionStage;
use squall_checker::trace::raft::RaftRules;
use squall_record::trace::NodeTraceEvent;
use squall_record::trace::raft::{RaftEvent, TraceRole};

use super::*;
use crate::stores::raft::{RaftSettings, ReadModeOption};

const SOUND: RaftSettings =
    RaftSettings { nodes: 3, reads: ReadModeOption::ReadIndex, snapshot_every: 10_000, bug: None };

fn raft_plan(settings: &RaftSettings, seed: u64) -> RunPlan {
    generate_plan(
        SystemPlan::Raft(settings.clone()),
        NodeBinding::Follow,
        WorkloadKind::Register,
        RetryPolicy::None,
        &FAULT_KINDS,
        seed,
    )
}

/// Asserts that all rules hold, including the trace rules, and that enough operations completed.
fn assert_valid(report: &SimReport, seed: u64) {
    assert_eq!(verdict(report), Verdict::Valid, "seed {seed}:\n{}", findings_text(report));
    assert!(count_completed(report) >= 300, "seed {seed}: {:?}", count_outcomes(report));
}

#[test]
fn is_valid_under_faults() {
    (0..seed_count(60)).for_each(|seed| assert_valid(&run_plan(&raft_plan(&SOUND, seed)), seed));
}

#[test]
fn is_valid_under_faults_with_frequent_snapshots() {
    let settings = RaftSettings { snapshot_every: 40, ..SOUND };
    let mut counts = BTreeMap::new();
    for seed in 0..seed_count(60) {
        let report = run_plan(&raft_plan(&settings, seed));
        assert_valid(&report, seed);
        count_rare_events(&report, &mut counts);
    }
    for what in ["election", "truncation", "snapshot", "installed snapshot"] {
        assert!(
            counts.get(what).is_some_and(|times| *times as u64 >= seed_count(20)),
            "{what}: {counts:?}"
        );
    }
}

/// Counts the elections, log truncations and snapshots in the nodes' traces.
fn count_rare_events(report: &SimReport, counts: &mut BTreeMap<&'static str, usize>) {
    for entry in report.logs.iter().flat_map(|log| log.entries()) {
        let NodeTraceEvent::Raft(event) = &entry.event else { continue };
        let name = match event {
            RaftEvent::Role { role: TraceRole::Leader, .. } => "election",
            RaftEvent::Truncate { .. } => "truncation",
            RaftEvent::SnapTake { .. } => "snapshot",
            RaftEvent::SnapInstall { .. } => "installed snapshot",
            _ => continue,
        };
        *counts.entry(name).or_default() += 1;
    }
}

#[test]
fn five_nodes_with_lease_reads_are_valid_under_faults() {
    let settings =
        RaftSettings { nodes: 5, reads: ReadModeOption::Lease, snapshot_every: 40, ..SOUND };
    (0..seed_count(40)).for_each(|seed| assert_valid(&run_plan(&raft_plan(&settings, seed)), seed));
}

/// The default fault kinds, plus those that the store performs on request.
const FAULTS_WITH_ADMIN: [&str; 5] = ["partition", "kill", "pause", "transfer", "membership"];

/// Counts the injections of `kind` that reached `stage`.
fn count_injections(report: &SimReport, kind: &str, stage: InjectionStage) -> usize {
    let of_kind = report.history.marks.iter().filter(|mark| mark.event.f == kind);
    of_kind.filter_map(|mark| mark.fault_stage()).filter(|found| found.stage == stage).count()
}

#[test]
fn is_valid_under_transfers_and_changes_of_members() {
    let (mut transferred, mut removed) = (0, 0);
    for seed in 0..seed_count(40) {
        let settings =
            RaftSettings { snapshot_every: if seed % 2 == 0 { 40 } else { 10_000 }, ..SOUND };
        let report = run_plan(&generate_plan(
            SystemPlan::Raft(settings),
            NodeBinding::Follow,
            WorkloadKind::Register,
            RetryPolicy::None,
            &FAULTS_WITH_ADMIN,
            seed,
        ));
        assert_valid(&report, seed);
        transferred += count_injections(&report, "transfer", InjectionStage::Applied);
        removed += count_injections(&report, "membership", InjectionStage::Healed);
    }
    assert!(
        transferred as u64 >= seed_count(20) && removed as u64 >= seed_count(20),
        "{transferred} transfers and {removed} changes were done"
    );
}

/// The simulator gives the trace checker in-memory events, whereas real nodes write JSON lines.
#[test]
fn in_memory_and_serialised_traces_give_the_same_checker_state() {
    for seed in 0..4 {
        let settings = RaftSettings { snapshot_every: 40, ..SOUND };
        let report = run_plan(&generate_plan(
            SystemPlan::Raft(settings),
            NodeBinding::Follow,
            WorkloadKind::Register,
            RetryPolicy::Idempotent,
            &FAULTS_WITH_ADMIN,
            seed,
        ));
        let mut by_lines = RaftRules::new(report.logs.iter().map(|log| log.node().as_ref()));
        for log in &report.logs {
            let mut lines = Vec::new();
            log.write_lines(&mut lines).unwrap();
            by_lines.feed(log.node(), &lines);
        }
        by_lines.finish();
        let by_values = report.traces.raft().unwrap();
        assert!(by_values.n_events() > 5_000, "seed {seed}: {}", by_values.n_events());
        assert!(
            format!("{by_values:?}") == format!("{by_lines:?}"),
            "seed {seed}: the states differ"
        );
    }
}

fn run_counter_workload(retry: RetryPolicy, seed: u64) -> SimReport {
    let plan = generate_plan(
        SystemPlan::Raft(SOUND),
        NodeBinding::Follow,
        WorkloadKind::Counter,
        retry,
        &FAULT_KINDS,
        seed,
    );
    run_plan_in(&plan, slow_network())
}

/// Returns `(key, value, acknowledged, indeterminate)` for each counter whose final value is
/// outside `acknowledged..=acknowledged + indeterminate`.
fn wrong_counters(report: &SimReport) -> Vec<(String, i64, i64, i64)> {
    let history = &report.history;
    let mut counters: BTreeMap<&str, (i64, i64, i64)> = BTreeMap::new();
    for operation in &history.operations {
        let (value, acknowledged, possible) =
            counters.entry(history.key(operation).unwrap()).or_default();
        match (history.function(operation), operation.outcome) {
            ("add", Outcome::Ok) => *acknowledged += 1,
            ("add", Outcome::Unknown) => *possible += 1,
            // A counter's last read is a final read, which follows all increments.
            ("read", Outcome::Ok) => {
                *value = operation.observed().and_then(|value| value.integer()).unwrap_or(0)
            }
            _ => {}
        }
    }
    let all = counters.into_iter().map(|(key, (value, acknowledged, possible))| {
        (key.to_owned(), value, acknowledged, possible)
    });
    all.filter(|(_, value, acknowledged, possible)| {
        !(*acknowledged..=acknowledged + possible).contains(value)
    })
    .collect()
}

#[test]
fn idempotently_retried_increments_are_applied_once() {
    for seed in 0..seed_count(20) {
        let report = run_counter_workload(RetryPolicy::Idempotent, seed);
        assert_eq!(wrong_counters(&report), [], "seed {seed}");
        assert!(count_completed(&report) >= 300, "seed {seed}: {:?}", count_outcomes(&report));
    }
}

#[test]
fn blindly_retried_increments_are_found_to_apply_twice() {
    assert_found(2, 20, |seed| {
        !wrong_counters(&run_counter_workload(RetryPolicy::Blind, seed)).is_empty()
    });
}

#[test]
#[ignore = "a long sweep"]
fn retries_cause_no_false_positives() {
    // Sets with blind retries are omitted: like an increment, a retried add can apply twice.
    let sound = [
        (WorkloadKind::Register, RetryPolicy::Blind),
        (WorkloadKind::Register, RetryPolicy::Idempotent),
        (WorkloadKind::Set, RetryPolicy::Idempotent),
    ];
    for (kind, retry) in sound {
        for seed in 0..seed_count(60) {
            let system = SystemPlan::Raft(SOUND);
            let report = run_plan_in(
                &generate_plan(system, NodeBinding::Follow, kind, retry, &FAULT_KINDS, seed),
                slow_network(),
            );
            let verdict = verdict(&report);
            let what = format!("{kind:?}, {retry:?}, seed {seed}");
            assert!(verdict != Verdict::Invalid, "{what}:\n{}", findings_text(&report));
        }
    }
}

#[test]
fn local_reads_are_found_invalid() {
    let settings = RaftSettings { reads: ReadModeOption::Local, ..SOUND };
    assert_found(8, 10, |seed| verdict(&run_plan(&raft_plan(&settings, seed))) == Verdict::Invalid);
}

#[test]
fn a_fault_on_the_leader_waits_until_there_is_one() {
    // With this seed every kill falls between two leaders. Skipping them would make the run
    // vacuous.
    let settings = RaftSettings { snapshot_every: 200, ..SOUND };
    let faults = ["partition", "kill", "pause", "transfer", "membership"];
    let (system, seed) = (SystemPlan::Raft(settings), 24);
    let report = run_plan(&generate_plan(
        system,
        NodeBinding::Follow,
        WorkloadKind::Register,
        RetryPolicy::None,
        &faults,
        seed,
    ));
    assert_valid(&report, seed);
}
