//! Adapters for the databases under test, each of which implements [`System`].
//!
//! An adapter defines how nodes start, when they are ready, how clients talk to them and which
//! features they have (`Capability`). It neither injects faults nor checks histories. To add a
//! database, write a module here and register it in [`SYSTEMS`] and [`SystemPlan`].

pub(crate) mod client;
pub(crate) mod cluster_file;
pub(crate) mod etcd;
mod http;
pub(crate) mod identity;
pub(crate) mod known;
pub(crate) mod maelstrom;
pub(crate) mod program;
mod protocols;
pub(crate) mod quorum;
pub(crate) mod quorum_extras;
pub(crate) mod raft;
pub(crate) mod recovery_times;
pub(crate) mod roles;
mod settings;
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
use tokio::time::Instant;

pub(crate) use self::settings::SystemPlan;
pub(crate) use self::settings::SystemSettings;
use crate::host::download::is_executable;
use crate::host::sandbox::launch::NodeCommandLine;
use crate::stores::client::StoreClient;

/// Default timeout for a node to join, which includes starting, catching up and committing the
/// change.
const DEFAULT_JOIN_TIMEOUT: Duration = Duration::from_secs(5);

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

/// A database under test with its settings.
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

    /// Returns the version that [`System::describe`] mentions.
    fn reported_version(&self) -> Option<String> {
        None
    }

    /// Returns the requests that the opening exchange has just sent, the latest last.
    fn recent_trials(&self) -> Vec<trials::TrialRequest> {
        Vec::new()
    }

    /// Returns whether `node` is handling the first, empty connection that tests its port.
    fn is_probing_port(&self, _node: &str) -> bool {
        false
    }

    /// Returns whether `member` accepts clients. After [`System::begin`], at least one member does.
    fn serves_clients(&self, _member: &Member) -> bool {
        true
    }

    /// Asks a member which nodes replicate a key. Returns `None` if the system cannot tell.
    fn replicas<'a>(
        &'a self,
        _member: &'a Member,
        _key: &'a str,
    ) -> SystemFuture<'a, Result<Option<Vec<String>>>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns whether a member considers itself the leader, or `None` if that is unknown.
    fn is_leader<'a>(&'a self, _member: &'a Member) -> SystemFuture<'a, Result<Option<bool>>> {
        Box::pin(async { Ok(None) })
    }

    /// Like [`System::is_leader`], but never answers from an earlier query.
    fn is_leader_now<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<Option<bool>>> {
        self.is_leader(member)
    }

    /// Returns the groups, such as shards, that `member` leads. The leader of a system without
    /// groups leads one group with an empty name.
    fn led_groups<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Vec<String>> {
        Box::pin(async move {
            let leads = matches!(self.is_leader(member).await, Ok(Some(true)));
            Vec::from_iter(leads.then(String::new))
        })
    }

    /// Checks whether one of the named programs on `member` is ready. The error says why it is not.
    fn check_program_ready<'a>(
        &'a self,
        _member: &'a Member,
        _program: &'a str,
    ) -> SystemFuture<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Runs the health check inside a service. Returns `None` if it has none.
    fn check_health<'a>(
        &'a self,
        _member: &'a Member,
    ) -> SystemFuture<'a, Option<Result<(), String>>> {
        Box::pin(async { None })
    }

    /// Runs the commands that follow the first start of a service, each within `timeout`.
    fn run_post_start<'a>(
        &'a self,
        _member: &'a Member,
        _timeout: Duration,
    ) -> SystemFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns how many clients can be replaced at once after a timeout, or `None` if replacing a
    /// client costs nothing.
    fn n_spare_clients(&self) -> Option<usize> {
        None
    }

    /// Asks `member` whether it is a candidate in an election, and where its log ends. Whatever it
    /// does not report keeps its default value.
    fn position<'a>(&'a self, _member: &'a Member) -> SystemFuture<'a, Result<ElectionStatus>> {
        Box::pin(async { Ok(ElectionStatus::default()) })
    }

    /// Reads a member's wall clock, if the system exposes it.
    fn wall_clock<'a>(
        &'a self,
        _member: &'a Member,
    ) -> SystemFuture<'a, Result<Option<WallClockReading>>> {
        Box::pin(async { Ok(None) })
    }

    /// Asks `member` for its view of the cluster: its term, whether it is the leader, and who the
    /// members are. Returns `None` if the system has no leaders or membership changes.
    fn standing<'a>(
        &'a self,
        _member: &'a Member,
    ) -> SystemFuture<'a, Result<Option<MembershipView>>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns whether a new node is started before or after it is added to the cluster.
    fn joining(&self) -> JoinMode {
        JoinMode::Started
    }

    /// Returns how long a new node may take to become a member. It then gets the same time again to
    /// start serving requests. If it times out, the membership fault is reported as skipped.
    ///
    /// With [`JoinMode::Announced`], this timeout applies to each addition and each removal of a
    /// node.
    fn join_bound(&self) -> Duration {
        DEFAULT_JOIN_TIMEOUT
    }

    /// Returns the time until which a pending membership change may still start after fault
    /// injection has ended, or `None` for no extra time. For example, etcd rejects changes until
    /// its members have been connected for some seconds. `last_change` is the time of the previous
    /// membership change.
    fn last_change_deadline(
        &self,
        _fault_phase_end: Instant,
        _last_change: Option<Instant>,
    ) -> Option<Instant> {
        None
    }

    /// Asks the leader to add and remove members, atomically if possible. With
    /// [`JoinMode::Announced`], new nodes are only registered here; they are started and promoted
    /// later.
    fn change_members<'a>(
        &'a self,
        _leader: &'a Member,
        _add: &'a [Member],
        _remove: &'a [Member],
    ) -> SystemFuture<'a, AdminRequestOutcome> {
        Box::pin(async {
            AdminRequestOutcome::Refused("this system does not support membership changes".into())
        })
    }

    /// Asks the leader to promote a learner to a voter.
    fn promote<'a>(
        &'a self,
        _leader: &'a Member,
        _member: &'a Member,
    ) -> SystemFuture<'a, AdminRequestOutcome> {
        Box::pin(async {
            AdminRequestOutcome::Refused("this system does not support learners".into())
        })
    }

    /// Asks the leader to transfer leadership to `to`.
    fn transfer<'a>(
        &'a self,
        _leader: &'a Member,
        _to: &'a Member,
    ) -> SystemFuture<'a, AdminRequestOutcome> {
        Box::pin(async {
            AdminRequestOutcome::Refused("this system does not support leadership transfer".into())
        })
    }

    /// Returns the port on which Squall expects nodes to listen, if their start command is
    /// user-written. Used to diagnose a command that listens elsewhere.
    fn port(&self) -> Option<u16> {
        None
    }

    /// Like [`System::port`], for a system whose nodes may have different ports.
    fn port_of(&self, _member: &Member) -> Option<u16> {
        self.port()
    }

    /// Issues a new TLS certificate, which `member` uses after its next restart. With
    /// `issue_expired`, the certificate is already expired.
    ///
    /// # Errors
    /// If the member has no certificate or none can be created.
    fn certify(&self, member: &Member, _issue_expired: bool) -> Result<()> {
        Err(anyhow::anyhow!("{} does not use TLS certificates issued by this run", member.id))
    }

    /// Checks which TLS certificate `member` presents.
    fn shown_certificate(&self, member: &Member) -> cluster_file::CertificateStatus {
        cluster_file::CertificateStatus::Nothing(format!(
            "{} does not use TLS certificates issued by this run",
            member.id
        ))
    }

    /// Prepares the cluster for the workload. Called once when all members are ready, in the
    /// clients' network namespace.
    fn begin<'a>(
        &'a self,
        _members: &'a [Member],
        _work: &'a WorkloadRequirements,
    ) -> SystemFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns whether some reads of registers are to be sent as listings. Call it after
    /// [`System::begin`].
    ///
    /// # Errors
    /// Why the store cannot list its keys, although its protocol can.
    fn serves_listings(&self) -> Result<bool, String> {
        Ok(false)
    }

    /// Asks a member how many keys it has dropped by design, as a full cache does. Returns `None`
    /// if the system never does that.
    fn count_dropped_keys<'a>(
        &'a self,
        _member: &'a Member,
    ) -> Option<SystemFuture<'a, Option<DroppedKeyCount>>> {
        None
    }

    /// Checks that a workload's operations work on the healthy cluster. In a run with several
    /// workloads, this is called for each one after the first.
    fn try_more<'a>(
        &'a self,
        _members: &'a [Member],
        _work: &'a WorkloadRequirements,
    ) -> SystemFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the environment of a user's command that addresses the whole cluster.
    fn command_environment(&self, _members: &[Member]) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Returns the root directory of the nodes' container image, or `None` if they do not run from
    /// an image. A node's changes to the image's files are stored outside its data directory.
    fn first_files(&self) -> Option<PathBuf> {
        None
    }

    /// Like [`System::first_files`], for a system whose nodes may run from different images.
    fn image_root(&self, _member: &Member) -> Option<PathBuf> {
        self.first_files()
    }

    /// Returns the text that stands for `key` in requests.
    fn key_as_sent(&self, key: &str) -> String {
        key.to_owned()
    }

    /// Tries what the client relies on and no single response shows. Returns a note if it does not hold.
    fn probe_for_surprises<'a>(
        &'a self,
        _members: &'a [Member],
    ) -> SystemFuture<'a, Option<String>> {
        Box::pin(async { None })
    }

    /// Returns whether the first node, which is ready, also leads or accepts writes.
    fn accepts_joiners<'a>(&'a self, _first: &'a Member) -> SystemFuture<'a, bool> {
        Box::pin(async { true })
    }

    /// Returns how an upgrade asks the node to shut down.
    fn stop_policy(&self, _member: &Member) -> stop::NodeStopPolicy {
        stop::NodeStopPolicy::default()
    }

    /// Returns a likely mistake in the command of a node whose first start has failed.
    fn advise_on_failed_start(&self, _member: &Member, _files: &NodeFiles) -> Option<String> {
        None
    }

    /// Returns whether the nodes write event traces.
    fn traces(&self) -> bool {
        false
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
