//! Tests that a merged campaign equals the same runs made on one machine, and that failures keep
//! their identity from campaign to campaign.

use std::fs;
use std::path::{Path, PathBuf};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use squall_checker::verdict::Verdict;

use super::history::FailureStatus;
use super::{
    CampaignArchive, FailureTrends, PriorFailures, render_html, render_text, render_trend_page,
};
use crate::jobs::fuzz::known::KnownFailure;
use crate::jobs::fuzz::sample::{SAMPLE_FAILURE, sample_run, write_sample_shard};
use crate::jobs::fuzz::{
    CampaignResult, CampaignShard, RunPurpose, RunRecord, merge_shards, read_shards,
    take_merge_folder,
};
use crate::results::OutputFolder;
use crate::results::coverage::short_hash;

const LOST: &str = "lost write; needs a disk fault or a crash";
const RACE: &str = "stale read; needs no fault";

const SYMPTOMS: [&str; 7] = [
    LOST,
    RACE,
    "lost write; needs a crash",
    "lost write or stale read; needs a network fault or no fault",
    "lost write or stale read; needs a crash or a network fault",
    "lost update or lost write or stale read; needs a pause or a network fault or a crash",
    "unwritten value; needs no fault or a crash",
];

/// Returns a directory in memory if there is one, because a campaign syncs every record.
fn scratch_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

fn known_race() -> KnownFailure {
    let name = format!("{SAMPLE_FAILURE} [{RACE}]");
    KnownFailure { name, hits: 2, runs: 5, ..KnownFailure::default() }
}

/// Draws the runs of a campaign: searches, their retries and reruns, and replays from a corpus.
fn random_runs(rng: &mut ChaCha8Rng) -> Vec<RunRecord> {
    let release = format!("store, build {}", rng.random_range(0..3));
    let present: Vec<&str> = SYMPTOMS.into_iter().filter(|_| rng.random_bool(0.25)).collect();
    let mut draw = |number| {
        let symptoms: Vec<&str> =
            present.iter().copied().filter(|_| rng.random_bool(0.2)).collect();
        let run = sample_run(number, &release, &symptoms);
        let unfinished = RunRecord { verdict: None, ..sample_run(number, "", &[]) };
        if rng.random_bool(0.05) { unfinished } else { run }
    };
    let mut runs = Vec::new();
    for number in 0..10 {
        let run = draw(number);
        match run.verdict {
            None => runs.push(RunRecord { attempt: 1, ..draw(number) }),
            Some(Verdict::Invalid) => {
                runs.push(RunRecord { why: RunPurpose::Again, attempt: 1, ..draw(number) });
            }
            _ => {}
        }
        runs.push(run);
    }
    let plan = format!("--plan=corpus/failed-{}-0.json", short_hash(&known_race().name));
    let words = vec!["store.toml".into(), plan];
    let replay =
        |number| RunRecord { why: RunPurpose::Corpus, words: words.clone(), ..draw(number) };
    runs.extend((1 << 40..(1 << 40) + 2).map(replay));
    runs
}

fn mark_new(result: CampaignResult, dirs: &[PathBuf], out: Option<&Path>) -> CampaignResult {
    match PriorFailures::load(dirs, out) {
        Some(prior) => result.with_new_failures_marked(|name| prior.contains(name)),
        None => result,
    }
}

/// Writes a campaign to `dir` as `squall fuzz` does, or with several shards as `squall merge` does.
/// The shards are deleted afterwards.
fn write_night(
    dir: &Path,
    day: u64,
    n_shards: u32,
    runs: &[RunRecord],
    known: Option<&[KnownFailure]>,
) -> CampaignResult {
    if n_shards == 1 {
        write_sample_shard(dir, day, CampaignShard::ALL, runs, known);
        let dirs = [dir.to_owned()];
        return mark_new(CampaignResult::from_campaign(&read_shards(&dirs).unwrap()), &dirs, None);
    }
    let scratch = scratch_dir();
    let write = |index: u32| {
        let part = scratch.path().join(format!("part-{index}"));
        write_sample_shard(&part, day, CampaignShard { index, of: n_shards }, runs, known);
        part
    };
    let parts: Vec<PathBuf> = (0..n_shards).rev().map(write).collect();
    let merged =
        merge_shards(&parts, Some(n_shards), Some(&take_merge_folder(dir).unwrap())).unwrap();
    mark_new(CampaignResult::from_campaign(&merged), &parts, Some(dir))
}

fn trends(root: &Path) -> FailureTrends {
    FailureTrends::from_campaigns(&CampaignArchive::load(root).unwrap().unwrap().campaigns)
}

/// Removes which run directories were kept, because each shard keeps its own examples.
fn without_examples(value: impl serde::Serialize) -> Value {
    fn strip(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|name, _| !["folder", "how_far", "example"].contains(&name.as_str()));
                fields.values_mut().for_each(strip);
            }
            Value::Array(items) => items.iter_mut().for_each(strip),
            _ => {}
        }
    }
    let mut value = serde_json::to_value(value).unwrap();
    strip(&mut value);
    value
}

#[test]
fn a_merged_campaign_equals_the_same_runs_on_one_machine() {
    let mut n_failures = 0;
    for seed in 0..6 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let [single, sharded] = [(); 2].map(|()| scratch_dir());
        let known = [known_race()];
        let known = (seed % 2 == 0).then_some(&known[..]);
        for day in 1..=5 {
            let (runs, name) = (random_runs(rng), format!("night-{day}"));
            let expected = write_night(&single.path().join(&name), day, 1, &runs, known);
            let n_shards = rng.random_range(2..5);
            let merged = write_night(&sharded.path().join(&name), day, n_shards, &runs, known);
            assert_eq!(without_examples(&merged), without_examples(&expected), "{seed}, {day}");
            for dir in merged.groups.iter().filter_map(|group| group.folder.as_ref()) {
                assert!(Path::new(dir).starts_with(sharded.path()) && Path::new(dir).is_dir());
            }
            n_failures += merged.groups.len();
        }
        let digests = |root: &Path| CampaignArchive::load(root).unwrap().unwrap().campaigns;
        let [one, other] = [&single, &sharded].map(|root| without_examples(digests(root.path())));
        assert_eq!(one, other, "seed {seed}");
        let [one, other] = [&single, &sharded].map(|root| without_examples(trends(root.path())));
        assert_eq!(one, other, "seed {seed}");
    }
    assert!(n_failures > 20, "{n_failures} failures are too few to tell");
}

fn runs_with(symptom: Option<&str>) -> Vec<RunRecord> {
    let run = |number| {
        sample_run(number, "store, build 1", symptom.filter(|_| number % 4 != 0).as_slice())
    };
    (0..12).map(run).collect()
}

#[test]
fn merged_campaigns_retire_a_failure_and_the_page_says_once_when() {
    let root = scratch_dir();
    let write = |day: u64, symptom, clean| {
        let dir = root.path().join(format!("night-{day}"));
        write_night(
            &dir,
            day,
            2,
            &runs_with(symptom),
            Some(&[KnownFailure { clean, ..known_race() }]),
        )
    };
    write(1, Some(RACE), 0);
    let to_go = write(2, None, 3).not_seen[0].to_go;
    assert_eq!(trends(root.path()).failures[0].to_go, Some(to_go), "both count alike");
    let campaigns = CampaignArchive::load(root.path()).unwrap().unwrap().campaigns;
    let page = render_html(root.path(), &campaigns, &trends(root.path()));
    assert_eq!(page.matches("clean run").count(), 1, "{page}");
    assert_eq!(write(3, None, 3 + to_go).verdict, Verdict::Valid);
    let failures = trends(root.path()).failures;
    assert_eq!((failures.len(), failures[0].state), (1, FailureStatus::Gone));
    assert!(failures[0].last.releases.contains("store, build 1"));
    assert!(write(4, Some(RACE), 3 + to_go).groups[0].came_back_s.is_some());
    assert_eq!(trends(root.path()).failures[0].state, FailureStatus::BackAgain);
}

#[test]
fn the_terminal_the_file_and_the_served_page_count_alike() {
    const UNWRITTEN: &str = "unwritten value; needs no fault";
    let root = scratch_dir();
    let with_settings = |settings: &str, symptoms: &[&str]| {
        let mut run = sample_run(0, "store, build 1", symptoms);
        run.settings = settings.into();
        for violation in &mut run.violations {
            violation.key.settings = settings.into();
        }
        [run]
    };
    write_night(
        &root.path().join("1"),
        1,
        1,
        &with_settings("reads=stale", &[UNWRITTEN, LOST]),
        None,
    );
    write_night(&root.path().join("2"), 2, 1, &with_settings("reads=all", &[RACE, LOST]), None);
    let entry =
        "[[accept]]\nfailure = 'store with reads=all: linearizability [lost write]'\nnote = 'T-1'";
    let triage = toml::from_str(entry).unwrap();
    let archive = CampaignArchive::load_triaged(root.path(), &triage).unwrap().unwrap();
    let trends = FailureTrends::from_triaged(&archive.campaigns, &triage);
    archive.save_cache(&OutputFolder::open(root.path(), None).unwrap(), &trends).unwrap();

    let counts = "1 new failure, 2 not tested again";
    let text = render_text(&archive.campaigns, &trends).replace("\n  ", " ");
    assert!(
        text.contains(counts)
            && text.contains("reads=all (accepted), reads=stale (not tested again)"),
        "{text}"
    );
    let file = render_html(root.path(), &archive.campaigns, &trends);
    assert!(file.contains(counts) && file.contains("✕ 1 NEW"), "{file}");
    assert_eq!(render_trend_page(root.path()).unwrap(), Some(file));
}

#[test]
fn a_summary_that_an_earlier_release_merged_counts_as_clean_runs() {
    let root = scratch_dir();
    write_night(&root.path().join("first"), 1, 1, &runs_with(Some(RACE)), None);
    let summary = json!({
        "squall_fuzz": 1, "seed": 8, "verdict": "unknown", "reason": "the canary", "groups": [],
        "systems": [{"system": "store.toml", "release": "store.toml", "simulated": false, "valid": 90}],
    });
    for name in ["2026-12-01", "2026-12-02"] {
        fs::create_dir(root.path().join(name)).unwrap();
        fs::write(root.path().join(name).join("summary.json"), summary.to_string()).unwrap();
    }
    let campaigns = CampaignArchive::load(root.path()).unwrap().unwrap().campaigns;
    assert_eq!(campaigns[2].headline, "no violation in 90 runs, but the canary");
    assert_eq!(trends(root.path()).failures[0].state, FailureStatus::Gone);
}

#[test]
fn a_failure_of_an_earlier_release_continues_with_a_symptom_and_hides_no_other() {
    let root = scratch_dir();
    let news = |day: u64, runs: &[RunRecord]| -> Vec<Option<bool>> {
        let result = write_night(&root.path().join(format!("night-{day}")), day, 1, runs, None);
        result.groups.iter().map(|group| group.is_new).collect()
    };
    let mut old = runs_with(Some(LOST));
    for run in &mut old {
        run.coverage.scene = ["power of one node".to_owned()].into();
    }
    assert_eq!(news(1, &old), [None]);
    assert_eq!(news(2, &runs_with(Some(RACE))), [Some(true)], "it needs no power failure");
    assert_eq!(news(3, &runs_with(Some(LOST))), [Some(false)]);
    assert_eq!(news(4, &runs_with(Some("lost update; needs a crash"))), [Some(true)]);
    let failures = trends(root.path()).failures;
    let lost = failures.iter().find(|it| it.id.to_string().ends_with("[lost write]")).unwrap();
    assert_eq!((failures.len(), lost.first.night, lost.last.night), (3, 0, 2));
}

#[test]
fn a_failure_is_described_by_the_campaign_whose_command_reproduces_it() {
    let root = scratch_dir();
    let first = sample_run(1, "", &[RACE]);
    let rerun = RunRecord { why: RunPurpose::Again, attempt: 1, ..first.clone() };
    write_night(&root.path().join("1"), 1, 1, &[first, rerun], None);
    write_night(&root.path().join("2"), 2, 1, &[sample_run(2, "", &[RACE])], None);
    let failure = &trends(root.path()).failures[0];
    assert!(failure.example.command.ends_with("--seed=1"), "{}", failure.example.command);
    assert_eq!(failure.sentence, "Run 1 failed.");
}

#[test]
fn a_summary_says_that_a_failure_has_no_example_run() {
    let root = scratch_dir();
    let mut result = write_night(root.path(), 1, 1, &runs_with(Some(RACE)), None);
    let names_limit =
        |result: &CampaignResult| crate::jobs::fuzz::report::render_text(result).contains("--keep");
    assert!(!names_limit(&result));
    result.groups[0].folder = None;
    assert!(names_limit(&result));
}

#[test]
fn damage_is_named_beside_a_violation_and_survives_the_merge() {
    let root = scratch_dir();
    let parts = [0, 1].map(|index| {
        let dir = root.path().join(format!("part-{index}"));
        write_sample_shard(&dir, 1, CampaignShard { index, of: 2 }, &runs_with(Some(RACE)), None);
        dir
    });
    fs::write(parts[0].join("runs.jsonl"), "x\nx\nx\n").unwrap();
    let merged =
        merge_shards(&parts, None, Some(&take_merge_folder(&root.path().join("night")).unwrap()))
            .unwrap();
    let result = CampaignResult::from_campaign(&merged);
    let text = crate::jobs::fuzz::report::render_text(&result);
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in ["INVALID", "part-0/runs.jsonl, lines 1 to 3", "has lost 4 of its 7 lines"] {
        assert!(text.contains(part), "{text}");
    }
    let campaigns = CampaignArchive::load(root.path()).unwrap().unwrap().campaigns;
    assert_eq!(campaigns.len(), 1, "the shards and their merged copy are one campaign");
    assert!(campaigns[0].headline.contains("damaged"));
}

#[test]
fn a_merged_campaign_holds_the_corpus_plan_that_its_command_names() {
    use crate::jobs::fuzz::{CampaignResult, CampaignShard, RunPurpose, merge_shards, sample};
    let home = tempfile::tempdir().unwrap();
    let [corpus, shard, merged] =
        ["failed-1-0.json", "shard", "merged"].map(|it| home.path().join(it));
    std::fs::write(&corpus, "the plan").unwrap();
    let mut replay = sample::sample_run(1 << 40, "store (1)", &["lost write; needs a crash"]);
    (replay.why, replay.words[1]) = (RunPurpose::Corpus, format!("--plan={}", corpus.display()));
    sample::write_sample_shard(&shard, 1, CampaignShard::ALL, &[replay], None);
    std::fs::remove_file(corpus).unwrap();
    let campaign = merge_shards(
        std::slice::from_ref(&shard),
        None,
        Some(&take_merge_folder(&merged).unwrap()),
    )
    .unwrap();
    std::fs::remove_dir_all(shard).unwrap();
    let failure = &CampaignResult::from_campaign(&campaign).groups[0];
    let plan = failure.command.split_once("--plan=").unwrap().1;
    assert_eq!(std::fs::read_to_string(plan).unwrap(), "the plan");
    let seen = crate::jobs::fuzz::report::describe_reproduction_rate(failure);
    assert!(seen.starts_with("seen in 1 rerun or replay"), "{seen}");
}

#[test]
fn runs_with_only_another_failure_lower_the_rate_of_a_failure() {
    let (root, names) = (scratch_dir(), ["store: log: frequent", "store: log: rare"]);
    let runs = Vec::from_iter((0..12).map(|number| {
        let ending = crate::results::run_outcome::RunEnding::Complete;
        RunRecord { ending, ..sample_run(number, "store, build 1", &[RACE]) }
            .with_violations(&names[..if number < 3 { 2 } else { 1 }])
    }));
    write_night(&root.path().join("night-1"), 1, 2, &runs, None);
    let failures = trends(root.path()).failures;
    let rate = |name| failures.iter().find(|it| it.id.to_string() == name).unwrap().rate;
    assert_eq!(names.map(rate), [(12, 12), (3, 12)]);
}
