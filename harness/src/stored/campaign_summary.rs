//! Reads a campaign of which only `summary.json` remains. Earlier releases of `squall merge --out`
//! wrote no records.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde::de::IgnoredAny;
use squall_checker::verdict::Verdict;

use crate::jobs::JobAccount;
use crate::jobs::trends::digest::{CampaignDigest, FailureExample, relative_path};
use crate::results::failure_key::{self, FailureKey, with_settings};
use crate::stored::campaign_names::EarlierNames;
use crate::stores::identity::{DEFAULT_FILE, system_identity};
use crate::support::codec;
use crate::support::console::formatting::plural;
use crate::support::exit::usage;

/// File name of a campaign summary.
pub(crate) const SUMMARY: &str = "summary.json";

/// The summary format version that this release reads.
const FORMAT: u32 = 1;

/// Number of simulated runs in a batch, the unit in which trends count them.
const RUNS_PER_BATCH: u32 = 100;

/// The fields of `summary.json` that trend analysis needs.
#[derive(Debug, Deserialize)]
pub(crate) struct CampaignSummaryFile {
    squall_fuzz: u32,
    pub(crate) seed: u64,
    verdict: Verdict,
    #[serde(default)]
    account: Option<JobAccount>,
    groups: Vec<SummaryFailureEntry>,
    systems: Vec<SummarySystemEntry>,
    #[serde(default)]
    reason: Option<String>,
    #[serde(default)]
    not_seen: Vec<IgnoredAny>,
}

#[derive(Debug, Clone, Deserialize)]
struct SummaryFailureEntry {
    #[serde(flatten, with = "failure_key::as_name")]
    key: FailureKey,
    #[serde(default)]
    seen_with: Vec<SummarySettingsEntry>,
    message: String,
    #[serde(default)]
    sentence: Option<String>,
    hits: u32,
    simulated_hits: u32,
    again: (u32, u32),
    command: String,
    #[serde(default)]
    folder: Option<String>,
    #[serde(default)]
    scenes: BTreeMap<String, u32>,
}

#[derive(Debug, Clone, Deserialize)]
struct SummarySettingsEntry {
    settings: String,
    hits: u32,
}

impl SummaryFailureEntry {
    /// Returns one entry for each of the failure's settings.
    fn by_settings(self) -> Vec<SummaryFailureEntry> {
        if self.seen_with.is_empty() {
            return vec![self];
        }
        let part = |seen: &SummarySettingsEntry| SummaryFailureEntry {
            key: self.key.with_settings(&seen.settings),
            hits: seen.hits,
            ..self.clone()
        };
        self.seen_with.iter().map(part).collect()
    }
}

#[derive(Debug, Deserialize)]
struct SummarySystemEntry {
    system: String,
    release: String,
    #[serde(default)]
    settings: String,
    simulated: bool,
    valid: u32,
    #[serde(default)]
    invalid: u32,
    #[serde(default)]
    undecided: u32,
    #[serde(default)]
    faults: BTreeMap<String, u64>,
}

impl CampaignSummaryFile {
    /// Reads the summary in `dir`, or returns `None` if there is none.
    ///
    /// # Errors
    /// Fails if the file is unreadable, malformed or from a later release.
    pub(crate) fn read(dir: &Path) -> Result<Option<CampaignSummaryFile>> {
        let path = dir.join(SUMMARY);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.with_context(|| format!("cannot read {}", path.display()))?,
        };
        // Other tools also write files named `summary.json`.
        if !text.contains("\"squall_fuzz\"") {
            return Ok(None);
        }
        #[derive(Deserialize)]
        struct SummaryFormat {
            squall_fuzz: u32,
        }
        let refusal = |why: String| usage(format!("{}: {why}", path.display()), "");
        let format: SummaryFormat =
            codec::from_json(&text).map_err(|error| refusal(error.to_string()))?;
        if format.squall_fuzz != FORMAT {
            return Err(refusal(format!(
                "`squall_fuzz` is {}, but this version of Squall reads only format {FORMAT}",
                format.squall_fuzz
            )));
        }
        codec::from_json(&text).map(Some).map_err(|error| refusal(error.to_string()))
    }

    fn headline(&self) -> String {
        let n_runs = self.systems.iter().map(|it| it.valid + it.invalid + it.undecided);
        let runs = plural(n_runs.map(u64::from).sum(), "run");
        match (self.groups.len() as u64, self.not_seen.len() as u64, &self.reason) {
            (0, 0, None) => format!("no violation in {runs}"),
            (0, 0, Some(reason)) => format!("no violation in {runs}, but {reason}"),
            (0, n_missed, _) => {
                let missed = plural(n_missed, "known failure");
                format!("no violation in {runs}, but {missed} did not recur")
            }
            (n_failures, ..) => format!("{} in {runs}", plural(n_failures, "distinct failure")),
        }
    }

    /// Converts `summary.json` to the digest that trend analysis uses. The directories of failed
    /// runs keep the paths that the user gave, so they are not relative to `root`.
    pub(crate) fn into_digest(self, root: &Path, dir: &Path) -> CampaignDigest {
        debug_assert_eq!(self.squall_fuzz, FORMAT, "others are refused");
        let account_of = |it: &SummarySystemEntry| {
            let (mut account, conclusive) =
                (JobAccount::default(), u64::from(it.valid + it.invalid));
            account.add_runs(conclusive + u64::from(it.undecided), conclusive, it.faults.keys());
            account
        };
        let parts: Vec<JobAccount> = self.systems.iter().map(account_of).collect();
        let account = self.account.clone().unwrap_or_else(|| JobAccount::combine(&parts));
        let systems: Vec<String> = self.systems.iter().map(|it| it.system.clone()).collect();
        let identities: Vec<String> =
            systems.iter().map(|it| system_identity(it, &systems)).collect();
        let others = self
            .groups
            .iter()
            .map(|it| it.key.system.clone())
            .filter(|it| !identities.contains(it));
        let checkouts = others.filter(|_| identities.iter().any(|it| it == DEFAULT_FILE)).collect();
        let mut digest = CampaignDigest {
            earlier: EarlierNames { checkouts, ..EarlierNames::default() },
            doubt: self
                .reason
                .clone()
                .filter(|_| self.not_seen.is_empty() || !account.supports_success()),
            account,
            folder: relative_path(root, dir),
            at_s: 0,
            seed: self.seed,
            verdict: self.verdict,
            headline: self.headline(),
            with: None,
            tested: Default::default(),
            found: Vec::new(),
            clean_again: Default::default(),
            masked: Default::default(),
            clean_runs_to_go: Vec::new(),
        };
        for system in self.systems {
            let name = system_identity(&system.system, &systems);
            let tested = digest.tested.entry(with_settings(&name, &system.settings));
            let tested = tested.or_default();
            // The path of a cluster file stands in for a release that is unknown.
            tested.releases.extend(Some(system.release).filter(|it| *it != system.system));
            match system.simulated {
                true => tested.simulated += system.valid / RUNS_PER_BATCH,
                false => tested.valid += system.valid,
            }
        }
        for group in self.groups.into_iter().flat_map(SummaryFailureEntry::by_settings) {
            let key = digest.earlier.adopt(&group.key);
            let releases =
                digest.tested.get(&key.system_with_settings()).map(|it| it.releases.clone());
            let found = digest.failure_entry(&key);
            found.releases.extend(releases.unwrap_or_default());
            found.sentence = group.sentence.unwrap_or(group.message);
            found.hits += group.hits;
            // A batch lists at most two runs of a failure.
            found.simulated += group.simulated_hits.div_ceil(2);
            // A run without a scene had its violation before the first fault.
            if group.scenes.values().sum::<u32>() >= group.hits {
                found.add_preceding_faults(group.scenes.keys());
            }
            let run = group.folder;
            found.example =
                FailureExample { command: group.command, came: group.again, run, plan: None };
        }
        digest
    }
}
