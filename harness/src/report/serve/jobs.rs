//! Lists the multi-run jobs in a results directory: fuzzing campaigns, comparisons and release
//! gates. Each has its own page.

use std::fs;
use std::path::Path;

use serde_json::Value;
use squall_checker::verdict::Verdict;

use super::runs::{Entry, empty};
use crate::codec;
use crate::report::Card;
use crate::report::words::shortened;

/// A kind of job that makes many runs, with the names of its output files.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Job {
    /// Identifier used in the `?kind=` filter.
    pub(super) kind: &'static str,
    /// File name of the HTML report.
    pub(super) page: &'static str,
    /// File name of the JSON result.
    data: &'static str,
    /// File name of the text report, whose first paragraph is the summary.
    text: &'static str,
}

pub(super) const JOBS: [Job; 3] = [
    Job { kind: "night", page: "fuzz.html", data: "summary.json", text: "summary.txt" },
    Job { kind: "comparison", page: "compare.html", data: "compare.json", text: "compare.txt" },
    Job { kind: "release check", page: "gate.html", data: "gate.json", text: "gate.txt" },
];

/// Returns the display name of a kind of result. URLs keep the released `?kind=` values.
pub(super) fn label(kind: &'static str) -> &'static str {
    match kind {
        "night" => "fuzzing campaign",
        "release check" => "release gate",
        other => other,
    }
}

/// The files of a job that may be served in addition to its page.
pub(super) const FILES: [&str; 12] = [
    "summary.json",
    "summary.txt",
    "summary.md",
    "compare.json",
    "compare.txt",
    "compare.csv",
    "gate.json",
    "gate.txt",
    "gate.md",
    "junit.xml",
    "plan.toml",
    "nights.json",
];

/// Maximum length of a row's summary, in characters.
const SENTENCE_MAX: usize = 200;

/// Returns the list entry of a job directory, or `None` if `dir` holds no job. `cached` is reused
/// if the result file is unchanged.
pub(super) fn entry(folder: &Path, name: &str, known: Option<&Entry>) -> Option<Entry> {
    let changed = |file: &str| fs::metadata(folder.join(file)).and_then(|it| it.modified()).ok();
    let judged = JOBS.iter().find_map(|job| Some((changed(job.data)?, job)));
    let Some((changed, job)) = judged else {
        // A campaign that is still running, was interrupted, or is one shard of several.
        let sentence = "no verdict yet: the campaign is still running, was interrupted, or is a shard that \
             needs `squall merge`";
        let card = Card { sentence: sentence.into(), ..card(folder, name) };
        let changed = changed("night.json")?;
        return Some(Entry { changed, at: changed, card, job: Some(&JOBS[0]) });
    };
    if let Some(known) = known.filter(|known| known.changed == changed) {
        return Some(known.clone());
    }
    let text = fs::read_to_string(folder.join(job.text)).unwrap_or_default();
    let paragraph = text.lines().take_while(|line| !line.trim().is_empty());
    // A comparison's summary spans several lines.
    let n_lines = if job.kind == "comparison" { usize::MAX } else { 1 };
    let first = paragraph.take(n_lines).collect::<Vec<_>>().join(" ");
    let verdict = verdict(job, folder);
    // A campaign's summary starts with its verdict, which has its own column.
    let word = verdict.map(|verdict| verdict.word().to_uppercase()).unwrap_or_default();
    let sentence = first.strip_prefix(&word).unwrap_or(&first).trim();
    let sentence = shortened(sentence, SENTENCE_MAX);
    let card = Card { verdict, sentence, ..card(folder, name) };
    Some(Entry { changed, at: changed, card, job: Some(job) })
}

/// Returns a job's card with the fields that are known before it has a verdict.
fn card(folder: &Path, name: &str) -> Card {
    let night = read(&folder.join("night.json")).unwrap_or_default();
    let systems = night["systems"].as_array().into_iter().flatten().filter_map(Value::as_str);
    Card {
        name: name.to_owned(),
        system: systems.collect::<Vec<_>>().join(", "),
        seed: night["seed"].as_u64().unwrap_or(0),
        ..empty()
    }
}

/// Reads the verdict of a job. Comparisons have none.
fn verdict(job: &Job, folder: &Path) -> Option<Verdict> {
    if job.kind == "comparison" {
        return None;
    }
    let data = read(&folder.join(job.data))?;
    if job.kind == "night" {
        return codec::from_value(&data["verdict"]).ok();
    }
    let outcomes = data.as_array()?.iter().map(|check| match check["outcome"].as_str() {
        Some("passed") => Verdict::Valid,
        Some("failed") => Verdict::Invalid,
        _ => Verdict::Unknown,
    });
    Some(Verdict::merge(outcomes))
}

fn read(path: &Path) -> Option<Value> {
    codec::from_json(&fs::read_to_string(path).ok()?).ok()
}
