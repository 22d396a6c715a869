//! Locates histories in other tools' output: Jepsen's `store` directory, and the report of etcd's
//! robustness tests.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use chrono::NaiveDate;
use squall_checker::sorting::LightSort as _;

use crate::support::files::{names_in, parent_of};

/// Jepsen's history files in order of preference. Only `history.edn` has timestamps.
const JEPSEN_FILES: [&str; 6] = [
    "history.edn",
    "history.edn.gz",
    "history.txt",
    "history.txt.gz",
    "jepsen.log",
    "jepsen.log.gz",
];

const HISTORY_ENDINGS: [&str; 8] = ["edn", "txt", "log", "jsonl", "json", "csv", "tsv", "sqh"];

/// The file in which etcd's robustness tests save each client's operations.
const ETCD_OPERATIONS_FILE: &str = "operations.json";

/// The file in which etcd's robustness tests save each client's watch events.
const ETCD_WATCH_FILE: &str = "watch.json";

/// Reaches `store/TEST/TIME/history.edn`, also in a directory for each CI job.
const DEPTH_MAX: usize = 5;

/// Returns the history of each test in another tool's output directory. Of Jepsen's runs, that is the
/// one that `latest` points to, or else the newest of those that are named by their times. For an
/// etcd robustness report, which has one file per client, it is `dir` itself.
pub(super) fn find_histories(dir: &Path) -> Vec<PathBuf> {
    if !etcd_operation_files(dir).is_empty() {
        return vec![dir.to_path_buf()];
    }
    let alone = dir.join(ETCD_OPERATIONS_FILE);
    if alone.is_file() {
        return vec![alone];
    }
    newest_histories(dir, DEPTH_MAX)
}

/// Counts the runs of Jepsen in `dir`, whether they are the newest or not.
pub(crate) fn count_jepsen_runs(dir: &Path) -> usize {
    fn count(dir: &Path, depth: usize) -> usize {
        if own_history(dir).is_some() {
            return 1;
        }
        let inner = subdirectories(dir).into_iter().filter(|it| depth > 0 && !it.is_symlink());
        inner.map(|it| count(&it, depth - 1)).sum()
    }
    count(dir, DEPTH_MAX)
}

/// Returns the files that make up the history at `path`, which is usually just `path`.
///
/// An etcd robustness report has one file per client. If `path` is the report or one of those
/// files, all are returned, because clients read each other's writes.
pub(crate) fn history_files(path: &Path) -> Vec<PathBuf> {
    let report = if path.is_dir() {
        Some(path)
    } else if path.file_name().is_some_and(|name| name == ETCD_OPERATIONS_FILE)
        && path.parent().is_some_and(is_etcd_client_dir)
    {
        path.parent().and_then(Path::parent)
    } else {
        None
    };
    let mut clients = report.map(etcd_operation_files).unwrap_or_default();
    if clients.is_empty() {
        return vec![path.to_path_buf()];
    }
    // Clients that only watch have no operations. Operations come first, as they identify the
    // format.
    clients.extend(report.map(etcd_watch_files).unwrap_or_default());
    clients
}

fn own_history(dir: &Path) -> Option<PathBuf> {
    // An interrupted test leaves an empty history file beside its log.
    let is_history =
        |path: &PathBuf| fs::metadata(path).is_ok_and(|it| it.is_file() && it.len() > 0);
    JEPSEN_FILES.iter().map(|name| dir.join(name)).find(is_history)
}

/// Returns `history`, and the files beside it that are named like those of further tests, such as
/// `history-2.edn`. Jepsen's own files of one test differ only in their endings.
pub(super) fn with_other_histories(history: PathBuf) -> Vec<PathBuf> {
    let is_other_history = |name: &String| {
        let Some((stem, ending)) = name.split_once('.') else { return false };
        let ending = ending.strip_suffix(".gz").unwrap_or(ending);
        stem != "history" && stem.contains("history") && HISTORY_ENDINGS.contains(&ending)
    };
    let mut others = names_in(parent_of(&history));
    others.retain(is_other_history);
    others.light_sort();
    let others = Vec::from_iter(others.iter().map(|name| history.with_file_name(name)));
    [vec![history], others].concat()
}

fn newest_histories(dir: &Path, depth: usize) -> Vec<PathBuf> {
    if let Some(history) = own_history(dir) {
        return with_other_histories(history);
    }
    if depth == 0 {
        return Vec::new();
    }
    let latest = dir.join("latest");
    if latest.is_dir() {
        return newest_histories(&latest.canonicalize().unwrap_or(latest), depth - 1);
    }
    let mut found = Vec::new();
    let mut of_newest_run = Vec::new();
    for inner in subdirectories(dir) {
        let histories = newest_histories(&inner, depth - 1);
        if !is_named_by_time(&inner) {
            found.extend(histories);
        } else if !histories.is_empty() {
            of_newest_run = histories;
        }
    }
    found.extend(of_newest_run);
    // Links such as `current` lead to the same runs.
    let mut seen = BTreeSet::new();
    found.retain(|path| seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())));
    found
}

/// Recognises names such as `20260131T120000.000Z` and `2026-01-31_12-00`.
fn is_named_by_time(dir: &Path) -> bool {
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let digits = name.replace(|it| "TZ+-_.: ".contains(it), "");
    let starts_with_date =
        digits.get(..8).is_some_and(|it| NaiveDate::parse_from_str(it, "%Y%m%d").is_ok());
    let is_unix_time = name.starts_with('1') && matches!(name.len(), 10 | 13) && name == digits;
    digits.bytes().all(|it| it.is_ascii_digit())
        && (starts_with_date && name.starts_with("20") || is_unix_time)
}

fn is_etcd_client_dir(dir: &Path) -> bool {
    dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with("client-"))
}

fn etcd_operation_files(report: &Path) -> Vec<PathBuf> {
    etcd_client_files(report, ETCD_OPERATIONS_FILE)
}

fn etcd_watch_files(report: &Path) -> Vec<PathBuf> {
    etcd_client_files(report, ETCD_WATCH_FILE)
}

fn etcd_client_files(report: &Path, name: &str) -> Vec<PathBuf> {
    let clients = subdirectories(report).into_iter().filter(|dir| is_etcd_client_dir(dir));
    clients.map(|client| client.join(name)).filter(|path| path.is_file()).collect()
}

/// Returns the subdirectories of `dir`, sorted by name.
fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut dirs: Vec<PathBuf> =
        entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    dirs.light_sort();
    dirs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found_among(files: &[&str], latest: Option<&str>) -> Vec<String> {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().canonicalize().unwrap();
        for file in files {
            fs::create_dir_all(dir.join(file).parent().unwrap()).unwrap();
            fs::write(dir.join(file), "{}").unwrap();
        }
        if let Some(target) = latest {
            std::os::unix::fs::symlink(target, dir.join("latest")).unwrap();
        }
        assert_eq!(count_jepsen_runs(&dir), files.len());
        let run = |path: PathBuf| {
            path.parent().unwrap().strip_prefix(&dir).unwrap().display().to_string()
        };
        find_histories(&dir).into_iter().map(run).collect()
    }

    #[test]
    fn only_latest_and_times_choose_among_runs() {
        let [old, new] = ["20260131T120000.000Z", "20260201T080000.000+0100"];
        let file = |run: &str| format!("{run}/history.edn");
        assert_eq!(found_among(&[&file(old), &file(new)], None), [new]);
        assert_eq!(found_among(&[&file("faulty"), &file("healthy")], None), ["faulty", "healthy"]);
        assert_eq!(found_among(&[&file("1"), &file("2")], None), ["1", "2"]);
        assert_eq!(found_among(&[&file("20260131-bank"), &file(new)], None).len(), 2);
        let [bank, set] = [format!("bank/{new}"), format!("set/{old}")];
        assert_eq!(found_among(&[&file(&bank), &file(&set)], None), [&*bank, &*set]);
        assert_eq!(found_among(&[&file(&bank), &file(&set)], Some(&set)), [&*set]);
        assert_eq!(found_among(&["only/jepsen.log.gz"], None), ["only"]);
    }
}
