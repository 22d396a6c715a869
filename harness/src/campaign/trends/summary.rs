//! Reads a campaign of which only the `summary.json` written by `squall merge --out` remains.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;
use squall_checker::verdict::Verdict;

use super::digest::{CampaignDigest, FailureExample, relative_path};
use crate::codec;
use crate::exit::usage;
use crate::report::formatting::plural;

/// File name of a campaign summary.
pub(super) const SUMMARY: &str = "summary.json";

/// The summary format version that this release reads.
const FORMAT: u32 = 1;

/// The fields of `summary.json` that trend analysis needs.
#[derive(Debug, Deserialize)]
pub(super) struct CampaignSummaryFile {
    squall_fuzz: u32,
    pub(super) seed: u64,
    verdict: Verdict,
    groups: Vec<SummaryFailureEntry>,
    systems: Vec<SummarySystemEntry>,
}

#[derive(Debug, Deserialize)]
struct SummaryFailureEntry {
    name: String,
    message: String,
    #[serde(default)]
    sentence: Option<String>,
    hits: u32,
    simulated_hits: u32,
    again: (u32, u32),
    command: String,
    #[serde(default)]
    folder: Option<String>,
}

#[derive(Debug, Deserialize)]
struct SummarySystemEntry {
    system: String,
    release: String,
    simulated: bool,
    valid: u32,
}

impl CampaignSummaryFile {
    /// Reads the summary in `dir`, or returns `None` if there is none.
    ///
    /// # Errors
    /// Fails if the file is unreadable, malformed or from a later release.
    pub(super) fn read(dir: &Path) -> Result<Option<CampaignSummaryFile>> {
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

    /// Returns the names of the campaign's failure groups.
    pub(super) fn failure_names(self) -> impl Iterator<Item = String> {
        self.groups.into_iter().map(|group| group.name)
    }

    /// Converts `summary.json` to the digest that trend analysis uses. The directories of failed
    /// runs keep the paths that the user gave, so they are not relative to `root`.
    pub(super) fn into_digest(self, root: &Path, dir: &Path) -> CampaignDigest {
        debug_assert_eq!(self.squall_fuzz, FORMAT, "others are refused");
        let mut digest = CampaignDigest {
            folder: relative_path(root, dir),
            at_s: 0,
            seed: self.seed,
            verdict: self.verdict,
            headline: plural(self.groups.len() as u64, "distinct failure"),
            with: None,
            tested: Default::default(),
            found: Vec::new(),
            clean_again: Default::default(),
        };
        for system in self.systems {
            let tested = digest.tested.entry(system.system).or_default();
            tested.releases.insert(system.release);
            if !system.simulated {
                tested.valid += system.valid;
            }
        }
        for group in self.groups {
            let system = group.name.split(": ").next().unwrap_or_default();
            let releases = digest.tested.get(system).map(|it| it.releases.clone());
            let found = digest.failure_entry(&group.name);
            found.releases.extend(releases.unwrap_or_default());
            found.sentence = group.sentence.unwrap_or(group.message);
            found.hits += group.hits;
            found.simulated += group.simulated_hits;
            let run = group.folder;
            found.example =
                FailureExample { command: group.command, came: group.again, run, plan: None };
        }
        digest
    }
}
