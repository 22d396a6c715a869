//! Indexes the runs in a results directory. A run's entry is cached until its report changes.

use std::collections::HashMap;
use std::fs::{self, DirEntry, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use chrono::NaiveDateTime;
use squall_checker::history::mark::HistoryHeader;
use squall_checker::sorting::LightSort as _;

use super::jobs::{self, MultiRunJobKind};
use crate::report::RunListEntry;
use crate::results::saved_verdict::SavedVerdict;
use crate::results::{LATEST, RunDirectory};
use crate::support::codec;

/// Maximum number of bytes read to find a history's header.
const HEAD_BYTES: u64 = 8 << 10;

/// After its recorder has ended, a run has this long to get its verdict before it counts as stopped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of threads that read uncached entries.
const N_READER_THREADS: usize = 4;

/// Number of directory levels in which runs and jobs are looked for, as in `team/nights/7/part-1`.
const DEPTH_MAX: usize = 4;

/// Cached index of the runs and jobs in a results directory.
#[derive(Debug)]
pub(super) struct RunIndex {
    dir: PathBuf,
    cache: Mutex<HashMap<String, RunIndexEntry>>,
}

/// The run list's entry for one run or job directory.
#[derive(Debug, Clone)]
pub(super) struct RunIndexEntry {
    /// Modification time of the result file, used to invalidate the cache.
    pub(super) modified_at: SystemTime,
    /// Start time parsed from the run's name, or else the modification time.
    pub(super) started_at: SystemTime,
    pub(super) card: RunListEntry,
    /// The kind of job; `None` for a single run.
    pub(super) job: Option<&'static MultiRunJobKind>,
}

impl RunIndexEntry {
    pub(super) fn from_run(
        modified_at: SystemTime,
        name: &str,
        row: RunListEntry,
    ) -> RunIndexEntry {
        let begin = name.rsplit('/').next().and_then(|name| name.get(..16)).unwrap_or_default();
        let begin = NaiveDateTime::parse_from_str(begin, "%Y%m%dT%H%M%SZ").ok();
        let at = begin.map_or(modified_at, |begin| begin.and_utc().into());
        // Use the directory's name, which may have changed since the report was written.
        RunIndexEntry {
            modified_at,
            started_at: at,
            card: RunListEntry { name: name.to_owned(), ..row },
            job: None,
        }
    }

    /// Returns the identifier that the `?kind=` filter matches.
    pub(super) fn kind(&self) -> &'static str {
        self.job.map_or("run", |job| job.kind)
    }
}

impl RunIndex {
    pub(super) fn new(dir: &Path) -> RunIndex {
        RunIndex { dir: dir.to_owned(), cache: Mutex::default() }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the run with this name. Below the top level, the directory must have a history.
    pub(super) fn find(&self, name: &str) -> Option<RunDirectory> {
        let run = RunDirectory::from_path(self.resolve_subdir(name)?);
        (!name.contains('/') || run.history().is_file()).then_some(run)
    }

    /// Resolves a URL path to a subdirectory by matching each component against a directory
    /// listing. This prevents path traversal and never follows symbolic links.
    pub(super) fn resolve_subdir(&self, path: &str) -> Option<PathBuf> {
        let mut dir = self.dir.clone();
        for name in path.split('/') {
            let is_hidden = name.starts_with('.') || name == LATEST;
            let mut entries = fs::read_dir(&dir).ok()?.flatten();
            let has_name = |entry: &DirEntry| entry.file_name().to_str() == Some(name);
            let entry = entries.find(has_name).filter(|_| !is_hidden)?;
            dir = entry.file_type().ok()?.is_dir().then(|| entry.path())?;
        }
        Some(dir)
    }

    /// Replaces the first `latest` in `path` by the directory beside it to which it links.
    pub(super) fn follow_latest(&self, path: &str) -> Option<String> {
        let mut parts = Vec::from_iter(path.split('/'));
        let index = parts.iter().position(|part| *part == LATEST)?;
        let parent = match index {
            0 => self.dir.clone(),
            _ => self.resolve_subdir(&parts[..index].join("/"))?,
        };
        let target = fs::read_link(parent.join(LATEST)).ok()?;
        parts[index] = target.file_name()?.to_str()?;
        self.resolve_subdir(&parts[..=index].join("/"))?;
        Some(parts.join("/"))
    }

    /// Returns the entries of the runs and jobs inside the directory `name`.
    pub(super) fn entries_below(&self, name: &str) -> Vec<RunIndexEntry> {
        let below = RunIndex::new(&self.dir.join(name));
        let mut entries = below.entries();
        for entry in &mut entries {
            entry.card.name = format!("{name}/{}", entry.card.name);
        }
        entries
    }

    fn run_dir(&self, name: &str) -> RunDirectory {
        RunDirectory::from_path(self.dir.join(name))
    }

    /// Returns the names of the directories in `parent`, which is empty or ends with a slash.
    fn dir_names(&self, parent: &str) -> Vec<String> {
        let entries = fs::read_dir(self.dir.join(parent)).into_iter().flatten().flatten();
        let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let names = dirs.filter_map(|entry| entry.file_name().into_string().ok());
        let names = names.filter(|name| name != LATEST && !name.starts_with('.'));
        names.map(|name| format!("{parent}{name}")).collect()
    }

    /// Returns the entry of the directory `name`. If that is neither a run nor a job, returns the
    /// entries below it.
    fn entries_at(
        &self,
        name: &str,
        cached: &HashMap<String, RunIndexEntry>,
    ) -> Vec<RunIndexEntry> {
        match self.read_entry(name, cached.get(name)) {
            Some(entry) => vec![entry],
            None if name.split('/').count() >= DEPTH_MAX => Vec::new(),
            None => {
                let below = self.dir_names(&format!("{name}/"));
                below.iter().flat_map(|name| self.entries_at(name, cached)).collect()
            }
        }
    }

    /// Returns the entries of all runs and jobs, newest first, and refreshes the cache.
    pub(super) fn entries(&self) -> Vec<RunIndexEntry> {
        let names = self.dir_names("");
        // Poisoning is harmless: the cache is only ever replaced as a whole.
        let cached = self.cache.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let chunk = names.len().div_ceil(N_READER_THREADS).max(1);
        let read = |names: &[String]| -> Vec<RunIndexEntry> {
            names.iter().flat_map(|name| self.entries_at(name, &cached)).collect()
        };
        let mut read: Vec<RunIndexEntry> = std::thread::scope(|scope| {
            let parts: Vec<_> =
                names.chunks(chunk).map(|names| scope.spawn(move || read(names))).collect();
            parts.into_iter().flat_map(|chunk| chunk.join().unwrap_or_default()).collect()
        });
        read.light_sort_by(|one, other| {
            (other.started_at, &other.card.name).cmp(&(one.started_at, &one.card.name))
        });
        let cached = read.iter().map(|entry| (entry.card.name.clone(), entry.clone()));
        *self.cache.lock().unwrap_or_else(PoisonError::into_inner) = cached.collect();
        read
    }

    fn read_entry(&self, name: &str, cached: Option<&RunIndexEntry>) -> Option<RunIndexEntry> {
        let dir = self.run_dir(name);
        let changed = |path: &Path| fs::metadata(path).and_then(|found| found.modified()).ok();
        let reports = [dir.report_data(), dir.verdict()];
        let reports = reports.into_iter().find_map(|path| Some((changed(&path)?, path)));
        let Some((at, path)) = reports else {
            // The run was never checked: it is still in progress or was interrupted.
            let Some(at) = changed(&dir.history()).or_else(|| changed(&dir.plan())) else {
                return jobs::read_multi_run_job_entry(dir.root(), name, cached);
            };
            let card = list_entry_from_history_header(&dir).unwrap_or_else(empty_list_entry);
            return Some(RunIndexEntry::from_run(at, name, card));
        };
        if let Some(cached) = cached.filter(|it| it.modified_at == at && it.card.verdict.is_some())
        {
            return Some(cached.clone());
        }
        let card = RunListEntry::from_report_file(&path)
            .or_else(|| list_entry_from_verdict_file(&dir))
            .unwrap_or_else(empty_list_entry);
        Some(RunIndexEntry::from_run(at, name, card))
    }
}

pub(super) fn empty_list_entry() -> RunListEntry {
    RunListEntry {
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

/// Builds the summary shown in the run list from the history's header, for a run that has no
/// verdict.
fn list_entry_from_history_header(dir: &RunDirectory) -> Option<RunListEntry> {
    let mut line = String::new();
    let history = File::open(dir.history()).ok()?.take(HEAD_BYTES);
    BufReader::new(history).read_line(&mut line).ok()?;
    let HistoryHeader { system, workload, seed, .. } = codec::from_json(&line).ok()?;
    Some(RunListEntry { system, workload, seed, ..empty_list_entry() })
}

/// Builds the summary shown in the run list from `verdict.json`, for runs of older versions that
/// have no `report.json`.
fn list_entry_from_verdict_file(dir: &RunDirectory) -> Option<RunListEntry> {
    let saved = SavedVerdict::from_run_dir(dir)?;
    Some(RunListEntry {
        verdict: Some(saved.verdict),
        sentence: saved.findings.first().map(|it| it.message.clone()).unwrap_or_default(),
        operations: saved.n_operations()?,
        seed: saved.seed.unwrap_or(0),
        ..empty_list_entry()
    })
}

/// Returns whether a run has no verdict and its history is still being written.
pub(super) fn is_in_progress(dir: &RunDirectory) -> bool {
    let changed = fs::metadata(dir.history()).and_then(|found| found.modified());
    let idle = changed.ok().and_then(|changed| changed.elapsed().ok());
    let is_locked = File::open(dir.history())
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)));
    !dir.verdict().exists() && (is_locked || idle.is_some_and(|idle| idle < IDLE_TIMEOUT))
}
