//! Indexes the runs in a results directory. A run's entry is cached until its report changes.

use std::collections::HashMap;
use std::fs::{self, DirEntry, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use chrono::NaiveDateTime;
use serde_json::Value;
use squall_checker::history::mark::Header;
use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use super::jobs::{self, Job};
use crate::codec;
use crate::report::Card;
use crate::results::{LATEST, RunFolder};

/// Maximum number of bytes read to find a history's header.
const HEAD_BYTES: u64 = 8 << 10;

/// A run counts as in progress if its history was modified within this time.
const QUIET: Duration = Duration::from_secs(10);

/// Number of threads that read uncached entries.
const READERS: usize = 4;

/// Cached index of the runs and jobs in a results directory.
#[derive(Debug)]
pub(super) struct Runs {
    folder: PathBuf,
    known: Mutex<HashMap<String, Entry>>,
}

/// The run list's entry for one run or job directory.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    /// Modification time of the result file, used to invalidate the cache.
    pub(super) changed: SystemTime,
    /// Start time parsed from the run's name, or else the modification time.
    pub(super) at: SystemTime,
    pub(super) card: Card,
    /// The kind of job; `None` for a single run.
    pub(super) job: Option<&'static Job>,
}

impl Entry {
    pub(super) fn of_run(changed: SystemTime, name: &str, card: Card) -> Entry {
        let begin = name.get(..16).unwrap_or_default();
        let begin = NaiveDateTime::parse_from_str(begin, "%Y%m%dT%H%M%SZ").ok();
        let at = begin.map_or(changed, |begin| begin.and_utc().into());
        // Use the directory's name, which may have changed since the report was written.
        Entry { changed, at, card: Card { name: name.to_owned(), ..card }, job: None }
    }

    /// Returns the identifier that the `?kind=` filter matches.
    pub(super) fn kind(&self) -> &'static str {
        self.job.map_or("run", |job| job.kind)
    }
}

impl Runs {
    pub(super) fn of(folder: &Path) -> Runs {
        Runs { folder: folder.to_owned(), known: Mutex::default() }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the run whose directory has exactly this name.
    pub(super) fn find(&self, name: &str) -> Option<RunFolder> {
        self.names().into_iter().find(|other| other == name).map(|name| self.at(&name))
    }

    /// Resolves a URL path to a subdirectory by matching each component against a directory
    /// listing. This prevents path traversal and never follows symbolic links.
    pub(super) fn below(&self, path: &str) -> Option<PathBuf> {
        let mut folder = self.folder.clone();
        for name in path.split('/') {
            let is_hidden = name.starts_with('.') || name == LATEST;
            let mut entries = fs::read_dir(&folder).ok()?.flatten();
            let is_it = |entry: &DirEntry| entry.file_name().to_str() == Some(name);
            let entry = entries.find(is_it).filter(|_| !is_hidden)?;
            folder = entry.file_type().ok()?.is_dir().then(|| entry.path())?;
        }
        Some(folder)
    }

    fn at(&self, name: &str) -> RunFolder {
        RunFolder::at(self.folder.join(name))
    }

    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let names = folders.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| name != LATEST && !name.starts_with('.')).collect()
    }

    /// Returns the entries of all runs and jobs, newest first, and refreshes the cache.
    pub(super) fn entries(&self) -> Vec<Entry> {
        let names = self.names();
        // Poisoning is harmless: the cache is only ever replaced as a whole.
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let part = names.len().div_ceil(READERS).max(1);
        let read = |names: &[String]| -> Vec<Entry> {
            names.iter().filter_map(|name| self.entry(name, known.get(name))).collect()
        };
        let mut read: Vec<Entry> = std::thread::scope(|scope| {
            let parts: Vec<_> =
                names.chunks(part).map(|names| scope.spawn(move || read(names))).collect();
            parts.into_iter().flat_map(|part| part.join().unwrap_or_default()).collect()
        });
        read.light_sort_by(|one, other| {
            (other.at, &other.card.name).cmp(&(one.at, &one.card.name))
        });
        let known = read.iter().map(|entry| (entry.card.name.clone(), entry.clone()));
        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = known.collect();
        read
    }

    fn entry(&self, name: &str, known: Option<&Entry>) -> Option<Entry> {
        let folder = self.at(name);
        let changed = |path: &Path| fs::metadata(path).and_then(|found| found.modified()).ok();
        let judged = [folder.report_data(), folder.verdict()];
        let judged = judged.into_iter().find_map(|path| Some((changed(&path)?, path)));
        let Some((at, path)) = judged else {
            // The run was never checked: it is still in progress or was interrupted.
            let Some(at) = changed(&folder.history()).or_else(|| changed(&folder.plan())) else {
                return jobs::entry(folder.root(), name, known);
            };
            let card = of_header(&folder).unwrap_or_else(empty);
            return Some(Entry::of_run(at, name, card));
        };
        if let Some(known) = known.filter(|it| it.changed == at && it.card.verdict.is_some()) {
            return Some(known.clone());
        }
        let card = Card::first_in(&path).or_else(|| of_verdict(&folder)).unwrap_or_else(empty);
        Some(Entry::of_run(at, name, card))
    }
}

pub(super) fn empty() -> Card {
    Card {
        name: String::new(),
        verdict: None,
        sentence: String::new(),
        system: String::new(),
        workload: String::new(),
        faults: Default::default(),
        operations: 0,
        seed: 0,
        group: None,
    }
}

/// Builds the card of a run without a verdict from its history header.
fn of_header(folder: &RunFolder) -> Option<Card> {
    let mut line = String::new();
    let history = File::open(folder.history()).ok()?.take(HEAD_BYTES);
    BufReader::new(history).read_line(&mut line).ok()?;
    let Header { system, workload, seed, .. } = codec::from_json(&line).ok()?;
    Some(Card { system, workload, seed, ..empty() })
}

/// Builds a card from `verdict.json`, for runs of older versions that have no `report.json`.
fn of_verdict(folder: &RunFolder) -> Option<Card> {
    let file = BufReader::new(File::open(folder.verdict()).ok()?);
    let verdict: Value = serde_json::from_reader(file).ok()?;
    let outcomes = verdict.pointer("/numbers/outcomes")?.as_object()?;
    let text = |path: &str| verdict.pointer(path).and_then(Value::as_str).unwrap_or_default();
    Some(Card {
        verdict: codec::from_value::<Verdict>(verdict.get("verdict")?).ok(),
        sentence: text("/findings/0/message").to_owned(),
        operations: outcomes.values().filter_map(Value::as_u64).sum(),
        seed: verdict.get("seed").and_then(Value::as_u64).unwrap_or(0),
        ..empty()
    })
}

/// Returns whether a run has no verdict and its history is still being written.
pub(super) fn goes_on(folder: &RunFolder) -> bool {
    let changed = fs::metadata(folder.history()).and_then(|found| found.modified());
    let quiet = changed.ok().and_then(|changed| changed.elapsed().ok());
    !folder.verdict().exists() && quiet.is_some_and(|quiet| quiet < QUIET)
}
