//! Finds the campaigns in a directory, and the time at which each began.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use anyhow::Result;
use squall_checker::sorting::LightSort as _;

use crate::jobs::fuzz::{CampaignManifest, CampaignStartInfo, read_manifest};
use crate::stored::campaign_summary::{CampaignSummaryFile, SUMMARY};

/// Names of the files in a campaign directory. One that an earlier release merged has only the
/// summary.
const FILES: [&str; 6] =
    ["night.json", "runs.jsonl", "simulated.jsonl", "shrunk.jsonl", "known.jsonl", SUMMARY];

/// A file's size in bytes and modification time in Unix nanoseconds.
pub(super) type FileSizeAndMtime = (u64, u64);

/// The directories of one campaign, one per shard.
pub(super) struct CampaignLocation {
    pub(super) seed: u64,
    start: CampaignStartInfo,
    pub(super) shard_dirs: Vec<PathBuf>,
    /// The start times of the shards, whether they are merged or not.
    pub(super) shards_began_s: BTreeSet<u64>,
    is_merged: bool,
    /// Whether only `summary.json` is available.
    pub(super) is_summary: bool,
    /// Latest modification time of the manifests or the summary, in Unix seconds.
    modified_s: u64,
}

/// Finds the campaigns in `root`, in its subdirectories and, if `search_two_levels`, in theirs. The
/// shards of a campaign are grouped together.
///
/// # Errors
/// Fails if a campaign is unreadable or was written by a later release.
pub(super) fn find_campaigns(
    root: &Path,
    search_two_levels: bool,
) -> Result<Vec<CampaignLocation>> {
    let mut dirs = vec![root.to_owned()];
    for child in subdirs(root) {
        let is_other = search_two_levels && !child.join(FILES[0]).is_file();
        let below = if is_other { subdirs(&child) } else { Vec::new() };
        dirs.push(child);
        dirs.extend(below);
    }
    let mut locations: Vec<CampaignLocation> = Vec::new();
    // For each sharded campaign: the manifests of its shards, their parent directory and its index.
    let mut sharded: Vec<(Vec<CampaignManifest>, PathBuf, usize)> = Vec::new();
    for dir in dirs {
        let Some(manifest) = read_manifest(&dir)? else {
            let summary = CampaignSummaryFile::read(&dir)?;
            locations
                .extend(summary.map(|summary| CampaignLocation::from_summary(dir, summary.seed)));
            continue;
        };
        let parent = dir.parent().unwrap_or(root).to_owned();
        let location = CampaignLocation::from_manifest(dir, &manifest);
        let lacks_this_shard = |others: &[CampaignManifest]| {
            others.iter().all(|it| it.is_same_campaign(&manifest) && it.shard != manifest.shard)
        };
        let is_shard = manifest.of > 1 && !location.is_merged;
        let same = sharded
            .iter_mut()
            .find(|(others, beside, _)| is_shard && *beside == parent && lacks_this_shard(others));
        match same {
            Some((others, _, index)) => {
                others.push(manifest);
                locations[*index].add_shard(location);
            }
            None => {
                sharded.extend(is_shard.then(|| (vec![manifest], parent, locations.len())));
                locations.push(location);
            }
        }
    }
    Ok(without_duplicates(locations))
}

/// Keeps one location of each campaign that is there both merged and as shards, or merged twice.
fn without_duplicates(mut locations: Vec<CampaignLocation>) -> Vec<CampaignLocation> {
    // Prefer the most shards, then a merged directory, then records to a summary, then the newest.
    locations.light_sort_by_key(|it| {
        Reverse((it.shards_began_s.len(), it.is_merged, !it.is_summary, it.modified_s))
    });
    let mut kept: Vec<CampaignLocation> = Vec::new();
    let mut n_without_summary: BTreeMap<u64, usize> = BTreeMap::new();
    for location in locations {
        let n_unclaimed = n_without_summary.entry(location.seed).or_default();
        // A summary does not say when its shards began, so only its seed relates it to them.
        let is_duplicate = match location.is_summary {
            true => n_unclaimed.checked_sub(1).map(|left| *n_unclaimed = left).is_some(),
            false => kept.iter().any(|other| {
                (other.is_merged || location.is_merged) && other.has_shard_of(&location)
            }),
        };
        if !is_duplicate {
            *n_unclaimed += usize::from(!location.is_summary && !location.is_merged);
            kept.push(location);
        }
    }
    kept
}

impl CampaignLocation {
    pub(super) fn from_manifest(dir: PathBuf, manifest: &CampaignManifest) -> CampaignLocation {
        let merged = manifest.merged.as_ref().map(|merged| merged.shards_began_s.clone());
        CampaignLocation {
            start: manifest.began.clone(),
            is_merged: merged.is_some(),
            shards_began_s: merged.unwrap_or_else(|| manifest.began.began_s.into_iter().collect()),
            is_summary: false,
            modified_s: file_stamp(&dir.join(FILES[0])).1 / 1_000_000_000,
            ..CampaignLocation::from_summary(dir, manifest.seed)
        }
    }

    fn from_summary(dir: PathBuf, seed: u64) -> CampaignLocation {
        CampaignLocation {
            seed,
            start: CampaignStartInfo::default(),
            shards_began_s: BTreeSet::new(),
            is_merged: false,
            is_summary: true,
            modified_s: file_stamp(&dir.join(SUMMARY)).1 / 1_000_000_000,
            shard_dirs: vec![dir],
        }
    }

    pub(super) fn add_shard(&mut self, shard: CampaignLocation) {
        self.shard_dirs.extend(shard.shard_dirs);
        self.shards_began_s.extend(shard.shards_began_s);
        self.start.began_s = self.shards_began_s.first().copied();
        self.modified_s = self.modified_s.max(shard.modified_s);
    }

    /// Returns whether both locations hold the same run of a shard. A seed may be used every night.
    pub(super) fn has_shard_of(&self, other: &CampaignLocation) -> bool {
        let (ours, theirs) = (&self.shards_began_s, &other.shards_began_s);
        self.seed == other.seed
            && (ours.is_empty() || theirs.is_empty() || !ours.is_disjoint(theirs))
    }
}

/// Returns the subdirectories of `root`, sorted by name.
fn subdirs(root: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let mut paths: Vec<PathBuf> = dirs.map(|entry| entry.path()).collect();
    paths.light_sort();
    paths
}

/// Returns the start time of each campaign in Unix seconds.
///
/// Old releases did not record it. The fallback is a date in the directory name, and then the
/// modification time. If the modification times are nearly equal, the directories were copied, so
/// those campaigns are ordered by name instead.
pub(super) fn campaign_timestamps_s(locations: &[CampaignLocation]) -> Vec<u64> {
    let known_time = |location: &CampaignLocation| {
        location.start.began_s.or_else(|| date_from_name(&location.shard_dirs[0]))
    };
    let undated = || locations.iter().filter(|location| known_time(location).is_none());
    let oldest = undated().map(|location| location.modified_s).min().unwrap_or(0);
    let newest = undated().map(|location| location.modified_s).max().unwrap_or(0);
    // No campaign takes less than 10 s, so times this close together come from a copy.
    let is_copy = newest - oldest < 10 * undated().count() as u64;
    let mut by_name: Vec<&Path> =
        undated().map(|location| location.shard_dirs[0].as_path()).collect();
    by_name.light_sort_by_key(|path| natural_sort_key(path));
    let ranks: BTreeMap<&Path, u64> = by_name.into_iter().zip(0..).collect();
    let by_file = |location: &CampaignLocation| match ranks.get(location.shard_dirs[0].as_path()) {
        Some(rank) if is_copy => oldest + rank,
        _ => location.modified_s,
    };
    locations
        .iter()
        .map(|location| known_time(location).unwrap_or_else(|| by_file(location)))
        .collect()
}

/// Parses the date in a directory name such as `2026-12-24` or `night-20261224`.
fn date_from_name(dir: &Path) -> Option<u64> {
    let name = dir.file_name()?.to_str()?;
    let digits: String = name.chars().filter(char::is_ascii_digit).collect();
    let day = chrono::NaiveDate::parse_from_str(digits.get(..8)?, "%Y%m%d").ok()?;
    let is_day = (2_020..2_100).contains(&chrono::Datelike::year(&day));
    let noon = day.and_hms_opt(12, 0, 0).filter(|_| is_day)?;
    u64::try_from(noon.and_utc().timestamp()).ok()
}

/// Zero-pads the numbers in a path, so that `night-9` sorts before `night-10`.
fn natural_sort_key(dir: &Path) -> String {
    let mut name = String::new();
    let mut number = String::new();
    for character in dir.to_string_lossy().chars().chain([' ']) {
        if character.is_ascii_digit() {
            number.push(character);
            continue;
        }
        if !number.is_empty() {
            name += &format!("{number:0>20}");
            number.clear();
        }
        name.push(character);
    }
    name
}

pub(super) fn file_stamps(dirs: &[PathBuf]) -> Vec<FileSizeAndMtime> {
    dirs.iter().flat_map(|dir| FILES.map(|name| file_stamp(&dir.join(name)))).collect()
}

/// Returns a file's size and modification time, or zeros if the file is missing.
fn file_stamp(path: &Path) -> FileSizeAndMtime {
    let Ok(found) = fs::metadata(path) else { return (0, 0) };
    let changed = found.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let changed = changed.map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    (found.len(), changed)
}
