//! The settings of a system under test as stored in a plan.

use std::path::PathBuf;

use anyhow::Result;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::mark::{HistoryHeader, ReadResults, WorkloadSettings};
use squall_nemeses::{Capability, FaultInfo};

use super::capabilities::Lacking;
use super::cluster_file::{ClusterFileSettings, DriverTable};
use super::program::{self, TestedProgram};
use super::spec::{DURABILITY_AND_CLOCK_KINDS, NodeSetup, StoreSpec, WorkloadPromise};
use super::{OwnCommands, System, cluster_file, etcd, quorum, raft};

/// The program that a store's nodes run.
pub(crate) trait StoreProgram {
    /// Returns file names that the program may have in a published release, most likely first.
    fn program_names(&self) -> Vec<String>;

    /// Returns the path and version of the program that nodes run if the user specifies none.
    ///
    /// # Errors
    /// If the program is not installed. The message says how to get it.
    fn default_program(&self) -> Result<(PathBuf, String)> {
        program::current_executable()
    }

    /// Extracts the version from a program's `--version` output.
    ///
    /// # Errors
    /// If the program belongs to another system or is too old.
    fn parse_version(&self, output: &str) -> Result<String> {
        program::parse_squall_version(output)
    }

    /// Checks a rolling upgrade between two versions, and returns whether the store's documentation
    /// allows rolling it back.
    ///
    /// # Errors
    /// If the two versions cannot run in one cluster.
    fn check_upgrade_and_rollback_support(&self, _from: &str, _to: &str) -> Result<bool, String> {
        Ok(true)
    }
}

/// The faults that a store injects with commands of its own. Each default is the answer of one that has
/// none.
pub(crate) trait OwnFaults: Sync {
    fn names(&self) -> Vec<&str> {
        Vec::new()
    }

    /// Returns whether `kind` is a custom fault of this store.
    fn defines(&self, _kind: &str) -> bool {
        false
    }

    /// Returns whether its commands carry out the built-in fault `kind`.
    fn carries_out(&self, _kind: &str) -> bool {
        false
    }

    /// Returns whether `kind` is over once its command has ended.
    fn is_instantaneous(&self, _kind: &str) -> bool {
        false
    }

    /// Returns whether the command of `kind` runs for a node, and not for the whole cluster.
    fn targets_nodes(&self, _kind: &str) -> bool {
        false
    }

    /// Returns whether the store lists `kind` as a fault that it does not tolerate.
    fn disclaims(&self, _kind: &str) -> bool {
        false
    }
}

impl OwnFaults for Lacking {}

/// The settings of a system under test. A new system implements this trait and adds a variant to
/// [`SystemPlan`].
pub(crate) trait SystemSettings: StoreProgram {
    /// Returns the system's name, as given to `squall run`.
    fn name(&self) -> &'static str;

    fn n_nodes(&self) -> u32;

    /// Returns the port on which every node serves clients.
    fn port(&self) -> u16;

    /// Checks the settings, for example that quorums fit and node names exist.
    ///
    /// # Errors
    /// One sentence that names the invalid values.
    fn validate(&self) -> Result<(), String>;

    fn spec(&self) -> StoreSpec;

    fn node_setup(&self) -> NodeSetup {
        NodeSetup::default()
    }

    fn own_faults(&self) -> &dyn OwnFaults {
        &Lacking
    }

    fn own_commands(&self) -> &dyn OwnCommands {
        &Lacking
    }

    /// Returns the features that faults rely on, whatever the host machine. Planning asks this for each
    /// fault, for which the whole description would take too long.
    fn capabilities(&self) -> Vec<Capability>;

    fn promise_for(&self, _workload: &str) -> WorkloadPromise {
        WorkloadPromise {
            is_claimed: true,
            is_omitted: false,
            is_listed: false,
            isolation_level: self.spec().isolation_level,
            settings: WorkloadSettings::default(),
        }
    }

    /// Returns whether the system claims to survive a kind of fault that not every store must.
    fn claims_to_survive(&self, kind: &str) -> bool {
        DURABILITY_AND_CLOCK_KINDS.contains(&kind) || kind == cluster_file::CONCURRENT_KILLS
    }

    /// Returns why the system, with these settings, does not claim to tolerate a kind of fault.
    fn unsupported_fault_reason(&self, _fault: &FaultInfo) -> Option<String> {
        None
    }

    /// Builds the system for a one-way latency of up to `latency_ms`, using `program` or the
    /// default.
    ///
    /// # Errors
    /// If the binary is not installed. The message says how to get it.
    fn open(&self, latency_ms: u64, program: Option<&TestedProgram>) -> Result<Box<dyn System>>;
}

/// The system under test and its settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum SystemPlan {
    /// Squall's built-in quorum store.
    Quorum(quorum::QuorumSettings),
    /// Squall's built-in Raft store.
    Raft(raft::RaftSettings),
    /// etcd 3.
    Etcd(etcd::EtcdSettings),
    /// A database that is described by a cluster file.
    ClusterFile(Box<ClusterFileSettings>),
}

impl From<ClusterFileSettings> for SystemPlan {
    fn from(file: ClusterFileSettings) -> SystemPlan {
        SystemPlan::ClusterFile(Box::new(file))
    }
}

impl SystemPlan {
    /// Returns the settings of whichever system this is.
    pub(crate) fn settings(&self) -> &dyn SystemSettings {
        match self {
            SystemPlan::Quorum(settings) => settings,
            SystemPlan::Raft(settings) => settings,
            SystemPlan::Etcd(settings) => settings,
            SystemPlan::ClusterFile(settings) => &**settings,
        }
    }

    pub(crate) fn spec(&self) -> StoreSpec {
        self.settings().spec()
    }

    pub(crate) fn capabilities(&self) -> Vec<Capability> {
        self.settings().capabilities()
    }

    pub(crate) fn node_setup(&self) -> NodeSetup {
        self.settings().node_setup()
    }

    pub(crate) fn own_faults(&self) -> &dyn OwnFaults {
        self.settings().own_faults()
    }

    pub(crate) fn own_commands(&self) -> &dyn OwnCommands {
        self.settings().own_commands()
    }

    /// Returns the commands that send requests of their own, if the store has any.
    pub(crate) fn driver(&self) -> Option<&DriverTable> {
        self.own_commands().driver()
    }

    /// Returns false if only drivers send requests, so that Squall sees none of them.
    pub(crate) fn has_client(&self) -> bool {
        self.file().is_none_or(|file| file.cluster.has_client())
    }

    /// Returns the user's file, for code that locates, edits, packs or shows that document. A
    /// decision about the store belongs in [`StoreSpec`].
    pub(crate) fn file(&self) -> Option<&ClusterFileSettings> {
        match self {
            SystemPlan::ClusterFile(file) => Some(file),
            _ => None,
        }
    }

    pub(crate) fn file_mut(&mut self) -> Option<&mut ClusterFileSettings> {
        match self {
            SystemPlan::ClusterFile(file) => Some(file),
            _ => None,
        }
    }

    pub(crate) fn set_nodes(&mut self, nodes: u32) {
        match self {
            SystemPlan::Quorum(settings) => settings.nodes = nodes,
            SystemPlan::Raft(settings) => settings.nodes = nodes,
            SystemPlan::Etcd(settings) => settings.nodes = nodes,
            SystemPlan::ClusterFile(settings) => settings.nodes = nodes,
        }
    }

    /// Fills in the defaults that depend on other settings. `is_omitted` takes the name of a setting.
    pub(crate) fn fill_omitted_settings(&mut self, is_omitted: impl Fn(&str) -> bool) {
        let SystemPlan::Quorum(settings) = self else { return };
        if is_omitted("n") {
            settings.n = quorum::default_replicas(settings.nodes);
        }
        if is_omitted("r") {
            settings.r = quorum::default_quorum(settings.n);
        }
        if is_omitted("w") {
            settings.w = quorum::default_quorum(settings.n);
        }
    }

    pub(crate) fn remove_planted_bug(&mut self) {
        match self {
            SystemPlan::Quorum(settings) => settings.bug = None,
            SystemPlan::Raft(settings) => settings.bug = None,
            SystemPlan::Etcd(_) | SystemPlan::ClusterFile(_) => {}
        }
    }

    /// Returns the system's name, as given to `squall run`.
    pub fn name(&self) -> &'static str {
        self.settings().name()
    }

    /// Returns the number of nodes.
    pub fn nodes(&self) -> u32 {
        self.settings().n_nodes()
    }

    /// Returns the port on which every node serves clients.
    pub fn port(&self) -> u16 {
        self.settings().port()
    }

    /// Returns [`StoreSpec::is_existing_cluster`] quickly, because planning asks for each fault.
    pub(crate) fn is_existing_cluster(&self) -> bool {
        self.file().is_some_and(|file| file.cluster.describes_existing_cluster())
    }

    /// Returns the statements with which each SQL session begins, if the store has SQL.
    pub(crate) fn sql_session_statements(&self) -> Option<Vec<String>> {
        self.file()?.cluster.sql_session_statements()
    }

    /// Returns whether any node runs from a container image.
    pub(crate) fn has_image(&self) -> bool {
        matches!(self, SystemPlan::ClusterFile(settings) if !settings.cluster.images().is_empty())
    }

    /// Checks the settings, for example that quorums fit and node names exist.
    ///
    /// # Errors
    /// One sentence that names the invalid values.
    pub(crate) fn validate(&self) -> Result<(), String> {
        self.settings().validate()
    }

    /// Returns whether the system promises to accept writes again after its faults.
    pub(crate) fn promises_writes_again(&self) -> bool {
        let SystemPlan::ClusterFile(file) = self else { return false };
        file.cluster.accepts_writes_again.unwrap_or(self.declares_that_every_node_serves())
    }

    /// Returns whether the system is a cluster file that sets `every_node_serves`.
    pub(crate) fn declares_that_every_node_serves(&self) -> bool {
        matches!(self, SystemPlan::ClusterFile(it) if it.cluster.every_node_serves)
    }

    /// Adds the system's read and write semantics to a history's header.
    pub(crate) fn describe_semantics(&self, header: &mut HistoryHeader) {
        let spec = self.spec();
        header.replicas_refuse = spec.followers_may_refuse_requests;
        if spec.has_multi_value_reads {
            header.settings.reads = Some(ReadResults::Sets);
        }
        header.settings.writes_replace = spec.writes_supersede_siblings;
    }

    /// Adds what the system promises after its faults to a history's header.
    pub(crate) fn describe_recovery(&self, header: &mut HistoryHeader) {
        let Some(file) = self.file() else { return };
        header.every_node_serves = file.cluster.every_node_serves;
        header.accepts_writes_again = self.promises_writes_again();
        header.replicas_converge = file.cluster.replicas_converge;
        header.feed_filters = file.cluster.feed_filters;
        header.durable = file.cluster.durable;
    }

    /// Builds the system for a network without added latency.
    ///
    /// # Errors
    /// If the binary is not installed. The message says how to get it.
    pub fn open(&self) -> Result<Box<dyn System>> {
        self.open_with_latency(0)
    }

    /// Builds the system for a one-way latency of up to `latency_ms` between nodes. Heartbeat and
    /// election timeouts scale with it; otherwise followers would time out before a heartbeat
    /// arrives and hold elections for ever.
    ///
    /// # Errors
    /// As [`SystemPlan::open`].
    pub(crate) fn open_with_latency(&self, latency_ms: u64) -> Result<Box<dyn System>> {
        self.settings().open(latency_ms, None)
    }

    /// Builds the system for the given latency, with the program that the user specified.
    ///
    /// # Errors
    /// As [`SystemPlan::open`].
    pub(crate) fn open_with_program(
        &self,
        latency_ms: u64,
        program: Option<&TestedProgram>,
    ) -> Result<Box<dyn System>> {
        self.settings().open(latency_ms, program)
    }
}
