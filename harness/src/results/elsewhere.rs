//! Locates histories in other tools' output: Jepsen's `store` directory, and the report of etcd's
//! robustness tests.

use std::fs;
use std::path::{Path, PathBuf};

use squall_checker::sorting::LightSort as _;

/// Jepsen's history files in order of preference. Only `history.edn` has timestamps.
const OF_JEPSEN: [&str; 5] =
    ["history.edn", "history.edn.gz", "history.txt", "history.txt.gz", "jepsen.log"];

/// The file in which etcd's robustness tests save each client's operations.
const OF_ETCD: &str = "operations.json";

/// The file in which etcd's robustness tests save each client's watch events.
const WATCHES_OF_ETCD: &str = "watch.json";

/// Search depth needed to reach `store/TEST/TIME/history.edn`.
const DEPTH_MAX: usize = 3;

/// Finds the history in `dir`: a file, or `dir` itself if its [`history_files`] form one history.
/// Among several tests, it picks the latest.
pub(super) fn history_in(folder: &Path) -> Option<PathBuf> {
    if !clients_of(folder).is_empty() {
        return Some(folder.to_path_buf());
    }
    let alone = folder.join(OF_ETCD);
    if alone.is_file() {
        return Some(alone);
    }
    let mut found = Vec::new();
    collect(folder, DEPTH_MAX, &mut found);
    // A Jepsen test's directory is named after its start time.
    found
        .into_iter()
        .max_by_key(|path| path.parent().and_then(Path::file_name).map(ToOwned::to_owned))
}

/// Returns the files that together form the history at `path`. One etcd client's file is checked
/// with those of all other clients, because it reads their writes.
pub fn parts(path: &Path) -> Vec<PathBuf> {
    let report = if path.is_dir() {
        Some(path)
    } else if path.file_name().is_some_and(|name| name == OF_ETCD)
        && path.parent().is_some_and(is_client)
    {
        path.parent().and_then(Path::parent)
    } else {
        None
    };
    let mut clients = report.map(clients_of).unwrap_or_default();
    if clients.is_empty() {
        return vec![path.to_path_buf()];
    }
    // Clients that only watch have no operations. Operations come first, as they identify the
    // format.
    clients.extend(report.map(watches_of).unwrap_or_default());
    clients
}

fn collect(folder: &Path, depth: usize, found: &mut Vec<PathBuf>) {
    let files = OF_JEPSEN.iter().map(|name| folder.join(name));
    // An interrupted test leaves an empty history file beside its log.
    let is_history =
        |path: &PathBuf| fs::metadata(path).is_ok_and(|found| found.is_file() && found.len() > 0);
    if let Some(history) = files.into_iter().find(is_history) {
        found.push(history);
    } else if folder.join("latest").is_dir() {
        let latest = folder.join("latest");
        collect(&latest.canonicalize().unwrap_or(latest), depth.saturating_sub(1), found);
    } else if depth > 0 {
        for inner in folders_in(folder) {
            collect(&inner, depth - 1, found);
        }
    }
}

fn is_client(folder: &Path) -> bool {
    folder.file_name().is_some_and(|name| name.to_string_lossy().starts_with("client-"))
}

fn clients_of(report: &Path) -> Vec<PathBuf> {
    files_of_clients(report, OF_ETCD)
}

fn watches_of(report: &Path) -> Vec<PathBuf> {
    files_of_clients(report, WATCHES_OF_ETCD)
}

fn files_of_clients(report: &Path, name: &str) -> Vec<PathBuf> {
    let clients = folders_in(report).into_iter().filter(|folder| is_client(folder));
    clients.map(|client| client.join(name)).filter(|path| path.is_file()).collect()
}

/// Returns the subdirectories of `dir`, sorted by name.
fn folders_in(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut folders: Vec<PathBuf> =
        entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    folders.light_sort();
    folders
}
