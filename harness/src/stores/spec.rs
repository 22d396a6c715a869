//! The plain description of a store, which follows from its settings. Planning, runs and reports decide
//! from it, and not from the kind of store.

use squall_checker::history::mark::WorkloadSettings;
use squall_checker::model::RegisterGuarantees;
use squall_nemeses::FaultInfo;
use squall_nemeses::disk::DurabilityRules;
use squall_workloads::ClientFunction;

use super::client::NodeBinding;
use super::cluster_file::OptionalOperation;
use super::quorum::QuorumSettings;
use super::recovery_times::StoreRecoveryTimes;
use crate::support::server_url::WireProtocol;

/// The faults that a store survives unless its cluster file must claim them.
pub(crate) const DURABILITY_AND_CLOCK_KINDS: [&str; 5] =
    ["power", "torn", "fsync", "slow-disk", "clock"];

#[derive(Debug, Clone)]
pub(crate) struct StoreSpec {
    /// Whether the nodes are Squall's own program.
    pub(crate) is_built_in: bool,
    /// Whether the cluster is already running, so that Squall starts no nodes.
    pub(crate) is_existing_cluster: bool,
    pub(crate) replication: StoreReplication,

    /// The protocol, if one of Squall's clients for servers is used.
    pub(crate) protocol: Option<WireProtocol>,
    /// The operations on single objects that the clients support.
    pub(crate) operations: &'static [ClientFunction],
    /// The operations that default runs add to the register workload. Squall's own stores have none,
    /// because their default workload is `mixed` anyway.
    pub(crate) declared_operations: Vec<OptionalOperation>,
    /// `None` means that any workload whose operations the clients support can run.
    pub(crate) declared_workloads: Option<Vec<&'static str>>,
    /// The error says why the clients support none.
    pub(crate) transactions: Result<(), String>,
    pub(crate) queues_and_locks: Result<(), String>,
    pub(crate) supports_deletes: bool,
    /// Whether a compare-and-set can expect that the key has no value.
    pub(crate) supports_cas_on_absent_keys: bool,
    pub(crate) padding: ValuePadding,
    /// Whether the store deduplicates retried operations.
    pub(crate) supports_idempotency_keys: bool,
    /// How clients choose a node by default. Where there is a leader, a client that stays with one node
    /// would mostly be refused.
    pub(crate) client_binding: NodeBinding,
    /// Only an existing cluster has a limit.
    pub(crate) ops_per_second_max: Option<u32>,

    /// The level that the store claims for transactions, if known.
    pub(crate) isolation_level: Option<String>,
    /// `None` if registers are linearizable.
    pub(crate) register_guarantees: Option<RegisterGuarantees>,
    /// Whether a read yields all concurrently written values (siblings) rather than one.
    pub(crate) has_multi_value_reads: bool,
    /// Whether a write replaces all siblings that were acknowledged before it began.
    pub(crate) writes_supersede_siblings: bool,
    /// Whether a healthy node that does not lead may refuse all requests.
    pub(crate) followers_may_refuse_requests: bool,
    pub(crate) stale_reads: Option<StaleReadOption>,

    pub(crate) user_defined_fault_kinds: Vec<&'static FaultInfo>,
    /// Which file system operations the store assumes to survive a power failure.
    pub(crate) disk_rules: DurabilityRules,
    /// Whether a fault can wait for a node to append to its log.
    pub(crate) allows_append_trigger: bool,
    /// Whether an election often outlasts a partition of `storm`.
    pub(crate) elects_slowly: bool,
    /// The restart and failover times, if they have been measured.
    pub(crate) recovery_times: Option<StoreRecoveryTimes>,
    /// The time to settle after a fault, on a network without latency.
    pub(crate) settle_ms: u64,
}

/// How a store keeps its replicas consistent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StoreReplication {
    /// Leaderless quorums.
    Quorums(Box<QuorumSettings>),
    Raft {
        has_fresh_reads: bool,
    },
    Unknown,
}

/// Whether the clients can write values of several kilobytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValuePadding {
    Never,
    Always,
    /// Only if the store returns such a value before the load starts.
    IfReadBack,
}

/// An option with which the store returns stale values by design.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StaleReadOption {
    /// Says what the option allows.
    pub(crate) allows: &'static str,
    /// The option that prevents it.
    pub(crate) remedy: &'static str,
    pub(crate) needs_clock_faults: bool,
}

/// What a store promises for one workload.
#[derive(Debug, Clone)]
pub(crate) struct WorkloadPromise {
    /// If not, no anomaly in the workload is a violation.
    pub(crate) is_claimed: bool,
    /// Whether the cluster file says nothing about it, not even `nothing`.
    pub(crate) is_omitted: bool,
    pub(crate) isolation_level: Option<String>,
    /// Such as the model, or the lease of a lock.
    pub(crate) settings: WorkloadSettings,
}

impl StoreSpec {
    /// Describes a store called `name` that has only linearizable reads and writes.
    pub(super) fn for_registers(name: &str) -> StoreSpec {
        StoreSpec {
            is_built_in: false,
            is_existing_cluster: false,
            replication: StoreReplication::Unknown,
            protocol: None,
            operations: &[ClientFunction::Read, ClientFunction::Write],
            declared_operations: Vec::new(),
            declared_workloads: None,
            transactions: Err(format!("`{name}` does not support transactions")),
            queues_and_locks: Err(format!(
                "the built-in client for `{name}` does not support this workload; use a cluster file \
                 with a client program"
            )),
            supports_deletes: false,
            supports_cas_on_absent_keys: true,
            padding: ValuePadding::Never,
            supports_idempotency_keys: false,
            client_binding: NodeBinding::Node,
            ops_per_second_max: None,
            isolation_level: None,
            register_guarantees: None,
            has_multi_value_reads: false,
            writes_supersede_siblings: false,
            followers_may_refuse_requests: false,
            stale_reads: None,
            user_defined_fault_kinds: Vec::new(),
            disk_rules: DurabilityRules::PosixStrict,
            allows_append_trigger: true,
            elects_slowly: false,
            recovery_times: None,
            settle_ms: 1_150,
        }
    }

    /// Returns the settings of the store's quorums, if it has no leader.
    pub(crate) fn quorums(&self) -> Option<&QuorumSettings> {
        match &self.replication {
            StoreReplication::Quorums(settings) => Some(settings),
            _ => None,
        }
    }

    /// Returns whether the nodes trace the steps of Raft.
    pub(crate) fn has_raft_traces(&self) -> bool {
        self.is_built_in && matches!(self.replication, StoreReplication::Raft { .. })
    }

    /// Returns the minimum time between faults, for a one-way latency of up to `latency_ms`.
    ///
    /// It allows for two elections, or two attempts at an operation in a leaderless store. Faults
    /// that arrive just as a cluster settles find more bugs than the same faults further apart.
    pub(crate) fn settle_time_ms(&self, latency_ms: u64) -> u64 {
        let n_latencies = if self.quorums().is_some() { 5 } else { 25 };
        self.settle_ms + n_latencies * latency_ms
    }
}
