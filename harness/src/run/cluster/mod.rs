//! The node processes of a run: started, watched, asked whether they are ready.
//!
//! Every end of a node process is recorded, with what was known about it: asked for by a fault, or
//! not.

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

/// All nodes of the cluster under test: its members at first, and spare nodes, which faults let
/// join and leave.
pub struct Cluster {
    system: Arc<dyn System>,
    /// The members, and behind them the spare nodes.
    nodes: Vec<Member>,
    n_members: usize,
    places: LiteMap<String, Place>,
    disks: Option<Disks>,
    /// Why the harness cannot go on, once a process of its own has failed.
    failure: watch::Sender<Option<String>>,
    /// Whether a node has exited although no fault explains it.
    has_crashed: watch::Sender<bool>,
    /// How often any node was started.
    n_starts: AtomicU64,
    /// The nodes' clocks, if they can be moved.
    clocks: Option<Clocks>,
    history: RecorderHandle,
    clock: RunClock,
    /// Which program a node runs when, if they are upgraded.
    versions: OnceLock<Versions>,
    /// What of the nodes' logs is told, if a cluster file names anything.
    listener: OnceLock<Listener>,
}

/// Where a node runs, and what is known of it.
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
    /// Prepares the nodes' folders; starts nothing. The first `n_members` nodes are members, the
    /// others are spare. Below the run's groups each node gets one; at its gate it can be kept, if
    /// it has one.
    ///
    /// # Errors
    /// If a folder cannot be made.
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

    /// The members at first, in order of their numbers.
    pub fn members(&self) -> &[Member] {
        &self.nodes[..self.n_members]
    }

    /// All nodes: the members, and behind them the spare nodes.
    pub fn nodes(&self) -> &[Member] {
        &self.nodes
    }

    /// The spare nodes.
    pub fn spares(&self) -> &[Member] {
        &self.nodes[self.n_members..]
    }

    /// The names of the members at first.
    pub(crate) fn member_names(&self) -> Vec<String> {
        self.members().iter().map(|member| member.id.clone()).collect()
    }

    /// Whether a node does not run because it is no member, so that nothing of it is to be seen.
    pub(crate) fn has_departed(&self, node: &str) -> bool {
        let may_be_out = self.is_spare(node) || self.record(node, |node| node.is_out());
        may_be_out && !self.is_running(node)
    }

    /// Whether a node is a spare one.
    pub fn is_spare(&self, node: &str) -> bool {
        self.spares().iter().any(|spare| spare.id == node)
    }

    /// Whether a node ran at any time, so that it has data.
    pub fn has_run(&self, node: &str) -> bool {
        self.record(node, |node| node.has_run)
    }

    /// Reads or changes what is known of a node. Meanwhile nothing else can be asked about it.
    ///
    /// # Panics
    /// If there is no such node: plans are validated before.
    pub(crate) fn record<T>(&self, node: &str, work: impl FnOnce(&mut Record) -> T) -> T {
        work(&mut self.place(node).record.lock().expect("no holder of this lock panics"))
    }

    fn place(&self, node: &str) -> &Place {
        self.places.get(node).expect("plans name nodes of their cluster")
    }

    /// The nodes that are out of the cluster.
    pub(crate) fn out(&self) -> BTreeSet<String> {
        self.names_of(self.nodes(), Record::is_out)
    }

    /// The members at first that a fault asked at any time to leave.
    pub(crate) fn touched_members(&self) -> BTreeSet<String> {
        self.names_of(self.members(), Record::is_touched)
    }

    /// The spare nodes that a fault asked at any time to join.
    pub(crate) fn touched_spares(&self) -> BTreeSet<String> {
        self.names_of(self.spares(), Record::is_touched)
    }

    fn names_of(&self, nodes: &[Member], is: impl Fn(&Record) -> bool) -> BTreeSet<String> {
        let names = nodes.iter().map(|node| &node.id);
        names.filter(|node| self.record(node, |record| is(record))).cloned().collect()
    }

    /// Says that a node that was announced serves. With `may_end` another fault may end it all the
    /// same.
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

    /// Lets the nodes begin with another program. Call it before any is started.
    pub(crate) fn begin_with(&self, versions: Versions) {
        let is_first = self.versions.set(versions).is_ok();
        debug_assert!(is_first, "a run can have only one upgrade");
    }

    /// Which program each node runs, if they are upgraded.
    pub(crate) fn versions(&self) -> Option<&Versions> {
        self.versions.get()
    }

    /// The system under test.
    pub fn system(&self) -> &Arc<dyn System> {
        &self.system
    }

    /// A node's disk, if the run has faults of disks.
    pub fn disk(&self, node: &str) -> Option<&Disk> {
        self.disks.as_ref()?.disk(node)
    }

    /// The nodes' clocks, if they can be moved.
    pub fn clocks(&self) -> Option<&Clocks> {
        self.clocks.as_ref()
    }

    /// Tells when a process of the harness itself has failed, and how.
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// Whether a node's process runs (a paused one does).
    pub fn is_running(&self, node: &str) -> bool {
        self.places.contains_key(node) && self.record(node, |node| node.process.is_some())
    }

    /// What faults need to know about a node, now.
    ///
    /// # Panics
    /// If there is no such node: plans are validated before.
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

    /// The control group in which a node's processes are.
    ///
    /// # Panics
    /// If there is no such node: plans are validated before.
    pub fn group(&self, node: &str) -> &NodeGroup {
        &self.place(node).group
    }

    /// The folder in which a node runs.
    ///
    /// # Panics
    /// If there is no such node: plans are validated before.
    pub fn folder(&self, node: &str) -> &Path {
        &self.place(node).folder
    }

    /// The last lines of a node's log.
    pub fn log_tail(&self, node: &str) -> Vec<String> {
        self.place(node)
            .tail
            .lock()
            .expect("no holder of this lock panics")
            .iter()
            .cloned()
            .collect()
    }

    /// A node as others see it.
    ///
    /// # Panics
    /// If there is no such node: plans are validated before.
    pub fn member(&self, node: &str) -> &Member {
        self.nodes
            .iter()
            .find(|member| member.id == node)
            .expect("nodes are named by validated plans")
    }
}
