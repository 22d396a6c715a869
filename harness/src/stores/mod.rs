//! Adapters for the databases under test, each of which implements [`System`].
//!
//! An adapter defines how nodes start, when they are ready and how clients talk to them. It neither
//! injects faults nor checks histories. Other code reads the store's [`spec::StoreSpec`], and uses its
//! optional `capabilities`. To add a database, write a module here and register it in [`SYSTEMS`]
//! and [`SystemPlan`].

mod capabilities;
pub(crate) mod client;
pub(crate) mod cluster_file;
pub(crate) mod etcd;
pub(crate) mod grpc_status;
mod http;
pub(crate) mod identity;
pub(crate) mod known;
pub(crate) mod maelstrom;
mod own_commands;
pub(crate) mod program;
mod protocols;
pub(crate) mod quorum;
pub(crate) mod quorum_extras;
pub(crate) mod raft;
pub(crate) mod recovery_times;
mod refusals;
pub(crate) mod roles;
mod settings;
pub(crate) mod spec;
pub(crate) mod stop;
pub(crate) mod store_client;
pub(crate) mod test_commands;
mod transaction;
mod transaction_steps;
pub(crate) mod trials;
pub(crate) mod version_query;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

use anyhow::Result;
use squall_node::bugs::{Bug, BugStore, PlantedBug};
use squall_workloads::{ClientFunction, TransactionWorkloadKind};

pub(crate) use squall_nemeses::find_program;

pub(crate) use self::protocols::UNKNOWN_ROWS;
pub(crate) use self::protocols::{DroppedKeyCount, LiveTerms, RowStatements, SideEffect};

use self::capabilities::Lacking;
pub(crate) use self::capabilities::{
    ClientSetup, Leadership, Membership, NodeCertificates, NodeHosting, NodeInspection,
};
pub(crate) use self::own_commands::OwnCommands;
pub(crate) use self::settings::{OwnFaults, StoreProgram, SystemPlan, SystemSettings};
use crate::host::download::is_executable;
use crate::host::sandbox::launch::NodeCommandLine;
use crate::stores::client::StoreClient;

/// A boxed future, which lets [`System`] be used as a trait object.
pub(crate) type SystemFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The name and address of a cluster node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node's name, such as `n1`.
    pub id: String,
    /// The node's address in the sandbox.
    pub address: Ipv4Addr,
}

/// The cluster membership that a node is started with.
#[derive(Debug, Clone, Copy)]
pub struct NodePeers<'a> {
    /// The initial members.
    pub founders: &'a [Member],
    /// Nodes that are not members yet, but that a membership fault may add later.
    pub spares: &'a [Member],
    /// Details of the node's join, if it was added to a running cluster before being started;
    /// otherwise `None`.
    pub entry: Option<&'a NodeJoinInfo>,
}

impl<'a> From<&'a [Member]> for NodePeers<'a> {
    fn from(founders: &'a [Member]) -> NodePeers<'a> {
        NodePeers { founders, spares: &[], entry: None }
    }
}

/// Describes how a node joined a running cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeJoinInfo {
    /// 1 the first time that the node joins the cluster, 2 the second time, and so on. Each time,
    /// it starts with an empty data directory.
    pub life: u32,
    /// The cluster's members just after this node was added, including the node itself.
    pub members: Vec<Member>,
}

/// How a system adds nodes to a running cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinMode {
    /// Start the node first, with any data that it already has, and then add it to the cluster.
    Started,
    /// A node is added as a learner, started without data, and then promoted. A removed node exits
    /// and never returns under its old identity.
    Announced,
}

/// The paths of a node's files, all in its subdirectory of the run directory.
#[derive(Debug, Clone)]
pub struct NodeFiles {
    /// The data directory, for durable state.
    pub data: PathBuf,
    /// The file to which the node logs its internal events. It is outside the data directory.
    pub trace: PathBuf,
    /// Name of the socket, in the node's working directory, through which Squall pauses the node at
    /// a chosen internal event to trigger a fault. `None` if the plan has no such triggers.
    pub gate: Option<&'static str>,
}

/// A node's response to a status query.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Whether the node serves requests.
    pub ready: bool,
    /// The node's status response, summarised in one line of text.
    pub said: String,
    /// A number that increases each time the node starts, if the system reports one.
    pub incarnation: Option<u64>,
    /// The node's own metrics by name, such as `queue_depth_max` or `slowest_fsync_us`. They appear
    /// in the report.
    pub figures: BTreeMap<String, u64>,
}

/// A wall clock reading reported by a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WallClockReading {
    /// The time on the node's clock, in nanoseconds since the Unix epoch.
    pub shown_ns: i64,
    /// Resolution of the reading, in nanoseconds. For example, it is 10^9 if the node rounds down
    /// to whole seconds.
    pub grain_ns: i64,
}

/// A node's view of leadership and cluster membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipView {
    /// Whether the node believes that it is the leader.
    pub leads: bool,
    /// The node's current term, epoch or ballot.
    pub term: u64,
    /// The voters, by name, or by address for those that have not published a name yet.
    pub voters: Vec<String>,
    /// Non-voting members.
    pub learners: Vec<String>,
    /// Whether a membership change is in progress, so that the member lists are not final yet.
    pub changing: bool,
}

/// Whether a node is a candidate in an election, and how far its log extends. Faults use this to
/// choose their targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ElectionStatus {
    /// Whether the node is currently a candidate in a leader election; `false` if unknown.
    pub campaigns: bool,
    /// Term and index of the node's last log entry, if reported.
    pub log_end: Option<(u64, u64)>,
}

/// The outcome of a membership or leadership request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdminRequestOutcome {
    /// The request was carried out.
    Done,
    /// The request was refused for now; a retry may succeed.
    NotYet(String),
    /// The request was refused permanently.
    Refused(String),
    /// The outcome is indeterminate: the request may have taken effect, or do so later.
    Unknown(String),
}

/// Describes the workload that clients will run, so that a system can prepare for it.
#[derive(Debug, Clone)]
pub struct WorkloadRequirements {
    /// The functions that clients will invoke.
    pub functions: Vec<ClientFunction>,
    /// The kind of transactions that clients will run, if any.
    pub transactions: Option<TransactionWorkloadKind>,
    /// Number of clients.
    pub clients: u32,
    /// Number of further clients to keep ready, to replace those that time out.
    pub spare_clients: u32,
    /// Log file for the error output of client programs.
    pub log: PathBuf,
    /// The file that gets the requests and responses of the opening exchange.
    pub(crate) transcript: Option<PathBuf>,
    /// Shows one line of a note to the user.
    pub(crate) print_note: fn(&str),
    pub(crate) operation_timeout: std::time::Duration,
    /// The shape of the table, if the workload is `sql`.
    pub(crate) sql_shape: Option<squall_workloads::SqlShape>,
    /// The operations of this workload that the system declares. If one of them does not work, the
    /// run ends with an error instead of skipping the workload.
    pub(crate) declared_operations: Vec<cluster_file::OptionalOperation>,
    /// Whether the `promises` table names the workload.
    pub(crate) is_named: bool,
}

/// The heading in `--help` of the options that apply only to built-in systems.
pub(crate) const BUILT_IN_HEADING: &str = "Built-in systems";

/// A database under test with its settings. It overrides the accessor of each optional capability that
/// it has.
pub trait System: Send + Sync {
    /// Returns a short description of the system and its settings, such as `quorum N=3 R=2 W=2`.
    fn describe(&self) -> String;

    /// Returns the paths of the executables that the system needs, so that the sandbox does not
    /// hide them.
    fn binaries(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    /// Returns the command that runs an initial or joining node. A restart uses the same command.
    fn command(&self, member: &Member, peers: NodePeers<'_>, files: &NodeFiles) -> NodeCommandLine;

    /// Queries a node's status.
    fn status<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<NodeStatus>>;

    /// Creates a client, identified by `name`, that sends all its requests to `member`.
    fn client(&self, member: &Member, name: &str) -> Box<dyn StoreClient>;

    /// Returns whether the nodes write event traces.
    fn traces(&self) -> bool {
        false
    }

    /// Finds and moves the leader.
    fn leadership(&self) -> &dyn Leadership {
        &Lacking
    }

    /// Adds and removes members.
    fn membership(&self) -> &dyn Membership {
        &Lacking
    }

    /// Renews and checks the TLS certificates that the run has issued.
    fn certificates(&self) -> &dyn NodeCertificates {
        &Lacking
    }

    /// Asks the nodes for more than their status.
    fn inspection(&self) -> &dyn NodeInspection {
        &Lacking
    }

    /// Starts, watches and stops nodes whose commands or images are the user's.
    fn hosting(&self) -> &dyn NodeHosting {
        &Lacking
    }

    /// Prepares the clients, and tests them before the first fault.
    fn client_setup(&self) -> &dyn ClientSetup {
        &Lacking
    }
}

/// A system's entry in `squall list systems`.
pub(crate) struct SystemInfo {
    /// The name used on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// Example configurations of the system, as `(settings, verdict that a run should produce)`.
    pub expected: &'static [(&'static str, &'static str)],
    /// The faults that the system claims to tolerate.
    pub fault_model: &'static str,
    /// Checks whether the system can run on this machine; the error says how to install it.
    pub available: fn() -> Result<(), String>,
}

/// All systems that have a built-in adapter.
pub(crate) const SYSTEMS: &[SystemInfo] = &[quorum::INFO, raft::INFO, etcd::INFO];

/// Checks that the deliberate bug selected with `--bug` exists in `store` and is compiled into this
/// build.
fn validate_planted_bug(bug: Option<Bug>, store: BugStore) -> Result<(), String> {
    let Some(bug) = bug else { return Ok(()) };
    if bug.store() != store {
        return Err(format!(
            "--bug {}: this planted bug belongs to a different built-in store",
            bug.id()
        ));
    }
    PlantedBug::new(Some(bug)).map(|_| ())
}

/// Timeout for one status or administrative request to a node.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
