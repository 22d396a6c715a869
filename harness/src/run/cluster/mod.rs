//! Starts and supervises the node processes of a run, and polls them for readiness.
//!
//! Every exit of a node process is recorded, together with whether a fault explains it.

mod listener;
mod listens;
mod log;
mod power;
mod process;
mod ready;
mod record;
mod serves;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::{Context, Result};
use litemap::LiteMap;
use squall_nemeses::Target;
use squall_nemeses::disk::Disk;
use squall_nemeses::limits::{Groups, NodeGroup};
use tokio::sync::watch;

pub(crate) use self::listener::Alarm;
use self::listener::Listener;
use self::log::Tail;
pub(crate) use self::process::is_full;
use self::record::Record;
use crate::plan::upgrade::Versions;
use crate::results::RunFolder;
use crate::run::clocks::Clocks;
use crate::run::record::{RecorderHandle, RunClock};
use crate::sandbox::Star;
use crate::sandbox::disks::Disks;
use crate::sandbox::place::NodeCommand;
use crate::systems::{Joining, Member, NodeFiles, Peers, System};

/// All nodes of the cluster under test: the initial members, and spare nodes that membership faults
/// can add and remove.
pub struct Cluster {
    system: Arc<dyn System>,
    /// The initial members, followed by the spare nodes.
    nodes: Vec<Member>,
    n_members: usize,
    places: LiteMap<String, Place>,
    disks: Option<Disks>,
    /// Set to an error message when one of the harness's own processes fails.
    failure: watch::Sender<Option<String>>,
    /// Whether a node has exited although no fault explains it.
    has_crashed: watch::Sender<bool>,
    /// Total number of node starts so far.
    n_starts: AtomicU64,
    /// The nodes' adjustable clocks, if the run has clock faults.
    clocks: Option<Clocks>,
    history: RecorderHandle,
    clock: RunClock,
    /// Which program version each node runs, if the run includes an upgrade.
    versions: OnceLock<Versions>,
    /// Scans the nodes' logs, if the cluster file has log rules.
    listener: OnceLock<Listener>,
}

/// A node's sandbox resources, files and runtime state.
struct Place {
    namespace: PathBuf,
    interface: String,
    folder: PathBuf,
    run_folder: PathBuf,
    files: NodeFiles,
    log: PathBuf,
    tail: Arc<Mutex<Tail>>,
    group: NodeGroup,
    record: Mutex<Record>,
}

impl Cluster {
    /// Creates the nodes' directories and cgroups, but starts no node. The first `n_members` nodes
    /// are members and the rest are spares. If `gate` is set, triggers can hold a node there.
    ///
    /// # Errors
    /// If a directory cannot be created.
    pub fn new(
        system: Arc<dyn System>,
        (star, n_members): (&Star, usize),
        folder: &RunFolder,
        (groups, disks, gate): (&Groups, Option<Disks>, Option<&'static str>),
        clocks: Option<Clocks>,
        history: RecorderHandle,
        clock: RunClock,
    ) -> Result<Arc<Cluster>> {
        let mut nodes = Vec::new();
        let mut places = LiteMap::new();
        for node in &star.nodes {
            let paths = folder.node(&node.id);
            paths.create()?;
            let member = Member { id: node.id.clone(), address: node.address };
            let place = Place {
                namespace: node.namespace.clone(),
                interface: node.interface.clone(),
                folder: paths.root().to_owned(),
                run_folder: folder.root().to_owned(),
                files: NodeFiles { data: paths.data(), trace: paths.trace(), gate },
                log: paths.log(),
                tail: Arc::default(),
                group: NodeGroup::create(groups, &node.id)?,
                record: Mutex::default(),
            };
            places.insert(node.id.clone(), place);
            nodes.push(member);
        }
        let cluster = Arc::new(Cluster {
            system,
            n_members: n_members.min(nodes.len()),
            nodes,
            places,
            disks,
            failure: watch::Sender::new(None),
            has_crashed: watch::Sender::new(false),
            n_starts: AtomicU64::new(0),
            clocks,
            history,
            clock,
            versions: OnceLock::new(),
            listener: OnceLock::new(),
        });
        if cluster.system.joining() == Joining::Announced {
            cluster
                .spares()
                .iter()
                .for_each(|spare| cluster.record(&spare.id, |node| node.has_left()));
        }
        for member in &cluster.nodes {
            let command = cluster.command(member);
            let path = folder.node(&member.id).command();
            std::fs::write(&path, command.line() + "\n")
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(cluster)
    }

    /// Returns the initial members, in order of their numbers.
    pub fn members(&self) -> &[Member] {
        &self.nodes[..self.n_members]
    }

    /// Returns all nodes: the initial members, followed by the spare nodes.
    pub fn nodes(&self) -> &[Member] {
        &self.nodes
    }

    /// Returns the nodes that are not initial members but can join later.
    pub fn spares(&self) -> &[Member] {
        &self.nodes[self.n_members..]
    }

    /// Returns the names of the initial members.
    pub(crate) fn member_names(&self) -> Vec<String> {
        self.members().iter().map(|member| member.id.clone()).collect()
    }

    /// Returns whether a node is not running because it is not a member.
    pub(crate) fn has_departed(&self, node: &str) -> bool {
        let may_be_out = self.is_spare(node) || self.record(node, |node| node.is_out());
        may_be_out && !self.is_running(node)
    }

    /// Returns whether `node` is a spare rather than an initial member.
    pub fn is_spare(&self, node: &str) -> bool {
        self.spares().iter().any(|spare| spare.id == node)
    }

    /// Returns whether a node has ever run, and therefore has data.
    pub fn has_run(&self, node: &str) -> bool {
        self.record(node, |node| node.has_run)
    }

    /// Calls `f` on a node's state while holding its lock, so `f` must not query the same node.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub(crate) fn record<T>(&self, node: &str, work: impl FnOnce(&mut Record) -> T) -> T {
        work(&mut self.place(node).record.lock().expect("no holder of this lock panics"))
    }

    fn place(&self, node: &str) -> &Place {
        self.places.get(node).expect("plans name nodes of their cluster")
    }

    /// Returns the names of the nodes that are outside the cluster.
    pub(crate) fn out(&self) -> BTreeSet<String> {
        self.names_of(self.nodes(), Record::is_out)
    }

    /// Returns the initial members that a fault has ever asked to leave.
    pub(crate) fn touched_members(&self) -> BTreeSet<String> {
        self.names_of(self.members(), Record::is_touched)
    }

    /// Returns the spare nodes that a fault has ever asked to join.
    pub(crate) fn touched_spares(&self) -> BTreeSet<String> {
        self.names_of(self.spares(), Record::is_touched)
    }

    fn names_of(&self, nodes: &[Member], is: impl Fn(&Record) -> bool) -> BTreeSet<String> {
        let names = nodes.iter().map(|node| &node.id);
        names.filter(|node| self.record(node, |record| is(record))).cloned().collect()
    }

    /// Records that an announced node has started serving. If `may_exit` is set, another fault may
    /// still make it exit.
    pub fn has_entered(&self, node: &str, may_end: bool) {
        self.record(node, |node| node.has_entered());
        if !may_end {
            self.expect_no_exit(node);
        }
    }

    fn command(&self, member: &Member) -> NodeCommand {
        let entry = self.record(&member.id, |node| node.entry().cloned());
        let peers =
            Peers { founders: self.members(), spares: self.spares(), entry: entry.as_ref() };
        let files = &self.places[&member.id].files;
        let Some(versions) = self.versions.get() else {
            return self.system.command(member, peers, files);
        };
        if versions.is_old(&member.id) {
            return versions.old.command(member, peers, files);
        }
        let mut command = self.system.command(member, peers, files);
        command.env.extend(versions.environment());
        command
    }

    /// Makes the nodes start with the old version of an upgrade. Call it before starting any node.
    pub(crate) fn begin_with(&self, versions: Versions) {
        let is_first = self.versions.set(versions).is_ok();
        debug_assert!(is_first, "a run can have only one upgrade");
    }

    /// Returns which program version each node runs, if the run includes an upgrade.
    pub(crate) fn versions(&self) -> Option<&Versions> {
        self.versions.get()
    }

    /// Returns the system under test.
    pub fn system(&self) -> &Arc<dyn System> {
        &self.system
    }

    /// Returns a node's fault-injecting disk, if the run has disk faults.
    pub fn disk(&self, node: &str) -> Option<&Disk> {
        self.disks.as_ref()?.disk(node)
    }

    /// Returns the nodes' adjustable clocks, if the run has clock faults.
    pub fn clocks(&self) -> Option<&Clocks> {
        self.clocks.as_ref()
    }

    /// Subscribes to the error message that is set when one of the harness's own processes fails.
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// Returns whether a node has a process. A paused node counts as running.
    pub fn is_running(&self, node: &str) -> bool {
        self.places.contains_key(node) && self.record(node, |node| node.process.is_some())
    }

    /// Returns the details that a fault needs to target a node, including its current pid.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub fn target(&self, node: &str) -> Target {
        let place = self.place(node);
        Target {
            id: node.to_owned(),
            address: self.member(node).address,
            namespace: place.namespace.clone(),
            interface: place.interface.clone(),
            init_pid: self.record(node, |node| Some(node.process.as_ref()?.init_pid)),
            data: place.files.data.clone(),
        }
    }

    /// Returns the cgroup of a node's processes.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub fn group(&self, node: &str) -> &NodeGroup {
        &self.place(node).group
    }

    /// Returns the directory in which a node runs.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub fn folder(&self, node: &str) -> &Path {
        &self.place(node).folder
    }

    /// Returns the last lines of a node's log, oldest first.
    pub fn log_tail(&self, node: &str) -> Vec<String> {
        self.place(node)
            .tail
            .lock()
            .expect("no holder of this lock panics")
            .iter()
            .cloned()
            .collect()
    }

    /// Returns a node's name and address.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub fn member(&self, node: &str) -> &Member {
        self.nodes
            .iter()
            .find(|member| member.id == node)
            .expect("nodes are named by validated plans")
    }
}
