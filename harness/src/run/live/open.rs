//! Persists the unhealed faults of an existing cluster, so that a later run can heal them however
//! this run ends.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, anyhow};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use squall_checker::sorting;

use crate::results::stored;
use crate::systems::SystemPlan;
use crate::systems::program::sha256_of;

/// Name of the JSON field that holds the file's format version.
const FORMAT: &str = "squall_open_faults";

/// The contents of a ledger file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenFaults {
    /// Directory of the run that injected the faults.
    pub(crate) run: PathBuf,
    /// The cluster file, including the commands that heal the faults.
    pub(crate) system: SystemPlan,
    /// The unhealed faults, as pairs of fault name and target node.
    pub(crate) open: BTreeSet<(String, String)>,
}

/// The on-disk record of one cluster's unhealed faults.
#[derive(Debug)]
pub(crate) struct Ledger {
    path: PathBuf,
    known: Mutex<Option<OpenFaults>>,
}

/// File locks that keep other runs from using a set of nodes until this value is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    _locks: Vec<File>,
}

/// The process of a run that holds node locks. Each has its own, as either may outlive the other.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Holder {
    /// The process that the user started.
    Run,
    /// The worker process that injects faults.
    Worker,
}

impl Claim {
    /// Locks `nodes` against use by other runs.
    ///
    /// # Errors
    /// If another run is using one of the nodes.
    pub(crate) fn of(nodes: &[String], holder: Holder) -> Result<Claim> {
        Claim::below(&folder()?, nodes, holder)
    }

    fn below(folder: &Path, nodes: &[String], holder: Holder) -> Result<Claim> {
        let lock = |node: &String| {
            let path = folder.join(format!("{}.{holder:?}.lock", &sha256_of(node)[..16]));
            let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
            let file = file.with_context(|| format!("cannot open {}", path.display()))?;
            flock(&file, FlockOperation::NonBlockingLockExclusive)
                .map_err(|_| anyhow!("another Squall run is already using {node}"))?;
            Ok(file)
        };
        Ok(Claim { _locks: sorting::set(nodes).into_iter().map(lock).collect::<Result<_>>()? })
    }
}

/// Returns the node list of each cluster that has unhealed faults and shares a node with `nodes`.
/// Overlap suffices, because the cluster file may have been edited since.
///
/// # Errors
/// If the state directory cannot be read.
pub(crate) fn clusters_with(nodes: &[String]) -> Result<Vec<Vec<String>>> {
    clusters_below(&folder()?, nodes)
}

fn clusters_below(folder: &Path, nodes: &[String]) -> Result<Vec<Vec<String>>> {
    let mut clusters = Vec::new();
    for entry in
        std::fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))?
    {
        let path = entry.with_context(|| format!("cannot read {}", folder.display()))?.path();
        let is_list = path.extension().is_some_and(|end| end == "json");
        // Skip an unreadable ledger; a run against that cluster will report it.
        let open: Option<OpenFaults> = is_list.then(|| stored::read(&path, FORMAT).ok()?).flatten();
        let Some(SystemPlan::ClusterFile(then)) = open.map(|open| open.system) else { continue };
        if then.cluster.nodes.iter().any(|node| nodes.contains(node)) {
            clusters.push(then.cluster.nodes);
        }
    }
    Ok(clusters)
}

impl Ledger {
    /// Opens the ledger of the cluster that consists of `nodes`.
    ///
    /// # Errors
    /// If the state directory cannot be created or the ledger cannot be read.
    pub(crate) fn of(nodes: &[String]) -> Result<Ledger> {
        Ledger::below(&folder()?, nodes)
    }

    fn below(folder: &Path, nodes: &[String]) -> Result<Ledger> {
        let mut nodes = nodes.to_vec();
        nodes.sort_unstable();
        let name = &sha256_of(&nodes.join(" "))[..16];
        let path = folder.join(format!("{name}.json"));
        let known = stored::read(&path, FORMAT);
        let known = known.with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Ledger { path, known: Mutex::new(known) })
    }

    /// Returns the unhealed faults, or `None` if there are none.
    pub(crate) fn left(&self) -> Option<OpenFaults> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.clone().filter(|known| !known.open.is_empty())
    }

    /// Records that `faults` are about to be injected.
    ///
    /// # Errors
    /// If the ledger cannot be written, in which case the faults must not be injected.
    pub(crate) fn begin(
        &self,
        (run, system): (&Path, &SystemPlan),
        faults: impl IntoIterator<Item = (String, String)>,
    ) -> Result<()> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let new =
            || OpenFaults { run: run.to_owned(), system: system.clone(), open: BTreeSet::new() };
        known.get_or_insert_with(new).open.extend(faults);
        self.write(known.as_ref())
    }

    /// Takes the fault commands from a newer cluster file, in case the user has fixed them,
    /// provided that it defines all unhealed faults. Keeps the old node list, because faults refer
    /// to nodes by position.
    ///
    /// # Errors
    /// If the ledger cannot be written.
    pub(crate) fn adopt(&self, system: &SystemPlan) -> Result<()> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let kinds = system.settings().own_kinds();
        let is_defined = |(name, _): &(String, String)| kinds.iter().any(|kind| kind.name == name);
        let Some(open) = known.as_mut().filter(|open| open.open.iter().all(is_defined)) else {
            return Ok(());
        };
        if let (SystemPlan::ClusterFile(then), SystemPlan::ClusterFile(now)) =
            (&mut open.system, system)
        {
            then.cluster.fault.clone_from(&now.cluster.fault);
            then.files.clone_from(&now.files);
        }
        self.write(known.as_ref())
    }

    /// Records that `fault` has been healed.
    ///
    /// # Errors
    /// If the ledger cannot be written.
    pub(crate) fn end(&self, fault: &(String, String)) -> Result<()> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(open) = known.as_mut() {
            open.open.remove(fault);
        }
        if known.as_ref().is_some_and(|known| known.open.is_empty()) {
            *known = None;
        }
        self.write(known.as_ref())
    }

    /// Replaces the ledger file atomically, or removes it if there are no unhealed faults.
    fn write(&self, known: Option<&OpenFaults>) -> Result<()> {
        let written = || -> std::io::Result<()> {
            let Some(known) = known else {
                return match std::fs::remove_file(&self.path) {
                    Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
                    _ => Ok(()),
                };
            };
            let beside = self.path.with_extension("new");
            let text = crate::codec::pretty(&stored::fields(FORMAT, known));
            let mut file = File::create(&beside)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            std::fs::rename(&beside, &self.path)
        };
        written().with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// Creates and returns Squall's state directory (XDG Base Directory Specification).
fn folder() -> Result<PathBuf> {
    let absolute = |name: &str| {
        std::env::var_os(name).map(PathBuf::from).filter(|folder| folder.is_absolute())
    };
    let state = absolute("XDG_STATE_HOME")
        .or_else(|| absolute("HOME").map(|home| home.join(".local/state")))
        .context(
            "cannot find a directory for the list of unhealed faults; set XDG_STATE_HOME or HOME",
        )?;
    let folder = state.join("squall");
    std::fs::create_dir_all(&folder)
        .with_context(|| format!("cannot create {}", folder.display()))?;
    Ok(folder)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::systems::cluster_file::Settings;

    fn system() -> SystemPlan {
        let text = "nodes = ['127.0.0.1:1']\nclient = 'c'\n[fault.x]\nstart = 'a'\nend = 'b'\n";
        let settings = Settings::read(Path::new("/db/live.toml"), text, 3).unwrap();
        SystemPlan::ClusterFile(Box::new(settings))
    }

    #[test]
    fn what_has_begun_and_not_ended_is_known_to_the_next_start() {
        let folder = tempfile::tempdir().unwrap();
        let ledger = |nodes: &[&str]| {
            let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            Ledger::below(folder.path(), &nodes).unwrap()
        };
        let (first, system) = (ledger(&["a:1", "b:1"]), system());
        assert_eq!(first.left(), None);
        let faults = ["n1", "n2"].map(|node| ("x".to_owned(), node.to_owned()));
        first.begin((Path::new("/runs/1"), &system), faults.clone()).unwrap();
        first.end(&faults[0]).unwrap();
        assert_eq!(ledger(&["c:1"]).left(), None, "that is another cluster");
        let again = ledger(&["b:1", "a:1"]);
        let left = again.left().unwrap();
        assert_eq!((&left.run, &left.system), (&PathBuf::from("/runs/1"), &system));
        assert_eq!(left.open, [faults[1].clone()].into());
        let mended = match &left.system {
            SystemPlan::ClusterFile(settings) => {
                let mut settings = settings.clone();
                settings.cluster.fault.get_mut("x").unwrap().end = Some("c".into());
                SystemPlan::ClusterFile(settings)
            }
            _ => unreachable!("it was one"),
        };
        let mut reordered = mended.clone();
        if let SystemPlan::ClusterFile(settings) = &mut reordered {
            settings.cluster.nodes.insert(0, "127.0.0.1:2".into());
        }
        again.adopt(&reordered).unwrap();
        let with =
            |nodes: [&str; 2]| clusters_below(folder.path(), &nodes.map(String::from)).unwrap();
        assert_eq!(with(["c:1", "127.0.0.1:1"]), [["127.0.0.1:1"]]);
        assert!(with(["c:1", "d:1"]).is_empty());
        assert_eq!(ledger(&["a:1", "b:1"]).left().unwrap().system, mended);
        again.end(&faults[1]).unwrap();
        assert_eq!(ledger(&["a:1", "b:1"]).left(), None);
    }

    #[test]
    fn two_runs_never_use_a_cluster_at_once() {
        let folder = tempfile::tempdir().unwrap();
        let of =
            |nodes: [&str; 2]| Claim::below(folder.path(), &nodes.map(String::from), Holder::Run);
        let claim = of(["a:1", "b:1"]).unwrap();
        assert!(of(["c:1", "b:1"]).unwrap_err().to_string().contains("another Squall run"));
        of(["c:1", "d:1"]).unwrap();
        drop(claim);
        of(["c:1", "b:1"]).unwrap();
    }
}
