//! Simulated runs of the quorum store with sound and unsound settings.

use squall_checker::trace::NodeTraces;
use squall_nemeses::fault::partition::{Partition, Shape};
use squall_nemeses::fault::process::{Kill, Pause};
use squall_nemeses::{Fault, TargetChoice};
use squall_node::trace::TraceEvent;

use super::*;
use crate::plan::{Injection, WorkloadPlan};
use crate::systems::quorum::{Settings, Versions};
use crate::systems::quorum_extras::{Extras, Reaping};

pub(super) const SOUND: Settings = Settings {
    nodes: 3,
    n: 3,
    r: 2,
    w: 2,
    write_back: true,
    versions: Versions::Quorum,
    clock_offset_ms: BTreeMap::new(),
    domains: BTreeMap::new(),
    extras: Extras::DEFAULT,
    bug: None,
};

fn quorum(settings: &Settings, faults: &[&str], seed: u64) -> Plan {
    plan(
        SystemPlan::Quorum(settings.clone()),
        Bind::Node,
        Kind::Register,
        Retry::None,
        faults,
        seed,
    )
}

/// Generates a plan in which 20 % of the writes are deletes.
fn deleting(settings: &Settings, seed: u64) -> Plan {
    let mut plan = quorum(settings, &STORM, seed);
    let WorkloadPlan::Register(options) = &mut plan.workload else {
        panic!("registers were asked for");
    };
    options.deletes_percent = 20;
    plan
}

/// Asserts that the run of every seed is valid. Returns the counts of maintenance events.
fn check_valid(settings: &Settings, seeds: std::ops::Range<u64>) -> BTreeMap<&'static str, usize> {
    let mut done = BTreeMap::new();
    for seed in seeds {
        let report = run(&quorum(settings, &STORM, seed));
        assert_eq!(verdict(&report), Verdict::Valid, "seed {seed}:\n{}", said(&report));
        assert!(completed(&report) >= 500, "seed {seed}: {:?}", outcomes(&report));
        count_upkeep(&report, &mut done);
    }
    done
}

/// Counts the traces' reap, hint and repair events, and the gets that saw siblings.
fn count_upkeep(report: &SimReport, done: &mut BTreeMap<&'static str, usize>) {
    for entry in report.logs.iter().flat_map(|log| log.entries()) {
        let name = match &entry.event {
            TraceEvent::Reap { .. } => "reap",
            TraceEvent::HintStore { .. } => "hint stored",
            TraceEvent::HintSend { .. } => "hint sent",
            TraceEvent::Repair { .. } => "repair",
            TraceEvent::Get { replies, .. }
                if replies.iter().any(|reply| !reply.siblings.is_empty()) =>
            {
                "siblings"
            }
            _ => continue,
        };
        *done.entry(name).or_default() += 1;
    }
}

fn is_found(settings: &Settings, world: &World, seed: u64) -> bool {
    verdict(&run_in(&quorum(settings, &STORM, seed), world.clone())) == Verdict::Invalid
}

#[test]
fn majorities_are_valid_under_the_storm() {
    check_valid(&SOUND, 0..seeds(100));
}

#[test]
fn other_sound_quorums_are_valid_under_the_storm() {
    let five = Settings { nodes: 5, ..SOUND };
    check_valid(&five, 0..seeds(20));
    check_valid(&Settings { r: 3, ..SOUND }, 0..seeds(20));
    check_valid(&Settings { n: 5, r: 3, w: 3, ..five }, 0..seeds(20));
}

#[test]
fn wall_clocks_that_agree_are_valid_under_the_storm() {
    let wall_clock = Settings { versions: Versions::WallClock, ..SOUND };
    check_valid(&wall_clock, 0..seeds(20));
}

#[test]
fn upkeep_and_digest_reads_leave_a_sound_store_valid_under_the_storm() {
    let extras = Extras { digest_reads: true, anti_entropy_ms: Some(50), ..Extras::DEFAULT };
    let done = check_valid(&Settings { nodes: 5, extras, ..SOUND }, 0..seeds(15));
    for what in ["hint stored", "hint sent", "repair"] {
        assert!(done.get(what).is_some_and(|times| *times > 20), "{what}: {done:?}");
    }
    let nothing = Extras { anti_entropy_ms: Some(0), no_hints: true, ..Extras::DEFAULT };
    let done = check_valid(&Settings { extras: nothing, ..SOUND }, 0..seeds(10));
    assert!(done.is_empty(), "{done:?}");
}

#[test]
fn deleted_keys_are_valid_under_the_storm_while_their_tombstones_are_reaped() {
    let extras = Extras { reap_after_ms: Some(50), anti_entropy_ms: Some(50), ..Extras::DEFAULT };
    let sound = Settings { extras, ..SOUND };
    let mut done = BTreeMap::new();
    for settings in [
        sound.clone(),
        Settings { nodes: 5, ..sound.clone() },
        Settings { nodes: 4, n: 4, r: 3, w: 3, ..sound.clone() },
        Settings { nodes: 5, n: 5, r: 3, w: 3, ..sound },
    ] {
        for seed in 0..seeds(10) {
            let report = run(&deleting(&settings, seed));
            assert_eq!(verdict(&report), Verdict::Valid, "seed {seed}:\n{}", said(&report));
            count_upkeep(&report, &mut done);
        }
    }
    assert!(done.get("reap").is_some_and(|times| *times > 50), "{done:?}");
}

#[test]
fn tombstones_that_go_by_age_let_deleted_values_come_back() {
    let extras =
        Extras { reaping: Some(Reaping::Grace), reap_after_ms: Some(50), ..Extras::DEFAULT };
    let settings = Settings { extras, ..SOUND };
    assert_found(3, 20, |seed| {
        verdict(&run_in(&deleting(&settings, seed), slow())) == Verdict::Invalid
    });
}

#[test]
fn hybrid_clocks_and_vectors_are_valid_under_the_storm() {
    check_valid(&Settings { nodes: 5, versions: Versions::Hlc, ..SOUND }, 0..seeds(40));
    let vectors = Settings { nodes: 5, versions: Versions::Vector, ..SOUND };
    let done = check_valid(&vectors, 0..seeds(40));
    assert!(done.get("siblings").is_some_and(|times| *times > 20), "{done:?}");
}

#[test]
fn hybrid_clocks_that_differ_are_found_unless_replicas_are_asked_first() {
    let world = World {
        wall_skew_ns: vec![0, 100_000_000, -100_000_000, 50_000_000, 0],
        ..World::default()
    };
    let hlc = Settings { nodes: 5, versions: Versions::Hlc, ..SOUND };
    assert_found(5, 20, |seed| is_found(&hlc, &world, seed));
    let extras = Extras { version_read: true, ..Extras::DEFAULT };
    let asking = Settings { extras, ..hlc };
    assert_eq!((0..20).find(|seed| is_found(&asking, &world, *seed)), None);
}

#[test]
fn vectors_over_quorums_that_do_not_meet_are_found() {
    let settings = Settings { r: 1, w: 1, versions: Versions::Vector, ..SOUND };
    assert_found(10, 20, |seed| is_found(&settings, &slow(), seed));
}

#[test]
fn one_reply_and_one_acknowledgement_are_found() {
    assert_found(15, 20, |seed| {
        is_found(&Settings { r: 1, w: 1, ..SOUND }, &World::default(), seed)
    });
}

/// R + W > N holds, but a majority may miss the one replica that acknowledged.
#[test]
fn an_acknowledgement_too_few_for_the_version_read_is_found() {
    assert_found(1, 20, |seed| is_found(&Settings { r: 3, w: 1, ..SOUND }, &slow(), seed));
}

#[test]
fn versions_counted_by_each_coordinator_are_found() {
    let settings = Settings { versions: Versions::CoordinatorLocal, ..SOUND };
    assert_found(15, 20, |seed| is_found(&settings, &World::default(), seed));
}

#[test]
fn gets_without_write_back_are_found() {
    let settings = Settings { write_back: false, ..SOUND };
    assert_found(2, 40, |seed| is_found(&settings, &slow(), seed));
}

#[test]
fn wall_clocks_that_differ_are_found() {
    let settings = Settings { versions: Versions::WallClock, ..SOUND };
    let world = World { wall_skew_ns: vec![0, 100_000_000, -100_000_000], ..World::default() };
    assert_found(15, 20, |seed| is_found(&settings, &world, seed));
}

/// Returns whether the run is invalid under clock faults alone. Panics if a fault had no effect.
fn is_found_by_clocks(settings: &Settings, seed: u64) -> bool {
    let report = run(&quorum(settings, &["clock"], seed));
    assert!(!said(&report).contains("no effect"), "seed {seed}: {}", said(&report));
    verdict(&report) == Verdict::Invalid
}

#[test]
#[ignore = "a long sweep"]
fn clock_faults_break_versions_that_are_made_of_clocks_and_no_others() {
    let with = |versions, version_read| Settings {
        versions,
        extras: Extras { version_read, ..Extras::DEFAULT },
        ..SOUND
    };
    let wall_clock = with(Versions::WallClock, false);
    assert_found(15, 20, |seed| is_found_by_clocks(&wall_clock, seed));
    for sound in [SOUND, with(Versions::Hlc, true)] {
        let found = (0..20).find(|seed| is_found_by_clocks(&sound, *seed));
        assert_eq!(found, None, "{:?}", sound.versions);
    }
}

#[test]
fn a_plan_gives_the_same_twice_and_another_seed_something_else() {
    let hash = |seed| run(&quorum(&SOUND, &STORM, seed)).trace_hash;
    assert_eq!(hash(7), hash(7));
    assert_ne!(hash(7), hash(8));
}

#[test]
fn what_is_judged_does_not_change_what_happens() {
    let plan = quorum(&SOUND, &STORM, 3);
    let bare = Options { judging: Judging::Nothing, ..Options::default() };
    let bare = simulate(&plan, &bare).unwrap();
    assert_eq!(bare.trace_hash, run(&plan).trace_hash);
    assert!(bare.judgement.is_none() && bare.logs.iter().all(|log| log.entries().is_empty()));
}

#[test]
fn the_outcomes_cover_what_clients_of_real_nodes_see() {
    let mut all = BTreeMap::new();
    for seed in 0..20 {
        for (outcome, count) in outcomes(&run_in(&quorum(&SOUND, &STORM, seed), slow())) {
            *all.entry(outcome).or_insert(0) += count;
        }
    }
    for outcome in [
        "Ok ",
        "Fail unreachable",
        "Fail no-quorum",
        "Fail timeout",
        "Fail connection-lost",
        "Unknown timeout",
        "Unknown connection-lost",
    ] {
        assert!(all.get(outcome).is_some_and(|count| *count > 3), "{outcome}: {all:?}");
    }
}

/// Builds a plan with only these faults, each active from 2 s to 3 s.
fn with_faults(faults: Vec<Fault>) -> Plan {
    let mut plan = quorum(&SOUND, &[], 1);
    plan.requested = faults.iter().map(|fault| fault.kind().to_owned()).collect();
    let injection = |(id, fault)| Injection {
        id,
        at_ms: 2_000,
        for_ms: 1_000,
        when: None,
        struck: None,
        fault,
    };
    plan.schedule = (0..).zip(faults).map(injection).collect();
    plan
}

/// Counts by outcome the operations sent to `node` while the faults were active.
fn ended_at(report: &SimReport, node: &str) -> BTreeMap<Outcome, usize> {
    let mut counts = BTreeMap::new();
    let of_node = |operation: &&squall_checker::history::operation::Operation| {
        report.history.node(operation) == Some(node)
    };
    for operation in report.history.operations.iter().filter(of_node) {
        if (2_050_000_000..2_900_000_000).contains(&operation.invoked_ns) {
            *counts.entry(operation.outcome).or_insert(0) += 1;
        }
    }
    counts
}

#[test]
fn a_paused_node_answers_nobody_and_the_others_go_on() {
    let plan = with_faults(vec![Fault::Pause(Pause { target: TargetChoice::Node("n2".into()) })]);
    let report = run(&plan);
    assert_eq!(verdict(&report), Verdict::Valid, "{}", said(&report));
    // Requests to the paused node wait, and complete after it resumes, within the client's timeout.
    let logged = report.logs.iter().find(|log| log.node().as_ref() == "n2").unwrap();
    let silent = |entry: &squall_node::sim::TraceEntry| {
        (2_002_000_000..2_998_000_000).contains(&entry.mono_ns)
    };
    assert!(!logged.entries().iter().any(silent), "it did something while it was paused");
    assert!(ended_at(&report, "n1").get(&Outcome::Ok).is_some_and(|count| *count > 5));
}

#[test]
fn a_node_that_nobody_hears_gets_no_quorum_and_the_others_do() {
    let plan = with_faults(vec![Fault::Partition(Partition {
        shape: Shape::OneWay { muted: vec!["n2".into()] },
    })]);
    let report = run(&plan);
    assert_eq!(verdict(&report), Verdict::Valid, "{}", said(&report));
    let (muted, others) = (ended_at(&report, "n2"), ended_at(&report, "n1"));
    assert_eq!(muted.get(&Outcome::Ok), None, "{muted:?}");
    assert!(
        others.get(&Outcome::Ok).is_some_and(|count| *count > 5)
            && !others.contains_key(&Outcome::Unknown),
        "{others:?}"
    );
}

#[test]
fn two_faults_on_one_node_are_both_seen_to_bite() {
    let target = || TargetChoice::Node("n3".into());
    let pause_and_kill =
        vec![Fault::Pause(Pause { target: target() }), Fault::Kill(Kill { target: target() })];
    let report = run(&with_faults(pause_and_kill));
    assert_eq!(verdict(&report), Verdict::Valid, "{}", said(&report));
}

#[test]
fn what_cannot_be_simulated_is_named() {
    let mut plan = quorum(&SOUND, &STORM, 1);
    plan.system =
        SystemPlan::Etcd(crate::systems::etcd::Settings { nodes: 3, serializable: false });
    plan.schedule.clear();
    let error = simulate(&plan, &Options::default()).unwrap_err();
    assert!(error.contains("`etcd` cannot be simulated"), "{error}");
}

/// The simulator gives the trace checker in-memory events, whereas real nodes write JSON lines.
#[test]
fn values_lead_the_rules_to_the_same_state_as_lines() {
    for (seed, versions) in (0..).zip([Versions::Quorum, Versions::Vector, Versions::Hlc]) {
        let report = run(&deleting(&Settings { versions, ..SOUND }, seed));
        let mut by_lines = NodeTraces::default();
        for log in &report.logs {
            let mut lines = Vec::new();
            log.write_lines(&mut lines).unwrap();
            by_lines.add(log.node(), Ok(&lines[..]));
        }
        let (by_values, by_lines) = (format!("{:?}", report.traces), format!("{by_lines:?}"));
        assert!(by_lines.matches("Put {").count() > 1_000, "seed {seed}: hardly anything was told");
        assert!(by_values == by_lines, "seed {seed}: the states differ");
    }
}
