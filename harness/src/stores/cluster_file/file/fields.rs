//! The fields of a cluster file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::disk::DurabilityRules;

use super::claims::DeclaredOperation;
use super::connection_table::ConnectionTable;
use super::defaults::RunDefaults;
use super::driver_table::DriverTable;
use super::guarantee::{LockLease, StoreGuarantee};
use super::habits::NodePorts;
use super::log_table::LogSection;
use super::program_table::ProgramTable;
use super::role_table::RoleTable;
use super::secret_table::SecretSource;
use super::service_table::ServiceTable;
use super::setting_table::{ChosenSettings, SettingTable};
use super::span::ClusterFileDuration;
use super::upgrade_table::UpgradeTable;
use crate::stores::cluster_file::custom_faults::CustomFault;
use crate::stores::cluster_file::protocol::GuaranteeSource;
use crate::stores::cluster_file::requests::{InferredRules, RequestTable};
use crate::stores::known::KnownBug;
use crate::stores::stop::ShutdownSignal;
use crate::support::secrets::SecretValues;
use crate::support::server_url::WireProtocol;

/// Describes how to start a database and how to send requests to it. All commands are run
/// by a shell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterFile {
    /// The command that starts a node. It runs on every start and must stay in the foreground.
    /// Optional with `image`, where it defaults to the image's entry point.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) run: String,
    /// The container image that the nodes run from: an image name known to `docker` or `podman`, an
    /// archive from `docker save`, or an OCI directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) image: Option<String>,
    /// Directories inside the image where a node stores its data, in addition to the volumes that
    /// the image declares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) data: Vec<PathBuf>,
    /// Addresses of the nodes of an existing cluster, such as `db1:5432`. Use this instead of
    /// `run`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) nodes: Vec<String>,
    /// The program under test, available to commands as `$PROGRAM`. `--program` overrides this
    /// field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) program: Option<String>,
    /// The port on which nodes serve clients. Faults between clients and nodes apply to this port.
    #[serde(default, skip_serializing_if = "is_port_unset")]
    pub(crate) port: u16,
    /// The command that starts the client program, which reads operations and writes their outcomes
    /// as JSON lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) client: Option<String>,
    /// A command that runs once in each node's empty directory, before the node first starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) init: Option<String>,
    /// A command that runs once, when all nodes are ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) setup: Option<String>,
    /// The readiness check: a URL that returns status 200, or a command that exits with 0, once the
    /// node serves requests. By default, a node is ready when its port accepts connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ready: Option<String>,
    /// The leader check: a URL that returns status 200, or a command that exits with 0, if this
    /// node is the leader. If omitted, only episodes aim at a leader, which they infer from writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leader: Option<String>,
    /// A command, run against the leader, that prints the name or address of each member on its own
    /// line. Together with `join` and `leave`, it enables membership faults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) members: Option<String>,
    /// A command that adds the node to the cluster. `$LEADER` is the current leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) join: Option<String>,
    /// A command that removes the node from the cluster. `$LEADER` is the current leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leave: Option<String>,
    /// The format of each node's entry in `$PEERS`. Defaults to `$IP`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) peers: Option<String>,
    /// Whether to issue TLS certificates to the nodes and clients. The certificates are in the
    /// directory `$TLS`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) tls: bool,
    /// A command that prints the database's version. The first line of its output appears in the
    /// report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<String>,
    /// The kinds of faults that the store does not claim to tolerate. Squall injects them only if
    /// you request them by name. `disk` stands for all disk faults that `survives` does not name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) disclaims: Vec<String>,
    /// The consistency model that the checker verifies.
    #[serde(default)]
    pub(crate) promises: StoreGuarantee,
    /// How long a lock is held before it expires, such as `2s`. By default, locks never expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lease: Option<LockLease>,
    /// How long a killed node takes to serve requests again after it is restarted, such as `2s`.
    /// Squall leaves this much time between faults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) returns: Option<ClusterFileDuration>,
    /// The failover time: how long it takes until another node is the leader and serves requests,
    /// such as `6s`. Squall makes faults last longer than this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) takes_over: Option<ClusterFileDuration>,
    /// The maximum number of operations per second to send to an existing cluster listed in
    /// `nodes`. Defaults to 100, or 500 with `protocol`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rate: Option<u32>,
    /// Default values for options that are not given on the command line.
    #[serde(default, skip_serializing_if = "RunDefaults::is_empty")]
    pub(crate) usual: RunDefaults,
    /// Patterns to search for in the nodes' logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) log: Option<LogSection>,
    /// Published bugs of the database. When a run finds a violation, the report lists the bugs that
    /// could explain it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) known: Vec<KnownBug>,
    /// Custom faults, by name. Each is injected by running commands.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "CustomFault::deserialize_all")]
    pub(crate) fault: BTreeMap<String, CustomFault>,
    /// The wire protocol of the database, for which Squall has a built-in client. Use this instead
    /// of `client` or `[http]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<WireProtocol>,
    /// gRPC calls for reads and writes, each of which is a method and a message as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) grpc: Option<RequestTable>,
    /// The response rules that a run has inferred. Squall writes this field into plans.
    #[serde(default, skip_serializing_if = "InferredRules::is_empty")]
    pub(crate) inferred_rules: InferredRules,
    /// Requests for reads and writes, each of which is a line of text over TCP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tcp: Option<RequestTable>,
    /// Shell commands for reads and writes, such as calls of the store's own client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) command: Option<RequestTable>,
    /// How the built-in client logs in.
    #[serde(default, skip_serializing_if = "ConnectionTable::is_empty")]
    pub(crate) connection: ConnectionTable,
    /// With `protocol`: the command that starts a client program for change feeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) feed_client: Option<String>,
    /// Where the guarantee came from, if not from `promises`. Squall writes this field into plans.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) promises_source: Option<GuaranteeSource>,
    /// The unique part of the names on a running server. Squall writes this field into plans.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) run_id: Option<String>,
    /// What the run demanded of a running server, and what `--allow` permitted. Squall writes this
    /// field into plans, and replaces it before each run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub(crate) live_terms: Option<crate::stores::LiveTerms>,
    /// The entries of `operations` that a built-in client skips if the server lacks them. Squall
    /// writes this field into plans.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) skippable_operations: Vec<DeclaredOperation>,
    /// The version that a running server reported. Squall writes this field into plans.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) server_version: Option<String>,
    /// The store's own settings, each with a list of values, of which the first is the default.
    /// Each setting is a variable in commands, requests and client programs.
    #[serde(default, skip_serializing_if = "SettingTable::is_empty")]
    pub(crate) settings: SettingTable,
    /// The value of each setting in a run. Squall writes this field into plans.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) chosen_settings: ChosenSettings,
    /// The register operations that the client implements besides reads and writes: `cas`
    /// (compare-and-set), `delete`, `range` and `list`. Default runs and fuzzing campaigns use
    /// them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) operations: Option<Vec<DeclaredOperation>>,
    /// The faults that the store claims to survive besides those of the default run: fault kinds
    /// such as `power` or `clock`, `disk` for all disk faults, and `concurrent-kills` for the crash
    /// of any number of nodes at any time. With `removed-nodes`, a removed member may keep running
    /// with its data. Default runs then include these faults.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) survives: Vec<String>,
    /// The file system behavior that the store relies on, which decides what a power failure loses.
    /// Defaults to `ext4-ordered`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disk_rules: Option<DurabilityRules>,
    /// Whether every node serves clients while the cluster is healthy. A node that stops serving
    /// for good then violates liveness.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) every_node_serves: bool,
    /// Whether the store accepts writes again after its faults are healed. A store that does not
    /// then violates liveness. Defaults to the value of `every_node_serves`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) accepts_writes_again: Option<bool>,
    /// Whether all nodes return the same data once the faults and the writes have ended. A replica
    /// that stays behind then violates liveness.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) replicas_converge: bool,
    /// Whether the client passes the `prefix` of a change feed on to the store. Any event of another
    /// key is then a violation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) feed_filters: bool,
    /// Set this to `false` if the store may lose acknowledged transactions that its isolation level
    /// lets reads miss. Such a loss is then only a note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) durable: Option<bool>,
    /// The command of `n1`, for a store whose other nodes join that one. They start one after another,
    /// with `run`, once `n1` serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) first_run: Option<String>,
    /// Whether a new member must be running when `join` is called. By default, it starts afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) start_before_join: bool,
    /// The port or ports of each node, for a store whose nodes expect each other at 127.0.0.1. `port`
    /// names the one at which `n1` serves clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) localhost_ports: Vec<NodePorts>,
    /// The signal that stops a node cleanly in an upgrade. Defaults to the image's `STOPSIGNAL`, or
    /// `SIGTERM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stop_signal: Option<ShutdownSignal>,
    /// How long a node may take to stop before it is killed. Defaults to `10s` plus `returns`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stop_grace_period: Option<ClusterFileDuration>,
    /// Whether an environment variable of the `image` keeps its value if Squall has a variable of
    /// the same name, such as `ID` or `PEERS`. Squall's values remain available to `run` as
    /// `$SQUALL_ID`, `$SQUALL_PEERS` and so on. If omitted, Squall's values win, with a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keep_image_env: Option<bool>,
    /// A command that prints the groups, such as shards, that the node leads, one per line. Use this
    /// instead of `leader` if several nodes lead at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leads: Option<String>,
    /// Further lists of all nodes: each entry gives the format for a variable `$PEERS_NAME`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) peer_lists: BTreeMap<String, String>,
    /// The text between the entries of a list and of its `OTHER_` form, by the list's name, such as
    /// `PEERS` or `PEERS_RAFT`. Defaults to a comma.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) separators: BTreeMap<String, String>,
    /// Templates of configuration files, by their path in the node's directory. Squall fills in the
    /// variables, and writes the files before the node first starts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) config: BTreeMap<String, String>,
    /// The programs of each node, by name. Use this instead of `run`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) programs: BTreeMap<String, ProgramTable>,
    /// Your own workload and checks. With this table, a client is optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) driver: Option<DriverTable>,
    /// The roles of a cluster whose nodes are not all alike, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) role: BTreeMap<String, RoleTable>,
    /// Nodes and auxiliary processes that have a name and settings of their own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) service: BTreeMap<String, ServiceTable>,
    /// Services and roles to leave out. Other services do not wait for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) omit: Vec<String>,
    /// Whether the set-up lasts until a node or service reports `setup_complete`, as the Antithesis
    /// SDKs do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) setup_complete: bool,
    /// Variables that each run reads from the environment or from env files. Results have only
    /// their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) secrets: BTreeMap<String, SecretSource>,
    /// The environment variables whose values `squall init` copied into this file. `squall pack`
    /// names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) from_environment: Vec<String>,
    /// The limits of the store's upgrades, for `--upgrade-from`. By default, there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) upgrade: Option<UpgradeTable>,
    /// HTTP requests for reads and writes. Use this instead of `client` for a store with an
    /// HTTP API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) http: Option<RequestTable>,
    /// Empty, except in the copy that runs the commands.
    #[serde(skip)]
    pub(in crate::stores::cluster_file) secret_values: SecretValues,
}

/// Returns whether `port` is 0, which stands for an omitted field.
fn is_port_unset(port: &u16) -> bool {
    *port == 0
}
