//! Defines the command-line options that determine a plan.

pub(crate) mod checkout;
mod cluster_file;
mod conflicts;
mod episodes;
mod faults;
mod file;
mod merge;
mod nodes;
pub(crate) mod peer_trial;
mod planner;
mod recognize;
mod saved;
mod settings;
mod sql;
mod system;
mod topology;
mod values;
mod workload;

use clap::Args;
use serde::Serialize;
use squall_nemeses::NetworkKind;
use squall_nemeses::disk::DurabilityRules;
use squall_workloads::RetryPolicy;

pub(crate) use self::cluster_file::is_cluster_file;
pub(crate) use self::file::read_text;
use self::nodes::{NodeCount, parse_node_count};
pub use self::planner::plan_from_args;
pub(crate) use self::planner::simulated_plan_from_args;
pub(crate) use self::planner::{Planner, UsualScope, print_plan_warnings};
pub(crate) use self::saved::{cluster_file_path, read_plan, with_cluster_file};
use self::settings::parse_guarantee;
pub(crate) use self::settings::parse_setting;
use self::topology::TopologyArgs;
use self::values::{
    DurationRange, PercentRange, parse_clock_offset, parse_duration_range, parse_network,
    parse_percent_range,
};
use super::run_options::write_time;
use crate::plan::{NodeBinding, SPARES_MAX, feeds};
use crate::stores::cluster_file::StoreGuarantee;
use crate::stores::quorum_extras::QuorumAdvancedOptions;
use crate::stores::{BUILT_IN_HEADING, quorum, raft};
use crate::support::parse::duration::parse_time_ms;

/// Options that determine a plan.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Args)]
pub(crate) struct PlanArgs {
    /// Store to test: the path of a cluster file, a URL such as `postgres://app@127.0.0.1/test`, or
    /// a name from `squall list systems` [default: ./squall.toml if it exists, otherwise the
    /// built-in `quorum` store]
    #[arg(value_name = "SYSTEM")]
    pub(crate) system: Option<String>,

    /// Seed for all random choices [default: a random seed, printed first]
    #[arg(long, value_name = "NUM")]
    pub(crate) seed: Option<u64>,

    /// Length of the run, excluding cluster start-up and the final reads: 500ms, 15s, 2m [default:
    /// 15s, or 14s with episodes; longer if the cluster file declares slow restarts or failovers]
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    #[serde(serialize_with = "write_time")]
    pub(crate) time: Option<u64>,

    /// Faults to inject: a comma-separated list of fault kinds, a fault profile (a named set of
    /// kinds), `all`, `none`, or `swarm` (a random subset of all kinds); see `squall list faults`.
    /// With roles or programs, `kill@NAME` or `PROFILE@NAME` aims at one, and `partition@A:B`
    /// separates two roles
    /// [default: the faults that the cluster file sets, otherwise the `episodes` profile for a
    /// cluster file and the `storm` profile for a built-in system. Unless their times are set, quorum
    /// and raft also get link faults and clock skew in `squall run`]
    #[arg(long, value_name = "KINDS", help_heading = "Faults")]
    pub(crate) faults: Option<String>,

    /// Pairs of fault kinds that must overlap in the first episodes, such as
    /// `kill+clock,pause+delay`. Implies `--faults episodes`, and adds these kinds to the profile
    #[arg(long, value_name = "PAIRS", value_delimiter = ',', help_heading = "Faults")]
    pub(crate) overlap: Vec<String>,

    /// Time between the starts of consecutive faults: 2s, or a range such as 500ms..3s. A plan can
    /// have at most 100000 faults [default: depends on `--faults` and `--fault-for`; usually,
    /// faults are spread evenly over the fault phase]
    #[arg(long, value_name = "TIMES", value_parser = parse_duration_range, help_heading = "Faults")]
    fault_every: Option<DurationRange>,

    /// Duration of each fault: 1s, or a range such as 300ms..2s
    #[arg(long, value_name = "TIMES", value_parser = parse_duration_range, help_heading = "Faults")]
    fault_for: Option<DurationRange>,

    /// Severity of the faults, from 0 (mildest) to 100 (harshest): 50, or a range such as 20..80
    #[
        arg(
            long, value_name = "PERCENTS", value_parser = parse_percent_range,
            help_heading = "Faults"
        )
    ]
    fault_intensity: Option<PercentRange>,

    /// For disk faults: which file system behavior to emulate. The rules decide what an fsync makes
    /// durable, and therefore which data survives a power failure [default: `posix-strict` for the
    /// built-in stores; `disk_rules` of the cluster file; otherwise `ext4-ordered`]
    #[arg(long, value_name = "RULES", value_enum, help_heading = "Faults")]
    pub(crate) disk_rules: Option<DurabilityRulesArg>,

    /// For disk faults with a cluster file: sync all disks once after the `setup` command, so that
    /// a power failure cannot lose data that the store wrote during start-up
    #[arg(long, help_heading = "Faults")]
    flush_after_setup: bool,

    /// How the network between the nodes is implemented: `kernel` uses Linux virtual Ethernet
    /// devices and a router; `switch` uses a user-space switch, which supports every link fault
    /// [default: the first of these that can inject the plan's faults on this machine: `kernel`,
    /// `switch`, then `kernel` with packets passed to Squall through NFQUEUE]
    #[arg(long, value_name = "NAME", value_parser = parse_network, help_heading = "Network")]
    pub(crate) network: Option<NetworkKind>,

    /// Capture all packets, in one file per node (`pcap/n1.pcap` and so on in the run directory).
    /// Requires the `switch` network (see `--network`)
    #[arg(long, help_heading = "Network")]
    pcap: bool,

    /// Workload that the clients run; see `squall list workloads` [default: the workloads that the
    /// cluster file declares; `mixed` for a built-in store with no load option such as `--clients`
    /// or `--reads`; `register` in all other cases. Without `--cas` and `--deletes`, etcd and
    /// cluster files also get the compare-and-sets and deletes that their client declares]
    #[arg(long, value_name = "NAME", help_heading = "Clients")]
    pub(crate) workload: Option<String>,

    /// For the `sql` workload: pin a part of the table or the statements, which otherwise depend on
    /// the seed. Repeat the option for more parts. Names: `index` (`none`, `v`, `g,v`, `g,v,k` or
    /// `v,g,k`), `primary_key` (`g,k` or `k,g`), `planner` (`default`, `index`, `bitmap` or `table`),
    /// `filler` (rows), `sparse` and `fresh_keys` (`on` or `off`), `keys`, `values`, `statements`
    /// (such as `select,insert,delete`), `savepoints` (percent) and `count_delay` (ms).
    /// `shape=standard` pins all others
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting, help_heading = "Clients")]
    pub(crate) sql: Vec<(String, String)>,

    /// Number of change feeds (watches) to subscribe to while the workload runs [default: 3 with
    /// `--workload feed`, otherwise 0]
    #[
        arg(
            long, value_name = "NUM", help_heading = "Clients",
            value_parser = clap::value_parser!(u32).range(..=i64::from(feeds::FEEDS_MAX))
        )
    ]
    feeds: Option<u32>,

    /// Number of clients [default: 10]
    #[arg(long, value_name = "NUM", help_heading = "Clients")]
    pub(crate) clients: Option<u32>,

    /// Number of clients that use the same key concurrently. With many clients on a key, a lost
    /// write is often overwritten before a read can detect the loss, so the maximum is 10 (except
    /// for transactional workloads) [default: 5]
    #[arg(long, value_name = "NUM", help_heading = "Clients")]
    pub(crate) clients_per_key: Option<u32>,

    /// Total operations per second across all clients; 0 means no limit: each client sends its next
    /// operation as soon as it gets a response [default: 1000; 60 with `[command]`]
    #[arg(long, value_name = "NUM", help_heading = "Clients")]
    pub(crate) rate: Option<u32>,

    /// Number of keys that each group of clients (see `--clients-per-key`) uses at the same time
    /// [default: 2]
    #[arg(long, value_name = "NUM", help_heading = "Clients")]
    keys_at_once: Option<u32>,

    /// Number of operations on a key before its clients move to a new key [default: 200; 30 with
    /// `--faults crash-points` or `--upgrade-from`]
    #[arg(long, value_name = "NUM", help_heading = "Clients")]
    ops_per_key: Option<u32>,

    /// Number of long-lived keys per group of clients. These keys are used throughout the fault
    /// phase, to detect data loss that only becomes visible seconds after a fault [default: 1]
    #[arg(long, value_name = "NUM", help_heading = "Clients")]
    lasting_keys: Option<u32>,

    /// Percentage of operations that are reads [default: 50]
    #[arg(long, value_name = "PERCENT", help_heading = "Clients")]
    pub(crate) reads: Option<u32>,

    /// For the `register` workload: percentage of updates that are compare-and-set operations
    /// instead of plain writes [default: 0]
    #[arg(long, value_name = "PERCENT", help_heading = "Clients")]
    pub(crate) cas: Option<u32>,

    /// For the `register` workload: percentage of updates that are deletes. Supported by the
    /// `quorum` store, by etcd, and by cluster files whose client implements `delete` [default: 0]
    #[arg(long, value_name = "PERCENT", help_heading = "Clients")]
    pub(crate) deletes: Option<u32>,

    /// Whether and how a client retries an operation that failed or has an unknown outcome. A
    /// client stops retrying once three times `--operation-timeout` has passed, and never retries a
    /// compare-and-set that found a different value. Transactional workloads do not support retries
    /// [default: none]
    #[arg(long, value_name = "MODE", value_enum, help_heading = "Clients")]
    retry: Option<RetryPolicyArg>,

    /// Timeout for each operation; an operation that times out is recorded with an unknown outcome
    /// [default: 1s]
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms, help_heading = "Clients")]
    #[serde(serialize_with = "write_time")]
    pub(crate) operation_timeout: Option<u64>,

    /// How each client chooses the node for its operations. Clients start evenly spread over the
    /// nodes. Below, an error is a timeout, a connection failure or a rejected request, but not a
    /// compare-and-set mismatch or a transaction conflict [default: `follow` for the `raft` store
    /// and for cluster files that set `leader`, otherwise `node`]
    #[arg(long, value_name = "POLICY", value_enum, help_heading = "Clients")]
    bind: Option<NodeBinding>,

    /// Number of nodes in the cluster, or in roles of a cluster file: `5`, or `master=5,volume=2`
    /// [default: 5 for quorum; 1 for a cluster file with `protocol` whose nodes would be unrelated
    /// servers; otherwise 3]
    #[
        arg(
            long, value_name = "[ROLE=]NUM", value_delimiter = ',', value_parser = parse_node_count,
            help_heading = "System"
        )
    ]
    pub(crate) nodes: Vec<NodeCount>,

    /// For a cluster file: the value of one of its `[settings]`; can be repeated [default: the
    /// first value of each setting]
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting, help_heading = "System")]
    pub(crate) set: Vec<(String, String)>,

    /// For a cluster file or a URL: the guarantee to check, such as `linearizable`, `ser`, `si` or
    /// `pl-2` [default: `promises` in the cluster file; for a single PostgreSQL, MySQL or MariaDB
    /// primary, what its isolation level is documented to give]
    #[arg(long, value_name = "GUARANTEE", value_parser = parse_guarantee, help_heading = "System")]
    promises: Option<StoreGuarantee>,

    /// For the `raft` and `etcd` stores: number of spare nodes that membership faults can add to
    /// the cluster. Spares are numbered after the initial members and start when first needed
    /// [default: as many as the planned membership faults need, up to 4]
    #[
        arg(
            long, value_name = "NUM", help_heading = "System",
            value_parser = clap::value_parser!(u32).range(..=i64::from(SPARES_MAX))
        )
    ]
    pub(crate) spares: Option<u32>,

    /// For the `quorum` store: number of replicas of each key [default: 3, or all nodes if there
    /// are fewer]
    #[arg(long, value_name = "NUM", help_heading = BUILT_IN_HEADING)]
    n: Option<u32>,

    /// For the `quorum` store: number of replies that a read waits for [default: a majority of N]
    #[arg(long, value_name = "NUM", help_heading = BUILT_IN_HEADING)]
    r: Option<u32>,

    /// For the `quorum` store: number of durable acknowledgements that a write waits for [default:
    /// a majority of N]
    #[arg(long, value_name = "NUM", help_heading = BUILT_IN_HEADING)]
    w: Option<u32>,

    /// For the `quorum` store: return the result of a read without first writing that value back to
    /// a quorum of replicas
    #[arg(long, help_heading = BUILT_IN_HEADING)]
    no_write_back: bool,

    /// For the `quorum` store: how a coordinator chooses the version of a write [default: quorum]
    #[arg(long, value_name = "SCHEME", value_enum, help_heading = BUILT_IN_HEADING)]
    versions: Option<quorum::VersionSchemeOption>,

    /// For the `quorum` store: shift a node's wall clock by this many milliseconds; can be repeated
    #[arg(long, value_name = "NODE=MS", value_parser = parse_clock_offset, help_heading = BUILT_IN_HEADING)]
    clock_offset: Vec<(String, i64)>,

    #[command(flatten)]
    #[serde(flatten)]
    extras: QuorumAdvancedOptions,

    /// For the `raft` store: how reads are served [default: read-index]
    #[arg(long, value_name = "MODE", value_enum, help_heading = BUILT_IN_HEADING)]
    read_mode: Option<raft::ReadModeOption>,

    /// For the `raft` store: number of log entries between snapshots [default: 1000]
    #[arg(long, value_name = "NUM", help_heading = BUILT_IN_HEADING)]
    snapshot_every: Option<u32>,

    /// For the `quorum` and `raft` stores: enable a planted bug; see `squall list bugs`. Requires a
    /// debug build, or the Cargo feature `bugs`
    #[arg(long, value_name = "ID", help_heading = BUILT_IN_HEADING)]
    pub(crate) bug: Option<String>,

    /// For etcd: use serializable reads, which a single member serves locally and which may be
    /// stale
    #[arg(long, help_heading = BUILT_IN_HEADING)]
    serializable: bool,

    #[command(flatten)]
    #[serde(flatten)]
    pub(super) topology: TopologyArgs,
}

/// The command-line form of [`RetryPolicy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum RetryPolicyArg {
    /// Never retry, so an operation takes effect at most once
    None,
    /// Make up to 5 attempts, each as a new request. The store cannot recognize a retry, so an
    /// operation can take effect more than once
    Blind,
    /// Make up to 5 attempts (30 after an unknown outcome), all with the same idempotency key. A
    /// store with client sessions, such as `raft`, recognizes the key and does not apply the
    /// operation twice
    Idempotent,
}

impl From<RetryPolicyArg> for RetryPolicy {
    fn from(retry: RetryPolicyArg) -> RetryPolicy {
        match retry {
            RetryPolicyArg::None => RetryPolicy::None,
            RetryPolicyArg::Blind => RetryPolicy::Blind,
            RetryPolicyArg::Idempotent => RetryPolicy::Idempotent,
        }
    }
}

/// The command-line form of `DurabilityRules`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DurabilityRulesArg {
    /// Only what POSIX guarantees. A file's contents are durable after an fsync of the file.
    /// Creating, renaming or deleting a file is durable only after an fsync of its directory
    PosixStrict,
    /// Like ext4 with `data=ordered`, which loses less data. Directory changes become durable in
    /// order, and an fsync of a changed file also makes all earlier directory changes durable. If a
    /// file is renamed over another, its contents become durable no later than the rename
    Ext4Ordered,
}

impl From<DurabilityRulesArg> for DurabilityRules {
    fn from(rules: DurabilityRulesArg) -> DurabilityRules {
        match rules {
            DurabilityRulesArg::PosixStrict => DurabilityRules::PosixStrict,
            DurabilityRulesArg::Ext4Ordered => DurabilityRules::Ext4Ordered,
        }
    }
}

/// Returns the clap IDs of the options in [`PlanArgs`], except `--set` and `--promises`, which also
/// apply to a saved plan. The first is the system, whose cluster file may replace a plan's copy.
pub(crate) fn plan_argument_ids() -> impl Iterator<Item = clap::Id> {
    let command = PlanArgs::augment_args(clap::Command::new("run"));
    let ids: Vec<clap::Id> = command.get_arguments().map(|it| it.get_id().clone()).collect();
    ids.into_iter().filter(|id| id != "set" && id != "promises")
}
