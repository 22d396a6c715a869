//! Simulated runs of the Raft store with sound and unsound settings.

use squall_checker::history::mark::Stage;
use squall_checker::trace::raft::RaftRules;
use squall_node::trace::{RaftEvent, TraceEvent};

use super::*;
use crate::systems::raft::{Reads, Settings};

const SOUND: Settings =
    Settings { nodes: 3, reads: Reads::ReadIndex, snapshot_every: 10_000, bug: None };

fn raft(settings: &Settings, seed: u64) -> Plan {
    plan(
        SystemPlan::Raft(settings.clone()),
        Bind::Follow,
        Kind::Register,
        Retry::None,
        &STORM,
        seed,
    )
}

/// Asserts that all rules hold, including the trace rules, and that enough operations completed.
fn assert_valid(report: &SimReport, seed: u64) {
    assert_eq!(verdict(report), Verdict::Valid, "seed {seed}:\n{}", said(report));
    assert!(completed(report) >= 300, "seed {seed}: {:?}", outcomes(report));
}

#[test]
fn is_valid_under_the_storm() {
    (0..seeds(60)).for_each(|seed| assert_valid(&run(&raft(&SOUND, seed)), seed));
}

#[test]
fn is_valid_under_the_storm_with_snapshots_all_the_time() {
    let settings = Settings { snapshot_every: 40, ..SOUND };
    let mut done = BTreeMap::new();
    for seed in 0..seeds(60) {
        let report = run(&raft(&settings, seed));
        assert_valid(&report, seed);
        count_turns(&report, &mut done);
    }
    for what in ["election", "truncation", "snapshot", "installed snapshot"] {
        assert!(done.get(what).is_some_and(|times| *times as u64 >= seeds(20)), "{what}: {done:?}");
    }
}

/// Counts the elections, log truncations and snapshots in the nodes' traces.
fn count_turns(report: &SimReport, done: &mut BTreeMap<&'static str, usize>) {
    for entry in report.logs.iter().flat_map(|log| log.entries()) {
        let TraceEvent::Raft(event) = &entry.event else { continue };
        let name = match event {
            RaftEvent::Role { role: "leader", .. } => "election",
            RaftEvent::Truncate { .. } => "truncation",
            RaftEvent::SnapTake { .. } => "snapshot",
            RaftEvent::SnapInstall { .. } => "installed snapshot",
            _ => continue,
        };
        *done.entry(name).or_default() += 1;
    }
}

#[test]
fn five_nodes_that_read_by_leases_are_valid_under_the_storm() {
    let settings = Settings { nodes: 5, reads: Reads::Lease, snapshot_every: 40, ..SOUND };
    (0..seeds(40)).for_each(|seed| assert_valid(&run(&raft(&settings, seed)), seed));
}

/// The default fault kinds, plus those that the store performs on request.
const WITH_REQUESTS: [&str; 5] = ["partition", "kill", "pause", "transfer", "membership"];

/// Counts the injections of `kind` that reached `stage`.
fn staged(report: &SimReport, kind: &str, stage: Stage) -> usize {
    let of_kind = report.history.marks.iter().filter(|mark| mark.event.f == kind);
    of_kind.filter_map(|mark| mark.fault_stage()).filter(|found| found.stage == stage).count()
}

#[test]
fn is_valid_under_transfers_and_changes_of_members() {
    let (mut transferred, mut removed) = (0, 0);
    for seed in 0..seeds(40) {
        let settings =
            Settings { snapshot_every: if seed % 2 == 0 { 40 } else { 10_000 }, ..SOUND };
        let report = run(&plan(
            SystemPlan::Raft(settings),
            Bind::Follow,
            Kind::Register,
            Retry::None,
            &WITH_REQUESTS,
            seed,
        ));
        assert_valid(&report, seed);
        transferred += staged(&report, "transfer", Stage::Applied);
        removed += staged(&report, "membership", Stage::Healed);
    }
    assert!(
        transferred as u64 >= seeds(20) && removed as u64 >= seeds(20),
        "{transferred} transfers and {removed} changes were done"
    );
}

/// The simulator gives the trace checker in-memory events, whereas real nodes write JSON lines.
#[test]
fn values_lead_the_rules_to_the_same_state_as_lines() {
    for seed in 0..4 {
        let settings = Settings { snapshot_every: 40, ..SOUND };
        let report = run(&plan(
            SystemPlan::Raft(settings),
            Bind::Follow,
            Kind::Register,
            Retry::Idempotent,
            &WITH_REQUESTS,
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

fn counters(retry: Retry, seed: u64) -> SimReport {
    let plan = plan(SystemPlan::Raft(SOUND), Bind::Follow, Kind::Counter, retry, &STORM, seed);
    run_in(&plan, slow())
}

/// Returns `(key, value, acknowledged, indeterminate)` for each counter whose final value is
/// outside `acknowledged..=acknowledged + indeterminate`.
fn miscounts(report: &SimReport) -> Vec<(String, i64, i64, i64)> {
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
fn increments_that_are_asked_again_happen_once() {
    for seed in 0..seeds(20) {
        let report = counters(Retry::Idempotent, seed);
        assert_eq!(miscounts(&report), [], "seed {seed}");
        assert!(completed(&report) >= 300, "seed {seed}: {:?}", outcomes(&report));
    }
}

#[test]
fn increments_that_are_blindly_asked_again_are_found_to_happen_twice() {
    assert_found(2, 20, |seed| !miscounts(&counters(Retry::Blind, seed)).is_empty());
}

#[test]
#[ignore = "a long sweep"]
fn what_is_sent_again_accuses_no_sound_store() {
    // Sets with blind retries are omitted: like an increment, a retried add can apply twice.
    let sound = [
        (Kind::Register, Retry::Blind),
        (Kind::Register, Retry::Idempotent),
        (Kind::Set, Retry::Idempotent),
    ];
    for (kind, retry) in sound {
        for seed in 0..seeds(60) {
            let system = SystemPlan::Raft(SOUND);
            let report = run_in(&plan(system, Bind::Follow, kind, retry, &STORM, seed), slow());
            let verdict = verdict(&report);
            let what = format!("{kind:?}, {retry:?}, seed {seed}");
            assert!(verdict != Verdict::Invalid, "{what}:\n{}", said(&report));
        }
    }
}

#[test]
fn reads_that_every_node_answers_by_itself_are_found() {
    let settings = Settings { reads: Reads::Local, ..SOUND };
    assert_found(8, 10, |seed| verdict(&run(&raft(&settings, seed))) == Verdict::Invalid);
}

#[test]
fn a_fault_on_the_leader_waits_until_there_is_one() {
    // With this seed every kill falls between two leaders. Skipping them would make the run
    // vacuous.
    let settings = Settings { snapshot_every: 200, ..SOUND };
    let storm = ["partition", "kill", "pause", "transfer", "membership"];
    let (system, seed) = (SystemPlan::Raft(settings), 24);
    let report = run(&plan(system, Bind::Follow, Kind::Register, Retry::None, &storm, seed));
    assert_valid(&report, seed);
}
