//! The plain description of a store, which follows from its settings. Planning, runs and reports decide
//! from it, and not from the kind of store.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_checker::history::mark::WorkloadSettings;
use squall_checker::model::RegisterGuarantees;
use squall_nemeses::FaultInfo;
use squall_nemeses::disk::DurabilityRules;
use squall_workloads::ClientFunction;

use super::client::NodeBinding;
use super::cluster_file::setting_table::ChosenSettings;
use super::cluster_file::upgrade_table::UpgradeTable;
use super::cluster_file::{LogSection, OptionalOperation};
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
    /// Whether its version is known to be a number such as `3.5.0`, and not any text.
    pub(crate) has_release_numbers: bool,
    /// Whether the cluster is already running, so that Squall starts no nodes.
    pub(crate) is_existing_cluster: bool,
    pub(crate) replication: StoreReplication,
    /// Whether commands, and no client of Squall's, find the leader and change the members.
    pub(crate) is_managed_by_commands: bool,
    /// Whether it has commands that change its members, which a run should then test.
    pub(crate) has_member_commands: bool,
    /// Whether a node's status has metrics. Needless polls would fill the accept queue of a paused one.
    pub(crate) has_metrics: bool,
    /// Whether the nodes' output may have assertions.
    pub(crate) may_send_assertions: bool,
    /// Whether a node may serve data that it has not stored, or that others lack, without a trace of
    /// that. A run then ends with a restart, and reads each doubtful key at every node.
    pub(crate) may_hide_lost_writes: bool,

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
    pub(crate) sql: Result<(), String>,
    pub(crate) change_feeds: ChangeFeedSupport,
    /// Whether the store names the workload that its runs have by default.
    pub(crate) has_default_workload: bool,
    /// Whether the clients may have to guess what a response means.
    pub(crate) may_guess_responses: bool,
    pub(crate) starts_process_for_each_request: bool,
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
    /// Names a setting for which the store promises less than the run checks.
    pub(crate) overruled_setting: Option<String>,
    /// The values of the settings that the store declares, and that `--set` chooses.
    pub(crate) chosen_settings: ChosenSettings,

    pub(crate) user_defined_fault_kinds: Vec<&'static FaultInfo>,
    /// Which file system operations the store assumes to survive a power failure.
    pub(crate) disk_rules: DurabilityRules,
    /// Whether it claims to survive a power failure under any rules.
    pub(crate) claims_any_disk_rules: bool,
    /// The faults that it claims to survive, if it has to list them.
    pub(crate) survives: Option<Vec<String>>,
    /// The line that would take power failures out of its runs.
    pub(crate) power_disclaimer: Option<String>,
    pub(crate) upgrade_limits: UpgradeTable,
    /// Whether a fault can wait for a node to append to its log.
    pub(crate) allows_append_trigger: bool,
    /// Whether an election often outlasts a partition of `storm`.
    pub(crate) elects_slowly: bool,
    /// Whether fixed times for its start and its recovery are known to suffice. If not, runs wait.
    pub(crate) has_known_pace: bool,
    /// The restart and failover times, if they have been measured.
    pub(crate) recovery_times: Option<StoreRecoveryTimes>,
    /// The time to settle after a fault, on a network without latency.
    pub(crate) settle_ms: u64,
}

/// What a store offers as change feeds.
#[derive(Debug, Clone)]
pub(crate) struct ChangeFeedSupport {
    /// The error says why it has none.
    pub(crate) availability: Result<(), String>,
    /// Whether it promises something about them, so that default runs have some.
    pub(crate) is_promised: bool,
    /// How they may deviate from the strictest guarantee.
    pub(crate) relaxations: Option<String>,
}

/// What a run must prepare or wait for when it starts a store's nodes.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeSetup {
    /// The ports of 127.0.0.1 that lead to each node.
    pub(crate) localhost_ports: BTreeMap<String, Vec<u16>>,
    /// Whether the nodes may turn out to need such ports, although the store lists none.
    pub(crate) may_need_localhost_ports: bool,
    /// Whether a command, and not an open port, says when a node is ready.
    pub(crate) has_ready_command: bool,
    pub(crate) host_names: HostNameSource,
    /// Whether the other nodes join the first one.
    pub(crate) has_joiners: bool,
    /// Whether a new member is started before it is added.
    pub(crate) starts_before_join: bool,
    /// The rules for the nodes' output.
    pub(crate) log: Option<LogSection>,
    pub(crate) has_setup_command: bool,
    /// How long a service may take to send `setup_complete`, if one does.
    pub(crate) setup_signal_timeout: Option<Duration>,
    /// Whether all that the set-up has written is made durable.
    pub(crate) flushes_after_setup: bool,
}

/// Where nodes look up each other's names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum HostNameSource {
    /// They use only addresses.
    #[default]
    Nowhere,
    HostsFile,
    /// Images, services and drivers may have resolvers that do not read `/etc/hosts`.
    HostsFileAndDns,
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
    /// Whether a table of promises has an entry for it.
    pub(crate) is_listed: bool,
    pub(crate) isolation_level: Option<String>,
    /// Such as the model, or the lease of a lock.
    pub(crate) settings: WorkloadSettings,
}

impl StoreSpec {
    /// Describes a store called `name` that has only linearizable reads and writes.
    pub(super) fn for_registers(name: &str) -> StoreSpec {
        StoreSpec {
            is_built_in: false,
            has_release_numbers: false,
            is_existing_cluster: false,
            replication: StoreReplication::Unknown,
            is_managed_by_commands: false,
            has_member_commands: false,
            has_metrics: true,
            may_send_assertions: false,
            may_hide_lost_writes: false,
            protocol: None,
            operations: &[ClientFunction::Read, ClientFunction::Write],
            declared_operations: Vec::new(),
            declared_workloads: None,
            transactions: Err(format!("`{name}` does not support transactions")),
            queues_and_locks: Err(format!(
                "the built-in client for `{name}` does not support this workload; use a cluster file \
                 with a client program"
            )),
            sql: Err(format!(
                "`{name}` has no SQL; the workload `sql` needs a cluster file or a URL, such as \
                 that of `squall init postgres`"
            )),
            change_feeds: ChangeFeedSupport {
                availability: Err(format!(
                    "`{name}` does not support change feeds, which need a cluster file with a client \
                     program (`client` or `feed_client`); `squall init etcd` creates an example"
                )),
                is_promised: false,
                relaxations: None,
            },
            has_default_workload: false,
            may_guess_responses: false,
            starts_process_for_each_request: false,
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
            overruled_setting: None,
            chosen_settings: ChosenSettings::new(),
            user_defined_fault_kinds: Vec::new(),
            disk_rules: DurabilityRules::PosixStrict,
            claims_any_disk_rules: false,
            survives: None,
            power_disclaimer: None,
            upgrade_limits: UpgradeTable::default(),
            allows_append_trigger: true,
            has_known_pace: true,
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
