//! Squall's built-in quorum store (`squall node quorum`) as a system under test. It has five nodes
//! by default, and each key is replicated on N of them.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::sorting;
use squall_nemeses::{Capability, FaultInfo, FaultMechanism};
use squall_node::bugs::Bug;
use squall_workloads::{
    BoxFuture, ClientFunction, ClientOutcome, IdempotencyKey, ObservedValue, OperationArgument,
    OperationError, RequestResult, StoreRequest,
};

use super::program::TestedProgram;
use super::quorum_extras::QuorumAdvancedOptions;
use super::wire::{
    WireConnection, WireError, WireErrorDetails, WireReply, WireRequest, request_once,
};
use super::{
    Member, NodeFiles, NodeInspection, NodePeers, NodeStatus, QUERY_TIMEOUT, StoreProgram, System,
    SystemFuture, SystemInfo, SystemSettings, WallClockReading,
};
use crate::host::sandbox::launch::NodeCommandLine;
use crate::stores::client::StoreClient;
use crate::stores::spec::{StoreReplication, StoreSpec};

/// The port that every node listens on, each at its own address.
pub(crate) const PORT: u16 = 7000;

/// The status field that holds the node's wall-clock time.
const WALL_NS: &str = "wall_ns";

/// The description of the quorum store that `squall list systems` prints.
pub(super) const INFO: SystemInfo = SystemInfo {
    name: "quorum",
    about: "Squall's built-in leaderless store: each key has N replicas on a consistent hash ring, \
         with read and write quorums R and W and read repair (write-back)",
    expected: &[
        ("(default: --n 3 --r 2 --w 2)", "valid"),
        ("--r 1 --w 1", "invalid"),
        (
            "--r 3 --w 1",
            "invalid, although R+W>N: a new write can be ordered before an earlier one, because \
             the lookup of the latest version can miss a write that reached only one replica",
        ),
        ("--versions coordinator-local", "invalid"),
        (
            "--versions wall-clock",
            "valid while the clocks agree, invalid when they differ (--clock-offset, --faults clock)",
        ),
        (
            "--versions hlc",
            "valid while the clocks agree; invalid in some runs when they differ, because a node \
             does not always see the latest timestamp before it writes",
        ),
        ("--versions hlc --version-read", "valid, even with clock skew"),
        (
            "--versions vector",
            "valid under a multi-value model: a read returns a set of concurrent values, which \
             must include every acknowledged write or a write that superseded it",
        ),
        ("--versions vector --r 1 --w 1", "invalid"),
        ("--digest-reads", "valid"),
        (
            "--anti-entropy-ms 0, --no-hints",
            "valid: anti-entropy and hinted handoff only bring replicas up to date, and do not \
             count towards the quorums R and W",
        ),
        ("--reaping safe (default) or --reaping never", "valid, also with --deletes"),
        (
            "--reaping grace --deletes 20",
            "invalid in some runs: removing a tombstone after a fixed time can resurrect the \
             deleted value",
        ),
        (
            "--no-write-back",
            "invalid in some runs; hinted handoff and anti-entropy make violations rarer",
        ),
    ],
    fault_model: "crashes, pauses, any network fault, power loss, disk errors (the node exits), wall-clock \
         skew (unless `--versions` selects a scheme that uses the wall clock); membership is \
         fixed during a run",
    available: || Ok(()),
};

/// How a coordinator assigns versions to writes.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Versions")]
pub enum VersionSchemeOption {
    /// One more than the newest version found on a majority of replicas.
    #[default]
    Quorum,
    /// The coordinator's wall clock.
    WallClock,
    /// A separate counter on each coordinator.
    CoordinatorLocal,
    /// A hybrid logical clock.
    Hlc,
    /// Version vectors, which keep concurrent values side by side.
    Vector,
}

impl VersionSchemeOption {
    fn as_arg(self) -> &'static str {
        match self {
            VersionSchemeOption::Quorum => "quorum",
            VersionSchemeOption::WallClock => "wall-clock",
            VersionSchemeOption::CoordinatorLocal => "coordinator-local",
            VersionSchemeOption::Hlc => "hlc",
            VersionSchemeOption::Vector => "vector",
        }
    }
}

/// Settings of a quorum cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Settings")]
pub struct QuorumSettings {
    /// Number of nodes in the cluster.
    #[serde(default = "default_nodes")]
    pub nodes: u32,
    /// Number of replicas of each key. Defaults to 3, or to the number of nodes if that is smaller.
    #[serde(default)]
    pub n: u32,
    /// The read quorum: how many responses a read waits for. Defaults to a majority of N.
    #[serde(default)]
    pub r: u32,
    /// The write quorum: how many durable acknowledgements a write waits for. Defaults to a
    /// majority of N.
    #[serde(default)]
    pub w: u32,
    /// Whether a read makes the value that it returns durable on W replicas before it responds.
    #[serde(default = "default_write_back")]
    pub write_back: bool,
    /// How versions are assigned to writes.
    #[serde(default)]
    pub versions: VersionSchemeOption,
    /// Fixed offsets of nodes' wall clocks, in milliseconds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clock_offset_ms: BTreeMap<String, i64>,
    /// The failure domain of each node. The store places the replicas of a key in different
    /// domains. If empty, only the hash ring determines the placement.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub domains: BTreeMap<String, String>,
    /// Additional options of the store, such as anti-entropy and hinted handoff.
    #[serde(default, skip_serializing_if = "QuorumAdvancedOptions::is_default")]
    pub extras: QuorumAdvancedOptions,
    /// The planted bug to enable, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub bug: Option<Bug>,
}

/// Returns the default cluster size. It exceeds the default N, so not every node has every key.
pub(crate) fn default_nodes() -> u32 {
    5
}

/// Returns the default replication factor N for a cluster of this size.
pub(crate) fn default_replicas(nodes: u32) -> u32 {
    nodes.min(3)
}

/// Returns the default read and write quorum: a majority of `n` replicas.
pub(crate) fn default_quorum(n: u32) -> u32 {
    n / 2 + 1
}

fn default_write_back() -> bool {
    true
}

impl QuorumSettings {
    /// Returns whether a write first asks the replicas for their versions.
    pub(crate) fn reads_versions_first(&self) -> bool {
        match self.versions {
            VersionSchemeOption::Quorum | VersionSchemeOption::Vector => true,
            VersionSchemeOption::Hlc => self.extras.version_read,
            VersionSchemeOption::WallClock | VersionSchemeOption::CoordinatorLocal => false,
        }
    }
}

impl SystemSettings for QuorumSettings {
    fn name(&self) -> &'static str {
        INFO.name
    }

    fn n_nodes(&self) -> u32 {
        self.nodes
    }

    fn port(&self) -> u16 {
        PORT
    }

    fn open(&self, _latency_ms: u64, program: Option<&TestedProgram>) -> Result<Box<dyn System>> {
        let program = program.map(|program| program.path.clone());
        Ok(Box::new(QuorumSystem { program, ..QuorumSystem::new(self.clone()) }))
    }

    fn validate(&self) -> Result<(), String> {
        let QuorumSettings { nodes, n, r, w, .. } = *self;
        let rules = [
            (
                nodes == 0 || nodes > 100,
                format!("--nodes {nodes}: the number of nodes must be between 1 and 100"),
            ),
            (
                n == 0 || n > nodes,
                format!(
                    "--n {n}: the number of replicas must be between 1 and the number of nodes \
                     ({nodes})"
                ),
            ),
            (r == 0 || r > n, format!("--r {r}: the read quorum must be between 1 and N={n}")),
            (w == 0 || w > n, format!("--w {w}: the write quorum must be between 1 and N={n}")),
            (
                self.extras.version_read && self.versions != VersionSchemeOption::Hlc,
                "--version-read works only with --versions hlc".into(),
            ),
        ];
        if let Some((_, message)) = rules.into_iter().find(|(broken, _)| *broken) {
            return Err(message);
        }
        let is_unknown_node = |name: &&String| !(1..=nodes).any(|k| ***name == format!("n{k}"));
        if let Some(name) = self.clock_offset_ms.keys().find(is_unknown_node) {
            return Err(format!(
                "--clock-offset: unknown node `{name}`; the nodes are n1 to n{nodes}"
            ));
        }
        if let Some(name) = self.domains.keys().find(is_unknown_node) {
            return Err(format!("`domains`: unknown node `{name}`; the nodes are n1 to n{nodes}"));
        }
        if !self.domains.is_empty() && self.domains.len() != nodes as usize {
            let given = self.domains.len();
            return Err(format!(
                "`domains` lists only {given} of the {nodes} nodes; list all nodes or none"
            ));
        }
        let is_valid = |domain: &&String| {
            !domain.is_empty()
                && domain.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        if let Some(invalid) = self.domains.values().find(|domain| !is_valid(domain)) {
            return Err(format!(
                "`domains`: `{invalid}` is not a valid domain name; use only letters, digits, `-`, \
                 `_` and `.`"
            ));
        }
        super::validate_planted_bug(self.bug, squall_node::bugs::BugStore::Quorum)
    }

    fn spec(&self) -> StoreSpec {
        let has_multi_value_reads = self.versions == VersionSchemeOption::Vector;
        StoreSpec {
            is_built_in: true,
            replication: StoreReplication::Quorums(Box::new(self.clone())),
            supports_deletes: true,
            has_multi_value_reads,
            // A write learns of the siblings by reading from a majority, which W must overlap.
            writes_supersede_siblings: has_multi_value_reads && self.w + self.n / 2 + 1 > self.n,
            ..StoreSpec::for_registers(INFO.name)
        }
    }

    fn capabilities(&self) -> Vec<Capability> {
        vec![Capability::Kill, Capability::Pause, Capability::Restart, Capability::Replicas]
    }

    fn unsupported_fault_reason(&self, fault: &FaultInfo) -> Option<String> {
        let by_clock = match self.versions {
            VersionSchemeOption::WallClock => true,
            VersionSchemeOption::Hlc => !self.extras.version_read,
            VersionSchemeOption::Quorum
            | VersionSchemeOption::CoordinatorLocal
            | VersionSchemeOption::Vector => false,
        };
        (by_clock && fault.mechanism == FaultMechanism::Clocks)
            .then(|| "it orders writes by wall-clock timestamps".into())
    }
}

impl StoreProgram for QuorumSettings {
    fn program_names(&self) -> Vec<String> {
        vec![INFO.name.to_owned()]
    }
}

/// A cluster of Squall's built-in quorum store, as a system under test.
pub(crate) struct QuorumSystem {
    settings: QuorumSettings,
    /// The `squall` binary that the nodes run; `None` for the running executable.
    program: Option<PathBuf>,
}

impl QuorumSystem {
    pub(super) fn new(settings: QuorumSettings) -> QuorumSystem {
        QuorumSystem { settings, program: None }
    }
}

fn endpoint(address: Ipv4Addr) -> SocketAddr {
    SocketAddr::from((address, PORT))
}

impl System for QuorumSystem {
    fn describe(&self) -> String {
        let QuorumSettings {
            n,
            r,
            w,
            write_back,
            versions,
            clock_offset_ms,
            domains,
            extras,
            bug,
            ..
        } = &self.settings;
        let mut text = format!("quorum N={n} R={r} W={w}");
        if !write_back {
            text.push_str(" no write-back");
        }
        if *versions != VersionSchemeOption::Quorum {
            text.push_str(&format!(" {} versions", versions.as_arg()));
        }
        if !domains.is_empty() {
            text.push_str(" replicas in distinct domains");
        }
        for (flag, value) in extras.to_flags() {
            let value = value.map(|value| format!(" {value}")).unwrap_or_default();
            text.push_str(&format!(" {}{value}", flag.trim_start_matches('-')));
        }
        for (node, offset) in clock_offset_ms {
            text.push_str(&format!(" {node}{offset:+}ms"));
        }
        if let Some(bug) = bug {
            text.push_str(&format!(", planted bug {}", bug.id()));
        }
        text
    }

    fn binaries(&self) -> Vec<PathBuf> {
        self.program.iter().cloned().collect()
    }

    fn command(&self, member: &Member, peers: NodePeers<'_>, files: &NodeFiles) -> NodeCommandLine {
        let settings = &self.settings;
        let mut args: Vec<String> =
            ["node", "quorum", "--id", &member.id].map(String::from).to_vec();
        args.extend(["--listen".into(), endpoint(member.address).to_string()]);
        for peer in peers.founders {
            args.extend(["--peer".into(), format!("{}={}", peer.id, endpoint(peer.address))]);
        }
        args.extend([
            "--data".into(),
            files.data.display().to_string(),
            "--trace".into(),
            files.trace.display().to_string(),
        ]);
        args.extend(files.gate.map(|gate| format!("--trace-gate={gate}")));
        for (flag, value) in [("--n", settings.n), ("--r", settings.r), ("--w", settings.w)] {
            args.extend([flag.into(), value.to_string()]);
        }
        args.extend(["--versions".into(), settings.versions.as_arg().into()]);
        if !settings.write_back {
            args.push("--no-write-back".into());
        }
        for (flag, value) in settings.extras.to_flags() {
            args.push(flag.into());
            args.extend(value);
        }
        for (node, domain) in &settings.domains {
            args.push(format!("--domain={node}={domain}"));
        }
        if let Some(offset) = settings.clock_offset_ms.get(&member.id) {
            args.push(format!("--clock-offset-ms={offset}"));
        }
        if let Some(bug) = settings.bug {
            args.extend(["--bug".into(), bug.id().into()]);
        }
        NodeCommandLine::from_program(self.program.as_deref(), args)
    }

    fn status<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<NodeStatus>> {
        Box::pin(async move {
            match request_once(endpoint(member.address), &WireRequest::Status {}, QUERY_TIMEOUT)
                .await?
            {
                WireReply::Status(fields) => Ok(parse_node_status(&fields)),
                other => bail!("{} responded to a status request with {other:?}", member.id),
            }
        })
    }

    fn client(&self, member: &Member, name: &str) -> Box<dyn StoreClient> {
        Box::new(QuorumClient {
            node: member.id.clone(),
            address: endpoint(member.address),
            name: name.to_owned(),
            connection: None,
        })
    }

    fn traces(&self) -> bool {
        true
    }

    fn inspection(&self) -> &dyn NodeInspection {
        self
    }
}

impl NodeInspection for QuorumSystem {
    fn replicas<'a>(
        &'a self,
        member: &'a Member,
        key: &'a str,
    ) -> SystemFuture<'a, Result<Option<Vec<String>>>> {
        Box::pin(async move {
            match request_once(
                endpoint(member.address),
                &WireRequest::Replicas { key },
                QUERY_TIMEOUT,
            )
            .await
            .context("cannot query the replicas of the key")?
            {
                WireReply::Replicas { nodes } => Ok(Some(nodes)),
                other => bail!("{} responded to a request for replicas with {other:?}", member.id),
            }
        })
    }

    fn wall_clock<'a>(
        &'a self,
        member: &'a Member,
    ) -> SystemFuture<'a, Result<Option<WallClockReading>>> {
        Box::pin(async move {
            match request_once(endpoint(member.address), &WireRequest::Status {}, QUERY_TIMEOUT)
                .await?
            {
                WireReply::Status(fields) => Ok(parse_wall_clock(&fields)),
                other => bail!("{} responded to a status request with {other:?}", member.id),
            }
        })
    }
}

/// Extracts the wall-clock time from a built-in store's status reply.
pub(super) fn parse_wall_clock(
    fields: &serde_json::Map<String, serde_json::Value>,
) -> Option<WallClockReading> {
    let shown_ns = fields.get(WALL_NS)?.as_i64()?;
    Some(WallClockReading { shown_ns, grain_ns: 0 })
}

/// Converts a built-in store's status reply into a `NodeStatus`.
pub(super) fn parse_node_status(fields: &serde_json::Map<String, serde_json::Value>) -> NodeStatus {
    // Leave out the wall clock: it is not a metric whose maximum is of interest.
    let metrics: BTreeMap<String, u64> = sorting::collect_map(
        fields
            .iter()
            .filter(|(name, _)| *name != WALL_NS)
            .filter_map(|(name, value)| Some((name.clone(), value.as_u64()?))),
    );
    NodeStatus {
        ready: fields.get("ready").and_then(serde_json::Value::as_bool).unwrap_or(false),
        said: serde_json::Value::Object(fields.clone()).to_string(),
        incarnation: metrics.get("incarnation").copied(),
        figures: metrics,
    }
}

/// Converts the sibling values of a read into a list of numbers. Tombstones are skipped, because a
/// delete does not supersede a concurrent write.
pub(crate) fn siblings_to_list<'a>(values: impl Iterator<Item = Option<&'a str>>) -> ObservedValue {
    let mut numbers = Vec::new();
    for text in values.flatten() {
        match ObservedValue::from_text(Some(text)) {
            ObservedValue::Number(number) => numbers.push(number),
            unexpected => return unexpected,
        }
    }
    ObservedValue::List(numbers)
}

/// A client bound to one node. It never retries, as a repeated put would write its value twice.
struct QuorumClient {
    node: String,
    address: SocketAddr,
    name: String,
    connection: Option<WireConnection>,
}

impl StoreClient for QuorumClient {
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            let operation = request.operation()?;
            let connection =
                match &mut self.connection {
                    Some(connection) => connection,
                    empty => {
                        let opened = WireConnection::open(self.address, &self.name, deadline).await;
                        empty.insert(opened.map_err(|error| {
                            OperationError::new("unreachable", error.to_string())
                        })?)
                    }
                };
            let key = &*operation.key;
            // Give the node 90 % of the deadline: a definite failure that arrives in time helps the
            // checker more than an indeterminate outcome.
            let node_deadline = deadline * 9 / 10;
            match (operation.f, operation.argument) {
                (ClientFunction::Read, _) => {
                    connection.encode_request(&WireRequest::Get { key }, stamp, None, node_deadline)
                }
                (ClientFunction::Write, OperationArgument::Value(value)) => connection
                    .encode_request(
                        &WireRequest::Put { key, value: &value.to_string() },
                        stamp,
                        None,
                        node_deadline,
                    ),
                // A write without a value is a delete.
                (ClientFunction::Write, OperationArgument::None) => connection.encode_request(
                    &WireRequest::Delete { key },
                    stamp,
                    None,
                    node_deadline,
                ),
                (other, _) => {
                    return Err(OperationError::new(
                        "unsupported",
                        format!("the quorum store does not support the operation {other:?}"),
                    ));
                }
            }
            Ok(())
        })
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        _deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            let (Ok(operation), Some(connection)) = (request.operation(), &mut self.connection)
            else {
                let note = OperationError::new("unreachable", "not connected");
                return (ClientOutcome::Failed(note), Vec::new());
            };
            let outcome = match (connection.exchange().await, operation.f) {
                (Ok(WireReply::Value { value, .. }), ClientFunction::Read) => {
                    ClientOutcome::Ok(ObservedValue::from_text(value.as_deref()))
                }
                (Ok(WireReply::Siblings { values }), ClientFunction::Read) => ClientOutcome::Ok(
                    siblings_to_list(values.iter().map(|sibling| sibling.value.as_deref())),
                ),
                (Ok(WireReply::Stored { .. }), ClientFunction::Write) => {
                    ClientOutcome::Ok(ObservedValue::Nothing)
                }
                (Ok(WireReply::Failed(WireErrorDetails { kind, message, .. })), _) => {
                    ClientOutcome::Failed(OperationError::new(kind, message))
                }
                (Ok(WireReply::Unknown(WireErrorDetails { kind, message, .. })), _) => {
                    ClientOutcome::Unknown(OperationError::new(kind, message))
                }
                (Ok(other), _) => {
                    ClientOutcome::Unknown(OperationError::new("wrong-reply", format!("{other:?}")))
                }
                (Err(WireError::Io(error)), _) => ClientOutcome::Unknown(OperationError::new(
                    "connection-lost",
                    error.to_string(),
                )),
                (Err(error @ WireError::Malformed(_)), _) => ClientOutcome::Unknown(
                    OperationError::new("malformed-reply", error.to_string()),
                ),
            };
            (outcome, Vec::new())
        })
    }

    fn node(&self) -> &str {
        &self.node
    }

    fn abandon(&mut self) {
        self.connection = None;
    }
}
