//! etcd 3 as a system under test: the installed binary, driven by Squall's own client through
//! etcd's JSON gateway.
//!
//! The gateway (HTTP/1.1 and JSON on the client port) is used instead of gRPC, whose client crates
//! need `protoc` to build and retry on their own. This costs one extra hop inside the node, because
//! the gateway is a gRPC client of the same process.

mod client;
mod members;
mod program;
mod refusal;
mod status;
mod transaction;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::Capability;
use squall_nemeses::disk::DurabilityRules;
use squall_workloads::ClientFunction;
use tokio::time::Instant;

use self::client::EtcdClient;
pub(super) use self::program::environment;
use self::program::{find_etcd, parse_version};
use self::status::{node_status, query_status};
use super::cluster_file::{ClusterFile, OptionalOperation};
use super::http;
use super::known::KnownBug;
use super::program::TestedProgram;
use super::{
    AdminRequestOutcome, ElectionStatus, JoinMode, Leadership, Member, Membership, NodeFiles,
    NodeInspection, NodePeers, NodeStatus, QUERY_TIMEOUT, StoreProgram, System, SystemFuture,
    SystemInfo, SystemSettings, WallClockReading,
};
use crate::host::sandbox::launch::NodeCommandLine;
use crate::stores::client::StoreClient;
use crate::stores::spec::{StaleReadOption, StoreReplication, StoreSpec, ValuePadding};

/// Port for client requests, which faults between clients and nodes target.
pub(crate) const CLIENT_PORT: u16 = 2379;

/// Port for traffic between members.
pub(crate) const PEER_PORT: u16 = 2380;

/// etcd's default heartbeat interval. Squall passes it explicitly, because it derives from it how
/// long etcd may take to recover from a fault.
const HEARTBEAT_MS: u64 = 100;

/// Election timeout in heartbeats: 1 s by default, and never less than the ten round trips that
/// etcd's tuning guide recommends.
const ELECTION_TIMEOUT_HEARTBEATS: u64 = 10;

/// The entry for etcd in `squall list systems`.
pub(super) const INFO: SystemInfo = SystemInfo {
    name: "etcd",
    about: "etcd 3.4 or newer, as installed on this machine; uses Raft, so every write and every \
         linearizable read needs a majority",
    expected: &[
        (
            "(default: linearizable reads)",
            "valid; if a run is invalid, the report lists known bugs of that etcd release that \
             could explain the violation",
        ),
        ("--serializable", "invalid: a lagging or partitioned member can serve a stale read"),
    ],
    fault_model: "crashes, pauses, any network fault, power loss with a journaling file system, wall-clock \
         skew (the register workload does not use etcd leases), membership changes",
    available: || find_etcd().map(|_| ()).map_err(|error| format!("{error:#}")),
};

/// Settings of an etcd cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Settings")]
pub struct EtcdSettings {
    /// Number of nodes in the cluster.
    pub nodes: u32,
    /// Whether to use serializable reads, which a member serves from its local state without
    /// contacting a majority.
    pub serializable: bool,
}

/// Returns the known bugs of etcd, given the description of the tested `system` from a history.
///
/// The list is empty for other systems. It is also empty if etcd ran with serializable reads,
/// because stale reads are then expected.
pub(crate) fn known_bugs(system: &str) -> Vec<KnownBug> {
    if !system.starts_with("etcd ") || system.contains("serializable reads") {
        return Vec::new();
    }
    // The bugs are listed only in the cluster file template for etcd.
    let file = ClusterFile::from_toml(include_str!("templates/etcd.toml"));
    file.map(|file| file.known).unwrap_or_default()
}

impl Default for EtcdSettings {
    fn default() -> EtcdSettings {
        EtcdSettings { nodes: 3, serializable: false }
    }
}

impl SystemSettings for EtcdSettings {
    fn name(&self) -> &'static str {
        INFO.name
    }

    fn n_nodes(&self) -> u32 {
        self.nodes
    }

    fn port(&self) -> u16 {
        CLIENT_PORT
    }

    fn open(&self, latency_ms: u64, program: Option<&TestedProgram>) -> Result<Box<dyn System>> {
        let etcd = match program {
            None => Etcd::open(self.clone())?,
            Some(TestedProgram { path, version, .. }) => Etcd {
                settings: self.clone(),
                program: path.clone(),
                version: version.clone(),
                heartbeat_ms: HEARTBEAT_MS,
            },
        };
        Ok(Box::new(etcd.with_latency(latency_ms)))
    }

    fn validate(&self) -> Result<(), String> {
        match self.nodes {
            1..=100 => Ok(()),
            nodes => Err(format!("--nodes {nodes}: the number of nodes must be between 1 and 100")),
        }
    }

    fn spec(&self) -> StoreSpec {
        StoreSpec {
            replication: StoreReplication::Raft { has_fresh_reads: !self.serializable },
            operations: &[ClientFunction::Read, ClientFunction::Write, ClientFunction::Cas],
            declared_operations: OptionalOperation::ALL.into(),
            transactions: Ok(()),
            supports_deletes: true,
            padding: ValuePadding::Always,
            isolation_level: Some("strong-ser".into()),
            stale_reads: self.serializable.then_some(StaleReadOption {
                allows: "--serializable allows stale reads",
                remedy: "the default, without --serializable",
                needs_clock_faults: false,
            }),
            // etcd relies on journalling, as it does not fsync the parent of its data directory.
            has_release_numbers: true,
            disk_rules: DurabilityRules::Ext4Ordered,
            allows_append_trigger: false,
            elects_slowly: true,
            settle_ms: 1_700,
            ..StoreSpec::for_registers(INFO.name)
        }
    }

    fn capabilities(&self) -> Vec<Capability> {
        vec![
            Capability::Kill,
            Capability::Pause,
            Capability::Restart,
            Capability::Leader,
            Capability::Logs,
            Capability::Transfer,
            Capability::Membership,
            Capability::Grow,
        ]
    }
}

impl StoreProgram for EtcdSettings {
    fn program_names(&self) -> Vec<String> {
        vec![INFO.name.to_owned()]
    }

    fn default_program(&self) -> Result<(PathBuf, String)> {
        find_etcd()
    }

    fn parse_version(&self, output: &str) -> Result<String> {
        parse_version(output)
    }

    fn check_upgrade_and_rollback_support(&self, from: &str, to: &str) -> Result<bool, String> {
        program::is_upgrade_reversible(from, to)
    }
}

/// An etcd cluster.
pub(crate) struct Etcd {
    settings: EtcdSettings,
    program: PathBuf,
    version: String,
    heartbeat_ms: u64,
}

impl Etcd {
    /// Locates the etcd binary and queries its version.
    ///
    /// # Errors
    /// If etcd is not installed or too old. The one-line message says how to get it.
    pub(crate) fn open(settings: EtcdSettings) -> Result<Etcd> {
        let (program, version) = find_etcd()?;
        Ok(Etcd { settings, program, version, heartbeat_ms: HEARTBEAT_MS })
    }

    /// Lengthens the heartbeat interval to at least one round trip, for a network whose one-way
    /// latency is up to `latency_ms`.
    pub(super) fn with_latency(self, latency_ms: u64) -> Etcd {
        Etcd { heartbeat_ms: HEARTBEAT_MS.max(2 * latency_ms), ..self }
    }
}

impl Etcd {
    fn client_for(&self, member: &Member) -> EtcdClient {
        EtcdClient {
            node: member.id.clone(),
            address: endpoint(member.address),
            serializable: self.settings.serializable,
            connection: None,
        }
    }
}

impl System for Etcd {
    fn describe(&self) -> String {
        let reads = if self.settings.serializable { "serializable" } else { "linearizable" };
        format!("etcd {}, {reads} reads", self.version)
    }

    fn binaries(&self) -> Vec<PathBuf> {
        vec![self.program.clone()]
    }

    fn command(&self, member: &Member, peers: NodePeers<'_>, files: &NodeFiles) -> NodeCommandLine {
        let url = |address: Ipv4Addr, port: u16| format!("http://{address}:{port}");
        let (peer_url, client_url) =
            (url(member.address, PEER_PORT), url(member.address, CLIENT_PORT));
        // A node that joins a running cluster gets a new identity and data directory each time.
        let (members, state, data) = match peers.entry {
            Some(entry) => {
                (&entry.members[..], "existing", files.data.join(format!("life-{}", entry.life)))
            }
            None => (peers.founders, "new", files.data.clone()),
        };
        let cluster: Vec<String> = members
            .iter()
            .map(|peer| format!("{}={}", peer.id, url(peer.address, PEER_PORT)))
            .collect();
        // Use only flags that 3.4, 3.5 and 3.6 all support. etcd ignores the `--initial-*` flags
        // once the data directory exists.
        let flags = [
            ("--name", member.id.clone()),
            ("--data-dir", data.display().to_string()),
            ("--listen-peer-urls", peer_url.clone()),
            ("--initial-advertise-peer-urls", peer_url),
            ("--listen-client-urls", client_url.clone()),
            ("--advertise-client-urls", client_url),
            ("--initial-cluster", cluster.join(",")),
            ("--initial-cluster-state", state.into()),
            ("--heartbeat-interval", self.heartbeat_ms.to_string()),
            ("--election-timeout", (self.heartbeat_ms * ELECTION_TIMEOUT_HEARTBEATS).to_string()),
            ("--logger", "zap".into()),
            ("--log-outputs", "stderr".into()),
        ];
        let args = flags.into_iter().map(|(flag, value)| format!("{flag}={value}")).collect();
        NodeCommandLine { program: self.program.clone(), args, env: environment() }
    }

    fn status<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<NodeStatus>> {
        Box::pin(async move {
            let status = query_status(member).await?;
            // The health check needs a quorum. Query it last, so that its failure does not hide the
            // member's local status.
            let health = http::get(endpoint(member.address), "/health", QUERY_TIMEOUT).await;
            Ok(node_status(&status, health))
        })
    }

    fn client(&self, member: &Member, _name: &str) -> Box<dyn StoreClient> {
        Box::new(self.client_for(member))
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

impl Leadership for Etcd {
    fn is_leader<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<Option<bool>>> {
        Box::pin(async move {
            let status = query_status(member).await?;
            Ok(Some(status.leader == Some(status.member)))
        })
    }

    /// Returns the member's Raft term and commit index (`raftIndex`). The commit index stands in
    /// for the last log index, which etcd does not report.
    fn position<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<ElectionStatus>> {
        Box::pin(async move {
            let figures = query_status(member).await?.metrics;
            let figure = |name: &str| figures.get(name).copied();
            Ok(ElectionStatus {
                campaigns: false,
                log_end: figure("raft_term").zip(figure("raft_index")),
            })
        })
    }

    fn transfer<'a>(
        &'a self,
        leader: &'a Member,
        to: &'a Member,
    ) -> SystemFuture<'a, AdminRequestOutcome> {
        Box::pin(members::transfer_leadership(leader, to.address))
    }
}

impl Membership for Etcd {
    fn standing<'a>(
        &'a self,
        member: &'a Member,
    ) -> SystemFuture<'a, Result<Option<super::MembershipView>>> {
        Box::pin(async move { members::query_membership(member).await.map(Some) })
    }

    fn joining(&self) -> JoinMode {
        JoinMode::Announced
    }

    fn join_bound(&self) -> Duration {
        members::CHANGE_TIMEOUT
    }

    /// Returns the deadline for starting the final membership change of the fault phase.
    ///
    /// etcd rejects changes until its members have been connected for some seconds. The time
    /// allowed therefore starts when the faults end, or at the previous change if that is later.
    fn last_change_deadline(
        &self,
        fault_phase_end: Instant,
        last_change: Option<Instant>,
    ) -> Option<Instant> {
        let quiet_since =
            last_change.map_or(fault_phase_end, |last_change| last_change.max(fault_phase_end));
        Some(quiet_since + members::CHANGE_TIMEOUT)
    }

    fn change_members<'a>(
        &'a self,
        leader: &'a Member,
        add: &'a [Member],
        remove: &'a [Member],
    ) -> SystemFuture<'a, AdminRequestOutcome> {
        Box::pin(members::change_membership(leader, add, remove))
    }

    fn promote<'a>(
        &'a self,
        leader: &'a Member,
        member: &'a Member,
    ) -> SystemFuture<'a, AdminRequestOutcome> {
        Box::pin(members::promote(leader, member))
    }
}

impl NodeInspection for Etcd {
    fn reported_version(&self) -> Option<String> {
        Some(self.version.to_string())
    }

    fn wall_clock<'a>(
        &'a self,
        member: &'a Member,
    ) -> SystemFuture<'a, Result<Option<WallClockReading>>> {
        Box::pin(async move {
            // The member serves `/version` locally, with or without a leader.
            let response = http::get(endpoint(member.address), "/version", QUERY_TIMEOUT).await?;
            Ok(response.date.as_deref().and_then(parse_date_header))
        })
    }
}

/// Parses an HTTP `Date` header, which has whole seconds (RFC 9110, section 5.6.7).
fn parse_date_header(date: &str) -> Option<WallClockReading> {
    let date = chrono::DateTime::parse_from_rfc2822(date).ok()?;
    Some(WallClockReading { shown_ns: date.timestamp_nanos_opt()?, grain_ns: 1_000_000_000 })
}

fn endpoint(address: Ipv4Addr) -> SocketAddr {
    SocketAddr::from((address, CLIENT_PORT))
}

#[cfg(test)]
mod tests;
