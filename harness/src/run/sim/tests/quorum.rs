//! Simulated runs of the quorum store with sound and unsound settings.

use squall_checker::model::{ModelChoice, RegisterGuarantees};
use squall_checker::trace::NodeTraces;
use squall_nemeses::fault::partition::{PartitionFault, PartitionShape};
use squall_nemeses::fault::process::{KillFault, PauseFault};
use squall_nemeses::{Fault, TargetChoice};
use squall_record::trace::NodeTraceEvent;
use squall_record::trace::quorum::QuorumEvent;

use super::*;
use crate::plan::{FaultInjection, RunWorkload};
use crate::stores::quorum::{QuorumSettings, VersionSchemeOption};
use crate::stores::quorum_extras::{QuorumAdvancedOptions, TombstoneRemovalOption};

pub(super) const SOUND: QuorumSettings = QuorumSettings {
    nodes: 3,
    n: 3,
    r: 2,
    w: 2,
    write_back: true,
    versions: VersionSchemeOption::Quorum,
    clock_offset_ms: BTreeMap::new(),
    domains: BTreeMap::new(),
    extras: QuorumAdvancedOptions::DEFAULT,
    bug: None,
};

fn quorum_plan(settings: &QuorumSettings, faults: &[&str], seed: u64) -> RunPlan {
    generate_plan(
        SystemPlan::Quorum(settings.clone()),
        NodeBinding::Node,
        WorkloadKind::Register,
        RetryPolicy::None,
        faults,
        seed,
    )
}

/// Generates a plan in which 20 % of the writes are deletes.
fn plan_with_deletes(settings: &QuorumSettings, seed: u64) -> RunPlan {
    let mut plan = quorum_plan(settings, &FAULT_KINDS, seed);
    let RunWorkload::Register(options) = &mut plan.workload else {
        panic!("registers were asked for");
    };
    options.deletes_percent = 20;
    plan
}

/// Asserts that the run of every seed is valid. Returns the counts of maintenance events.
fn assert_seeds_valid(
    settings: &QuorumSettings,
    seeds: std::ops::Range<u64>,
) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for seed in seeds {
        let report = run_plan(&quorum_plan(settings, &FAULT_KINDS, seed));
        assert_eq!(verdict(&report), Verdict::Valid, "seed {seed}:\n{}", findings_text(&report));
        assert!(count_completed(&report) >= 500, "seed {seed}: {:?}", count_outcomes(&report));
        count_maintenance_events(&report, &mut counts);
    }
    counts
}

/// Counts the traces' reap, hint and repair events, and the gets that saw siblings.
fn count_maintenance_events(report: &SimReport, counts: &mut BTreeMap<&'static str, usize>) {
    for entry in report.logs.iter().flat_map(|log| log.entries()) {
        let name = match &entry.event {
            NodeTraceEvent::Quorum(QuorumEvent::Reap { .. }) => "reap",
            NodeTraceEvent::Quorum(QuorumEvent::HintStore { .. }) => "hint stored",
            NodeTraceEvent::Quorum(QuorumEvent::HintSend { .. }) => "hint sent",
            NodeTraceEvent::Quorum(QuorumEvent::Repair { .. }) => "repair",
            NodeTraceEvent::Quorum(QuorumEvent::Get { replies, .. })
                if replies.iter().any(|reply| !reply.siblings.is_empty()) =>
            {
                "siblings"
            }
            _ => continue,
        };
        *counts.entry(name).or_default() += 1;
    }
}

fn is_run_invalid(settings: &QuorumSettings, world: &SimEnvironment, seed: u64) -> bool {
    verdict(&run_plan_in(&quorum_plan(settings, &FAULT_KINDS, seed), world.clone()))
        == Verdict::Invalid
}

#[test]
fn majorities_are_valid_under_faults() {
    assert_seeds_valid(&SOUND, 0..seed_count(100));
}

#[test]
fn other_sound_quorums_are_valid_under_faults() {
    let five = QuorumSettings { nodes: 5, ..SOUND };
    assert_seeds_valid(&five, 0..seed_count(20));
    assert_seeds_valid(&QuorumSettings { r: 3, ..SOUND }, 0..seed_count(20));
    assert_seeds_valid(&QuorumSettings { n: 5, r: 3, w: 3, ..five }, 0..seed_count(20));
}

#[test]
fn wall_clocks_that_agree_are_valid_under_faults() {
    let wall_clock = QuorumSettings { versions: VersionSchemeOption::WallClock, ..SOUND };
    assert_seeds_valid(&wall_clock, 0..seed_count(20));
}

#[test]
fn hints_repair_and_digest_reads_keep_a_sound_store_valid() {
    let extras = QuorumAdvancedOptions {
        digest_reads: true,
        anti_entropy_ms: Some(50),
        ..QuorumAdvancedOptions::DEFAULT
    };
    let counts =
        assert_seeds_valid(&QuorumSettings { nodes: 5, extras, ..SOUND }, 0..seed_count(15));
    for what in ["hint stored", "hint sent", "repair"] {
        assert!(counts.get(what).is_some_and(|times| *times > 20), "{what}: {counts:?}");
    }
    let nothing = QuorumAdvancedOptions {
        anti_entropy_ms: Some(0),
        no_hints: true,
        ..QuorumAdvancedOptions::DEFAULT
    };
    let counts =
        assert_seeds_valid(&QuorumSettings { extras: nothing, ..SOUND }, 0..seed_count(10));
    assert!(counts.is_empty(), "{counts:?}");
}

#[test]
fn deletes_are_valid_under_faults_while_tombstones_are_reaped() {
    let extras = QuorumAdvancedOptions {
        reap_after_ms: Some(50),
        anti_entropy_ms: Some(50),
        ..QuorumAdvancedOptions::DEFAULT
    };
    let sound = QuorumSettings { extras, ..SOUND };
    let mut counts = BTreeMap::new();
    for settings in [
        sound.clone(),
        QuorumSettings { nodes: 5, ..sound.clone() },
        QuorumSettings { nodes: 4, n: 4, r: 3, w: 3, ..sound.clone() },
        QuorumSettings { nodes: 5, n: 5, r: 3, w: 3, ..sound },
    ] {
        for seed in 0..seed_count(10) {
            let report = run_plan(&plan_with_deletes(&settings, seed));
            assert_eq!(
                verdict(&report),
                Verdict::Valid,
                "seed {seed}:\n{}",
                findings_text(&report)
            );
            count_maintenance_events(&report, &mut counts);
        }
    }
    assert!(counts.get("reap").is_some_and(|times| *times > 50), "{counts:?}");
}

#[test]
fn reaping_tombstones_by_age_resurrects_deleted_values() {
    let extras = QuorumAdvancedOptions {
        reaping: Some(TombstoneRemovalOption::Grace),
        reap_after_ms: Some(50),
        ..QuorumAdvancedOptions::DEFAULT
    };
    let settings = QuorumSettings { extras, ..SOUND };
    assert_found(3, 20, |seed| {
        verdict(&run_plan_in(&plan_with_deletes(&settings, seed), slow_network()))
            == Verdict::Invalid
    });
}

#[test]
fn hybrid_clocks_and_vectors_are_valid_under_faults() {
    assert_seeds_valid(
        &QuorumSettings { nodes: 5, versions: VersionSchemeOption::Hlc, ..SOUND },
        0..seed_count(40),
    );
    let vectors = QuorumSettings { nodes: 5, versions: VersionSchemeOption::Vector, ..SOUND };
    let counts = assert_seeds_valid(&vectors, 0..seed_count(40));
    assert!(counts.get("siblings").is_some_and(|times| *times > 20), "{counts:?}");
}

#[test]
fn skewed_hybrid_clocks_are_invalid_unless_versions_are_read_first() {
    let world = SimEnvironment {
        wall_skew_ns: vec![0, 100_000_000, -100_000_000, 50_000_000, 0],
        ..SimEnvironment::default()
    };
    let hlc = QuorumSettings { nodes: 5, versions: VersionSchemeOption::Hlc, ..SOUND };
    assert_found(5, 20, |seed| is_run_invalid(&hlc, &world, seed));
    let extras = QuorumAdvancedOptions { version_read: true, ..QuorumAdvancedOptions::DEFAULT };
    let with_version_read = QuorumSettings { extras, ..hlc };
    assert_eq!((0..20).find(|seed| is_run_invalid(&with_version_read, &world, *seed)), None);
}

#[test]
fn vectors_with_non_overlapping_quorums_are_found_invalid() {
    let settings = QuorumSettings { r: 1, w: 1, versions: VersionSchemeOption::Vector, ..SOUND };
    assert_found(10, 20, |seed| is_run_invalid(&settings, &slow_network(), seed));
}

#[test]
fn read_and_write_quorums_of_one_are_found_invalid() {
    assert_found(15, 20, |seed| {
        is_run_invalid(&QuorumSettings { r: 1, w: 1, ..SOUND }, &SimEnvironment::default(), seed)
    });
}

/// R + W > N holds, but a majority may miss the one replica that acknowledged.
#[test]
fn a_write_quorum_too_small_for_the_version_read_is_found_invalid() {
    assert_found(1, 20, |seed| {
        is_run_invalid(&QuorumSettings { r: 3, w: 1, ..SOUND }, &slow_network(), seed)
    });
}

#[test]
fn versions_counted_by_each_coordinator_are_found() {
    let settings = QuorumSettings { versions: VersionSchemeOption::CoordinatorLocal, ..SOUND };
    assert_found(15, 20, |seed| is_run_invalid(&settings, &SimEnvironment::default(), seed));
}

#[test]
fn gets_without_write_back_are_found() {
    let settings = QuorumSettings { write_back: false, ..SOUND };
    assert_found(2, 40, |seed| is_run_invalid(&settings, &slow_network(), seed));
}

#[test]
fn wall_clocks_that_differ_are_found() {
    let settings = QuorumSettings { versions: VersionSchemeOption::WallClock, ..SOUND };
    let world = SimEnvironment {
        wall_skew_ns: vec![0, 100_000_000, -100_000_000],
        ..SimEnvironment::default()
    };
    assert_found(15, 20, |seed| is_run_invalid(&settings, &world, seed));
}

/// Returns whether the run is invalid under clock faults alone. Panics if a fault had no effect.
fn is_invalid_under_clock_faults(settings: &QuorumSettings, seed: u64) -> bool {
    let report = run_plan(&quorum_plan(settings, &["clock"], seed));
    assert!(
        !findings_text(&report).contains("no effect"),
        "seed {seed}: {}",
        findings_text(&report)
    );
    verdict(&report) == Verdict::Invalid
}

#[test]
#[ignore = "a long sweep"]
fn clock_faults_break_versions_that_are_made_of_clocks_and_no_others() {
    let with = |versions, version_read| QuorumSettings {
        versions,
        extras: QuorumAdvancedOptions { version_read, ..QuorumAdvancedOptions::DEFAULT },
        ..SOUND
    };
    let wall_clock = with(VersionSchemeOption::WallClock, false);
    assert_found(15, 20, |seed| is_invalid_under_clock_faults(&wall_clock, seed));
    for sound in [SOUND, with(VersionSchemeOption::Hlc, true)] {
        let found = (0..20).find(|seed| is_invalid_under_clock_faults(&sound, *seed));
        assert_eq!(found, None, "{:?}", sound.versions);
    }
}

#[test]
fn the_trace_is_determined_by_the_seed() {
    let hash = |seed| run_plan(&quorum_plan(&SOUND, &FAULT_KINDS, seed)).trace_hash;
    assert_eq!(hash(7), hash(7));
    assert_ne!(hash(7), hash(8));
}

#[test]
fn checking_does_not_change_the_execution() {
    let plan = quorum_plan(&SOUND, &FAULT_KINDS, 3);
    let unchecked = Options { judging: SimCheckMode::Nothing, ..Options::default() };
    let unchecked = simulate_plan(&plan, &unchecked).unwrap();
    assert_eq!(unchecked.trace_hash, run_plan(&plan).trace_hash);
    assert!(
        unchecked.judgement.is_none() && unchecked.logs.iter().all(|log| log.entries().is_empty())
    );
}

#[test]
fn the_outcomes_cover_what_clients_of_real_nodes_see() {
    let mut all = BTreeMap::new();
    for seed in 0..20 {
        for (outcome, count) in
            count_outcomes(&run_plan_in(&quorum_plan(&SOUND, &FAULT_KINDS, seed), slow_network()))
        {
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
fn plan_with_faults(faults: Vec<Fault>) -> RunPlan {
    let mut plan = quorum_plan(&SOUND, &[], 1);
    plan.requested = faults.iter().map(|fault| fault.kind().to_owned()).collect();
    let injection = |(id, fault)| FaultInjection::new(id, 2_000, 1_000, fault);
    plan.schedule = (0..).zip(faults).map(injection).collect();
    plan
}

/// Counts by outcome the operations sent to `node` while the faults were active.
fn outcomes_during_faults(report: &SimReport, node: &str) -> BTreeMap<Outcome, usize> {
    let mut counts = BTreeMap::new();
    let is_on_node = |operation: &&squall_checker::history::operation::Operation| {
        report.history.node(operation) == Some(node)
    };
    for operation in report.history.operations.iter().filter(is_on_node) {
        if (2_050_000_000..2_900_000_000).contains(&operation.invoked_ns) {
            *counts.entry(operation.outcome).or_insert(0) += 1;
        }
    }
    counts
}

#[test]
fn a_paused_node_answers_nobody_and_the_others_go_on() {
    let plan = plan_with_faults(vec![Fault::Pause(PauseFault {
        target: TargetChoice::Node("n2".into()),
    })]);
    let report = run_plan(&plan);
    assert_eq!(verdict(&report), Verdict::Valid, "{}", findings_text(&report));
    // Requests to the paused node wait, and complete after it resumes, within the client's timeout.
    let logged = report.logs.iter().find(|log| log.node().as_ref() == "n2").unwrap();
    let is_during_pause = |entry: &squall_node::sim::SimTraceEntry| {
        (2_002_000_000..2_998_000_000).contains(&entry.mono_ns)
    };
    assert!(!logged.entries().iter().any(is_during_pause), "it did something while it was paused");
    assert!(
        outcomes_during_faults(&report, "n1").get(&Outcome::Ok).is_some_and(|count| *count > 5)
    );
}

#[test]
fn a_muted_node_gets_no_quorum_and_the_others_do() {
    let plan = plan_with_faults(vec![Fault::Partition(PartitionFault {
        shape: PartitionShape::OneWay { muted: vec!["n2".into()] },
    })]);
    let report = run_plan(&plan);
    assert_eq!(verdict(&report), Verdict::Valid, "{}", findings_text(&report));
    let (muted, others) =
        (outcomes_during_faults(&report, "n2"), outcomes_during_faults(&report, "n1"));
    assert_eq!(muted.get(&Outcome::Ok), None, "{muted:?}");
    assert!(
        others.get(&Outcome::Ok).is_some_and(|count| *count > 5)
            && !others.contains_key(&Outcome::Unknown),
        "{others:?}"
    );
}

#[test]
fn two_faults_on_one_node_both_take_effect() {
    let target = || TargetChoice::Node("n3".into());
    let pause_and_kill = vec![
        Fault::Pause(PauseFault { target: target() }),
        Fault::Kill(KillFault { target: target() }),
    ];
    let report = run_plan(&plan_with_faults(pause_and_kill));
    assert_eq!(verdict(&report), Verdict::Valid, "{}", findings_text(&report));
}

#[test]
fn a_system_that_cannot_be_simulated_is_named_in_the_error() {
    let mut plan = quorum_plan(&SOUND, &FAULT_KINDS, 1);
    plan.system =
        SystemPlan::Etcd(crate::stores::etcd::EtcdSettings { nodes: 3, serializable: false });
    plan.schedule.clear();
    let error = simulate_plan(&plan, &Options::default()).unwrap_err();
    assert!(error.contains("`etcd` cannot be simulated"), "{error}");
}

/// The simulator gives the trace checker in-memory events, whereas real nodes write JSON lines.
#[test]
fn in_memory_and_serialised_traces_give_the_same_checker_state() {
    for (seed, versions) in (0..).zip([
        VersionSchemeOption::Quorum,
        VersionSchemeOption::Vector,
        VersionSchemeOption::Hlc,
    ]) {
        let report = run_plan(&plan_with_deletes(&QuorumSettings { versions, ..SOUND }, seed));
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

/// Every guarantee that the theory predicts holds, and every other is violated in some run.
#[test]
#[ignore = "nightly: simulates several hundred runs"]
fn each_setting_gives_exactly_the_predicted_register_guarantees() {
    let sizes = [1, 2, 3].into_iter().flat_map(|r| [1, 2, 3].map(|w| (r, w)));
    let quorums = sizes.flat_map(|(r, w)| {
        [true, false].map(|write_back| QuorumSettings { r, w, write_back, ..SOUND })
    });
    let local = QuorumSettings { versions: VersionSchemeOption::CoordinatorLocal, ..SOUND };
    let mut mismatches = Vec::new();
    for settings in quorums.chain([local]) {
        let theory = crate::jobs::compare::predict(&SystemPlan::Quorum(settings.clone()));
        // This violation needs two whole writes while one message of a read is on its way.
        let is_too_rare = |it: RegisterGuarantees| {
            (settings.r, settings.w, settings.write_back, it.name())
                == (3, 1, false, "monotonic-reads")
        };
        let all: Vec<_> = RegisterGuarantees::singles().filter(|it| !is_too_rare(*it)).collect();
        let expected: Vec<_> = all.iter().filter(|it| theory.gives(**it) == Some(true)).collect();
        let mut unrefuted: Vec<&RegisterGuarantees> = all.iter().collect();
        for seed in 0..200 {
            if seed >= 10 && unrefuted.len() <= expected.len() {
                break;
            }
            // With five nodes, a coordinator often has no replica of its own to answer first.
            let nodes = [3, 5][seed as usize % 2];
            let mut plan =
                quorum_plan(&QuorumSettings { nodes, ..settings.clone() }, &FAULT_KINDS, seed);
            let mut world = slow_network();
            // The rarest violations need contention, many final reads and very late messages.
            if let (100.., RunWorkload::Register(load)) = (seed, &mut plan.workload) {
                (load.rate, load.ops_per_key) = (1_000, 50);
                (load.keys_at_once, load.clients_per_key) = (1, 10);
                (world.lost_per_mille, world.doubled_per_mille) = (150, 900);
            }
            let options = Options { world, judging: SimCheckMode::Nothing };
            let history = simulate_plan(&plan, &options).unwrap().history;
            unrefuted.retain(|it| {
                let model = ModelChoice::WeakRegister(**it);
                let results = squall_checker::linearizability::general::check_model(
                    &history,
                    model,
                    &Default::default(),
                );
                results.iter().all(|result| result.answer.verdict() != Verdict::Invalid)
            });
        }
        if unrefuted != expected {
            let QuorumSettings { r, w, write_back, versions, .. } = settings;
            let names: Vec<&str> = unrefuted.iter().map(|it| it.name()).collect();
            mismatches.push(format!("R={r} W={w} {write_back} {versions:?} gave {names:?}"));
        }
    }
    assert!(mismatches.is_empty(), "{mismatches:#?}");
}
