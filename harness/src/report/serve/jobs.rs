//! Lists the multi-run jobs in a results directory: fuzzing campaigns, comparisons and release
//! gates. Each has its own page.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::Value;
use squall_checker::history::mark::SystemIdentity;
use squall_checker::verdict::Verdict;

use super::runs::{RunIndexEntry, empty_list_entry};
use crate::report::RunListEntry;
use crate::support::codec;
use crate::support::console::formatting::{COLUMNS, truncate_chars};

/// A kind of job that consists of many runs, such as a fuzzing campaign, and the names of its
/// output files.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MultiRunJobKind {
    /// Identifier used in the `?kind=` filter.
    pub(super) kind: &'static str,
    /// File name of the HTML report.
    pub(super) page: &'static str,
    /// File name of the JSON result.
    json_file: &'static str,
    /// File name of the text report, whose first paragraph is the summary.
    text_file: &'static str,
}

pub(super) const JOB_KINDS: [MultiRunJobKind; 3] = [
    MultiRunJobKind {
        kind: "night",
        page: "fuzz.html",
        json_file: "summary.json",
        text_file: "summary.txt",
    },
    MultiRunJobKind {
        kind: "comparison",
        page: "compare.html",
        json_file: "compare.json",
        text_file: "compare.txt",
    },
    MultiRunJobKind {
        kind: "release check",
        page: "gate.html",
        json_file: "gate.json",
        text_file: "gate.txt",
    },
];

/// Returns the display name for a `?kind=` value, such as "fuzzing campaign" for `night`. The
/// values themselves stay unchanged, so that existing URLs keep working.
pub(super) fn kind_label(kind: &'static str) -> &'static str {
    match kind {
        "night" => "fuzzing campaign",
        "release check" => "release gate",
        other => other,
    }
}

/// Files in the directory of a campaign, comparison or release gate that may be served, besides its
/// HTML report.
pub(super) const JOB_FILES: [&str; 12] = [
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
pub(super) fn read_multi_run_job_entry(
    dir: &Path,
    name: &str,
    cached: Option<&RunIndexEntry>,
) -> Option<RunIndexEntry> {
    let changed = |file: &str| fs::metadata(dir.join(file)).and_then(|it| it.modified()).ok();
    let finished = JOB_KINDS.iter().find_map(|job| Some((changed(job.json_file)?, job)));
    let Some((changed, job)) = finished else {
        // A campaign that is still running, was interrupted, or is one shard of several.
        let sentence = "no verdict yet: the campaign is still running, was interrupted, or is a shard that \
             needs `squall merge`";
        let card = RunListEntry { sentence: sentence.into(), ..partial_list_entry(dir, name) };
        let changed = changed("night.json")?;
        return Some(RunIndexEntry {
            modified_at: changed,
            started_at: changed,
            card,
            job: Some(&JOB_KINDS[0]),
        });
    };
    if let Some(cached) = cached.filter(|cached| cached.modified_at == changed) {
        return Some(cached.clone());
    }
    let text = fs::read_to_string(dir.join(job.text_file)).unwrap_or_default();
    let paragraph = text.lines().take_while(|line| !line.trim().is_empty());
    let lines: Vec<&str> = paragraph.collect();
    // A comparison's summary is the whole paragraph. The others' is one line, which may be wrapped.
    let is_wrapped = |pair: &[&str]| {
        let next_word = pair[1].split_whitespace().next().unwrap_or_default();
        // Entries begin at the margin, and the rows of a table have gaps.
        let is_prose = pair[1].starts_with(' ') && !pair[1].trim().contains("  ");
        let is_full = pair[0].chars().count() + 1 + next_word.len() > COLUMNS;
        job.kind == "comparison" || (is_prose && is_full)
    };
    let n_lines = 1 + lines.windows(2).take_while(|pair| is_wrapped(pair)).count();
    let first = lines.iter().take(n_lines).map(|line| line.trim()).collect::<Vec<_>>().join(" ");
    let verdict = read_job_verdict(job, dir);
    // A campaign's summary starts with its verdict, which has its own column.
    let word = verdict.map(|verdict| verdict.label().to_uppercase()).unwrap_or_default();
    let sentence = first.strip_prefix(&word).unwrap_or(&first).trim();
    let sentence = truncate_chars(sentence, SENTENCE_MAX);
    let mut card = RunListEntry { verdict, sentence, ..partial_list_entry(dir, name) };
    if job.kind == "release check" {
        card.system =
            describe_gate_systems(&read_json(&dir.join(job.json_file)).unwrap_or_default());
    }
    Some(RunIndexEntry { modified_at: changed, started_at: changed, card, job: Some(job) })
}

/// Returns the run list's row for a job such as a fuzzing campaign. Only the name, systems and seed
/// are filled in.
fn partial_list_entry(dir: &Path, name: &str) -> RunListEntry {
    let campaign = read_json(&dir.join("night.json"));
    // A merged campaign may have only its summary.
    let campaign = campaign.or_else(|| read_json(&dir.join("summary.json"))).unwrap_or_default();
    let systems = campaign["systems"].as_array().into_iter().flatten();
    let mut systems: Vec<&str> =
        systems.filter_map(|system| system.as_str().or(system["system"].as_str())).collect();
    systems.dedup();
    RunListEntry {
        name: name.to_owned(),
        system: systems.join(", "),
        seed: campaign["seed"].as_u64().unwrap_or(0),
        ..empty_list_entry()
    }
}

/// Names each system that the checks in `gate.json` tested, with its program and version, such as
/// `store (mystore 1.2)`.
fn describe_gate_systems(checks: &Value) -> String {
    let describe = |check: &Value| {
        // Results of earlier releases have only the arguments of `squall run`.
        let system = check["system"].as_str().or(check["run"].as_str()).unwrap_or_default();
        let system = Some(SystemIdentity::from_description(system).name)
            .filter(|name| !name.starts_with('-'));
        let program = &check["program"];
        let file = program["path"].as_str().and_then(|path| path.rsplit('/').next());
        let program = file.map(|file| match program["version"].as_str().unwrap_or_default() {
            version if version.contains(file) => format!("({version})"),
            "" => format!("({file})"),
            version => format!("({file} {version})"),
        });
        system.into_iter().chain(program).collect::<Vec<_>>().join(" ")
    };
    let checks = checks.as_array().into_iter().flatten();
    let systems: BTreeSet<String> = checks.map(describe).filter(|it| !it.is_empty()).collect();
    truncate_chars(&Vec::from_iter(systems).join(", "), SENTENCE_MAX)
}

/// Reads the verdict of a fuzzing campaign or release gate from its result file. Returns `None` for
/// a comparison job, which has no verdict.
fn read_job_verdict(job: &MultiRunJobKind, dir: &Path) -> Option<Verdict> {
    if job.kind == "comparison" {
        return None;
    }
    let data = read_json(&dir.join(job.json_file))?;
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

fn read_json(path: &Path) -> Option<Value> {
    codec::from_json(&fs::read_to_string(path).ok()?).ok()
}
