//! Finds the campaigns in a directory and summarises them, oldest first. Each summary is cached in
//! `nights.json` until the campaign's files change, so that a thousand campaigns list instantly.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use squall_checker::sorting::LightSort as _;

use super::History;
use super::digest::Digest;
use super::told::{SUMMARY, Told};
use crate::campaign::fuzz::{Began, Night, read_night};
use crate::exit::usage;
use crate::report::stdout;
use crate::report::words::plural;
use crate::results::stored;

/// Cache file with the campaign summaries and the trends computed from them.
const KEPT: &str = "nights.json";

/// Name of the JSON field that holds the cache's format version.
const FORMAT: &str = "squall_nights";

/// The files of a campaign. The output of `squall merge` may contain only the last one.
const FILES: [&str; 6] =
    ["night.json", "runs.jsonl", "simulated.jsonl", "shrunk.jsonl", "known.jsonl", SUMMARY];

/// Number of uncached campaigns from which a progress note is printed.
const MANY: usize = 20;

/// The summaries of all campaigns in one directory.
#[derive(Debug)]
pub(crate) struct Shelf {
    root: PathBuf,
    pub(crate) nights: Vec<Digest>,
    stamps: Vec<Vec<Stamp>>,
    /// Whether the cache file is out of date.
    has_changed: bool,
}

/// A file's size in bytes and modification time in Unix nanoseconds.
type Stamp = (u64, u64);

/// The contents of `nights.json` as written, including the trends for use by other tools.
#[derive(Serialize)]
struct Written<'a> {
    history: &'a History,
    nights: Vec<Kept<&'a Digest>>,
}

/// The part of `nights.json` that is read back.
#[derive(Deserialize)]
struct Read {
    nights: Vec<Kept<Digest>>,
}

#[derive(Serialize, Deserialize)]
struct Kept<T> {
    stamps: Vec<Stamp>,
    night: T,
}

/// The directories of one campaign, one per shard.
pub(super) struct Place {
    pub(super) seed: u64,
    began: Began,
    pub(super) folders: Vec<PathBuf>,
    /// Whether only `summary.json` is available.
    pub(super) is_summary: bool,
    /// Latest modification time of the manifests or the summary, in Unix seconds.
    changed_s: u64,
}

impl Shelf {
    /// Loads the campaigns in `root` and up to two levels below it, or returns `None` if there are
    /// none.
    ///
    /// # Errors
    /// Fails if a campaign is unreadable or was written by a later release.
    pub(crate) fn open(root: &Path) -> Result<Option<Shelf>> {
        let places = places(root, true)?;
        if places.is_empty() {
            return Ok(None);
        }
        let kept = read_kept(&root.join(KEPT))?;
        let kept = kept.into_iter().flat_map(|kept| kept.nights);
        let mut kept: BTreeMap<String, Kept<Digest>> = kept
            .map(|kept| (kept.night.folder.clone() + &kept.night.seed.to_string(), kept))
            .collect();
        let times = times(&places);
        let mut shelf = Shelf {
            root: root.to_owned(),
            nights: Vec::new(),
            stamps: Vec::new(),
            has_changed: false,
        };
        let mut open = Vec::new();
        for (place, at_s) in places.iter().zip(times) {
            let stamps = stamps(&place.folders);
            let name = match &place.folders[..] {
                [one] => one.strip_prefix(root).unwrap_or(one),
                all => all[0].parent().map_or(root, |it| it.strip_prefix(root).unwrap_or(it)),
            };
            let name = name.display().to_string() + &place.seed.to_string();
            match kept.remove(&name).filter(|kept| kept.stamps == stamps) {
                Some(kept) => shelf.add(Digest { at_s, ..kept.night }, stamps),
                None => open.push((place, at_s, stamps)),
            }
        }
        if open.len() >= MANY {
            let nights = plural(open.len() as u64, "campaign");
            stdout::note(&format!(
                "reading {nights} in {}; later reports read only the campaigns that changed",
                root.display()
            ));
        }
        shelf.has_changed = !open.is_empty() || !kept.is_empty();
        for (place, at_s, stamps) in open {
            let night = match place.is_summary {
                true => {
                    Told::read(&place.folders[0])?.map(|told| told.digest(root, &place.folders[0]))
                }
                false => Some(Digest::read(root, &place.folders)?),
            };
            if let Some(night) = night {
                shelf.add(Digest { at_s, ..night }, stamps);
            }
        }
        let mut all: Vec<_> = shelf.nights.drain(..).zip(shelf.stamps.drain(..)).collect();
        all.light_sort_by(|(one, _), (other, _)| {
            (one.at_s, &one.folder).cmp(&(other.at_s, &other.folder))
        });
        (shelf.nights, shelf.stamps) = all.into_iter().unzip();
        Ok(Some(shelf))
    }

    fn add(&mut self, night: Digest, stamps: Vec<Stamp>) {
        self.nights.push(night);
        self.stamps.push(stamps);
    }

    /// Writes the summaries and trends to `nights.json`, unless the file is up to date.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub(crate) fn keep(&self, history: &History) -> Result<()> {
        let path = self.root.join(KEPT);
        if !self.has_changed && path.exists() {
            return Ok(());
        }
        let nights = self.nights.iter().zip(&self.stamps);
        let nights = nights.map(|(night, stamps)| Kept { stamps: stamps.clone(), night }).collect();
        let beside = path.with_extension("new");
        let written = stored::write_short(&beside, FORMAT, &Written { history, nights });
        written
            .and_then(|()| fs::rename(&beside, &path))
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

/// Reads the cached summaries, or returns `None` if the cache is missing or malformed.
fn read_kept(path: &Path) -> Result<Option<Read>> {
    #[derive(Deserialize)]
    struct Format {
        squall_nights: u64,
    }
    let Ok(text) = fs::read(path) else { return Ok(None) };
    // Use `serde_json` directly: the file can be megabytes long, and error locations are not
    // needed.
    let format = serde_json::from_slice(&text).map(|format: Format| format.squall_nights);
    if let Some(later) = format.ok().filter(|format| *format != 1) {
        return Err(usage(
            format!(
                "{}: `{FORMAT}` is {later}, but this version of Squall reads only format 1",
                path.display()
            ),
            "remove the file; Squall rebuilds it from the campaign directories",
        ));
    }
    Ok(serde_json::from_slice(&text).ok())
}

/// Finds the campaigns in `root`, in its subdirectories and, if `is_deep`, one level further down.
/// The shards of a campaign are grouped together.
///
/// # Errors
/// Fails if a campaign is unreadable or was written by a later release.
pub(super) fn places(root: &Path, is_deep: bool) -> Result<Vec<Place>> {
    let mut folders = vec![root.to_owned()];
    for child in folders_in(root) {
        let is_other = is_deep && !child.join(FILES[0]).is_file();
        let below = if is_other { folders_in(&child) } else { Vec::new() };
        folders.push(child);
        folders.extend(below);
    }
    let mut places: Vec<Place> = Vec::new();
    // For each sharded campaign: its common manifest, its parent directory and its index.
    let mut shared: Vec<(Night, PathBuf, usize)> = Vec::new();
    let mut summaries = Vec::new();
    for folder in folders {
        let Some(night) = read_night(&folder)? else {
            summaries.extend(Told::read(&folder)?.map(|told| (folder, told.seed)));
            continue;
        };
        let changed_s = stamp(&folder.join(FILES[0])).1 / 1_000_000_000;
        let parent = folder.parent().unwrap_or(root).to_owned();
        let is_shared = night.of > 1;
        let common = Night { shard: 0, complete: false, ..night };
        let same = shared.iter().find(|(other, beside, _)| *other == common && *beside == parent);
        match same.map(|(.., place)| &mut places[*place]) {
            Some(place) => {
                place.folders.push(folder);
                place.changed_s = place.changed_s.max(changed_s);
            }
            None => {
                let (seed, began) = (common.seed, common.began.clone());
                if is_shared {
                    shared.push((common, parent, places.len()));
                }
                let folders = vec![folder];
                places.push(Place { seed, began, folders, is_summary: false, changed_s });
            }
        }
    }
    let parts: BTreeSet<u64> = places.iter().map(|place| place.seed).collect();
    for (folder, seed) in summaries.into_iter().filter(|(_, seed)| !parts.contains(seed)) {
        let changed_s = stamp(&folder.join(SUMMARY)).1 / 1_000_000_000;
        let (began, folders) = (Began::default(), vec![folder]);
        places.push(Place { seed, began, folders, is_summary: true, changed_s });
    }
    Ok(places)
}

/// Returns the subdirectories of `root`, sorted by name.
fn folders_in(root: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let mut paths: Vec<PathBuf> = folders.map(|entry| entry.path()).collect();
    paths.light_sort();
    paths
}

/// Returns the time of each campaign in Unix seconds. Earlier releases did not record it, so this
/// falls back to a date in the directory name, then to the file's modification time. If those times
/// look like the result of one copy, the campaigns are ordered by name instead.
pub(super) fn times(places: &[Place]) -> Vec<u64> {
    let told = |place: &Place| place.began.began_s.or_else(|| dated(&place.folders[0]));
    let untold = || places.iter().filter(|place| told(place).is_none());
    let oldest = untold().map(|place| place.changed_s).min().unwrap_or(0);
    let newest = untold().map(|place| place.changed_s).max().unwrap_or(0);
    // No campaign takes less than 10 s, so times this close together come from a copy.
    let is_copy = newest - oldest < 10 * untold().count() as u64;
    let mut by_name: Vec<&Path> = untold().map(|place| place.folders[0].as_path()).collect();
    by_name.light_sort_by_key(|path| numbered(path));
    let ranks: BTreeMap<&Path, u64> = by_name.into_iter().zip(0..).collect();
    let by_file = |place: &Place| match ranks.get(place.folders[0].as_path()) {
        Some(rank) if is_copy => oldest + rank,
        _ => place.changed_s,
    };
    places.iter().map(|place| told(place).unwrap_or_else(|| by_file(place))).collect()
}

/// Parses the date in a directory name such as `2026-12-24` or `night-20261224`.
fn dated(folder: &Path) -> Option<u64> {
    let name = folder.file_name()?.to_str()?;
    let digits: String = name.chars().filter(char::is_ascii_digit).collect();
    let day = chrono::NaiveDate::parse_from_str(digits.get(..8)?, "%Y%m%d").ok()?;
    let is_day = (2_020..2_100).contains(&chrono::Datelike::year(&day));
    let noon = day.and_hms_opt(12, 0, 0).filter(|_| is_day)?;
    u64::try_from(noon.and_utc().timestamp()).ok()
}

/// Zero-pads the numbers in a path, so that `night-9` sorts before `night-10`.
fn numbered(folder: &Path) -> String {
    let mut name = String::new();
    let mut number = String::new();
    for letter in folder.to_string_lossy().chars().chain([' ']) {
        if letter.is_ascii_digit() {
            number.push(letter);
            continue;
        }
        if !number.is_empty() {
            name += &format!("{number:0>20}");
            number.clear();
        }
        name.push(letter);
    }
    name
}

fn stamps(folders: &[PathBuf]) -> Vec<Stamp> {
    folders.iter().flat_map(|folder| FILES.map(|name| stamp(&folder.join(name)))).collect()
}

/// Returns a file's size and modification time, or zeros if the file is missing.
fn stamp(path: &Path) -> Stamp {
    let Ok(found) = fs::metadata(path) else { return (0, 0) };
    let changed = found.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let changed = changed.map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    (found.len(), changed)
}
