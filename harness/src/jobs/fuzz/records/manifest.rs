//! Defines `night.json`: the parameters of a campaign, and what one of its directories holds.

use std::collections::BTreeSet;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::store::MANIFEST;
use crate::jobs::JobIdentity;
use crate::results::OutputFolder;
use crate::support::codec;

/// Format version of a campaign directory.
pub(in crate::jobs::fuzz) const FORMAT: u32 = 1;

/// The most shards that a campaign can have.
pub(crate) const SHARDS_MAX: u32 = 100_000;

/// The parameters of a campaign, which must match in all shards that are evaluated together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CampaignManifest {
    pub(crate) squall_fuzz: u32,
    pub(crate) version: String,
    pub(crate) seed: u64,
    pub(crate) systems: Vec<String>,
    /// Extra arguments passed to every run.
    #[serde(default)]
    pub(crate) with: Vec<String>,
    /// Whether all runs are simulated.
    #[serde(default)]
    pub(crate) simulated: bool,
    /// Index of the shard that wrote this directory. The field `of` holds the total number of
    /// shards.
    pub(crate) shard: u32,
    pub(crate) of: u32,
    /// Start time and tested commit.
    #[serde(flatten)]
    pub(crate) began: CampaignStartInfo,
    /// Whether this shard has finished.
    #[serde(default)]
    pub(crate) complete: bool,
    /// How many records the finished shard wrote. Earlier releases did not count them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) written: Option<RecordCounts>,
    /// Set if `squall merge` wrote this directory, which then holds the records of all shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) merged: Option<MergedShards>,
}

impl CampaignManifest {
    /// Returns the largest number of shards that the manifest states.
    pub(super) fn largest_shard_count(&self) -> u32 {
        self.of.max(self.merged.as_ref().and_then(|it| it.expected_shards).unwrap_or(0))
    }

    /// Returns whether both manifests are of the same campaign, though perhaps of different shards.
    pub(crate) fn is_same_campaign(&self, other: &CampaignManifest) -> bool {
        let common = |manifest: &CampaignManifest| CampaignManifest {
            shard: 0,
            complete: false,
            written: None,
            merged: None,
            ..manifest.clone()
        };
        common(self) == common(other)
    }

    pub(in crate::jobs::fuzz) fn write(&self, folder: &OutputFolder) -> Result<()> {
        folder.write_claimed(MANIFEST, &(codec::to_pretty_json(self) + "\n"))
    }
}

/// The number of distinct records in each file of a campaign directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordCounts {
    pub(in crate::jobs::fuzz) runs: usize,
    pub(in crate::jobs::fuzz) simulated: usize,
    pub(in crate::jobs::fuzz) shrunk: usize,
    pub(in crate::jobs::fuzz) known: usize,
}

/// What `squall merge` found out about the shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MergedShards {
    pub(in crate::jobs::fuzz) complete_shards: BTreeSet<u32>,
    /// Whether a shard had begun, but not finished.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::jobs::fuzz) interrupted: bool,
    /// The value of `--expect`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::jobs::fuzz) expected_shards: Option<u32>,
    /// The shards' start times, which tell them from those of another campaign with the same seed.
    pub(crate) shards_began_s: BTreeSet<u64>,
    /// The records that the shards had lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::jobs::fuzz) damage: Vec<String>,
}

/// Returns the indices of the shards that ran to their end.
pub(in crate::jobs::fuzz) fn complete_shards(manifests: &[CampaignManifest]) -> BTreeSet<u32> {
    let shards = manifests.iter().flat_map(|manifest| match &manifest.merged {
        Some(merged) => merged.complete_shards.clone(),
        None => manifest.complete.then_some(manifest.shard).into_iter().collect(),
    });
    shards.collect()
}

/// Returns whether a shard has begun, but has not finished.
pub(in crate::jobs::fuzz) fn is_interrupted(manifests: &[CampaignManifest]) -> bool {
    let complete = complete_shards(manifests);
    manifests.iter().any(|manifest| match &manifest.merged {
        Some(merged) => merged.interrupted,
        None => !complete.contains(&manifest.shard),
    })
}

/// Returns the shards that are absent or did not finish. `expected` overrides their number.
pub(in crate::jobs::fuzz) fn missing_shards(
    manifests: &[CampaignManifest],
    expected: Option<u32>,
) -> Vec<u32> {
    let complete = complete_shards(manifests);
    let recorded = manifests.first().map(|first| {
        first.merged.as_ref().and_then(|merged| merged.expected_shards).unwrap_or(first.of)
    });
    (0..expected.or(recorded).unwrap_or(1)).filter(|shard| !complete.contains(shard)).collect()
}

/// When a fuzzing campaign started and, in CI, which commit it tested. Both are missing from files
/// written before Squall 0.2.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct CampaignStartInfo {
    /// Unix time in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) began_s: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) commit: Option<String>,
    /// The shard's `--budget`, if it had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) budget_ms: Option<u64>,
    /// The campaign's `--runs`, if it had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) runs: Option<u64>,
    /// The hashes of the programs and files under test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) inputs: Option<JobIdentity>,
    /// See [`EarlierNames::checkouts`](crate::stored::campaign_names::EarlierNames::checkouts).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) checkouts: BTreeSet<String>,
}

/// Treats any two values as equal, so that the manifests of a campaign's shards match although the
/// shards start at different times.
impl PartialEq for CampaignStartInfo {
    fn eq(&self, _: &CampaignStartInfo) -> bool {
        true
    }
}

impl Eq for CampaignStartInfo {}

impl CampaignStartInfo {
    /// Captures the current time, and the commit from the CI environment.
    pub(in crate::jobs::fuzz) fn capture() -> CampaignStartInfo {
        // These variables are set by GitHub Actions and GitLab CI.
        let commits = ["GITHUB_SHA", "CI_COMMIT_SHA"].map(|name| std::env::var(name).ok());
        CampaignStartInfo {
            began_s: u64::try_from(chrono::Utc::now().timestamp()).ok(),
            commit: commits.into_iter().flatten().find(|commit| !commit.is_empty()),
            ..CampaignStartInfo::default()
        }
    }
}
