//! Summarises the campaigns in a directory, oldest first. Each summary is cached in
//! `nights.json` until the campaign's files change, so that a thousand campaigns list instantly.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use squall_checker::sorting::LightSort as _;

use super::FailureTrends;
use super::digest::CampaignDigest;
use super::location::{FileSizeAndMtime, campaign_timestamps_s, file_stamps, find_campaigns};
use crate::jobs::JobAccount;
use crate::jobs::fuzz::read_shards;
use crate::jobs::fuzz::triage::TriageFile;
use crate::results::{OutputFolder, versioned_json};
use crate::stored::campaign_summary::CampaignSummaryFile;
use crate::support::codec;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;
use crate::support::exit::usage;

/// Name of the file that caches the summaries of all fuzzing campaigns and their trends.
pub(crate) const CACHE_FILE: &str = "nights.json";

/// Name of the JSON field that holds the cache's format version.
const FORMAT_FIELD: &str = "squall_nights";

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
    /// The entries of the triage file with which the campaigns were read, as TOML.
    triage_entries: String,
}

/// The contents of `nights.json` as written, including the trends for use by other tools.
#[derive(Serialize)]
struct TrendCacheOutput<'a> {
    /// The account of the latest campaign.
    account: Option<&'a JobAccount>,
    version: &'a str,
    root: &'a Path,
    triage_entries: &'a str,
    history: &'a FailureTrends,
    nights: Vec<CachedDigest<&'a CampaignDigest>>,
}

/// The part of `nights.json` that is read back.
#[derive(Deserialize)]
struct LoadedTrendCache {
    /// The build that wrote it, since another may name failures differently.
    version: String,
    /// The directory as the user typed it, which is part of the cached commands. The caches of
    /// earlier releases lack it, and are rebuilt.
    root: PathBuf,
    triage_entries: String,
    nights: Vec<CachedDigest<CampaignDigest>>,
}

#[derive(Serialize, Deserialize)]
struct CachedDigest<T> {
    stamps: Vec<FileSizeAndMtime>,
    night: T,
}

impl CampaignArchive {
    /// Loads the campaigns in `root` and up to two levels below it, or returns `None` if there are
    /// none.
    ///
    /// # Errors
    /// Fails if a campaign is unreadable or was written by a later release.
    pub(crate) fn load(root: &Path) -> Result<Option<CampaignArchive>> {
        CampaignArchive::load_triaged(root, &TriageFile::default())
    }

    /// Like [`CampaignArchive::load`], with the violations that accompany what `triage` accepts.
    pub(crate) fn load_triaged(
        root: &Path,
        triage: &TriageFile,
    ) -> Result<Option<CampaignArchive>> {
        let triage_entries = codec::to_toml(triage);
        let locations = find_campaigns(root, true)?;
        if locations.is_empty() {
            return Ok(None);
        }
        let cached = read_cache(&root.join(CACHE_FILE))?;
        let cached = cached
            .filter(|it| {
                it.root == root
                    && it.version == crate::support::build::ID
                    && it.triage_entries == triage_entries
            })
            .into_iter()
            .flat_map(|it| it.nights);
        let mut cached: BTreeMap<String, CachedDigest<CampaignDigest>> = cached
            .map(|cached| (cached.night.folder.clone() + &cached.night.seed.to_string(), cached))
            .collect();
        let times = campaign_timestamps_s(&locations);
        let mut archive = CampaignArchive {
            root: root.to_owned(),
            campaigns: Vec::new(),
            stamps: Vec::new(),
            has_changed: false,
            triage_entries: triage_entries.clone(),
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
                false => {
                    let dirs = &location.shard_dirs;
                    let mut records = read_shards(dirs)?;
                    records.reveal_violations(triage);
                    CampaignDigest::from_records(root, dirs, &records)
                }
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
    pub(crate) fn save_cache(&self, folder: &OutputFolder, trends: &FailureTrends) -> Result<()> {
        if !self.has_changed && folder.owns(CACHE_FILE) {
            return Ok(());
        }
        let nights = self.campaigns.iter().zip(&self.stamps);
        let nights =
            nights.map(|(night, stamps)| CachedDigest { stamps: stamps.clone(), night }).collect();
        let fields = versioned_json::versioned_fields(
            FORMAT_FIELD,
            &TrendCacheOutput {
                version: crate::support::build::ID,
                account: self.campaigns.last().map(|it| &it.account),
                root: &self.root,
                triage_entries: &self.triage_entries,
                history: trends,
                nights,
            },
        );
        folder.write(CACHE_FILE, &(codec::to_json(&fields) + "\n"))
    }
}

/// Returns the triage entries that the latest report of the campaigns in `root` applied.
///
/// # Errors
/// Fails if a later release wrote that report.
pub(super) fn triage_of_latest_report(root: &Path) -> Result<TriageFile> {
    let cache = read_cache(&root.join(CACHE_FILE))?;
    Ok(cache.and_then(|it| toml::from_str(&it.triage_entries).ok()).unwrap_or_default())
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
