//! Summarises one campaign for trend analysis: what it tested, how often, and which failures it
//! found.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use squall_checker::verdict::Verdict;

use crate::jobs::JobAccount;
use crate::jobs::fuzz::triage::TriageFile;
use crate::jobs::fuzz::{
    BatchPurpose, BatchRecord, CampaignManifest, CampaignRecords, CampaignResult, FailureGroup,
    RunPurpose, RunRecord, key_for_triage, report,
};
use crate::plan::options::plan::is_cluster_file;
use crate::results::failure_key::{self, FailureKey, with_settings};
use crate::results::run_outcome::RunEnding;
use crate::results::symptom::{FaultNeed, Symptom};
use crate::stored::campaign_names::EarlierNames;
use crate::stores::identity::system_identity;
use crate::support::console::formatting::plural;

/// The summary of a campaign that trend analysis needs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CampaignDigest {
    /// Campaign directory relative to the archive root; empty if it is the root itself.
    pub(crate) folder: String,
    /// Start time in Unix seconds, or the end time for campaigns of earlier releases.
    pub(crate) at_s: u64,
    /// Campaign seed, which also identifies directories that hold the same campaign.
    pub(crate) seed: u64,
    pub(crate) verdict: Verdict,
    pub(crate) account: JobAccount,
    /// Why the campaign would not be valid even without failures, old or new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) doubt: Option<String>,
    /// Short description of the result.
    pub(crate) headline: String,
    /// The extra `squall run` options that the campaign used, apart from `--program`. They are
    /// recorded because a failure may occur only with certain options.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) with: Option<String>,
    /// Run counts by system name.
    pub(crate) tested: BTreeMap<String, SystemRunCounts>,
    pub(crate) found: Vec<ObservedFailure>,
    /// The failure that a run tried to reproduce, for each such run that passed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) clean_again: Vec<FailureKey>,
    /// The failures that may have occurred under another's name, as a missing fsync does while a
    /// plain crash loses writes too. The campaign is no evidence that they are fixed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) masked: BTreeSet<FailureKey>,
    /// For each failure of the corpus, the clean runs that it still needed to be considered fixed: after
    /// the campaign, or before it if it recurred.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) clean_runs_to_go: Vec<(FailureKey, u32)>,
    pub(crate) earlier: EarlierNames,
}

/// The runs of one system in a campaign.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SystemRunCounts {
    /// Tested releases, such as `etcd 3.5.0`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) releases: BTreeSet<String>,
    /// Number of runs with random faults that passed.
    pub(crate) valid: u32,
    /// The violations of each other such run that decided every rule. It counts as passed for the
    /// failures that it does not have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) invalid: Vec<Vec<FailureKey>>,
    /// Number of simulation batches that mostly passed. A batch is a hundred simulated runs, and
    /// counts if over half of them passed.
    #[serde(default)]
    pub(crate) simulated: u32,
}

/// A failure observed in one campaign.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ObservedFailure {
    #[serde(flatten, with = "failure_key::as_id")]
    pub(crate) id: FailureKey,
    /// The keys by which a triage file judges it: one for each failure that it has absorbed.
    pub(crate) triage_keys: Vec<FailureKey>,
    /// One-sentence description of the failure.
    pub(crate) sentence: String,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) releases: BTreeSet<String>,
    /// Number of runs with random faults that hit the failure.
    pub(crate) hits: u32,
    /// Number of simulation batches, of a hundred runs each, in which the failure occurred.
    #[serde(default)]
    pub(crate) simulated: u32,
    /// Number of runs that hit the failure but do not count towards its rate, such as deliberate
    /// attempts to reproduce it.
    #[serde(default)]
    pub(crate) again: u32,
    pub(crate) example: FailureExample,
    /// For a failure without a symptom, the kinds of the faults that preceded its violations. They
    /// rule out some of the symptoms that it could have had.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) preceding_faults: BTreeSet<String>,
}

/// In [`ObservedFailure::preceding_faults`], stands for a violation before the first fault.
const NO_FAULT: &str = "none";

/// In [`ObservedFailure::preceding_faults`], stands for a run that recorded no faults.
const UNKNOWN_FAULT: &str = "unknown";

impl ObservedFailure {
    /// Returns what the failure may need according to its preceding faults, if they are known.
    pub(crate) fn preceding_fault_needs(&self) -> Option<BTreeSet<FaultNeed>> {
        let kinds = &self.preceding_faults;
        let needs = kinds.iter().flat_map(|kind| match kind.as_str() {
            NO_FAULT => &[FaultNeed::Nothing],
            kind => FaultNeed::candidates_for(kind),
        });
        (!kinds.is_empty() && !kinds.contains(UNKNOWN_FAULT)).then(|| needs.copied().collect())
    }

    /// Adds the faults of a `scene`, in which each is described like `kill of the leader`.
    pub(crate) fn add_preceding_faults<'a>(&mut self, scene: impl Iterator<Item = &'a String>) {
        let kinds = scene.filter_map(|fault| fault.split(' ').next());
        self.preceding_faults.extend(kinds.map(str::to_owned));
    }

    /// Adds the occurrences of `other`, which turned out to be the same failure.
    pub(crate) fn absorb(&mut self, other: &ObservedFailure) {
        self.triage_keys.extend(other.triage_keys.iter().cloned());
        self.releases.extend(other.releases.iter().cloned());
        self.hits += other.hits;
        self.simulated += other.simulated;
        self.again += other.again;
    }
}

/// The command, run and plan with which to reproduce or inspect a failure.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct FailureExample {
    /// Command that reproduces the failure.
    pub(crate) command: String,
    /// How often the failure reproduced, as `(successful attempts, all attempts)`.
    pub(crate) came: (u32, u32),
    /// Directory of a failed run, relative to the archive root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) run: Option<String>,
    /// The minimised plan that reproduces the failure, as `(file path, text describing its size)`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) plan: Option<(String, String)>,
}

impl CampaignDigest {
    /// Returns the campaign's options in one spelling, which stored digests may not have.
    pub(crate) fn options(&self) -> Option<String> {
        let with = self.with.as_ref()?;
        options_without_program(&Vec::from_iter(with.split_whitespace())).or(Some(with.clone()))
    }

    /// Returns whether the campaign made random runs of `system`, with any settings.
    pub(crate) fn has_tested(&self, system: &str) -> bool {
        let with_any_settings = format!("{system} with ");
        self.tested.keys().any(|name| name == system || name.starts_with(&with_any_settings))
    }

    /// Returns the campaign's own count of the clean runs that would confirm a fix of the failure `id`,
    /// if its corpus lists that.
    pub(crate) fn clean_runs_to_go_for(&self, id: &FailureKey) -> Option<u32> {
        self.clean_runs_to_go.iter().filter(|it| it.0.is_same(id)).map(|it| it.1).max()
    }

    /// Joins the failures that `triage` declares to be the same.
    pub(crate) fn apply_triage(&mut self, triage: &TriageFile) {
        let triage = triage.adapted_to(&self.earlier);
        for mut failure in std::mem::take(&mut self.found) {
            failure.id = triage.root(&failure.id).clone();
            match self.found.iter_mut().find(|it| it.id == failure.id) {
                Some(same) => same.absorb(&failure),
                None => self.found.push(failure),
            }
        }
        let all = self.clean_runs_to_go.clone();
        for (name, to_go) in &mut self.clean_runs_to_go {
            // The fix of one is the fix of all.
            let same = all.iter().filter(|it| triage.joins(&it.0, name));
            *to_go = same.fold(*to_go, |least, it| least.min(it.1));
            *name = triage.root(name).clone();
        }
    }

    /// Summarises the campaign that was read from `shard_dirs`. `root` is the archive root.
    pub(crate) fn from_records(
        root: &Path,
        shard_dirs: &[PathBuf],
        lines: &CampaignRecords,
    ) -> Option<CampaignDigest> {
        let result = CampaignResult::by_settings(lines);
        let manifest = lines.manifests.first()?;
        let dir = match shard_dirs {
            [one] => relative_path(root, one),
            _ => relative_path(root, shard_dirs[0].parent().unwrap_or(root)),
        };
        let mut digest = CampaignDigest {
            folder: dir,
            at_s: 0,
            seed: manifest.seed,
            verdict: result.verdict,
            account: result.account.clone(),
            doubt: result.reason.clone().filter(|_| !is_about_replays(&result)),
            headline: headline_without_run_count(&result.clone().with_settings_joined()),
            with: options_without_program(&manifest.with),
            tested: BTreeMap::new(),
            found: Vec::new(),
            clean_again: Vec::new(),
            masked: BTreeSet::new(),
            clean_runs_to_go: Vec::new(),
            earlier: lines.earlier.clone(),
        };
        for known in lines.known.iter().flatten().filter(|it| !it.untested) {
            let open =
                result.not_seen.iter().find(|it| it.known.key == known.key).map(|it| it.to_go);
            let is_fixed = result.fixed.iter().any(|it| it.key == known.key);
            let to_go = open.or(is_fixed.then_some(0)).unwrap_or(known.clean_runs_remaining());
            digest.clean_runs_to_go.push((known.key.clone(), to_go));
        }
        for record in lines.records.values() {
            digest.add_run(record, manifest, lines);
        }
        for batch in lines.batches.values().filter(|batch| batch.task != BatchPurpose::Canary) {
            digest.add_batch(batch, manifest);
        }
        for group in &result.groups {
            let failure = digest.failure_entry(&group.key);
            failure.triage_keys = vec![key_for_triage(&group.key, lines.records.values())];
            failure.sentence = group.summary();
            let example = FailureExample::from_group(root, group);
            if example.usefulness_sort_key() > failure.example.usefulness_sort_key() {
                failure.example = example;
            }
        }
        Some(digest)
    }

    pub(crate) fn failure_entry(&mut self, id: &FailureKey) -> &mut ObservedFailure {
        let index = self.found.iter().position(|failure| failure.id == *id).unwrap_or_else(|| {
            let (id, triage_keys) = (id.clone(), vec![id.clone()]);
            self.found.push(ObservedFailure { id, triage_keys, ..ObservedFailure::default() });
            self.found.len() - 1
        });
        &mut self.found[index]
    }

    fn add_run(
        &mut self,
        record: &RunRecord,
        manifest: &CampaignManifest,
        records: &CampaignRecords,
    ) {
        if record.why == RunPurpose::Canary {
            return;
        }
        let release = describe_tested_version(record, manifest);
        let is_valid = record.verdict == Some(Verdict::Valid);
        if record.why == RunPurpose::Search {
            let system = system_identity(record.system(), &manifest.systems);
            let tested = self.tested.entry(with_settings(&system, &record.settings)).or_default();
            tested.releases.extend(release.clone());
            tested.valid += u32::from(is_valid && record.counts_towards_rates());
            if record.has_failed()
                && record.ending == RunEnding::Complete
                && record.counts_towards_rates()
            {
                tested
                    .invalid
                    .push(record.violations.iter().map(|it| it.key.without_needs()).collect());
            }
        }
        for key in BTreeSet::from_iter(record.failures()) {
            self.add_failure(record, key, release.as_ref());
        }
        self.clean_again.extend(is_valid.then(|| failure_to_reproduce(record, records)).flatten());
    }

    fn add_failure(&mut self, record: &RunRecord, key: &FailureKey, release: Option<&String>) {
        let failure = self.failure_entry(key);
        failure.releases.extend(release.cloned());
        failure.hits += u32::from(record.counts_towards_rates());
        failure.again += u32::from(!record.counts_towards_rates());
        let Some(observed) =
            record.violation_of(key).map(|it| &it.key.symptom).filter(|it| !it.is_empty())
        else {
            let had_faults = !record.coverage.faults.is_empty();
            failure.add_preceding_faults(record.coverage.scene.iter());
            if record.coverage.scene.is_empty() {
                let is_known = had_faults || record.words.iter().any(|it| it.ends_with(NO_FAULT));
                let kind = if is_known { NO_FAULT } else { UNKNOWN_FAULT };
                failure.preceding_faults.insert(kind.into());
            }
            return;
        };
        if observed.needs.first().is_some_and(|need| *need != FaultNeed::Nothing) {
            let likely = Symptom { needs: observed.needs[..1].to_vec(), ..observed.clone() };
            self.masked.insert(key.with_symptom(likely));
        }
    }

    fn add_batch(&mut self, batch: &BatchRecord, manifest: &CampaignManifest) {
        let is_sample = batch.task == BatchPurpose::Search && !batch.guided;
        for (system, counts) in batch.systems.iter().filter(|_| is_sample) {
            let tested = self.tested.entry(system.clone()).or_default();
            tested.releases.insert(format!("{system} {}", manifest.version));
            tested.simulated += u32::from(counts.valid * 2 > counts.n_runs());
        }
        for key in BTreeSet::from_iter(batch.hits.iter().map(|hit| &hit.group)) {
            let failure = self.failure_entry(key);
            failure.releases.insert(format!("{} {}", key.system, manifest.version));
            failure.simulated += u32::from(is_sample);
        }
    }
}

impl FailureExample {
    fn from_group(root: &Path, group: &FailureGroup) -> FailureExample {
        let small = group.small.as_ref();
        let small_run = small.and_then(|small| small.example.as_ref());
        let run = group.folder.as_ref().or(small_run);
        FailureExample {
            command: group.reproduce_command().0,
            came: group.again,
            run: run.map(|run| relative_path(root, Path::new(run))),
            plan: small
                .map(|small| (relative_path(root, Path::new(&small.plan)), small.size.clone())),
        }
    }

    /// Returns a sort key that is greater for more useful examples. Having a minimised plan matters
    /// most, then having a saved run directory, then the reproduction rate.
    pub(crate) fn usefulness_sort_key(&self) -> (bool, bool, u32, bool) {
        let (came, tried) = self.came;
        let percent = (came * 100).checked_div(tried).unwrap_or(0);
        (self.plan.is_some(), self.run.is_some(), percent, !self.command.is_empty())
    }
}

/// Returns a campaign's headline for the list of campaigns. It leaves out how many replays would
/// confirm a fix, because the trend report answers that from all campaigns.
fn headline_without_run_count(result: &CampaignResult) -> String {
    let n_missed = result.not_seen.len() as u64;
    let reason = match is_about_replays(result) {
        true => Some(format!("{} did not recur", plural(n_missed, "known failure"))),
        false => result.reason.clone(),
    };
    report::headline(&CampaignResult { reason, ..result.clone() })
}

/// Returns whether a campaign lacks only the replays that would confirm a fix.
fn is_about_replays(result: &CampaignResult) -> bool {
    !result.not_seen.is_empty()
        && result.missing_shards.is_empty()
        && result.damage.is_empty()
        && result.account.supports_success()
}

/// Describes the release that a run tested, if it is known.
fn describe_tested_version(record: &RunRecord, manifest: &CampaignManifest) -> Option<String> {
    let commit = manifest.began.commit.as_deref().map(|commit| commit.get(..8).unwrap_or(commit));
    match (record.release.as_str(), commit) {
        ("", commit) if is_cluster_file(record.system()) => commit.map(|it| format!("commit {it}")),
        ("", _) => Some(format!("{} {}", record.system(), manifest.version)),
        (release, Some(commit)) if is_cluster_file(record.system()) => {
            Some(format!("{release}, commit {commit}"))
        }
        (release, _) => Some(release.to_owned()),
    }
}

/// Returns the failure that a run tried to reproduce, if any.
fn failure_to_reproduce(record: &RunRecord, records: &CampaignRecords) -> Option<FailureKey> {
    match record.why {
        RunPurpose::Corpus => {
            let plan = record.plan_file()?;
            Some(
                records
                    .known
                    .iter()
                    .flatten()
                    .find(|known| known.has_plan_file(&plan))?
                    .key
                    .clone(),
            )
        }
        RunPurpose::Again => {
            let all = records.records.values().filter(|first| first.number == record.number);
            all.filter(|first| first.why.is_search_or_corpus())
                .flat_map(RunRecord::failures)
                .next()
                .cloned()
        }
        _ => None,
    }
}

/// Joins a campaign's options in one spelling. The program differs in every campaign, and settings
/// are part of the system's name, so both are left out.
fn options_without_program(args: &[impl AsRef<str>]) -> Option<String> {
    let mut options = crate::plan::options::run_options::RunOptions::parse(args).ok()?;
    (options.program.program, options.test.set) = Default::default();
    Some(options.to_args().join(" "))
}

/// Returns `path` relative to `root`, or unchanged if it is outside `root`.
pub(crate) fn relative_path(root: &Path, path: &Path) -> String {
    path.strip_prefix(root).unwrap_or(path).display().to_string()
}
