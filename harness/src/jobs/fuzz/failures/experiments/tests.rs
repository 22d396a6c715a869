//! Tests how failures get their names, with made-up bugs whose needs are known.

use rand::{RngExt as _, SeedableRng as _};

use super::super::identify::{identify_failures, name_failures};
use super::*;
use crate::jobs::fuzz::sample::{sample_run, write_sample_shard};
use crate::jobs::fuzz::{CampaignResult, CampaignShard, read_shards};
use crate::jobs::trends::PriorFailures;
use crate::plan::options::plan::plan_from_args;

const ALL: &str = "needs a network fault or a disk fault or a crash or no fault";

fn run(id: RunId, shape: Option<&str>, needs: &str) -> RunRecord {
    let symptom = shape.map(|shape| format!("{shape}; {needs}"));
    let mut run = sample_run(id.1, "", symptom.as_deref().as_slice());
    run.coverage.faults = [("partition".into(), 1), ("power".into(), 1)].into();
    RunRecord { why: id.0, attempt: id.2, ..run }
}

fn symptoms(mut records: Vec<RunRecord>) -> Vec<String> {
    name_failures(&mut records, &[]);
    let names = records.iter().flat_map(RunRecord::failures);
    let symptoms = names.map(|key| key.symptom.to_string());
    symptoms.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

/// Follows up one failing run of a bug that strikes at `rate` unless `need` is removed.
fn follow_up(need: FaultNeed, rate: f64, seed: u64) -> Vec<RunRecord> {
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
    let mut records = vec![run((RunPurpose::Search, 0, 0), Some("lost write"), ALL)];
    let mut strike =
        |id, can: bool| run(id, (can && rng.random_bool(rate)).then_some("lost write"), ALL);
    records.extend((1..=5).map(|attempt| strike((RunPurpose::Again, 0, attempt), true)));
    loop {
        let all: Vec<&RunRecord> = records.iter().collect();
        let Some((family, _)) = identify_failures(&all, &[])[0].experiments.next_experiment()
        else {
            return records;
        };
        let n_tried = records.iter().filter(|it| removed_family(it) == Some(family)).count();
        let kind = if need == FaultNeed::Disk { "power" } else { "kill" };
        let can = need == FaultNeed::Nothing || !belongs_to(kind, family);
        records.push(strike(experiment_id(0, family, n_tried as u32), can));
    }
}

#[test]
#[ignore = "a long sweep"]
fn a_name_claims_only_the_need_that_experiments_prove() {
    for need in [FaultNeed::Nothing, FaultNeed::Crash, FaultNeed::Disk] {
        let expected = format!("lost write; needs {need}");
        let records = follow_up(need, 1.0, 0);
        assert_eq!(symptoms(records[..6].to_vec()), ["lost write"]);
        assert_eq!(symptoms(records), [expected.as_str()]);
        let names = (0..200).flat_map(|seed| symptoms(follow_up(need, 0.4, seed)));
        let n_wrong = names.filter(|name| name.contains("needs") && *name != expected).count();
        assert!(n_wrong <= 10, "{n_wrong} of 200 are wrong for {need}");
    }
}

#[test]
fn reruns_that_fit_two_shapes_count_unless_another_bug_explains_them() {
    let with_last_rerun = |last| {
        let both = "lost write or stale read";
        let mut records = vec![run((RunPurpose::Search, 0, 0), Some("stale read"), ALL)];
        for (attempt, shape) in (1..).zip([both, both, both, both, last]) {
            records.push(run((RunPurpose::Again, 0, attempt), Some(shape), ALL));
        }
        let passing = |attempt| run(experiment_id(0, FaultNeed::Network, attempt), None, ALL);
        records.extend((0..clean_runs_to_refute(5, 5)).map(passing));
        symptoms(records)
    };
    assert_eq!(with_last_rerun("stale read"), ["stale read; needs a network fault"]);
    assert_eq!(with_last_rerun("lost write"), ["lost write", "stale read"]);
}

#[test]
fn a_failure_that_needs_another_fault_than_an_earlier_one_is_new() {
    let root = tempfile::tempdir().unwrap();
    let is_known = |day: u64, need| {
        let dirs = [root.path().join(day.to_string())];
        write_sample_shard(&dirs[0], day, CampaignShard::ALL, &follow_up(need, 1.0, 0), None);
        let result = CampaignResult::from_campaign(&read_shards(&dirs).unwrap());
        PriorFailures::load(&dirs, None).is_some_and(|it| it.contains(&result.groups[0].key))
    };
    assert!(!is_known(1, FaultNeed::Disk));
    assert!(is_known(2, FaultNeed::Disk));
    assert!(!is_known(3, FaultNeed::Crash));
    assert!(is_known(4, FaultNeed::Crash));
}

#[test]
fn a_violation_joins_a_failure_only_if_that_explains_it() {
    let with = |shape, needs| {
        let mut records = follow_up(FaultNeed::Crash, 1.0, 0);
        records.push(run((RunPurpose::Search, 1, 0), Some(shape), needs));
        symptoms(records)
    };
    let crash = "lost write; needs a crash";
    assert_eq!(with("lost write or stale read", ALL), [crash]);
    assert_eq!(with("lost write", "needs a pause or no fault"), ["lost write", crash]);
    assert_eq!(with("stale read", ALL), [crash, "stale read"]);
    assert_eq!(with("lost write", "needs no fault"), [crash, "lost write; needs no fault"]);
}

#[test]
fn a_need_that_the_corpus_knows_is_searched_for_again_only_if_it_did_not_precede_the_damage() {
    let key = "store: linearizability [lost write; needs a network fault]".into();
    let known = [KnownFailure { hits: 5, runs: 5, ..KnownFailure::new(&key, "") }];
    for (needs, is_known) in [(ALL, true), ("needs a disk fault or a crash or no fault", false)] {
        let first = run((RunPurpose::Search, 0, 0), Some("lost write"), needs);
        let [failure] = &identify_failures(&[&first], &known)[..] else { panic!("one failure") };
        assert_eq!(
            (failure.key == key, failure.experiments.next_experiment().is_none()),
            (is_known, is_known)
        );
    }
}

#[test]
fn every_family_can_be_taken_out_of_a_plan() {
    for faults in ["all-down", "episodes", "crash-points", "power,torn,fsync,kill,partition"] {
        let args = ["raft".into(), "--seed=1".into(), format!("--faults={faults}")];
        let plan = plan_from_args(&args).unwrap();
        for family in FAMILIES {
            let smaller =
                plan_without(plan.clone(), family).unwrap_or_else(|| panic!("{faults}, {family}"));
            assert!(smaller.schedule.iter().all(|it| !belongs_to(it.fault.kind(), family)));
            assert!(family != FaultNeed::Disk || smaller.schedule.len() == plan.schedule.len());
        }
    }
}
