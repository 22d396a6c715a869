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
use squall_nemeses::{Capability, Mechanism};
use squall_node::bugs::Bug;
use squall_workloads::{Function, StoreClient};

use self::client::RaftClient;
pub(crate) use self::exchange::{SESSION_EXPIRED, conclude, error_note, with_request};
use super::program::Program;
use super::quorum::{node_status, wall_clock_in};
use super::wire::{Reply, Request, ask};
use super::{
    ASK_TIMEOUT, Ask, Asked, Member, NodeFiles, NodeStatus, Peers, Position, Standing, System,
    SystemInfo, SystemSettings, WallClock,
};
use crate::client::Bind;
use crate::client::Session;
use crate::codec;
use crate::sandbox::place::NodeCommand;

/// The port that every node listens on, each at its own address.
pub const PORT: u16 = 7000;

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
pub enum Reads {
    /// The leader serves a read after a majority confirms that it is still the leader.
    #[default]
    ReadIndex,
    /// The leader serves reads while, by its own clock, no other leader can have been elected.
    Lease,
    /// Any member serves reads from its local state, which may be stale.
    Local,
}

impl Reads {
    fn flag(self) -> &'static str {
        match self {
            Reads::ReadIndex => "read-index",
            Reads::Lease => "lease",
            Reads::Local => "local",
        }
    }
}

/// Settings of a Raft cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// Number of nodes in the cluster.
    pub nodes: u32,
    /// How reads are served.
    pub reads: Reads,
    /// Number of log entries between snapshots.
    pub snapshot_every: u32,
    /// The planted bug to enable, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub bug: Option<Bug>,
}

impl Default for Settings {
    /// Uses three nodes, the smallest cluster that tolerates a failure.
    fn default() -> Settings {
        Settings { nodes: 3, reads: Reads::default(), snapshot_every: 1_000, bug: None }
    }
}

impl SystemSettings for Settings {
    fn name(&self) -> &'static str {
        INFO.name
    }

    fn nodes(&self) -> u32 {
        self.nodes
    }

    fn port(&self) -> u16 {
        PORT
    }

    fn functions(&self) -> &'static [Function] {
        &Function::ALL
    }

    fn transactions(&self) -> Result<(), String> {
        Ok(())
    }

    /// Transactions are strictly serializable, because each is a single log entry.
    fn promises(&self) -> Option<String> {
        Some("strong-ser".into())
    }

    fn settles_in_ms(&self, latency_ms: u64) -> u64 {
        1_150 + 25 * latency_ms
    }

    fn open(&self, latency_ms: u64, program: Option<&Program>) -> Result<Box<dyn System>> {
        let program = program.map(|program| program.path.clone());
        Ok(Box::new(Raft { program, ..Raft::new(self.clone(), latency_ms) }))
    }

    fn usual_bind(&self) -> Bind {
        Bind::Follow
    }

    fn has_idempotency_keys(&self) -> bool {
        true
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

    fn disclaims(&self, fault: Mechanism) -> Option<&'static str> {
        (self.reads == Reads::Lease && fault == Mechanism::Clocks)
            .then_some("its lease reads depend on the clocks")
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
        super::validate_bug(self.bug, squall_node::bugs::Store::Raft)
    }
}

/// The nodes' default minimum election timeout, which suits a low-latency network.
const ELECTION_MS: u64 = 300;

/// A cluster of Squall's built-in Raft store, as a system under test.
pub struct Raft {
    settings: Settings,
    /// The `squall` binary that the nodes run; `None` for the running executable.
    program: Option<PathBuf>,
    /// The nodes' minimum election timeout; `None` for their default.
    election_ms: Option<u64>,
    /// Sessions by client name, kept when a client moves to another node. Only one task drives a
    /// client at a time.
    sessions: Mutex<BTreeMap<String, Arc<Mutex<Session>>>>,
}

impl Raft {
    /// Creates a cluster with a one-way latency of up to `latency_ms`. The election timeout allows
    /// for two round trips, so that one lost heartbeat does not trigger an election.
    pub(super) fn new(settings: Settings, latency_ms: u64) -> Raft {
        let election_ms = (latency_ms > 0).then_some(ELECTION_MS + 4 * latency_ms);
        Raft { settings, program: None, election_ms, sessions: Mutex::default() }
    }

    fn client_of(&self, member: &Member, name: &str) -> RaftClient {
        let mut sessions = self.sessions.lock().expect("no holder of this lock panics");
        RaftClient {
            node: member.id.clone(),
            address: endpoint(member.address),
            session: Arc::clone(sessions.entry(name.to_owned()).or_default()),
            name: name.to_owned(),
            connection: None,
        }
    }
}

fn endpoint(address: Ipv4Addr) -> SocketAddr {
    SocketAddr::from((address, PORT))
}

impl System for Raft {
    fn describe(&self) -> String {
        let mut text = format!("raft, {} reads", self.settings.reads.flag());
        if let Some(bug) = self.settings.bug {
            text.push_str(&format!(", planted bug {}", bug.id()));
        }
        text
    }

    fn binaries(&self) -> Vec<PathBuf> {
        self.program.iter().cloned().collect()
    }

    fn command(&self, member: &Member, peers: Peers<'_>, files: &NodeFiles) -> NodeCommand {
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
        args.extend(["--reads".into(), self.settings.reads.flag().into()]);
        args.extend(["--snapshot-every".into(), self.settings.snapshot_every.to_string()]);
        if let Some(election_ms) = self.election_ms {
            args.extend(["--election-ms".into(), election_ms.to_string()]);
        }
        if let Some(bug) = self.settings.bug {
            args.extend(["--bug".into(), bug.id().into()]);
        }
        NodeCommand::of_program(self.program.as_deref(), args)
    }

    fn status<'a>(&'a self, member: &'a Member) -> Ask<'a, Result<NodeStatus>> {
        Box::pin(async move {
            let fields = status_of(member).await?;
            let mut status = node_status(&fields);
            status.ready &= serves(&fields);
            Ok(status)
        })
    }

    fn wall_clock<'a>(&'a self, member: &'a Member) -> Ask<'a, Result<Option<WallClock>>> {
        Box::pin(async move { Ok(wall_clock_in(&status_of(member).await?)) })
    }

    fn client(&self, member: &Member, name: &str) -> Box<dyn StoreClient> {
        Box::new(self.client_of(member, name))
    }

    fn is_leader<'a>(&'a self, member: &'a Member) -> Ask<'a, Result<Option<bool>>> {
        Box::pin(async move {
            let fields = status_of(member).await?;
            Ok(fields.get("role").and_then(serde_json::Value::as_str).map(|role| role == "leader"))
        })
    }

    fn position<'a>(&'a self, member: &'a Member) -> Ask<'a, Result<Position>> {
        Box::pin(async move { Ok(position_in(&status_of(member).await?)) })
    }

    fn standing<'a>(&'a self, member: &'a Member) -> Ask<'a, Result<Option<Standing>>> {
        Box::pin(async move {
            let fields = serde_json::Value::Object(status_of(member).await?);
            let fields: StandingFields = codec::from_value(&fields)?;
            Ok(Some(Standing {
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
    ) -> Ask<'a, Asked> {
        let names =
            |members: &[Member]| members.iter().map(|member| member.id.clone()).collect::<Vec<_>>();
        let (add, remove) = (names(add), names(remove));
        Box::pin(async move {
            let request = Request::Change { add: &add, remove: &remove };
            request_of_nemesis(leader, request).await
        })
    }

    fn transfer<'a>(&'a self, leader: &'a Member, to: &'a Member) -> Ask<'a, Asked> {
        Box::pin(request_of_nemesis(leader, Request::Transfer { to: &to.id }))
    }

    fn traces(&self) -> bool {
        true
    }
}

/// Extracts candidacy and the last log position from a status. Pre-candidates count as candidates.
fn position_in(fields: &serde_json::Map<String, serde_json::Value>) -> Position {
    let number = |name| fields.get(name).and_then(serde_json::Value::as_u64);
    let role = fields.get("role").and_then(serde_json::Value::as_str);
    Position {
        campaigns: matches!(role, Some("candidate" | "pre-candidate")),
        log_end: number("last_term").zip(number("last")),
    }
}

/// The fields of a node's status that describe its role and its view of the membership.
#[derive(Deserialize)]
struct StandingFields {
    role: String,
    term: u64,
    voters: Vec<String>,
    learners: Vec<String>,
    #[serde(default)]
    changing: bool,
}

async fn request_of_nemesis(leader: &Member, request: Request<'_>) -> Asked {
    match ask(endpoint(leader.address), &request, ASK_TIMEOUT).await {
        Ok(Reply::Members { .. } | Reply::Transferred { .. }) => Asked::Done,
        Ok(Reply::Failed(note)) => Asked::Refused(format!("{}: {}", note.kind, note.message)),
        Ok(Reply::Unknown(note)) => Asked::Unknown(format!("{}: {}", note.kind, note.message)),
        Ok(other) => Asked::Unknown(format!("unexpected response {other:?}")),
        Err(error) => Asked::Unknown(error.to_string()),
    }
}

/// Returns whether the node knows a leader and is a voter. A node that was removed and never added
/// back must not count as recovered.
fn serves(fields: &serde_json::Map<String, serde_json::Value>) -> bool {
    let knows_a_leader = fields.get("leader").is_some_and(serde_json::Value::is_string);
    let voters = fields.get("voters").and_then(serde_json::Value::as_array);
    let votes =
        voters.zip(fields.get("member")).is_some_and(|(voters, member)| voters.contains(member));
    knows_a_leader && votes
}

async fn status_of(member: &Member) -> Result<serde_json::Map<String, serde_json::Value>> {
    match ask(endpoint(member.address), &Request::Status {}, ASK_TIMEOUT).await? {
        Reply::Status(fields) => Ok(fields),
        other => bail!("{} responded to a status request with {other:?}", member.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_serves_only_with_a_leader_and_as_a_voter() {
        let serves =
            |text: &str| serves(&serde_json::from_str(text).expect("the test's fields are JSON"));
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
            let raft = Raft::new(Settings::default(), latency_ms);
            let args =
                raft.command(&member, Peers::from(std::slice::from_ref(&member)), &files).args;
            let flag = args.iter().position(|arg| arg == "--election-ms")?;
            args[flag + 1].parse::<u64>().ok()
        };
        assert_eq!(election_ms(0), None, "the nodes' own default");
        assert_eq!((election_ms(50), election_ms(100)), (Some(500), Some(700)));
    }
}
