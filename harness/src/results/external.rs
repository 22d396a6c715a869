//! Locates histories in other tools' output: Jepsen's `store` directory, and the report of etcd's
//! robustness tests.

use std::fs;
use std::path::{Path, PathBuf};

use squall_checker::sorting::LightSort as _;

/// Jepsen's history files in order of preference. Only `history.edn` has timestamps.
const JEPSEN_FILES: [&str; 5] =
    ["history.edn", "history.edn.gz", "history.txt", "history.txt.gz", "jepsen.log"];

/// The file in which etcd's robustness tests save each client's operations.
const ETCD_OPERATIONS_FILE: &str = "operations.json";

/// The file in which etcd's robustness tests save each client's watch events.
const ETCD_WATCH_FILE: &str = "watch.json";

/// Search depth needed to reach `store/TEST/TIME/history.edn`.
const DEPTH_MAX: usize = 3;

/// Returns the path of the history in another tool's output directory. For Jepsen, this is the
/// history file of the latest test. For an etcd robustness report, which has one file per client,
/// it is `dir` itself.
pub(super) fn find_history(dir: &Path) -> Option<PathBuf> {
    if !etcd_operation_files(dir).is_empty() {
        return Some(dir.to_path_buf());
    }
    let alone = dir.join(ETCD_OPERATIONS_FILE);
    if alone.is_file() {
        return Some(alone);
    }
    let mut found = Vec::new();
    collect_jepsen_histories(dir, DEPTH_MAX, &mut found);
    // A Jepsen test's directory is named after its start time.
    found
        .into_iter()
        .max_by_key(|path| path.parent().and_then(Path::file_name).map(ToOwned::to_owned))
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

fn collect_jepsen_histories(dir: &Path, depth: usize, found: &mut Vec<PathBuf>) {
    let files = JEPSEN_FILES.iter().map(|name| dir.join(name));
    // An interrupted test leaves an empty history file beside its log.
    let is_history =
        |path: &PathBuf| fs::metadata(path).is_ok_and(|found| found.is_file() && found.len() > 0);
    if let Some(history) = files.into_iter().find(is_history) {
        found.push(history);
    } else if dir.join("latest").is_dir() {
        let latest = dir.join("latest");
        collect_jepsen_histories(
            &latest.canonicalize().unwrap_or(latest),
            depth.saturating_sub(1),
            found,
        );
    } else if depth > 0 {
        for inner in subdirectories(dir) {
            collect_jepsen_histories(&inner, depth - 1, found);
        }
    }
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
