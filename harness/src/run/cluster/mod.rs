//! Starts and supervises the node processes of a run, and polls them for readiness.
//!
//! Every exit of a node process is recorded, together with whether a fault explains it.

mod assertions;
mod child_watch;
mod crash_watch;
mod descriptor_shortage;
mod existing;
mod exit;
mod joiners;
mod log;
mod log_scanner;
mod node_state;
mod power;
mod process;
pub(crate) mod programs;
mod ready;
mod services;
mod serving_program;
mod sockets;
mod startup;

use std::collections::BTreeSet;
use std::io::BufRead;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::{Context, Result};
use litemap::LiteMap;
use squall_nemeses::TargetNode;
use squall_nemeses::disk::SimulatedDisk;
use squall_nemeses::limits::{NodeCgroup, RunCgroups};
use tokio::sync::watch;

use self::assertions::NodeAssertions;
use self::child_watch::ChildWatch;
pub(crate) use self::exit::is_disk_full;
use self::log::LogTail;
use self::log_scanner::LogScanner;
use self::node_state::NodeLifecycleState;
use crate::host::sandbox::SandboxNetwork;
use crate::host::sandbox::disks::NodeDisks;
use crate::host::sandbox::launch::NodeCommandLine;
use crate::plan::upgrade::NodeVersion;
use crate::plan::upgrade::versions::NodeVersions;
use crate::results::RunDirectory;
use crate::run::clocks::NodeClocks;
use crate::run::record::{RecorderHandle, RunClock};
use crate::stores::cluster_file::ClusterService;
use crate::stores::roles::NodeRole;
use crate::stores::{JoinMode, Member, NodeFiles, NodePeers, System};
use crate::support::secrets::hide_in_file;

/// All nodes of the cluster under test: the initial members, and spare nodes that membership faults
/// can add and remove.
pub(crate) struct NodeCluster {
    system: Arc<dyn System>,
    /// The initial members, followed by the spare nodes.
    nodes: Vec<Member>,
    n_members: usize,
    /// The services that are not nodes. They have slots, but no fault knows them.
    auxiliary: Vec<Member>,
    services: OnceLock<Vec<ClusterService>>,
    slots: LiteMap<String, NodeResources>,
    disks: Option<NodeDisks>,
    /// Set to an error message when one of the harness's own processes fails.
    failure: watch::Sender<Option<String>>,
    /// Whether a node has exited although no fault explains it.
    has_crashed: watch::Sender<bool>,
    /// When the recovery phase began.
    healed_at: OnceLock<std::time::Instant>,
    /// When the run began to stop all nodes.
    stopped_ns: OnceLock<u64>,
    child_watch: ChildWatch,
    /// Set once the opening exchange is over.
    has_ended_trials: OnceLock<()>,
    /// What the nodes log at these times is a reaction to a request that they need not handle.
    excused_output_ns: Mutex<Range<u64>>,
    /// Until when the command of a custom fault explains the crash of a child process.
    commands_end_ns: Mutex<u64>,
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
    roles: OnceLock<Vec<NodeRole>>,
    /// The ports of each node that others reach although it listens on its loopback address.
    pub(super) localhost_ports: OnceLock<std::collections::BTreeMap<String, Vec<u16>>>,
    /// Set if the other nodes join the first one.
    pub(super) has_joiners: OnceLock<()>,
    /// The nodes' assertion files, if they come from a cluster file.
    assertions: OnceLock<NodeAssertions>,
    /// For a cluster that Squall did not start: the nodes that a fault keeps down.
    stopped_hosts: Option<watch::Sender<BTreeSet<String>>>,
}

/// A node's sandbox resources, files and runtime state.
struct NodeResources {
    namespace: PathBuf,
    interface: String,
    dir: PathBuf,
    run_dir: PathBuf,
    files: NodeFiles,
    log: PathBuf,
    tail: Arc<Mutex<LogTail>>,
    group: NodeCgroup,
    state: Mutex<NodeLifecycleState>,
    /// Held during a start, so that a service's restart does not race with a fault.
    starting: tokio::sync::Mutex<()>,
}

impl NodeCluster {
    /// Creates the nodes' directories and cgroups, but starts no node. The first `n_members` nodes
    /// form the initial cluster; the rest are spares that may join later.
    ///
    /// `trigger_socket` names the socket that lets the harness pause a node at a trace event, so
    /// that a fault can be injected at exactly that point.
    ///
    /// # Errors
    /// If a directory cannot be created.
    pub(crate) fn new(
        system: Arc<dyn System>,
        (network, n_members): (&SandboxNetwork, usize),
        run_dir: &RunDirectory,
        (cgroups, disks, trigger_socket): (&RunCgroups, Option<NodeDisks>, Option<&'static str>),
        clocks: Option<NodeClocks>,
        history: RecorderHandle,
        clock: RunClock,
    ) -> Result<Arc<NodeCluster>> {
        let mut nodes = Vec::new();
        let mut slots = LiteMap::new();
        for node in network.nodes.iter().chain(&network.auxiliary) {
            let paths = run_dir.node(&node.id);
            paths.create()?;
            let member = Member { id: node.id.clone(), address: node.address };
            let slot = NodeResources {
                namespace: node.namespace.clone(),
                interface: node.interface.clone(),
                dir: paths.root().to_owned(),
                run_dir: run_dir.root().to_owned(),
                files: NodeFiles { data: paths.data(), trace: paths.trace(), gate: trigger_socket },
                log: paths.log(),
                tail: Arc::default(),
                group: NodeCgroup::create(cgroups, &node.id)?,
                state: Mutex::default(),
                starting: Default::default(),
            };
            slots.insert(node.id.clone(), slot);
            nodes.push(member);
        }
        let auxiliary = nodes.split_off(network.nodes.len());
        let n_members = n_members.min(nodes.len());
        let bare = NodeCluster::from_nodes(system, (nodes, slots), (history, clock));
        let cluster = Arc::new(NodeCluster { n_members, auxiliary, disks, clocks, ..bare });
        if cluster.system.membership().joining() == JoinMode::Announced {
            cluster
                .spares()
                .iter()
                .for_each(|spare| cluster.with_state(&spare.id, |node| node.mark_removed()));
        }
        for member in cluster.nodes_and_services() {
            let command = cluster.start_command(member);
            let path = run_dir.node(&member.id).command();
            std::fs::write(&path, hide_in_file(&command.display_line()) + "\n")
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(cluster)
    }

    fn from_nodes(
        system: Arc<dyn System>,
        (nodes, slots): (Vec<Member>, LiteMap<String, NodeResources>),
        (history, clock): (RecorderHandle, RunClock),
    ) -> NodeCluster {
        NodeCluster {
            system,
            n_members: nodes.len(),
            nodes,
            auxiliary: Vec::new(),
            services: OnceLock::new(),
            slots,
            disks: None,
            failure: watch::Sender::new(None),
            has_crashed: watch::Sender::new(false),
            healed_at: OnceLock::new(),
            stopped_ns: OnceLock::new(),
            child_watch: ChildWatch::default(),
            has_ended_trials: OnceLock::new(),
            excused_output_ns: Mutex::default(),
            commands_end_ns: Mutex::new(0),
            n_starts: AtomicU64::new(0),
            clocks: None,
            history,
            clock,
            versions: OnceLock::new(),
            log_scanner: OnceLock::new(),
            roles: OnceLock::new(),
            localhost_ports: OnceLock::new(),
            has_joiners: OnceLock::new(),
            assertions: OnceLock::new(),
            stopped_hosts: None,
        }
    }

    /// Returns the initial members, in order of their numbers.
    pub(crate) fn members(&self) -> &[Member] {
        &self.nodes[..self.n_members]
    }

    /// Returns all nodes: the initial members, followed by the spare nodes.
    pub(crate) fn nodes(&self) -> &[Member] {
        &self.nodes
    }

    /// Returns the nodes that are not initial members but can join later.
    pub(crate) fn spares(&self) -> &[Member] {
        &self.nodes[self.n_members..]
    }

    /// Returns the names of the initial members.
    pub(crate) fn member_names(&self) -> Vec<String> {
        self.members().iter().map(|member| member.id.clone()).collect()
    }

    /// Returns whether the node is down for a normal reason: it is a spare, or may be outside the
    /// cluster.
    pub(crate) fn is_down_and_not_a_member(&self, node: &str) -> bool {
        let may_be_out =
            self.is_spare(node) || self.with_state(node, |node| node.may_not_be_a_member());
        may_be_out && !self.is_running(node)
    }

    /// Returns whether a membership change has taken `node` out, so that it need not serve.
    pub(crate) fn is_out_of_service(&self, node: &str) -> bool {
        self.is_down_and_not_a_member(node)
            || self.with_state(node, |node| node.is_outside_cluster() || node.is_joining())
    }

    /// Returns whether `node` is a spare rather than an initial member.
    pub(crate) fn is_spare(&self, node: &str) -> bool {
        self.spares().iter().any(|spare| spare.id == node)
    }

    /// Returns whether a node has ever run, and therefore has data.
    pub(crate) fn has_run(&self, node: &str) -> bool {
        self.with_state(node, |node| node.has_run)
    }

    /// Calls `f` with the node's state locked. `f` must not access the same node through the
    /// cluster, or it will deadlock.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub(crate) fn with_state<T>(
        &self,
        node: &str,
        f: impl FnOnce(&mut NodeLifecycleState) -> T,
    ) -> T {
        f(&mut self.node_resources(node).state.lock().expect("no holder of this lock panics"))
    }

    fn node_resources(&self, node: &str) -> &NodeResources {
        self.slots.get(node).expect("a validated plan names only nodes of its cluster")
    }

    /// Returns the names of the nodes that are outside the cluster.
    pub(crate) fn non_member_names(&self) -> BTreeSet<String> {
        self.filter_node_names(self.nodes(), NodeLifecycleState::is_outside_cluster)
    }

    /// Returns the initial members that a fault has ever asked to leave.
    pub(crate) fn members_targeted_for_removal(&self) -> BTreeSet<String> {
        self.filter_node_names(self.members(), NodeLifecycleState::had_membership_change_request)
    }

    /// Returns the spare nodes that a fault has ever asked to join.
    pub(crate) fn spares_asked_to_join(&self) -> BTreeSet<String> {
        self.filter_node_names(self.spares(), NodeLifecycleState::had_membership_change_request)
    }

    fn filter_node_names(
        &self,
        nodes: &[Member],
        predicate: impl Fn(&NodeLifecycleState) -> bool,
    ) -> BTreeSet<String> {
        let names = nodes.iter().map(|node| &node.id);
        names.filter(|node| self.with_state(node, |state| predicate(state))).cloned().collect()
    }

    /// Records that a node has joined the cluster and is serving. From now on its exit counts as a
    /// crash, unless `is_exit_allowed` says that another active fault could cause it.
    pub(crate) fn mark_joined(&self, node: &str, is_exit_allowed: bool) {
        self.with_state(node, |node| node.mark_joined());
        if !is_exit_allowed {
            self.expect_no_exit(node);
        }
    }

    fn start_command(&self, member: &Member) -> NodeCommandLine {
        let entry = self.with_state(&member.id, |node| node.last_join().cloned());
        let peers =
            NodePeers { founders: self.members(), spares: self.spares(), entry: entry.as_ref() };
        let files = &self.slots[&member.id].files;
        let Some(versions) = self.versions.get() else {
            return self.system.command(member, peers, files);
        };
        if versions.version_of(&member.id) == NodeVersion::Old {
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
    pub(crate) fn program_versions(&self) -> Option<&NodeVersions> {
        self.versions.get()
    }

    /// Assigns the nodes to their roles. Call it before starting any node.
    pub(crate) fn set_roles(&self, roles: Vec<NodeRole>) {
        self.roles.get_or_init(|| roles);
    }

    pub(crate) fn roles(&self) -> &[NodeRole] {
        self.roles.get().map_or(&[], Vec::as_slice)
    }

    /// Returns the role of `node`. Only a cluster with a single role has spare nodes.
    pub(crate) fn role_of(&self, node: &str) -> Option<&NodeRole> {
        let of_spare = self.roles().first().filter(|_| !self.is_auxiliary(node));
        self.roles().iter().find(|role| role.contains(node)).or(of_spare)
    }

    /// Returns the system under test.
    pub(crate) fn system(&self) -> &Arc<dyn System> {
        &self.system
    }

    /// Returns a node's fault-injecting disk, if the run has disk faults.
    pub(crate) fn disk(&self, node: &str) -> Option<&SimulatedDisk> {
        self.disks.as_ref()?.disk(node)
    }

    /// Returns the nodes' adjustable clocks, if the run has clock faults.
    pub(crate) fn clocks(&self) -> Option<&NodeClocks> {
        self.clocks.as_ref()
    }

    /// Subscribes to the error message that is set when one of the harness's own processes fails.
    pub(crate) fn subscribe_to_harness_failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// Ends the run with a harness error.
    pub(crate) fn report_harness_failure(&self, message: String) {
        self.failure.send_replace(Some(message));
    }

    /// Returns whether a node has a process. A paused node counts as running.
    pub(crate) fn is_running(&self, node: &str) -> bool {
        let is_running = || match &self.stopped_hosts {
            Some(stopped) => !stopped.borrow().contains(node),
            None => self.with_state(node, |node| node.process.is_some()),
        };
        self.slots.contains_key(node) && is_running()
    }

    /// Returns the details that a fault needs to target a node, including its current pid.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub(crate) fn target(&self, node: &str) -> TargetNode {
        let slot = self.node_resources(node);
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
    pub(crate) fn cgroup(&self, node: &str) -> &NodeCgroup {
        &self.node_resources(node).group
    }

    /// Returns the directory in which a node runs.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub(crate) fn node_dir(&self, node: &str) -> &Path {
        &self.node_resources(node).dir
    }

    /// Returns the last lines of a node's log, oldest first.
    pub(crate) fn log_tail(&self, node: &str) -> Vec<String> {
        self.node_resources(node)
            .tail
            .lock()
            .expect("no holder of this lock panics")
            .iter()
            .cloned()
            .collect()
    }

    /// Passes each line of a node's log to `on_line`, without its timestamp.
    pub(crate) fn read_log(&self, node: &str, mut on_line: impl FnMut(&str)) {
        let Ok(log) = std::fs::File::open(&self.node_resources(node).log) else { return };
        for line in std::io::BufReader::new(log).lines().map_while(Result::ok) {
            on_line(line.trim_start().split_once(' ').unwrap_or_default().1);
        }
    }

    /// Returns a node's name and address.
    ///
    /// # Panics
    /// If there is no such node. Plans are validated beforehand.
    pub(crate) fn member(&self, node: &str) -> &Member {
        self.nodes_and_services()
            .find(|member| member.id == node)
            .expect("a validated plan names only nodes of its cluster")
    }
}
