//! Finds the campaigns in a directory and summarises them, oldest first. Each summary is cached in
//! `nights.json` until the campaign's files change, so that a thousand campaigns list instantly.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use squall_checker::sorting::LightSort as _;

use super::FailureTrends;
use super::digest::CampaignDigest;
use super::summary::{CampaignSummaryFile, SUMMARY};
use crate::campaign::fuzz::{CampaignManifest, CampaignStartInfo, read_manifest};
use crate::exit::usage;
use crate::report::formatting::plural;
use crate::report::stdout;
use crate::results::versioned_json;

/// Name of the file that caches the summaries of all fuzzing campaigns and their trends.
const CACHE_FILE: &str = "nights.json";

/// Name of the JSON field that holds the cache's format version.
const FORMAT_FIELD: &str = "squall_nights";

/// Names of the files in a campaign directory. A directory written by `squall merge` may have only
/// the summary.
const FILES: [&str; 6] =
    ["night.json", "runs.jsonl", "simulated.jsonl", "shrunk.jsonl", "known.jsonl", SUMMARY];

/// A progress message is printed if at least this many campaigns are missing from the cache and
/// must be read.
const PROGRESS_THRESHOLD: usize = 20;

/// The summaries of all campaigns in one directory.
#[derive(Debug)]
pub(crate) struct CampaignArchive {
    root: PathBuf,
    pub(crate) campaigns: Vec<CampaignDigest>,
    stamps: Vec<Vec<FileSizeAndMtime>>,
    /// Whether the cache file is out of date.
    has_changed: bool,
}

/// A file's size in bytes and modification time in Unix nanoseconds.
type FileSizeAndMtime = (u64, u64);

/// The contents of `nights.json` as written, including the trends for use by other tools.
#[derive(Serialize)]
struct TrendCacheOutput<'a> {
    history: &'a FailureTrends,
    nights: Vec<CachedDigest<&'a CampaignDigest>>,
}

/// The part of `nights.json` that is read back.
#[derive(Deserialize)]
struct LoadedTrendCache {
    nights: Vec<CachedDigest<CampaignDigest>>,
}

#[derive(Serialize, Deserialize)]
struct CachedDigest<T> {
    stamps: Vec<FileSizeAndMtime>,
    night: T,
}

/// The directories of one campaign, one per shard.
pub(super) struct CampaignLocation {
    pub(super) seed: u64,
    start: CampaignStartInfo,
    pub(super) shard_dirs: Vec<PathBuf>,
    /// Whether only `summary.json` is available.
    pub(super) is_summary: bool,
    /// Latest modification time of the manifests or the summary, in Unix seconds.
    modified_s: u64,
}

impl CampaignArchive {
    /// Loads the campaigns in `root` and up to two levels below it, or returns `None` if there are
    /// none.
    ///
    /// # Errors
    /// Fails if a campaign is unreadable or was written by a later release.
    pub(crate) fn load(root: &Path) -> Result<Option<CampaignArchive>> {
        let locations = find_campaigns(root, true)?;
        if locations.is_empty() {
            return Ok(None);
        }
        let cached = read_cache(&root.join(CACHE_FILE))?;
        let cached = cached.into_iter().flat_map(|cached| cached.nights);
        let mut cached: BTreeMap<String, CachedDigest<CampaignDigest>> = cached
            .map(|cached| (cached.night.folder.clone() + &cached.night.seed.to_string(), cached))
            .collect();
        let times = campaign_timestamps_s(&locations);
        let mut archive = CampaignArchive {
            root: root.to_owned(),
            campaigns: Vec::new(),
            stamps: Vec::new(),
            has_changed: false,
        };
        let mut open = Vec::new();
        for (location, at_s) in locations.iter().zip(times) {
            let stamps = file_stamps(&location.shard_dirs);
            let name = match &location.shard_dirs[..] {
                [one] => one.strip_prefix(root).unwrap_or(one),
                all => all[0].parent().map_or(root, |it| it.strip_prefix(root).unwrap_or(it)),
            };
            let name = name.display().to_string() + &location.seed.to_string();
            match cached.remove(&name).filter(|cached| cached.stamps == stamps) {
                Some(cached) => {
                    archive.add_campaign(CampaignDigest { at_s, ..cached.night }, stamps)
                }
                None => open.push((location, at_s, stamps)),
            }
        }
        if open.len() >= PROGRESS_THRESHOLD {
            let nights = plural(open.len() as u64, "campaign");
            stdout::print_note(&format!(
                "reading {nights} in {}; later reports read only the campaigns that changed",
                root.display()
            ));
        }
        archive.has_changed = !open.is_empty() || !cached.is_empty();
        for (location, at_s, stamps) in open {
            let digest = match location.is_summary {
                true => CampaignSummaryFile::read(&location.shard_dirs[0])?
                    .map(|summary| summary.into_digest(root, &location.shard_dirs[0])),
                false => Some(CampaignDigest::read(root, &location.shard_dirs)?),
            };
            if let Some(digest) = digest {
                archive.add_campaign(CampaignDigest { at_s, ..digest }, stamps);
            }
        }
        let mut all: Vec<_> = archive.campaigns.drain(..).zip(archive.stamps.drain(..)).collect();
        all.light_sort_by(|(one, _), (other, _)| {
            (one.at_s, &one.folder).cmp(&(other.at_s, &other.folder))
        });
        (archive.campaigns, archive.stamps) = all.into_iter().unzip();
        Ok(Some(archive))
    }

    fn add_campaign(&mut self, digest: CampaignDigest, file_stamps: Vec<FileSizeAndMtime>) {
        self.campaigns.push(digest);
        self.stamps.push(file_stamps);
    }

    /// Writes the summaries and trends to `nights.json`, unless the file is up to date.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub(crate) fn save_cache(&self, trends: &FailureTrends) -> Result<()> {
        let path = self.root.join(CACHE_FILE);
        if !self.has_changed && path.exists() {
            return Ok(());
        }
        let nights = self.campaigns.iter().zip(&self.stamps);
        let nights =
            nights.map(|(night, stamps)| CachedDigest { stamps: stamps.clone(), night }).collect();
        let temp_path = path.with_extension("new");
        let written = versioned_json::write_compact(
            &temp_path,
            FORMAT_FIELD,
            &TrendCacheOutput { history: trends, nights },
        );
        written
            .and_then(|()| fs::rename(&temp_path, &path))
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

/// Reads the cached summaries, or returns `None` if the cache is missing or malformed.
fn read_cache(path: &Path) -> Result<Option<LoadedTrendCache>> {
    #[derive(Deserialize)]
    struct TrendCacheVersion {
        squall_nights: u64,
    }
    let Ok(text) = fs::read(path) else { return Ok(None) };
    // Use `serde_json` directly: the file can be megabytes long, and error locations are not
    // needed.
    let format =
        serde_json::from_slice(&text).map(|format: TrendCacheVersion| format.squall_nights);
    if let Some(later) = format.ok().filter(|format| *format != 1) {
        return Err(usage(
            format!(
                "{}: `{FORMAT_FIELD}` is {later}, but this version of Squall reads only format 1",
                path.display()
            ),
            "remove the file; Squall rebuilds it from the campaign directories",
        ));
    }
    Ok(serde_json::from_slice(&text).ok())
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
    // For each sharded campaign: its common manifest, its parent directory and its index.
    let mut shared: Vec<(CampaignManifest, PathBuf, usize)> = Vec::new();
    let mut summaries = Vec::new();
    for dir in dirs {
        let Some(manifest) = read_manifest(&dir)? else {
            summaries.extend(CampaignSummaryFile::read(&dir)?.map(|summary| (dir, summary.seed)));
            continue;
        };
        let changed_s = file_stamp(&dir.join(FILES[0])).1 / 1_000_000_000;
        let parent = dir.parent().unwrap_or(root).to_owned();
        let is_shared = manifest.of > 1;
        let common = CampaignManifest { shard: 0, complete: false, ..manifest };
        let same = shared.iter().find(|(other, beside, _)| *other == common && *beside == parent);
        match same.map(|(.., location)| &mut locations[*location]) {
            Some(location) => {
                location.shard_dirs.push(dir);
                location.modified_s = location.modified_s.max(changed_s);
            }
            None => {
                let (seed, began) = (common.seed, common.began.clone());
                if is_shared {
                    shared.push((common, parent, locations.len()));
                }
                let dirs = vec![dir];
                locations.push(CampaignLocation {
                    seed,
                    start: began,
                    shard_dirs: dirs,
                    is_summary: false,
                    modified_s: changed_s,
                });
            }
        }
    }
    let parts: BTreeSet<u64> = locations.iter().map(|location| location.seed).collect();
    for (dir, seed) in summaries.into_iter().filter(|(_, seed)| !parts.contains(seed)) {
        let changed_s = file_stamp(&dir.join(SUMMARY)).1 / 1_000_000_000;
        let (began, dirs) = (CampaignStartInfo::default(), vec![dir]);
        locations.push(CampaignLocation {
            seed,
            start: began,
            shard_dirs: dirs,
            is_summary: true,
            modified_s: changed_s,
        });
    }
    Ok(locations)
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

fn file_stamps(dirs: &[PathBuf]) -> Vec<FileSizeAndMtime> {
    dirs.iter().flat_map(|dir| FILES.map(|name| file_stamp(&dir.join(name)))).collect()
}

/// Returns a file's size and modification time, or zeros if the file is missing.
fn file_stamp(path: &Path) -> FileSizeAndMtime {
    let Ok(found) = fs::metadata(path) else { return (0, 0) };
    let changed = found.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let changed = changed.map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    (found.len(), changed)
}
