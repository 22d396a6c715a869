//! Tests that failures stored by an earlier release keep their identity when the checker rewords
//! its messages.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::history::FailureStatus;
use super::{CampaignArchive, FailureTrends, PriorFailures};
use crate::jobs::fuzz::{CampaignResult, read_shards};
use crate::jobs::sim::explore;
use crate::plan::options::plan::plan_from_args;
use crate::results::coverage;

/// The name under which release 0.2.0 stored the violations of a quorum store with R=1 and W=1.
const STORED: &str = "quorum: linearizability: key … is not linearizable";

/// Returns the name that the current checker gives to the violation in [`STORED`].
fn current_failure_name() -> String {
    let run = "quorum --r 1 --w 1 --no-write-back --nodes 3 --time 2s --rate 200 --seed";
    let found = (1..10).find_map(|seed| {
        let args: Vec<String> = format!("{run} {seed}").split(' ').map(str::to_owned).collect();
        explore::simulate_and_summarise(&plan_from_args(&args).unwrap()).keys.into_iter().next()
    });
    found.expect("R=1 and W=1 are not linearizable").to_string()
}

/// Returns pairs of a stored name and a later name of the same failure.
fn old_and_new_failure_names() -> [(&'static str, String); 4] {
    [
        (STORED, current_failure_name()),
        (STORED, "quorum: linearizability: the history of … has no linearization".into()),
        (
            "quorum: isolation: snapshot isolation (si) is broken: lost update",
            "quorum: isolation: snapshot isolation (si) is violated: lost update (P#)".into(),
        ),
        (
            "quorum: crash: node n# ended by itself at # s: signal # (SIGABRT)",
            "quorum: crash: node n# exited unexpectedly at # s: signal # (SIGABRT)".into(),
        ),
    ]
}

/// Writes a campaign directory in the format of release 0.2.0, and returns its path. The campaign
/// has one run, which failed with `failure_name`.
fn write_campaign(
    root: &Path,
    seed: u64,
    (purpose, run_arg): (&str, &str),
    failure_name: &str,
) -> PathBuf {
    let dir = root.join(format!("night-{seed}"));
    fs::create_dir(&dir).unwrap();
    let manifest = json!({
        "squall_fuzz": 1, "version": "0.2.0", "seed": seed, "systems": ["quorum"], "with": [],
        "simulated": false, "shard": 0, "of": 1, "began_s": seed * 86_400, "complete": true,
    });
    let run = json!({
        "why": purpose, "number": 0, "attempt": 0, "words": ["quorum", run_arg],
        "verdict": "invalid",
        "group": failure_name, "message": failure_name, "took_ms": 3_000,
    });
    let write = |name, line: Value| fs::write(dir.join(name), format!("{line}\n")).unwrap();
    write("night.json", manifest);
    write("runs.jsonl", run);
    dir
}

/// Loads a campaign as if `known_name` were the only failure known before it. Returns `(whether the
/// campaign's failure is new, number of known failures that did not recur)`.
fn classify_against_known_failure(
    campaign_dir: PathBuf,
    known_name: &str,
) -> (Option<bool>, usize) {
    let line = json!({"name": known_name, "message": "", "hits": 15, "runs": 16, "clean": 0});
    fs::write(campaign_dir.join("known.jsonl"), format!("{line}\n")).unwrap();
    let parts = [campaign_dir];
    let campaign = read_shards(&parts).unwrap();
    let prior = PriorFailures::load(&parts, None).expect("the campaign had a corpus");
    let result = CampaignResult::from_campaign(&campaign)
        .with_new_failures_marked(|name| prior.contains(name));
    (result.groups[0].is_new, result.not_seen.len())
}

#[test]
fn a_known_failure_that_recurs_in_new_words_is_neither_new_nor_missing() {
    let news = |run: (&str, &str), group: &str, known: &str| {
        let root = tempfile::tempdir().unwrap();
        classify_against_known_failure(write_campaign(root.path(), 1, run, group), known)
    };
    let search = ("search", "--seed=1");
    for (stored, now) in old_and_new_failure_names() {
        assert_eq!(news(search, &now, stored), (Some(false), 0), "{now}");
        // A corpus of release 0.1 has only the hash of the name, and the plan.
        let hash = coverage::short_hash(stored);
        let plan = format!("--plan=corpus/failed-{hash}-0.json");
        assert_eq!(news(("corpus", &plan), &now, &hash), (Some(false), 0), "{now}");
    }
    assert_eq!(news(search, "quorum: trace K5: another rule", STORED), (Some(true), 1));
}

#[test]
fn a_failure_that_recurs_in_new_words_is_ongoing() {
    for (stored, now) in old_and_new_failure_names() {
        let root = tempfile::tempdir().unwrap();
        write_campaign(root.path(), 1, ("search", "--seed=1"), stored);
        let latest = write_campaign(root.path(), 2, ("search", "--seed=2"), &now);
        assert!(
            PriorFailures::load(&[latest], None).unwrap().contains(&now.as_str().into()),
            "{now}"
        );
        let history = FailureTrends::from_campaigns(
            &CampaignArchive::load(root.path()).unwrap().unwrap().campaigns,
        );
        let states: Vec<FailureStatus> =
            history.failures.iter().map(|failure| failure.state).collect();
        assert_eq!(states, [FailureStatus::Ongoing], "{now}");
    }
}
