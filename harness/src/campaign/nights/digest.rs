//! Summarises one campaign for trend analysis: what it tested, how often, and which failures it
//! found.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use squall_checker::verdict::Verdict;

use crate::campaign::fuzz::{
    Batch, Group, Judged, Lines, Night, Record, Task, Why, read_all, report,
};
use crate::options::plan::is_cluster_file;
use crate::results::coverage;
use crate::results::group::identity;
use crate::systems::cluster_file::Settings;

/// The summary of a campaign that trend analysis needs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// Campaign directory relative to the archive root; empty if it is the root itself.
    pub(crate) folder: String,
    /// Start time in Unix seconds, or the end time for campaigns of earlier releases.
    pub(crate) at_s: u64,
    /// Campaign seed, which also identifies directories that hold the same campaign.
    pub(crate) seed: u64,
    pub(crate) verdict: Verdict,
    /// Short description of the result.
    pub(crate) headline: String,
    /// Options of every run, except `--program`. A failure may depend on these options.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) with: Option<String>,
    /// Run counts by system name.
    pub(crate) tested: BTreeMap<String, Tested>,
    pub(crate) found: Vec<Found>,
    /// Number of valid reproduction attempts, by the hash of the failure they tried to reproduce.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) clean_again: BTreeMap<String, u32>,
}

/// The runs of one system in a campaign.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tested {
    /// Tested releases, such as `etcd 3.5.0`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) releases: BTreeSet<String>,
    /// Valid unguided runs. Invalid runs do not count, since one violation may mask another.
    pub(crate) valid: u32,
    /// Number of simulated batches (a hundred runs each) in which most runs were valid.
    #[serde(default)]
    pub(crate) simulated: u32,
}

/// A failure observed in one campaign.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Found {
    /// Identity of the failure, independent of how a release words its message.
    pub(crate) id: String,
    /// Names of the failure's groups in this campaign.
    pub(crate) names: BTreeSet<String>,
    /// One-sentence description of the failure.
    pub(crate) sentence: String,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) releases: BTreeSet<String>,
    /// Number of unguided runs that had the failure.
    pub(crate) hits: u32,
    /// Number of simulated batches that had the failure.
    #[serde(default)]
    pub(crate) simulated: u32,
    /// Number of reproduction attempts and other targeted runs that had the failure.
    #[serde(default)]
    pub(crate) again: u32,
    pub(crate) example: Example,
}

/// The command, run and plan with which to reproduce or inspect a failure.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Example {
    /// Command that reproduces the failure.
    pub(crate) command: String,
    /// Reproduction rate as `(hits, runs)`.
    pub(crate) came: (u32, u32),
    /// Directory of a failed run, relative to the archive root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) run: Option<String>,
    /// Path and size description of the minimised plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) plan: Option<(String, String)>,
}

impl Digest {
    /// Summarises the campaign whose shards are in `shard_dirs`. `root` is the archive root.
    ///
    /// # Errors
    /// Fails if a shard is unreadable or was written by a later release.
    pub(super) fn read(root: &Path, parts: &[PathBuf]) -> Result<Digest> {
        let (nights, lines) = read_all(parts)?;
        let all = (lines.records.values(), lines.batches.values());
        let shrinks: Vec<_> = lines.shrinks.values().cloned().collect();
        let judged = Judged::of(&nights, all, None)
            .with_shrinks(&shrinks, nights.iter().all(|night| night.complete))
            .with_known(lines.known.clone(), lines.records.values())
            .with_damaged(&lines.damaged)
            .with_sentences();
        let night = &nights[0];
        let folder = match parts {
            [one] => below(root, one),
            _ => below(root, parts[0].parent().unwrap_or(root)),
        };
        let mut digest = Digest {
            folder,
            at_s: 0,
            seed: night.seed,
            verdict: judged.verdict,
            headline: report::headline(&judged),
            with: Some(settings(&night.with)),
            tested: BTreeMap::new(),
            found: Vec::new(),
            clean_again: BTreeMap::new(),
        };
        let names = Systems::of(&lines);
        for record in lines.records.values() {
            digest.take(record, night, &names, &lines);
        }
        for batch in lines.batches.values().filter(|batch| batch.task != Task::Canary) {
            digest.take_simulated(batch, night);
        }
        for group in &judged.groups {
            let found = digest.found(&group.name);
            found.sentence = group.said();
            let example = Example::of(root, group);
            if example.rank() > found.example.rank() {
                found.example = example;
            }
        }
        Ok(digest)
    }

    pub(super) fn found(&mut self, name: &str) -> &mut Found {
        let id = identity(name);
        let place = self.found.iter().position(|found| found.id == id).unwrap_or_else(|| {
            self.found.push(Found { id, ..Found::default() });
            self.found.len() - 1
        });
        let found = &mut self.found[place];
        found.names.insert(name.to_owned());
        found
    }

    fn take(&mut self, record: &Record, night: &Night, names: &Systems<'_>, lines: &Lines) {
        if record.why == Why::Canary {
            return;
        }
        let release = release(record, night);
        let is_valid = record.verdict == Some(Verdict::Valid);
        if record.why == Why::Search {
            let tested = self.tested.entry(names.of_run(record)).or_default();
            tested.releases.extend(release.clone());
            tested.valid += u32::from(is_valid && record.is_sample());
        }
        if let Some(name) = &record.group {
            let found = self.found(name);
            found.releases.extend(release);
            found.hits += u32::from(record.is_sample());
            found.again += u32::from(!record.is_sample());
        } else if is_valid && let Some(hash) = repeated(record, lines) {
            *self.clean_again.entry(hash).or_default() += 1;
        }
    }

    fn take_simulated(&mut self, batch: &Batch, night: &Night) {
        let is_sample = batch.task == Task::Search && !batch.guided;
        for (system, counts) in batch.systems.iter().filter(|_| is_sample) {
            let tested = self.tested.entry(system.clone()).or_default();
            tested.releases.insert(format!("{system} {}", night.version));
            tested.simulated += u32::from(counts.valid * 2 > counts.runs());
        }
        let names: BTreeSet<&str> = batch.hits.iter().map(|hit| hit.group.as_str()).collect();
        for name in names {
            let system = name.split(": ").next().unwrap_or_default().to_owned();
            let found = self.found(name);
            found.releases.insert(format!("{system} {}", night.version));
            found.simulated += u32::from(is_sample);
        }
    }
}

impl Example {
    fn of(root: &Path, group: &Group) -> Example {
        let small = group.small.as_ref();
        let small_run = small.and_then(|small| small.example.as_ref());
        let run = group.folder.as_ref().or(small_run);
        Example {
            command: group.repeat().0,
            came: group.again,
            run: run.map(|run| below(root, Path::new(run))),
            plan: small.map(|small| (below(root, Path::new(&small.plan)), small.size.clone())),
        }
    }

    /// Returns a sort key that prefers a minimised plan, then a kept run, then a high reproduction
    /// rate.
    pub(super) fn rank(&self) -> (bool, bool, u32, bool) {
        let (came, tried) = self.came;
        let percent = (came * 100).checked_div(tried).unwrap_or(0);
        (self.plan.is_some(), self.run.is_some(), percent, !self.command.is_empty())
    }
}

/// Maps each system argument to the name that failure groups use for it. The path of a cluster file
/// may be relative to another directory, so the file cannot always be read.
struct Systems<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Systems<'a> {
    fn of(lines: &'a Lines) -> Systems<'a> {
        let named = |record: &'a Record| {
            let name = record.group.as_deref()?.split(": ").next()?;
            Some((record.system(), name))
        };
        Systems(lines.records.values().filter_map(named).collect())
    }

    fn of_run(&self, record: &Record) -> String {
        let system = record.system();
        // A release looks like `mystore, build 2d051a78` or `mystore (version 7)`.
        let told = record.release.split([',', ' ']).next().filter(|name| !name.is_empty());
        match self.0.get(system).copied().or(told) {
            Some(name) => name.to_owned(),
            None if is_cluster_file(system) => Settings::name_at(Path::new(system)),
            None => system.to_owned(),
        }
    }
}

/// Describes the release that a run tested, if it is known.
fn release(record: &Record, night: &Night) -> Option<String> {
    let commit = night.began.commit.as_deref().map(|commit| commit.get(..8).unwrap_or(commit));
    match (record.release.as_str(), commit) {
        ("", commit) if is_cluster_file(record.system()) => commit.map(|it| format!("commit {it}")),
        ("", _) => Some(format!("{} {}", record.system(), night.version)),
        (release, Some(commit)) if is_cluster_file(record.system()) => {
            Some(format!("{release}, commit {commit}"))
        }
        (release, _) => Some(release.to_owned()),
    }
}

/// Returns the hash of the failure that a run tried to reproduce, if any.
fn repeated(record: &Record, lines: &Lines) -> Option<String> {
    match record.why {
        Why::Corpus => {
            let file = record.plan_file()?.file_name()?.to_str()?;
            file.strip_prefix("failed-")?.split('-').next().map(str::to_owned)
        }
        Why::Again => {
            let mut all = lines.records.values().filter(|first| first.number == record.number);
            let first = all.find(|first| first.why.finds() && first.group.is_some())?;
            first.group.as_deref().map(coverage::name)
        }
        _ => None,
    }
}

/// Joins a campaign's options without `--program`, which differs in every campaign.
fn settings(with: &[String]) -> String {
    let mut words = with.iter();
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--program" => drop(words.next()),
            word if word.starts_with("--program=") => {}
            word => kept.push(word),
        }
    }
    kept.join(" ")
}

/// Returns `path` relative to `root`, or unchanged if it is outside `root`.
pub(super) fn below(root: &Path, path: &Path) -> String {
    path.strip_prefix(root).unwrap_or(path).display().to_string()
}
