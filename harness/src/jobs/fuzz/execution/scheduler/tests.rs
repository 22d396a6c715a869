//! Tests the order in which a campaign starts its jobs.

use super::*;
use crate::jobs::fuzz::store::tests::{open_store, sample_manifest, sample_record};

fn options() -> FuzzOptions {
    FuzzOptions { systems: vec!["raft".into()], with: Vec::new(), ..FuzzOptions::sample() }
}

/// Drives the scheduler for `steps` jobs and returns the run ids. `fails` selects the search
/// runs that have a violation.
fn run_scheduler(options: &FuzzOptions, steps: usize, fails: impl Fn(u64) -> bool) -> Vec<RunId> {
    run_scheduler_with(options, steps, &[], |id| id.0 != RunPurpose::Again && fails(id.1))
}

fn run_scheduler_with(
    options: &FuzzOptions,
    steps: usize,
    known: &[KnownFailure],
    fails: impl Fn(RunId) -> bool,
) -> Vec<RunId> {
    let root = tempfile::tempdir().unwrap();
    let mut store = open_store(root.path(), sample_manifest(0, 1), 1 << 30).unwrap();
    (store.known_failures, store.triage) =
        (known.to_vec(), options.triage.clone().unwrap_or_default());
    let scheduler = JobScheduler::new(options, None);
    let mut order = Vec::new();
    for _ in 0..steps {
        let Some(next) = scheduler.next_job(&store, &ActiveJobs::default(), false).unwrap() else {
            break;
        };
        match next {
            FuzzJob::Run { id, args, .. } => {
                order.push(id);
                let fails = id.0 == RunPurpose::Canary || fails(id);
                let verdict = if fails { Verdict::Invalid } else { Verdict::Valid };
                let run = RunRecord {
                    why: id.0,
                    attempt: id.2,
                    words: args,
                    ..sample_record(id.1, verdict)
                };
                store.record_run(run).unwrap();
            }
            FuzzJob::Batch { id, run_args: args } => {
                let mut batch = crate::jobs::fuzz::batch::BatchRecord::from_outcomes(
                    id,
                    &args,
                    std::iter::empty(),
                );
                batch.took_ms = 8_000;
                store.record_batch(batch).unwrap();
            }
            FuzzJob::Shrink { .. } => unreachable!("no run has a folder"),
        }
    }
    assert!(
        options.simulated || store.batches.len() >= order.len() / 6,
        "the simulator has its share"
    );
    order
}

#[test]
fn a_failure_is_repeated_at_once_and_each_tenth_hit_later() {
    let order = run_scheduler(&options(), 80, |_| true);
    assert_eq!(
        order[..3],
        [(RunPurpose::Canary, 0, 0), (RunPurpose::Search, 0, 0), (RunPurpose::Again, 0, 1)]
    );
    let again =
        |number| order.iter().filter(|id| id.0 == RunPurpose::Again && id.1 == number).count();
    assert_eq!((again(0), again(1), again(9), again(19)), (5, 0, 2, 2));
}

#[test]
fn with_an_ample_budget_new_runs_alternate_with_reruns() {
    use RunPurpose::{Again, Search};
    let options = FuzzOptions { budget: Some(AMPLE_BUDGET), ..options() };
    let order = run_scheduler_with(&options, 20, &[], |id| id == (Search, 0, 0));
    let purposes = Vec::from_iter(order[1..10].iter().map(|id| id.0));
    assert_eq!(purposes, [Search, Again, Again, Search, Again, Search, Again, Search, Again]);
}

#[test]
fn an_accepted_failure_gets_at_most_a_fifth_of_the_runs_at_any_time() {
    let entry = "[[accept]]\nfailure = 'raft: rule'\nnote = 'known'";
    let triage = Some(toml::from_str(entry).unwrap());
    let options = FuzzOptions { triage, ..options() };
    let order = run_scheduler_with(&options, 40, &[], |_| true);
    let n_reruns = |runs: &[RunId]| runs.iter().filter(|id| id.0 == RunPurpose::Again).count();
    assert!((1..order.len()).all(|end| 5 * n_reruns(&order[1..end]) < end), "{order:?}");
    assert!(n_reruns(&order) >= 5, "{order:?}");
}

#[test]
fn a_rate_that_the_corpus_knows_is_not_measured_again() {
    for (runs, expected) in [(5, 0), (3, 2)] {
        let known = [KnownFailure { hits: 2, runs, ..KnownFailure::new(&"raft: rule".into(), "") }];
        let order = run_scheduler_with(&options(), 9, &known, |id| id.1 == 0);
        assert_eq!(order.iter().filter(|id| id.0 == RunPurpose::Again).count(), expected);
    }
}

#[test]
fn a_hit_under_other_faults_than_all_before_is_repeated_as_well() {
    let fault_sets =
        [&["kill of the leader"][..], &["pause of a follower"], &[], &["kill of the leader"]];
    let hits: Vec<RunRecord> = (0..)
        .zip(fault_sets)
        .map(|(number, faults)| {
            let mut hit = sample_record(number, Verdict::Invalid);
            hit.coverage.scene = faults.iter().map(|fault| (*fault).to_owned()).collect();
            hit
        })
        .collect();
    let are_disjoint: Vec<bool> =
        (1..4).map(|index| hits[index].shares_no_fault_with(hits[..index].iter())).collect();
    assert_eq!(are_disjoint, [true, false, false]);
}

#[test]
fn failures_take_turns_at_the_reruns_that_can_still_finish() {
    let (root, options) = (tempfile::tempdir().unwrap(), options());

    let mut store = open_store(root.path(), sample_manifest(0, 1), 1 << 30).unwrap();
    for (number, group) in [(0, "one"), (1, "other")] {
        let hit = sample_record(number, Verdict::Invalid);
        store.record_run(hit.with_violations(&[group])).unwrap();
    }
    let next = |seconds_left| {
        let active = ActiveJobs {
            runs: vec![(RunPurpose::Again, 0, 1)],
            time_left: Some(Duration::from_secs(seconds_left)),
            ..ActiveJobs::default()
        };
        let scheduler = JobScheduler::new(&options, None);
        match scheduler.next_failure_rerun_job(&store, &active) {
            Some(FuzzJob::Run { id, .. }) => Some(id),
            _ => None,
        }
    };
    assert_eq!((next(9), next(7)), (Some((RunPurpose::Again, 1, 1)), None));
}

#[test]
fn every_shard_replays_its_own_corpus_under_an_id_of_its_own() {
    let (root, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let plan = plan_from_args(&sample_record(9, Verdict::Valid).words).unwrap();
    fs::write(dir.path().join("own.json"), plan.to_json()).unwrap();
    let corpus = Corpus::open(dir.path(), &options().systems).unwrap();
    let store = open_store(root.path(), sample_manifest(0, 1), 1 << 30).unwrap();

    for index in 0..3 {
        let options = FuzzOptions { share: CampaignShard { index, of: 3 }, ..options() };
        let job = JobScheduler::new(&options, Some(&corpus))
            .next_corpus_replay_job(&store, &ActiveJobs::default());
        let expected = (RunPurpose::Corpus, corpus.plans[0].number, index);
        assert!(matches!(job, Some(FuzzJob::Run { id, .. }) if id == expected), "{index}");
    }
}

#[test]
fn a_simulated_campaign_starts_no_real_process() {
    let options = FuzzOptions { simulated: true, ..options() };
    assert!(run_scheduler(&options, 3, |_| false).is_empty());
}
