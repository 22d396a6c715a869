//! Squall's built-in Raft store (`squall node raft`) as a system under test. It has three nodes by
//! default, and every command goes through the log.

mod client;
mod exchange;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use anyhow::{Result, bail};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::{Capability, FaultInfo, FaultMechanism};
use squall_node::bugs::Bug;
use squall_workloads::ClientFunction;

use self::client::RaftClient;
pub(crate) use self::exchange::{
    SESSION_EXPIRED, send_as_wire_request, to_completion, to_operation_error,
};
use super::program::TestedProgram;
use super::quorum::{parse_node_status, parse_wall_clock};
use super::wire::{WireReply, WireRequest, request_once};
use super::{
    AdminRequestOutcome, ElectionStatus, Leadership, Member, Membership, MembershipView, NodeFiles,
    NodeInspection, NodePeers, NodeStatus, QUERY_TIMEOUT, StoreProgram, System, SystemFuture,
    SystemInfo, SystemSettings, WallClockReading,
};
use crate::host::sandbox::launch::NodeCommandLine;
use crate::stores::client::NodeBinding;
use crate::stores::client::StoreClient;
use crate::stores::client::StoreSession;
use crate::stores::spec::{StaleReadOption, StoreReplication, StoreSpec, ValuePadding};
use crate::support::codec;

/// The port that every node listens on, each at its own address.
pub(crate) const PORT: u16 = 7000;

/// The entry for this store in `squall list systems`.
pub(super) const INFO: SystemInfo = SystemInfo {
    name: "raft",
    about: "Squall's built-in Raft store, with pre-vote, check-quorum, read-index reads, \
        snapshots, joint consensus and client sessions",
    expected: &[
        ("(default: --read-mode read-index)", "valid"),
        ("--read-mode lease", "valid while all clocks run at the same speed"),
        (
            "--read-mode local",
            "invalid: a member serves reads from its local state, which is stale if the member \
             lags or is partitioned",
        ),
        (
            "--workload counter --retry idempotent",
            "valid: client sessions ensure that each increment is applied exactly once",
        ),
        (
            "--workload counter --retry blind",
            "invalid when a response is lost, because the retried increment is applied twice",
        ),
    ],
    fault_model: "crashes, pauses, any network fault, power loss, disk errors (the node exits), and \
         wall-clock skew (unless lease reads are used)",
    available: || Ok(()),
};

/// How reads are served.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Reads")]
pub enum ReadModeOption {
    /// The leader serves a read after a majority confirms that it is still the leader.
    #[default]
    ReadIndex,
    /// The leader serves reads while, by its own clock, no other leader can have been elected.
    Lease,
    /// Any member serves reads from its local state, which may be stale.
    Local,
}

impl ReadModeOption {
    fn as_arg(self) -> &'static str {
        match self {
            ReadModeOption::ReadIndex => "read-index",
            ReadModeOption::Lease => "lease",
            ReadModeOption::Local => "local",
        }
    }
}

/// Settings of a Raft cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Settings")]
pub struct RaftSettings {
    /// Number of nodes in the cluster.
    pub nodes: u32,
    /// How reads are served.
    pub reads: ReadModeOption,
    /// Number of log entries between snapshots.
    pub snapshot_every: u32,
    /// The planted bug to enable, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub bug: Option<Bug>,
}

impl Default for RaftSettings {
    /// Uses three nodes, the smallest cluster that tolerates a failure.
    fn default() -> RaftSettings {
        RaftSettings {
            nodes: 3,
            reads: ReadModeOption::default(),
            snapshot_every: 1_000,
            bug: None,
        }
    }
}

impl SystemSettings for RaftSettings {
    fn name(&self) -> &'static str {
        INFO.name
    }

    fn n_nodes(&self) -> u32 {
        self.nodes
    }

    fn port(&self) -> u16 {
        PORT
    }

    fn open(&self, latency_ms: u64, program: Option<&TestedProgram>) -> Result<Box<dyn System>> {
        let program = program.map(|program| program.path.clone());
        Ok(Box::new(RaftSystem { program, ..RaftSystem::new(self.clone(), latency_ms) }))
    }

    fn validate(&self) -> Result<(), String> {
        match self.nodes {
            0 | 101.. => {
                return Err(format!(
                    "--nodes {}: the number of nodes must be between 1 and 100",
                    self.nodes
                ));
            }
            _ if self.snapshot_every == 0 => {
                return Err(
                    "--snapshot-every 0: the snapshot interval must be at least one log entry"
                        .into(),
                );
            }
            _ => {}
        }
        super::validate_planted_bug(self.bug, squall_node::bugs::BugStore::Raft)
    }

    fn spec(&self) -> StoreSpec {
        let stale_reads = |allows, needs_clock_faults| StaleReadOption {
            allows,
            remedy: "--read-mode read-index",
            needs_clock_faults,
        };
        StoreSpec {
            is_built_in: true,
            replication: StoreReplication::Raft {
                has_fresh_reads: self.reads != ReadModeOption::Local,
            },
            operations: &ClientFunction::ALL,
            transactions: Ok(()),
            padding: ValuePadding::Always,
            supports_idempotency_keys: true,
            client_binding: NodeBinding::Follow,
            // Each transaction is a single log entry.
            isolation_level: Some("strong-ser".into()),
            stale_reads: match self.reads {
                _ if self.bug.is_some() => None,
                ReadModeOption::Local => {
                    Some(stale_reads("--read-mode local allows stale reads", false))
                }
                ReadModeOption::Lease => {
                    Some(stale_reads("--read-mode lease allows stale reads under clock skew", true))
                }
                _ => None,
            },
            ..StoreSpec::for_registers(INFO.name)
        }
    }

    fn capabilities(&self) -> Vec<Capability> {
        vec![
            Capability::Kill,
            Capability::Pause,
            Capability::Restart,
            Capability::Leader,
            Capability::Candidates,
            Capability::Logs,
            Capability::Transfer,
            Capability::Membership,
            Capability::Grow,
        ]
    }

    fn unsupported_fault_reason(&self, fault: &FaultInfo) -> Option<String> {
        (self.reads == ReadModeOption::Lease && fault.mechanism == FaultMechanism::Clocks)
            .then(|| "its lease reads depend on the clocks".into())
    }
}

impl StoreProgram for RaftSettings {
    fn program_names(&self) -> Vec<String> {
        vec![INFO.name.to_owned()]
    }
}

/// The nodes' default minimum election timeout, which suits a low-latency network.
const ELECTION_TIMEOUT_MS: u64 = 300;

/// A cluster of Squall's built-in Raft store, as a system under test.
pub(crate) struct RaftSystem {
    settings: RaftSettings,
    /// The `squall` binary that the nodes run; `None` for the running executable.
    program: Option<PathBuf>,
    /// The nodes' minimum election timeout; `None` for their default.
    election_ms: Option<u64>,
    /// Sessions by client name, kept when a client moves to another node. Only one task drives a
    /// client at a time.
    sessions: Mutex<BTreeMap<String, Arc<Mutex<StoreSession>>>>,
}

impl RaftSystem {
    /// Creates a cluster with a one-way latency of up to `latency_ms`. The election timeout allows
    /// for two round trips, so that one lost heartbeat does not trigger an election.
    pub(super) fn new(settings: RaftSettings, latency_ms: u64) -> RaftSystem {
        let election_ms = (latency_ms > 0).then_some(ELECTION_TIMEOUT_MS + 4 * latency_ms);
        RaftSystem { settings, program: None, election_ms, sessions: Mutex::default() }
    }

    fn new_client(&self, member: &Member, client_name: &str) -> RaftClient {
        let mut sessions = self.sessions.lock().expect("no holder of this lock panics");
        RaftClient {
            node: member.id.clone(),
            address: endpoint(member.address),
            session: Arc::clone(sessions.entry(client_name.to_owned()).or_default()),
            name: client_name.to_owned(),
            connection: None,
        }
    }
}

fn endpoint(address: Ipv4Addr) -> SocketAddr {
    SocketAddr::from((address, PORT))
}

impl System for RaftSystem {
    fn describe(&self) -> String {
        let mut text = format!("raft, {} reads", self.settings.reads.as_arg());
        if let Some(bug) = self.settings.bug {
            text.push_str(&format!(", planted bug {}", bug.id()));
        }
        text
    }

    fn binaries(&self) -> Vec<PathBuf> {
        self.program.iter().cloned().collect()
    }

    fn command(&self, member: &Member, peers: NodePeers<'_>, files: &NodeFiles) -> NodeCommandLine {
        let mut args: Vec<String> = ["node", "raft", "--id", &member.id].map(String::from).to_vec();
        args.extend(["--listen".into(), endpoint(member.address).to_string()]);
        for peer in peers.founders.iter().chain(peers.spares) {
            args.extend(["--peer".into(), format!("{}={}", peer.id, endpoint(peer.address))]);
        }
        if !peers.spares.is_empty() {
            let voters: Vec<&str> =
                peers.founders.iter().map(|founder| founder.id.as_str()).collect();
            args.extend(["--voters".into(), voters.join(",")]);
        }
        args.extend(peers.spares.contains(member).then(|| "--join".into()));
        args.extend(["--data".into(), files.data.display().to_string()]);
        args.extend(["--trace".into(), files.trace.display().to_string()]);
        args.extend(files.gate.map(|gate| format!("--trace-gate={gate}")));
        args.extend(["--reads".into(), self.settings.reads.as_arg().into()]);
        args.extend(["--snapshot-every".into(), self.settings.snapshot_every.to_string()]);
        if let Some(election_ms) = self.election_ms {
            args.extend(["--election-ms".into(), election_ms.to_string()]);
        }
        if let Some(bug) = self.settings.bug {
            args.extend(["--bug".into(), bug.id().into()]);
        }
        NodeCommandLine::from_program(self.program.as_deref(), args)
    }

    fn status<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<NodeStatus>> {
        Box::pin(async move {
            let fields = query_status(member).await?;
            let mut status = parse_node_status(&fields);
            status.ready &= is_voter_with_known_leader(&fields);
            Ok(status)
        })
    }

    fn client(&self, member: &Member, name: &str) -> Box<dyn StoreClient> {
        Box::new(self.new_client(member, name))
    }

    fn traces(&self) -> bool {
        true
    }

    fn leadership(&self) -> &dyn Leadership {
        self
    }

    fn membership(&self) -> &dyn Membership {
        self
    }

    fn inspection(&self) -> &dyn NodeInspection {
        self
    }
}

impl Leadership for RaftSystem {
    fn is_leader<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<Option<bool>>> {
        Box::pin(async move {
            let fields = query_status(member).await?;
            Ok(fields.get("role").and_then(serde_json::Value::as_str).map(|role| role == "leader"))
        })
    }

    fn position<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<ElectionStatus>> {
        Box::pin(async move { Ok(parse_election_status(&query_status(member).await?)) })
    }

    fn transfer<'a>(
        &'a self,
        leader: &'a Member,
        to: &'a Member,
    ) -> SystemFuture<'a, AdminRequestOutcome> {
        Box::pin(send_admin_request(leader, WireRequest::Transfer { to: &to.id }))
    }
}

impl Membership for RaftSystem {
    fn standing<'a>(
        &'a self,
        member: &'a Member,
    ) -> SystemFuture<'a, Result<Option<MembershipView>>> {
        Box::pin(async move {
            let fields = serde_json::Value::Object(query_status(member).await?);
            let fields: RaftMembershipStatus = codec::from_value(&fields)?;
            Ok(Some(MembershipView {
                leads: fields.role == "leader",
                term: fields.term,
                voters: fields.voters,
                learners: fields.learners,
                changing: fields.changing,
            }))
        })
    }

    fn change_members<'a>(
        &'a self,
        leader: &'a Member,
        add: &'a [Member],
        remove: &'a [Member],
    ) -> SystemFuture<'a, AdminRequestOutcome> {
        let names =
            |members: &[Member]| members.iter().map(|member| member.id.clone()).collect::<Vec<_>>();
        let (add, remove) = (names(add), names(remove));
        Box::pin(async move {
            let request = WireRequest::Change { add: &add, remove: &remove };
            send_admin_request(leader, request).await
        })
    }
}

impl NodeInspection for RaftSystem {
    fn wall_clock<'a>(
        &'a self,
        member: &'a Member,
    ) -> SystemFuture<'a, Result<Option<WallClockReading>>> {
        Box::pin(async move { Ok(parse_wall_clock(&query_status(member).await?)) })
    }
}

/// Extracts from a node's status whether it is a candidate, and its last log position.
/// Pre-candidates count as candidates.
fn parse_election_status(fields: &serde_json::Map<String, serde_json::Value>) -> ElectionStatus {
    let number = |name| fields.get(name).and_then(serde_json::Value::as_u64);
    let role = fields.get("role").and_then(serde_json::Value::as_str);
    ElectionStatus {
        campaigns: matches!(role, Some("candidate" | "pre-candidate")),
        log_end: number("last_term").zip(number("last")),
    }
}

/// The membership fields of a Raft node's status reply: its role, and the voters and learners that
/// it knows.
#[derive(Deserialize)]
struct RaftMembershipStatus {
    role: String,
    term: u64,
    voters: Vec<String>,
    learners: Vec<String>,
    #[serde(default)]
    changing: bool,
}

async fn send_admin_request(leader: &Member, request: WireRequest<'_>) -> AdminRequestOutcome {
    match request_once(endpoint(leader.address), &request, QUERY_TIMEOUT).await {
        Ok(WireReply::Members { .. } | WireReply::Transferred { .. }) => AdminRequestOutcome::Done,
        Ok(WireReply::Failed(note)) => {
            AdminRequestOutcome::Refused(format!("{}: {}", note.kind, note.message))
        }
        Ok(WireReply::Unknown(note)) => {
            AdminRequestOutcome::Unknown(format!("{}: {}", note.kind, note.message))
        }
        Ok(other) => AdminRequestOutcome::Unknown(format!("unexpected response {other:?}")),
        Err(error) => AdminRequestOutcome::Unknown(error.to_string()),
    }
}

/// Returns whether the node's status shows that it is a voter and knows a leader. Being a voter is
/// required so that a node that was removed from the cluster does not count as recovered.
pub(super) fn is_voter_with_known_leader(
    status: &serde_json::Map<String, serde_json::Value>,
) -> bool {
    let knows_a_leader = status.get("leader").is_some_and(serde_json::Value::is_string);
    let voters = status.get("voters").and_then(serde_json::Value::as_array);
    let votes =
        voters.zip(status.get("member")).is_some_and(|(voters, member)| voters.contains(member));
    knows_a_leader && votes
}

async fn query_status(member: &Member) -> Result<serde_json::Map<String, serde_json::Value>> {
    match request_once(endpoint(member.address), &WireRequest::Status {}, QUERY_TIMEOUT).await? {
        WireReply::Status(fields) => Ok(fields),
        other => bail!("{} responded to a status request with {other:?}", member.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_serves_only_with_a_leader_and_as_a_voter() {
        let serves = |text: &str| {
            is_voter_with_known_leader(
                &serde_json::from_str(text).expect("the test's fields are JSON"),
            )
        };
        assert!(serves(r#"{"member":"n2","leader":"n1","voters":["n1","n2"]}"#));
        assert!(!serves(r#"{"member":"n2","leader":null,"voters":["n1","n2"]}"#));
        assert!(
            !serves(r#"{"member":"n2","leader":"n1","voters":["n1","n3"]}"#),
            "taken out and not taken in again"
        );
        assert!(!serves(r#"{"leader":"n1"}"#));
    }

    #[test]
    fn elections_wait_longer_where_nodes_are_far_from_each_other() {
        let member = Member { id: "n1".into(), address: Ipv4Addr::LOCALHOST };
        let files = NodeFiles { data: "data".into(), trace: "trace".into(), gate: None };
        let election_ms = |latency_ms: u64| {
            let raft = RaftSystem::new(RaftSettings::default(), latency_ms);
            let args =
                raft.command(&member, NodePeers::from(std::slice::from_ref(&member)), &files).args;
            let flag = args.iter().position(|arg| arg == "--election-ms")?;
            args[flag + 1].parse::<u64>().ok()
        };
        assert_eq!(election_ms(0), None, "the nodes' own default");
        assert_eq!((election_ms(50), election_ms(100)), (Some(500), Some(700)));
    }
}
