//! What a running store may be able to do beyond serving clients. Each default is the answer of a store
//! that cannot.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use serde_json::Value;
use tokio::time::Instant;

use super::{
    AdminRequestOutcome, DroppedKeyCount, ElectionStatus, JoinMode, Member, MembershipView,
    NodeFiles, SystemFuture, WallClockReading, WorkloadRequirements, cluster_file, stop, trials,
};

/// Default timeout for a node to join, which includes starting, catching up and committing the
/// change.
const DEFAULT_JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Stands in for a capability that a store lacks.
pub(super) struct Lacking;

/// Finds and moves the leader.
pub trait Leadership: Sync {
    /// Returns whether a member considers itself the leader, or `None` if that is unknown.
    fn is_leader<'a>(&'a self, _member: &'a Member) -> SystemFuture<'a, Result<Option<bool>>> {
        Box::pin(async { Ok(None) })
    }

    /// Like [`Leadership::is_leader`], but never answers from an earlier query.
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

    /// Asks `member` whether it is a candidate in an election, and where its log ends. Whatever it
    /// does not report keeps its default value.
    fn position<'a>(&'a self, _member: &'a Member) -> SystemFuture<'a, Result<ElectionStatus>> {
        Box::pin(async { Ok(ElectionStatus::default()) })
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
}

impl Leadership for Lacking {}

/// Adds and removes members.
pub trait Membership: Sync {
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
}

impl Membership for Lacking {}

/// Renews and checks the TLS certificates that the run has issued.
pub trait NodeCertificates: Sync {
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
}

impl NodeCertificates for Lacking {}

/// Asks the nodes for more than their status.
pub trait NodeInspection: Sync {
    /// Returns the version that [`System::describe`](super::System::describe) mentions.
    fn reported_version(&self) -> Option<String> {
        None
    }

    /// Asks a member which nodes replicate a key. Returns `None` if the system cannot tell.
    fn replicas<'a>(
        &'a self,
        _member: &'a Member,
        _key: &'a str,
    ) -> SystemFuture<'a, Result<Option<Vec<String>>>> {
        Box::pin(async { Ok(None) })
    }

    /// Reads a member's wall clock, if the system exposes it.
    fn wall_clock<'a>(
        &'a self,
        _member: &'a Member,
    ) -> SystemFuture<'a, Result<Option<WallClockReading>>> {
        Box::pin(async { Ok(None) })
    }

    /// Asks a member how many keys it has dropped by design, as a full cache does. Returns `None`
    /// if the system never does that.
    fn count_dropped_keys<'a>(
        &'a self,
        _member: &'a Member,
    ) -> Option<SystemFuture<'a, Option<DroppedKeyCount>>> {
        None
    }
}

impl NodeInspection for Lacking {}

/// Starts, watches and stops nodes whose commands or images are the user's.
pub trait NodeHosting: Sync {
    /// Returns whether `node` is handling the first, empty connection that tests its port.
    fn is_probing_port(&self, _node: &str) -> bool {
        false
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

    /// Returns the port on which Squall expects nodes to listen, if their start command is
    /// user-written. Used to diagnose a command that listens elsewhere.
    fn port(&self) -> Option<u16> {
        None
    }

    /// Like [`NodeHosting::port`], for a system whose nodes may have different ports.
    fn port_of(&self, _member: &Member) -> Option<u16> {
        self.port()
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

    /// Like [`NodeHosting::first_files`], for a system whose nodes may run from different images.
    fn image_root(&self, _member: &Member) -> Option<PathBuf> {
        self.first_files()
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
}

impl NodeHosting for Lacking {}

/// Prepares the clients, and tests them before the first fault.
pub trait ClientSetup: Sync {
    /// Prepares the cluster for the workload. Called once when all members are ready, in the
    /// clients' network namespace.
    fn begin<'a>(
        &'a self,
        _members: &'a [Member],
        _work: &'a WorkloadRequirements,
    ) -> SystemFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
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

    /// Tries what the client relies on and no single response shows. Returns a note if it does not hold.
    fn probe_for_surprises<'a>(
        &'a self,
        _members: &'a [Member],
    ) -> SystemFuture<'a, Option<String>> {
        Box::pin(async { None })
    }

    /// Prints and returns the response rules that the opening exchange has inferred, if they are new.
    fn announce_inferred_rules(&self, _print_note: fn(&str)) -> Option<Value> {
        None
    }

    /// Returns the requests that the opening exchange has just sent, the latest last.
    fn recent_trials(&self) -> Vec<trials::TrialRequest> {
        Vec::new()
    }

    /// Returns whether `member` accepts clients. After [`ClientSetup::begin`], at least one member does.
    fn serves_clients(&self, _member: &Member) -> bool {
        true
    }

    /// Returns whether some reads of registers are to be sent as listings. Call it after
    /// [`ClientSetup::begin`].
    ///
    /// # Errors
    /// Why the store cannot list its keys, although its protocol can.
    fn serves_listings(&self) -> Result<bool, String> {
        Ok(false)
    }

    /// Returns how many clients can be replaced at once after a timeout, or `None` if replacing a
    /// client costs nothing.
    fn n_spare_clients(&self) -> Option<usize> {
        None
    }

    /// Returns the text that stands for `key` in requests.
    fn key_as_sent(&self, key: &str) -> String {
        key.to_owned()
    }
}

impl ClientSetup for Lacking {}
