//! Persists the unhealed faults of an existing cluster, so that a later run can heal them however
//! this run ends.

use std::collections::BTreeSet;

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};

use serde::{Deserialize, Serialize};

use super::servers::ServerNames;
use crate::results::versioned_json;
use crate::stores::SystemPlan;
use crate::stores::cluster_file::ClusterFile;
use crate::support::files;
use crate::support::hash::sha256_hex;

/// Name of the JSON field that holds the file's format version.
const FORMAT_FIELD: &str = "squall_open_faults";

/// The contents of a journal file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnhealedFaults {
    /// Directory of the run that injected the faults.
    pub(crate) run: PathBuf,
    /// The cluster file, including the commands that heal the faults.
    pub(crate) system: SystemPlan,
    /// The unhealed faults, as pairs of fault name and target node.
    pub(crate) open: BTreeSet<(String, String)>,
}

/// The on-disk record of one cluster's unhealed faults.
#[derive(Debug)]
pub(crate) struct FaultJournal {
    path: PathBuf,
    unhealed: Mutex<Option<UnhealedFaults>>,
}

/// The journal of a cluster, together with what a run enters into it.
pub(crate) struct FaultJournalWriter {
    pub(super) journal: FaultJournal,
    pub(super) run_dir: PathBuf,
    pub(super) system: SystemPlan,
}

impl FaultJournalWriter {
    pub(crate) fn record_about_to_inject(&self, fault: &(String, String)) -> Result<()> {
        self.journal.record_about_to_inject((&self.run_dir, &self.system), [fault.clone()])
    }

    pub(crate) fn record_healed(&self, fault: &(String, String)) -> Result<()> {
        self.journal.record_healed(fault)
    }
}

/// Finds the clusters on which an earlier run left faults unhealed, and returns the node list of
/// each. A cluster matches if it has any node in common with `cluster`, because the cluster file may
/// have been edited since that run.
///
/// # Errors
/// If the state directory cannot be read.
pub(crate) fn find_unhealed_clusters(cluster: &ClusterFile) -> Result<Vec<Vec<String>>> {
    find_unhealed_clusters_in(&state_dir()?, &ServerNames::resolve(cluster))
}

fn find_unhealed_clusters_in(dir: &Path, servers: &ServerNames) -> Result<Vec<Vec<String>>> {
    let mut clusters = Vec::new();
    for entry in std::fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let path = entry.with_context(|| format!("cannot read {}", dir.display()))?.path();
        let is_list = path.extension().is_some_and(|end| end == "json");
        // Skip an unreadable journal; a run against that cluster will report it.
        let open: Option<UnhealedFaults> =
            is_list.then(|| versioned_json::read(&path, FORMAT_FIELD).ok()?).flatten();
        let Some(SystemPlan::ClusterFile(settings)) = open.map(|open| open.system) else {
            continue;
        };
        if ServerNames::resolve(&settings.cluster).overlaps(servers) {
            clusters.push(settings.cluster.nodes);
        }
    }
    Ok(clusters)
}

impl FaultJournal {
    /// Opens the journal of the cluster that consists of `nodes`.
    ///
    /// # Errors
    /// If the state directory cannot be created or the journal cannot be read.
    pub(crate) fn open(nodes: &[String]) -> Result<FaultJournal> {
        FaultJournal::open_in(&state_dir()?, nodes)
    }

    fn open_in(dir: &Path, nodes: &[String]) -> Result<FaultJournal> {
        let mut nodes = nodes.to_vec();
        nodes.sort_unstable();
        let name = &sha256_hex(nodes.join(" "))[..16];
        let path = dir.join(format!("{name}.json"));
        let unhealed = versioned_json::read(&path, FORMAT_FIELD);
        let unhealed = unhealed.with_context(|| format!("cannot read {}", path.display()))?;
        Ok(FaultJournal { path, unhealed: Mutex::new(unhealed) })
    }

    /// Returns the unhealed faults, or `None` if there are none.
    pub(crate) fn unhealed_faults(&self) -> Option<UnhealedFaults> {
        let unhealed = self.unhealed.lock().unwrap_or_else(PoisonError::into_inner);
        unhealed.clone().filter(|unhealed| !unhealed.open.is_empty())
    }

    /// Records that `faults` are about to be injected.
    ///
    /// # Errors
    /// If the journal cannot be written, in which case the faults must not be injected.
    pub(crate) fn record_about_to_inject(
        &self,
        (run_dir, system): (&Path, &SystemPlan),
        faults: impl IntoIterator<Item = (String, String)>,
    ) -> Result<()> {
        let mut unhealed = self.unhealed.lock().unwrap_or_else(PoisonError::into_inner);
        let new = || UnhealedFaults {
            run: run_dir.to_owned(),
            system: system.clone(),
            open: BTreeSet::new(),
        };
        unhealed.get_or_insert_with(new).open.extend(faults);
        self.write(unhealed.as_ref())
    }

    /// Replaces the stored fault commands with those of a newer cluster file, in case the user has
    /// corrected them. Does nothing if that file lacks one of the unhealed faults. The node list is
    /// never replaced, because faults refer to nodes by position.
    ///
    /// # Errors
    /// If the journal cannot be written.
    pub(crate) fn update_fault_commands(&self, newer_system: &SystemPlan) -> Result<()> {
        let mut unhealed = self.unhealed.lock().unwrap_or_else(PoisonError::into_inner);
        let kinds = newer_system.spec().user_defined_fault_kinds;
        let is_defined = |(name, _): &(String, String)| kinds.iter().any(|kind| kind.name == name);
        let Some(open) = unhealed.as_mut().filter(|open| open.open.iter().all(is_defined)) else {
            return Ok(());
        };
        if let (SystemPlan::ClusterFile(stored), SystemPlan::ClusterFile(newer)) =
            (&mut open.system, newer_system)
        {
            // A fault that has become a `hold` still needs its old `end`.
            let ending = newer.cluster.fault.iter().filter(|it| !newer.cluster.is_held(it.0));
            let ending = ending.filter(|it| open.open.iter().any(|(name, _)| name == it.0));
            stored.cluster.fault.extend(ending.map(|(name, it)| (name.clone(), it.clone())));
            stored.files.clone_from(&newer.files);
        }
        self.write(unhealed.as_ref())
    }

    /// Records that `fault` has been healed.
    ///
    /// # Errors
    /// If the journal cannot be written.
    pub(crate) fn record_healed(&self, fault: &(String, String)) -> Result<()> {
        let mut unhealed = self.unhealed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(open) = unhealed.as_mut() {
            open.open.remove(fault);
        }
        if unhealed.as_ref().is_some_and(|unhealed| unhealed.open.is_empty()) {
            *unhealed = None;
        }
        self.write(unhealed.as_ref())
    }

    /// Replaces the journal file atomically, or removes it if there are no unhealed faults.
    fn write(&self, unhealed: Option<&UnhealedFaults>) -> Result<()> {
        let written = || -> std::io::Result<()> {
            let Some(unhealed) = unhealed else {
                return match std::fs::remove_file(&self.path) {
                    Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
                    _ => Ok(()),
                };
            };

            let text = crate::support::codec::to_pretty_json(&versioned_json::versioned_fields(
                FORMAT_FIELD,
                unhealed,
            ));
            files::replace(&self.path, text)
        };
        written().with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// Creates and returns Squall's state directory (XDG Base Directory Specification).
pub(super) fn state_dir() -> Result<PathBuf> {
    let absolute =
        |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|dir| dir.is_absolute());
    let state = absolute("XDG_STATE_HOME")
        .or_else(|| absolute("HOME").map(|home| home.join(".local/state")))
        .context(
            "cannot find a directory for the list of unhealed faults; set XDG_STATE_HOME or HOME",
        )?;
    let dir = state.join("squall");
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::cluster_file::ClusterFileSettings;

    fn system() -> SystemPlan {
        let text = "nodes = ['127.0.0.1:1']\nclient = 'c'\n[fault.x]\nstart = 'a'\nend = 'b'\n";
        let settings = ClusterFileSettings::read(Path::new("/db/live.toml"), text, 3).unwrap();
        SystemPlan::ClusterFile(Box::new(settings))
    }

    #[test]
    fn unhealed_faults_are_visible_to_the_next_run() {
        let dir = tempfile::tempdir().unwrap();
        let journal = |nodes: &[&str]| {
            let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            FaultJournal::open_in(dir.path(), &nodes).unwrap()
        };
        let first = journal(&["a:1", "b:1"]);
        let system = system();
        assert_eq!(first.unhealed_faults(), None);
        let faults = ["n1", "n2"].map(|node| ("x".to_owned(), node.to_owned()));
        first.record_about_to_inject((Path::new("/runs/1"), &system), faults.clone()).unwrap();
        first.record_healed(&faults[0]).unwrap();
        assert_eq!(journal(&["c:1"]).unhealed_faults(), None, "that is another cluster");
        let again = journal(&["b:1", "a:1"]);
        let left = again.unhealed_faults().unwrap();
        assert_eq!((&left.run, &left.system), (&PathBuf::from("/runs/1"), &system));
        assert_eq!(left.open, [faults[1].clone()].into());
        let fixed = match &left.system {
            SystemPlan::ClusterFile(settings) => {
                let mut settings = settings.clone();
                settings.cluster.fault.get_mut("x").unwrap().end = Some("c".into());
                SystemPlan::ClusterFile(settings)
            }
            _ => unreachable!("it was one"),
        };
        let mut reordered = fixed.clone();
        if let SystemPlan::ClusterFile(settings) = &mut reordered {
            settings.cluster.nodes.insert(0, "127.0.0.1:2".into());
        }
        again.update_fault_commands(&reordered).unwrap();
        let with = |nodes: [&str; 2]| {
            let cluster =
                ClusterFile::from_toml(&format!("nodes = {nodes:?}\nclient = 'true'")).unwrap();
            find_unhealed_clusters_in(dir.path(), &ServerNames::resolve(&cluster)).unwrap()
        };
        assert_eq!(with(["127.0.0.3:1", "localhost:1"]), [["127.0.0.1:1"]]);
        assert!(with(["127.0.0.3:1", "127.0.0.1:2"]).is_empty());
        assert_eq!(journal(&["a:1", "b:1"]).unhealed_faults().unwrap().system, fixed);
        again.record_healed(&faults[1]).unwrap();
        assert_eq!(journal(&["a:1", "b:1"]).unhealed_faults(), None);
    }
}
