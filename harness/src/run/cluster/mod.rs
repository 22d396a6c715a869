//! Starts and supervises the node processes of a run, and polls them for readiness.
//!
//! Every exit of a node process is recorded, together with whether a fault explains it.

mod log;
mod log_scanner;
mod node_state;
mod power;
mod process;
mod ready;
mod serving_program;
mod sockets;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::{Context, Result};
use litemap::LiteMap;
use squall_nemeses::TargetNode;
use squall_nemeses::disk::SimulatedDisk;
use squall_nemeses::limits::{NodeCgroup, RunCgroups};
use tokio::sync::watch;

use self::log::LogTail;
pub(crate) use self::log_scanner::LogAlarm;
use self::log_scanner::LogScanner;
use self::node_state::ClusterNodeState;
pub(crate) use self::process::is_disk_full;
use crate::plan::upgrade::NodeVersions;
use crate::results::RunDirectory;
use crate::run::clocks::NodeClocks;
use crate::run::record::{RecorderHandle, RunClock};
use crate::sandbox::SandboxNetwork;
use crate::sandbox::disks::NodeDisks;
use crate::sandbox::launch::NodeCommandLine;
use crate::systems::{JoinMode, Member, NodeFiles, Peers, System};

/// All nodes of the cluster under test: the initial members, and spare nodes that membership faults
/// can add and remove.
pub struct NodeCluster {
    system: Arc<dyn System>,
    /// The initial members, followed by the spare nodes.
    nodes: Vec<Member>,
    n_members: usize,
    slots: LiteMap<String, NodeSlot>,
    disks: Option<NodeDisks>,
    /// Set to an error message when one of the harness's own processes fails.
    failure: watch::Sender<Option<String>>,
    /// Whether a node has exited although no fault explains it.
    has_crashed: watch::Sender<bool>,
    /// Total number of node starts so far.
    n_starts: AtomicU64,
    /// The nodes' adjustable clocks, if the run has clock faults.
    clocks: Option<NodeClocks>,
    history: RecorderHandle,
    clock: RunClock,
    /// Which program version each node runs, if the run includes an upgrade.
    versions: OnceLock<NodeVersions>,
    /// Scans the nodes' logs, if the cluster file has log rules.
    log_scanner: OnceLock<LogScanner>,
}

/// A node's sandbox resources, files and runtime state.
struct NodeSlot {
    namespace: PathBuf,
    interface: String,
    dir: PathBuf,
    run_dir: PathBuf,
    files: NodeFiles,
    log: PathBuf,
    tail: Arc<Mutex<LogTail>>,
    group: NodeCgroup,
    state: Mutex<ClusterNodeState>,
}

impl NodeCluster {
    /// Creates the nodes' directories and cgroups, but starts no node. The first `n_members` nodes
    /// are members and the rest are spares. If `gate` is set, triggers can hold a node there.
    ///
    /// # Errors
    /// If a directory cannot be created.
    pub fn new(
        system: Arc<dyn System>,
        (star, n_members): (&SandboxNetwork, usize),
        run_dir: &RunDirectory,
        (groups, disks, gate): (&RunCgroups, Option<NodeDisks>, Option<&'static str>),
        clocks: Option<NodeClocks>,
        history: RecorderHandle,
        clock: RunClock,
    ) -> Result<Arc<NodeCluster>> {
        let mut nodes = Vec::new();
        let mut slots = LiteMap::new();
        for node in &star.nodes {
            let paths = run_dir.node(&node.id);
            paths.create()?;
            let member = Member { id: node.id.clone(), address: node.address };
            let slot = NodeSlot {
                namespace: node.namespace.clone(),
                interface: node.interface.clone(),
                dir: paths.root().to_owned(),
                run_dir: run_dir.root().to_owned(),
                files: NodeFiles { data: paths.data(), trace: paths.trace(), gate },
                log: paths.log(),
                tail: Arc::default(),
                group: NodeCgroup::create(groups, &node.id)?,
                state: Mutex::default(),
            };
            slots.insert(node.id.clone(), slot);
            nodes.push(member);
        }
        let cluster = Arc::new(NodeCluster {
            system,
            n_members: n_members.min(nodes.len()),
            nodes,
            slots,
            disks,
            failure: watch::Sender::new(None),
            has_crashed: watch::Sender::new(false),
            n_starts: AtomicU64::new(0),
            clocks,
            history,
            clock,
            versions: OnceLock::new(),
            log_scanner: OnceLock::new(),
        });
        if cluster.system.joining() == JoinMode::Announced {
            cluster
                .spares()
                .iter()
                .for_each(|spare| cluster.with_state(&spare.id, |node| node.mark_removed()));
        }
        for member in &cluster.nodes {
            let command = cluster.start_command(member);
            let path = run_dir.node(&member.id).command();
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
        let may_be_out = self.is_spare(node) || self.with_state(node, |node| node.is_out());
        may_be_out && !self.is_running(node)
    }

    /// Returns whether `node` is a spare rather than an initial member.
    pub fn is_spare(&self, node: &str) -> bool {
        self.spares().iter().any(|spare| spare.id == node)
    }

    /// Returns whether a node has ever run, and therefore has data.
    pub fn has_run(&self, node: &str) -> bool {
        self.with_state(node, |node| node.has_run)
    }

    /// Calls `f` on a node's state while holding its lock, so `f` must not query the same node.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub(crate) fn with_state<T>(
        &self,
        node: &str,
        f: impl FnOnce(&mut ClusterNodeState) -> T,
    ) -> T {
        f(&mut self.slot(node).state.lock().expect("no holder of this lock panics"))
    }

    fn slot(&self, node: &str) -> &NodeSlot {
        self.slots.get(node).expect("plans name nodes of their cluster")
    }

    /// Returns the names of the nodes that are outside the cluster.
    pub(crate) fn non_members(&self) -> BTreeSet<String> {
        self.names_where(self.nodes(), ClusterNodeState::is_out)
    }

    /// Returns the initial members that a fault has ever asked to leave.
    pub(crate) fn members_asked_to_leave(&self) -> BTreeSet<String> {
        self.names_where(self.members(), ClusterNodeState::was_targeted)
    }

    /// Returns the spare nodes that a fault has ever asked to join.
    pub(crate) fn spares_asked_to_join(&self) -> BTreeSet<String> {
        self.names_where(self.spares(), ClusterNodeState::was_targeted)
    }

    fn names_where(
        &self,
        nodes: &[Member],
        predicate: impl Fn(&ClusterNodeState) -> bool,
    ) -> BTreeSet<String> {
        let names = nodes.iter().map(|node| &node.id);
        names.filter(|node| self.with_state(node, |state| predicate(state))).cloned().collect()
    }

    /// Records that an announced node has started serving. If `may_exit` is set, another fault may
    /// still make it exit.
    pub fn mark_joined(&self, node: &str, may_exit: bool) {
        self.with_state(node, |node| node.mark_joined());
        if !may_exit {
            self.expect_no_exit(node);
        }
    }

    fn start_command(&self, member: &Member) -> NodeCommandLine {
        let entry = self.with_state(&member.id, |node| node.last_join().cloned());
        let peers =
            Peers { founders: self.members(), spares: self.spares(), entry: entry.as_ref() };
        let files = &self.slots[&member.id].files;
        let Some(versions) = self.versions.get() else {
            return self.system.command(member, peers, files);
        };
        if versions.is_old(&member.id) {
            return versions.old.command(member, peers, files);
        }
        let mut command = self.system.command(member, peers, files);
        command.env.extend(versions.new_version_env());
        command
    }

    /// Makes the nodes start with the old version of an upgrade. Call it before starting any node.
    pub(crate) fn set_versions(&self, versions: NodeVersions) {
        let is_first = self.versions.set(versions).is_ok();
        debug_assert!(is_first, "a run can have only one upgrade");
    }

    /// Returns which program version each node runs, if the run includes an upgrade.
    pub(crate) fn versions(&self) -> Option<&NodeVersions> {
        self.versions.get()
    }

    /// Returns the system under test.
    pub fn system(&self) -> &Arc<dyn System> {
        &self.system
    }

    /// Returns a node's fault-injecting disk, if the run has disk faults.
    pub fn disk(&self, node: &str) -> Option<&SimulatedDisk> {
        self.disks.as_ref()?.disk(node)
    }

    /// Returns the nodes' adjustable clocks, if the run has clock faults.
    pub fn clocks(&self) -> Option<&NodeClocks> {
        self.clocks.as_ref()
    }

    /// Subscribes to the error message that is set when one of the harness's own processes fails.
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// Returns whether a node has a process. A paused node counts as running.
    pub fn is_running(&self, node: &str) -> bool {
        self.slots.contains_key(node) && self.with_state(node, |node| node.process.is_some())
    }

    /// Returns the details that a fault needs to target a node, including its current pid.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub fn target(&self, node: &str) -> TargetNode {
        let slot = self.slot(node);
        TargetNode {
            id: node.to_owned(),
            address: self.member(node).address,
            namespace: slot.namespace.clone(),
            interface: slot.interface.clone(),
            init_pid: self.with_state(node, |node| Some(node.process.as_ref()?.init_pid)),
            data: slot.files.data.clone(),
        }
    }

    /// Returns the cgroup of a node's processes.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub fn group(&self, node: &str) -> &NodeCgroup {
        &self.slot(node).group
    }

    /// Returns the directory in which a node runs.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub fn node_dir(&self, node: &str) -> &Path {
        &self.slot(node).dir
    }

    /// Returns the last lines of a node's log, oldest first.
    pub fn log_tail(&self, node: &str) -> Vec<String> {
        self.slot(node)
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

// Names from earlier releases.
#[doc(hidden)]
pub use self::NodeCluster as Cluster;
