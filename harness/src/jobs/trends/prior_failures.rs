//! Finds out which failures of a campaign are new, so that its report can list them first.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use squall_checker::sorting::LightSort as _;

use super::digest::{CampaignDigest, ObservedFailure};
use super::location::{CampaignLocation, campaign_timestamps_s, find_campaigns};
use super::registry::FailureRegistry;
use crate::jobs::fuzz::known::KnownFailure;
use crate::jobs::fuzz::{read_failed_runs, read_manifest};
use crate::results::failure_key::FailureKey;
use crate::stored::campaign_summary::CampaignSummaryFile;

/// The failures of a campaign that the corpus listed, or that earlier campaigns in sibling
/// directories had found.
#[derive(Debug, Default)]
pub(crate) struct PriorFailures {
    /// For each failure of the campaign, whether it was known.
    is_known: BTreeMap<FailureKey, bool>,
    known: Vec<KnownFailure>,
    /// Whether a sibling directory holds an earlier campaign.
    pub(crate) has_earlier_campaigns: bool,
}

impl PriorFailures {
    /// Loads the failures known before the campaign in `shard_dirs`, whose report goes to `out`.
    /// Returns `None` if there is neither a corpus nor an earlier campaign.
    pub(crate) fn load(shard_dirs: &[PathBuf], out: Option<&Path>) -> Option<PriorFailures> {
        let own = read_failed_runs(shard_dirs);
        let earlier = earlier_campaigns(shard_dirs, out)?;
        let has_earlier_campaigns = !earlier.is_empty();
        if own.known.is_none() && !has_earlier_campaigns {
            return None;
        }
        let found =
            without_settings(CampaignDigest::from_records(Path::new(""), shard_dirs, &own)?);
        let mut known = own.known.unwrap_or_default();
        known.iter_mut().for_each(|it| it.key.settings.clear());
        let mut registry = FailureRegistry::default();
        for digest in earlier.iter().filter(|_| !found.is_empty()).filter_map(read_failures) {
            registry.add_campaign(&without_settings(digest));
        }
        known.iter().for_each(|known| registry.add_unless_covered(known.key.clone()));
        let n_prior = registry.len();
        let indices = registry.add_campaign(&found);
        let is_known =
            found.into_iter().zip(indices).map(|(it, index)| (it.id, index < n_prior)).collect();
        Some(PriorFailures { is_known, known, has_earlier_campaigns })
    }

    /// Returns whether the campaign's failure `key` was already known.
    pub(crate) fn contains(&self, key: &FailureKey) -> bool {
        // A triage file may have joined or revealed it.
        self.is_known
            .get(key)
            .copied()
            .unwrap_or_else(|| self.known.iter().any(|it| it.key.is_same(key)))
    }
}

/// Returns the campaigns that began before the one in `shard_dirs`, and lie beside its shards or
/// beside `out`. The oldest comes first.
fn earlier_campaigns(shard_dirs: &[PathBuf], out: Option<&Path>) -> Option<Vec<CampaignLocation>> {
    let dirs = || shard_dirs.iter().map(PathBuf::as_path).chain(out);
    let own_dirs: BTreeSet<PathBuf> = dirs().filter_map(|dir| fs::canonicalize(dir).ok()).collect();
    let roots: BTreeSet<&Path> = own_dirs.iter().filter_map(|dir| dir.parent()).collect();
    let locate = |dir: &PathBuf| {
        Some(CampaignLocation::from_manifest(dir.clone(), &read_manifest(dir).ok()??))
    };
    let own = own_dirs.iter().filter_map(locate).reduce(|mut own, shard| {
        own.add_shard(shard);
        own
    })?;
    // Skip unreadable campaigns here; `squall report` reports them.
    let siblings = roots.iter().flat_map(|root| find_campaigns(root, false).unwrap_or_default());
    // A summary does not say when it began, and one seed may be used every night.
    let is_own = |other: &CampaignLocation| {
        other.shard_dirs.iter().any(|dir| own_dirs.contains(dir))
            || !other.is_summary && other.has_shard_of(&own)
    };
    let mut all: Vec<CampaignLocation> = siblings.filter(|other| !is_own(other)).collect();
    let own_name = out.or(shard_dirs.first().map(PathBuf::as_path)).and_then(Path::file_name);
    all.push(own);
    let mut times = campaign_timestamps_s(&all);
    let (_, began_s) = all.pop().zip(times.pop())?;
    let mut earlier: Vec<_> = times.into_iter().zip(all).collect();
    // The date in the name of a summary's directory gives only the day.
    earlier.retain(|(at_s, other)| {
        let name = other.shard_dirs[0].file_name();
        (*at_s, name) < (began_s, own_name) || other.is_summary && name < own_name
    });
    earlier.light_sort_by(|(one_s, one), (other_s, other)| {
        (one_s, &one.shard_dirs).cmp(&(other_s, &other.shard_dirs))
    });
    Some(earlier.into_iter().map(|(_, location)| location).collect())
}

/// A failure is not new because it occurs under new settings.
fn without_settings(mut campaign: CampaignDigest) -> Vec<ObservedFailure> {
    for mut failure in std::mem::take(&mut campaign.found) {
        failure.id.settings.clear();
        match campaign.found.iter_mut().find(|it| it.id == failure.id) {
            Some(same) => same.absorb(&failure),
            None => campaign.found.push(failure),
        }
    }
    campaign.found
}

/// Returns the failures of the campaigns in `root` and up to two levels below it.
pub(crate) fn failures_below(root: &Path) -> Vec<FailureKey> {
    let campaigns = find_campaigns(root, true).unwrap_or_default();
    let found = campaigns.iter().filter_map(read_failures).flat_map(|it| it.found);
    found.map(|it| it.id).collect()
}

/// Summarises a campaign without its valid runs.
fn read_failures(campaign: &CampaignLocation) -> Option<CampaignDigest> {
    let (root, dirs) = (Path::new(""), &campaign.shard_dirs);
    match campaign.is_summary {
        true => Some(CampaignSummaryFile::read(&dirs[0]).ok()??.into_digest(root, &dirs[0])),
        false => CampaignDigest::from_records(root, dirs, &read_failed_runs(dirs)),
    }
}
