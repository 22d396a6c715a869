//! Adapters for the databases under test, each of which implements [`System`].
//!
//! An adapter defines how nodes start, when they are ready, how clients talk to them and which
//! features they have ([`Capability`]). It neither injects faults nor checks histories. To add a
//! database, write a module here and register it in [`SYSTEMS`] and [`SystemPlan`].

pub mod cluster_file;
pub mod etcd;
mod http;
pub mod known;
pub(crate) mod maelstrom;
pub(crate) mod program;
pub mod quorum;
pub mod quorum_extras;
pub mod raft;
pub(crate) mod recovery_times;
mod settings;
mod transaction;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use anyhow::Result;
use squall_node::bugs::{Bug, BugStore, PlantedBug};
use squall_workloads::{ClientFunction, StoreClient, TransactionWorkloadKind};
use tokio::time::Instant;

pub use self::settings::SystemPlan;
pub(crate) use self::settings::SystemSettings;
use crate::sandbox::launch::NodeCommandLine;

/// Default timeout for a node to join, which includes starting, catching up and committing the
/// change.
const DEFAULT_JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A boxed future, which lets [`System`] be used as a trait object.
pub type SystemFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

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
pub struct Peers<'a> {
    /// The initial members.
    pub founders: &'a [Member],
    /// Spare nodes that faults may add later.
    pub spares: &'a [Member],
    /// Set if the node was announced to a running cluster and joins it.
    pub entry: Option<&'a JoinRecord>,
}

impl<'a> From<&'a [Member]> for Peers<'a> {
    fn from(founders: &'a [Member]) -> Peers<'a> {
        Peers { founders, spares: &[], entry: None }
    }
}

/// Describes how a node joined a running cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinRecord {
    /// How often the node has joined, counting from 1. Each join starts with an empty data
    /// directory.
    pub life: u32,
    /// The members at the time of the announcement, including this node.
    pub members: Vec<Member>,
}

/// How a system adds nodes to a running cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinMode {
    /// A node starts first, with any data it has, and is then added.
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
    /// The event trace, which is outside the data directory.
    pub trace: PathBuf,
    /// Name of the gate socket in the node's working directory, through which triggers hold the
    /// node at a trace event. `None` if there are no triggers.
    pub gate: Option<&'static str>,
}

/// A node's response to a status query.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Whether the node serves requests.
    pub ready: bool,
    /// A one-line summary of the response.
    pub said: String,
    /// The node's start count, if the system has one.
    pub incarnation: Option<u64>,
    /// Metrics for the report, such as `queue_depth_max`, `slowest_fsync_us` and `keys`.
    pub figures: BTreeMap<String, u64>,
}

/// A wall clock reading reported by a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WallClockReading {
    /// The reported time, in nanoseconds since the Unix epoch.
    pub shown_ns: i64,
    /// The resolution to which the node truncates the time.
    pub grain_ns: i64,
}

/// A node's view of leadership and cluster membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipView {
    /// Whether the node considers itself the leader.
    pub leads: bool,
    /// The node's current term, epoch or ballot.
    pub term: u64,
    /// The voters, by name, or by address for those that have not published a name yet.
    pub voters: Vec<String>,
    /// Non-voting members.
    pub learners: Vec<String>,
    /// Whether this configuration is uncommitted or transitional.
    pub changing: bool,
}

/// A node's candidacy and log position, used to choose fault targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ElectionStatus {
    /// Whether the node is a candidate; `false` if it does not report that.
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
#[non_exhaustive]
pub struct ClientWork {
    /// The functions that clients will invoke.
    pub functions: Vec<ClientFunction>,
    /// The kind of transactions that clients will run, if any.
    pub transactions: Option<TransactionWorkloadKind>,
    /// Number of clients.
    pub clients: u32,
    /// Log file for the error output of client programs.
    pub log: PathBuf,
}

/// A database under test with its settings.
pub trait System: Send + Sync {
    /// Returns a short description of the system and its settings, such as `quorum N=3 R=2 W=2`.
    fn describe(&self) -> String;

    /// Returns the programs that must stay reachable inside the sandbox.
    fn binaries(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    /// Returns the command that runs an initial or joining node. A restart uses the same command.
    fn command(&self, member: &Member, peers: Peers<'_>, files: &NodeFiles) -> NodeCommandLine;

    /// Queries a node's status.
    fn status<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<NodeStatus>>;

    /// Creates a client that talks only to `member`.
    fn client(&self, member: &Member, name: &str) -> Box<dyn StoreClient>;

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

    /// Returns a member's candidacy and log position, as far as it reports them.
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

    /// Returns a member's view of the cluster, if the system has leaders and membership changes.
    fn standing<'a>(
        &'a self,
        _member: &'a Member,
    ) -> SystemFuture<'a, Result<Option<MembershipView>>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns how the system adds nodes to a running cluster.
    fn joining(&self) -> JoinMode {
        JoinMode::Started
    }

    /// Returns how long a joining node may take to become a member, and again to serve, before the
    /// fault counts as skipped. With [`JoinMode::Announced`] it applies to every addition and
    /// removal.
    fn join_bound(&self) -> Duration {
        DEFAULT_JOIN_TIMEOUT
    }

    /// Returns an extended deadline for the last membership change of the fault phase, if the
    /// system needs one. `moved` is the time of the most recent change.
    fn last_change_deadline(
        &self,
        _storm_end: Instant,
        _moved: Option<Instant>,
    ) -> Option<Instant> {
        None
    }

    /// Asks the leader to add and remove members, atomically if possible. With
    /// [`JoinMode::Announced`], this only announces the added nodes.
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

    /// Returns the port on which nodes must serve, if the user wrote their start command and may
    /// have given a different one there.
    fn port(&self) -> Option<u16> {
        None
    }

    /// Issues a new TLS certificate, valid or already expired, that `member` uses from its next
    /// start.
    ///
    /// # Errors
    /// If the member has no certificate or none can be created.
    fn certify(&self, member: &Member, _has_expired: bool) -> Result<()> {
        Err(anyhow::anyhow!("{} does not use TLS certificates issued by this run", member.id))
    }

    /// Checks which TLS certificate `member` presents.
    fn shown_certificate(&self, member: &Member) -> cluster_file::CertificateStatus {
        cluster_file::CertificateStatus::Nothing(format!(
            "{} does not use TLS certificates issued by this run",
            member.id
        ))
    }

    /// Performs one-time set-up after all members are ready and before the workload. Runs in the
    /// clients' network namespace.
    fn begin<'a>(
        &'a self,
        _members: &'a [Member],
        _work: &'a ClientWork,
    ) -> SystemFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Smoke-tests the operations of a further workload on the healthy cluster.
    fn try_more<'a>(
        &'a self,
        _members: &'a [Member],
        _work: &'a ClientWork,
    ) -> SystemFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the image directory that nodes start from, if they have their own root file system.
    /// Changes to it are stored outside the data directory.
    fn first_files(&self) -> Option<PathBuf> {
        None
    }

    /// Returns whether the nodes write event traces.
    fn traces(&self) -> bool {
        false
    }
}

/// A system's entry in `squall list systems`.
pub struct SystemInfo {
    /// The name used on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// Pairs of settings and their expected verdict.
    pub expected: &'static [(&'static str, &'static str)],
    /// The faults that the system claims to tolerate.
    pub fault_model: &'static str,
    /// Checks whether the system can run on this machine; the error says how to install it.
    pub available: fn() -> Result<(), String>,
}

/// All systems that have a built-in adapter.
pub const SYSTEMS: &[SystemInfo] = &[quorum::INFO, raft::INFO, etcd::INFO];

/// Checks that a planted bug belongs to `store` and is compiled into this build.
fn validate_bug(bug: Option<Bug>, store: BugStore) -> Result<(), String> {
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

/// Searches for a program in `PATH` and then in the standard system directories.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let standard_dirs =
        ["/usr/local/bin", "/usr/bin", "/bin", "/usr/sbin", "/sbin"].map(PathBuf::from);
    std::env::split_paths(&path)
        .filter(|dir| dir.is_absolute())
        .chain(standard_dirs)
        .map(|dir| dir.join(name))
        .find(|file| is_executable(file))
}

fn is_executable(file: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    std::fs::metadata(file)
        .is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    AdminRequestOutcome as Asked, ElectionStatus as Position, JoinMode as Joining,
    JoinRecord as Entry, MembershipView as Standing, SystemFuture as Ask,
    WallClockReading as WallClock,
};
