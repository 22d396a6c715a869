//! The settings of a system under test as stored in a plan, and the properties that planning
//! derives from them.

use std::path::PathBuf;

use anyhow::Result;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::mark::{HistoryHeader, ReadResults, WorkloadSettings};
use squall_checker::model::RegisterGuarantees;
use squall_nemeses::disk::DurabilityRules;
use squall_nemeses::{Capability, FaultInfo, FaultMechanism};
use squall_workloads::ClientFunction;

use super::cluster_file::OptionalOperation;
use super::program::{self, TestedProgram};
use super::recovery_times::StoreRecoveryTimes;
use super::{System, cluster_file, etcd, quorum, raft};
use crate::stores::client::NodeBinding;

/// The properties of a system under test that follow from its settings. A new system implements
/// this trait and adds a variant to [`SystemPlan`].
pub(crate) trait SystemSettings {
    /// Returns the system's name, as given to `squall run`.
    fn name(&self) -> &'static str;

    /// Returns the number of nodes.
    fn n_nodes(&self) -> u32;

    /// Returns the port on which every node serves clients.
    fn port(&self) -> u16;

    /// Checks the settings, for example that quorums fit and node names exist.
    ///
    /// # Errors
    /// One sentence that names the invalid values.
    fn validate(&self) -> Result<(), String>;

    /// Returns the features of the system that faults rely on, such as being restartable or
    /// reporting its leader. The result does not depend on the host machine.
    fn capabilities(&self) -> Vec<Capability>;

    /// Returns the single-object operations that the system's clients support.
    fn supported_operations(&self) -> &'static [ClientFunction];

    /// Checks that the system's clients support transactions.
    ///
    /// # Errors
    /// One sentence that says why they do not.
    fn check_transaction_support(&self) -> Result<(), String> {
        Err(format!("`{}` does not support transactions", self.name()))
    }

    /// Checks that the system's clients support queues and locks.
    ///
    /// # Errors
    /// One sentence that says why they do not.
    fn check_queue_and_lock_support(&self) -> Result<(), String> {
        Err(format!(
            "the built-in client for `{}` does not support this workload; use a cluster file with \
             a client program",
            self.name()
        ))
    }

    /// Returns the isolation level that the system claims for transactions, if known.
    fn isolation_level(&self) -> Option<String> {
        None
    }

    /// Returns the isolation level that the system claims for one workload, if known.
    fn isolation_level_for(&self, _workload: &str) -> Option<String> {
        self.isolation_level()
    }

    /// Returns whether the system claims any guarantee for the workload. If not, no anomaly in it
    /// is a violation.
    fn claims_guarantee_for_workload(&self, _workload: &str) -> bool {
        true
    }

    /// Returns whether the cluster file says nothing about `workload`, not even `nothing`.
    fn omits_promise_for_workload(&self, _workload: &str) -> bool {
        false
    }

    /// Returns the workloads that the system's cluster file lists. `None` means that there is no
    /// such list, and any workload whose operations the clients support can run.
    fn declared_workloads(&self) -> Option<Vec<&str>> {
        None
    }

    /// Returns whether the system can delete keys.
    fn supports_deletes(&self) -> bool {
        false
    }

    /// Returns the operations that default runs add to the register workload. Squall's own stores
    /// have none, because their default workload is `mixed` anyway.
    fn declared_operations(&self) -> Vec<OptionalOperation> {
        Vec::new()
    }

    /// Returns whether a compare-and-set can expect that the key has no value.
    fn supports_cas_on_absent_keys(&self) -> bool {
        true
    }

    /// Returns the guarantees of registers, if the system does not claim that they are linearizable.
    fn register_guarantees(&self) -> Option<RegisterGuarantees> {
        None
    }

    /// Returns what the system declares about the workload, such as its model or lock lease.
    fn workload_settings(&self, _workload: &str) -> WorkloadSettings {
        WorkloadSettings::default()
    }

    /// Returns the minimum time between faults, for a one-way latency of up to `latency_ms`.
    ///
    /// It allows for two elections, or two attempts at an operation in a leaderless store. Faults
    /// that arrive just as a cluster settles find more bugs than the same faults further apart.
    fn settle_time_ms(&self, latency_ms: u64) -> u64;

    /// Returns the system's restart and failover times, if they have been measured.
    fn recovery_times(&self) -> Option<StoreRecoveryTimes> {
        None
    }

    /// Builds the system for a one-way latency of up to `latency_ms`, using `program` or the
    /// default.
    ///
    /// # Errors
    /// If the binary is not installed. The message says how to get it.
    fn open(&self, latency_ms: u64, program: Option<&TestedProgram>) -> Result<Box<dyn System>>;

    /// Returns file names that the program may have in a published release, most likely first.
    fn program_names(&self) -> Vec<String> {
        vec![self.name().to_owned()]
    }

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

    /// Returns the system's assumptions about which file system operations survive a power failure.
    fn disk_rules(&self) -> DurabilityRules {
        DurabilityRules::PosixStrict
    }

    /// Returns why the system, with these settings, does not claim to tolerate a fault mechanism.
    fn unsupported_mechanism_reason(&self, _fault: FaultMechanism) -> Option<&'static str> {
        None
    }

    /// Returns why the system does not claim to tolerate this particular kind of fault.
    fn unsupported_fault_reason(&self, fault: &FaultInfo) -> Option<String> {
        self.unsupported_mechanism_reason(fault.mechanism).map(str::to_owned)
    }

    /// Returns whether the system is defined by a cluster file.
    fn is_from_cluster_file(&self) -> bool {
        false
    }

    /// Returns whether the cluster is already running, so that Squall starts no nodes.
    fn is_existing_cluster(&self) -> bool {
        false
    }

    /// Returns the maximum request rate, in operations per second, or `None` for no limit. Only an
    /// existing cluster, which Squall did not start, has a limit.
    fn ops_per_second_max(&self) -> Option<u32> {
        None
    }

    /// Returns the kinds of fault that the system defines itself.
    fn user_defined_fault_kinds(&self) -> Vec<&'static FaultInfo> {
        Vec::new()
    }

    /// Returns how clients choose a node by default. In a leader-based store, a client pinned to
    /// one node would mostly be refused.
    fn default_client_node_binding(&self) -> NodeBinding {
        NodeBinding::Node
    }

    /// Returns whether a write replaces all values that were acknowledged before it began. Relevant
    /// only if reads can return several concurrent values (siblings).
    fn writes_supersede_siblings(&self) -> bool {
        false
    }

    /// Returns whether non-leader nodes may refuse all client requests.
    fn followers_may_refuse_requests(&self) -> bool {
        false
    }

    /// Returns whether the system deduplicates retried operations.
    fn supports_idempotency_keys(&self) -> bool {
        false
    }

    /// Returns whether a read yields all concurrently written values (siblings) rather than one.
    fn has_multi_value_reads(&self) -> bool {
        false
    }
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
    ClusterFile(Box<cluster_file::ClusterFileSettings>),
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

    /// Returns the features of the system that faults rely on, such as being restartable or
    /// reporting its leader. The result does not depend on the host machine.
    pub(crate) fn capabilities(&self) -> Vec<Capability> {
        self.settings().capabilities()
    }

    /// Returns the file system durability rules that the system relies on.
    pub(crate) fn disk_rules(&self) -> DurabilityRules {
        self.settings().disk_rules()
    }

    /// Returns the non-transactional operations that the system's clients support, such as read,
    /// write and compare-and-set.
    pub(crate) fn functions(&self) -> &'static [ClientFunction] {
        self.settings().supported_operations()
    }

    /// Returns the isolation level that the system claims for transactions, if known.
    pub(crate) fn isolation_level(&self) -> Option<String> {
        self.settings().isolation_level()
    }

    /// Returns whether a read yields all concurrently written values (siblings) rather than one.
    pub(crate) fn has_multi_value_reads(&self) -> bool {
        self.settings().has_multi_value_reads()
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
        header.replicas_refuse = self.settings().followers_may_refuse_requests();
        if self.has_multi_value_reads() {
            header.settings.reads = Some(ReadResults::Sets);
        }
        header.settings.writes_replace = self.settings().writes_supersede_siblings();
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
