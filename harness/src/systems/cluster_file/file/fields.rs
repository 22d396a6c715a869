//! The fields of a cluster file.
//!
//! [`ClusterFile`] is released with public fields, so it cannot gain any. The file format is
//! therefore a private type, `ClusterFileDocument`, and [`ClusterFile`] is a facade over it. Add a
//! new field to the `extensions` block, and read it through [`ClusterFile::extensions`].

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::disk::DurabilityRules;

use super::claims::DeclaredOperation;
use super::connection_table::ConnectionTable;
use super::defaults::RunDefaults;
use super::driver_table::DriverTable;
use super::format::HttpTable;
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
use crate::secrets::SecretValues;
use crate::server_url::WireProtocol;
use crate::systems::cluster_file::custom_faults::{CustomFault, FaultTable};
use crate::systems::cluster_file::protocol::GuaranteeSource;
use crate::systems::cluster_file::requests::RequestTable;
use crate::systems::known::KnownBug;
use crate::systems::stop::ShutdownSignal;

/// Defines the file format, the facade and the conversions between them from one list of fields.
macro_rules! cluster_file_fields {
    (
        released { $(
            $(#[doc = $doc:literal])+ $(#[serde($($serde:tt)*)])? pub $name:ident: $type:ty,
        )* }
        extensions { $($(#[$attribute:meta])+ $extension:ident: $extension_type:ty,)* }
    ) => {
        /// Describes how to start a database and how to send requests to it. All commands are run
        /// by a shell.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "ClusterFileDocument", into = "ClusterFileDocument")]
        pub struct ClusterFile {
            $($(#[doc = $doc])+ pub $name: $type,)*
            /// Custom faults, by name. Each is injected by running commands.
            pub fault: BTreeMap<String, CustomFault>,
            /// HTTP requests for reads and writes. Use this instead of `client` for a store with an
            /// HTTP API.
            pub http: Option<HttpTable>,
        }

        /// The fields of a cluster file that [`ClusterFile`] lacks. They are stored in its field
        /// `usual`, whose type is not exhaustive.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub(crate) struct ClusterFileExtensions {
            $(pub(crate) $extension: $extension_type,)*
            /// The fields that [`HttpTable`] lacks; see [`ClusterFile::request_table`].
            pub(in crate::systems::cluster_file) http: RequestTable,
            pub(crate) held_faults: crate::systems::cluster_file::custom_faults::HeldFaults,
            /// Empty, except in the copy that runs the commands. It is never serialized.
            pub(in crate::systems::cluster_file) secret_values: SecretValues,
        }

        /// Describes how to start a database and how to send requests to it. All commands are run
        /// by a shell.
        #[derive(Serialize, Deserialize, JsonSchema)]
        #[serde(rename = "ClusterFile", expecting = "struct ClusterFile", deny_unknown_fields)]
        struct ClusterFileDocument {
            $($(#[doc = $doc])+ $(#[serde($($serde)*)])? $name: $type,)*
            /// Custom faults, by name. Each is injected by running commands.
            #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
            #[serde(deserialize_with = "FaultTable::deserialize_all")]
            fault: BTreeMap<String, FaultTable>,
            $($(#[$attribute])+ $extension: $extension_type,)*
            /// HTTP requests for reads and writes. Use this instead of `client` for a store with an
            /// HTTP API.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            http: Option<RequestTable>,
        }

        /// The names of the fields at the top level of a cluster file.
        pub(in crate::systems::cluster_file) const TOP_LEVEL_FIELDS: &[&str] =
            &[$(stringify!($name),)* "fault", $(stringify!($extension),)*];

        impl From<ClusterFileDocument> for ClusterFile {
            fn from(document: ClusterFileDocument) -> ClusterFile {
                let (http, more) = document.http.map(RequestTable::split_off_released).unzip();
                let (fault, held_faults) = FaultTable::into_parts(document.fault);
                let mut file = ClusterFile { $($name: document.$name,)* fault, http };
                file.usual.extensions = ClusterFileExtensions {
                    $($extension: document.$extension,)*
                    http: more.unwrap_or_default(),
                    held_faults,
                    secret_values: SecretValues::default(),
                };
                file
            }
        }

        impl From<ClusterFile> for ClusterFileDocument {
            fn from(mut file: ClusterFile) -> ClusterFileDocument {
                let extensions = std::mem::take(&mut file.usual.extensions);
                let more = extensions.http;
                ClusterFileDocument {
                    $($name: file.$name,)*
                    fault: FaultTable::from_parts((file.fault, extensions.held_faults)),
                    $($extension: extensions.$extension,)*
                    http: file.http.map(|table| more.with_released(table)),
                }
            }
        }
    };
}

cluster_file_fields! { released {
    /// The command that starts a node. It runs on every start and must stay in the foreground.
    /// Optional with `image`, where it defaults to the image's entry point.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub run: String,
    /// The container image that the nodes run from: an image name known to `docker` or `podman`, an
    /// archive from `docker save`, or an OCI directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Directories inside the image where a node stores its data, in addition to the volumes that
    /// the image declares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data: Vec<PathBuf>,
    /// Addresses of the nodes of an existing cluster, such as `db1:5432`. Use this instead of
    /// `run`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The program under test, available to commands as `$PROGRAM`. `--program` overrides this
    /// field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// The port on which nodes serve clients. Faults between clients and nodes apply to this port.
    #[serde(default, skip_serializing_if = "is_port_unset")]
    pub port: u16,
    /// The command that starts the client program, which reads operations and writes their outcomes
    /// as JSON lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// A command that runs once in each node's empty directory, before the node first starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub init: Option<String>,
    /// A command that runs once, when all nodes are ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setup: Option<String>,
    /// The readiness check: a URL that returns status 200, or a command that exits with 0, once the
    /// node serves requests. By default, a node is ready when its port accepts connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<String>,
    /// The leader check: a URL that returns status 200, or a command that exits with 0, if this
    /// node is the leader. If omitted, only episodes aim at a leader, which they infer from writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// A command, run against the leader, that prints the name or address of each member on its own
    /// line. Together with `join` and `leave`, it enables membership faults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<String>,
    /// A command that adds the node to the cluster. `$LEADER` is the current leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<String>,
    /// A command that removes the node from the cluster. `$LEADER` is the current leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leave: Option<String>,
    /// The format of each node's entry in `$PEERS`. Defaults to `$IP`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peers: Option<String>,
    /// Whether to issue TLS certificates to the nodes and clients. The certificates are in the
    /// directory `$TLS`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,
    /// A command that prints the database's version. The first line of its output appears in the
    /// report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The kinds of faults that the store does not claim to tolerate. Squall injects them only if
    /// you request them by name. `disk` stands for all disk faults that `survives` does not name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disclaims: Vec<String>,
    /// The consistency model that the checker verifies.
    #[serde(default)]
    pub promises: StoreGuarantee,
    /// How long a lock is held before it expires, such as `2s`. By default, locks never expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<LockLease>,
    /// How long a killed node takes to serve requests again after it is restarted, such as `2s`.
    /// Squall leaves this much time between faults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returns: Option<ClusterFileDuration>,
    /// The failover time: how long it takes until another node is the leader and serves requests,
    /// such as `6s`. Squall makes faults last longer than this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes_over: Option<ClusterFileDuration>,
    /// The maximum number of operations per second to send to an existing cluster listed in
    /// `nodes`. Defaults to 100, or 500 with `protocol`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<u32>,
    /// Default values for options that are not given on the command line.
    #[serde(default, skip_serializing_if = "RunDefaults::is_empty")]
    pub usual: RunDefaults,
    /// Patterns to search for in the nodes' logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<LogSection>,
    /// Published bugs of the database. When a run finds a violation, the report lists the bugs that
    /// could explain it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub known: Vec<KnownBug>,
} extensions {
    /// The wire protocol of the database, for which Squall has a built-in client. Use this instead
    /// of `client` or `[http]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    protocol: Option<WireProtocol>,
    /// Requests for reads and writes, each of which is a line of text over TCP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tcp: Option<RequestTable>,
    /// Shell commands for reads and writes, such as calls of the store's own client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    command: Option<RequestTable>,
    /// How the built-in client logs in.
    #[serde(default, skip_serializing_if = "ConnectionTable::is_empty")]
    connection: ConnectionTable,
    /// With `protocol`: the command that starts a client program for change feeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    feed_client: Option<String>,
    /// Where the guarantee came from, if not from `promises`. Squall writes this field into plans.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    promises_source: Option<GuaranteeSource>,
    /// The unique part of the names on a running server. Squall writes this field into plans.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    run_id: Option<String>,
    /// What the run demanded of a running server, and what `--allow` permitted. Squall writes this
    /// field into plans, and replaces it before each run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    live_terms: Option<crate::systems::LiveTerms>,
    /// The entries of `operations` that a built-in client skips if the server lacks them. Squall
    /// writes this field into plans.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    skippable_operations: Vec<DeclaredOperation>,
    /// The version that a running server reported. Squall writes this field into plans.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    server_version: Option<String>,
    /// The store's own settings, each with a list of values, of which the first is the default.
    /// Each setting is a variable in commands, requests and client programs.
    #[serde(default, skip_serializing_if = "SettingTable::is_empty")]
    settings: SettingTable,
    /// The value of each setting in a run. Squall writes this field into plans.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    chosen_settings: ChosenSettings,
    /// The register operations that the client implements besides reads and writes: `cas`
    /// (compare-and-set), `delete`, `range` and `list`. Default runs and fuzzing campaigns use
    /// them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    operations: Option<Vec<DeclaredOperation>>,
    /// The faults that the store claims to survive besides those of the default run: fault kinds
    /// such as `power` or `clock`, `disk` for all disk faults, and `concurrent-kills` for the crash
    /// of any number of nodes at any time. With `removed-nodes`, a removed member may keep running
    /// with its data. Default runs then include these faults.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    survives: Vec<String>,
    /// The file system behavior that the store relies on, which decides what a power failure loses.
    /// Defaults to `ext4-ordered`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    disk_rules: Option<DurabilityRules>,
    /// Whether every node serves clients while the cluster is healthy. A node that stops serving
    /// for good then violates liveness.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    every_node_serves: bool,
    /// Whether the store accepts writes again after its faults are healed. A store that does not
    /// then violates liveness. Defaults to the value of `every_node_serves`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    accepts_writes_again: Option<bool>,
    /// Whether all nodes return the same data once the faults and the writes have ended. A replica
    /// that stays behind then violates liveness.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    replicas_converge: bool,
    /// Whether the client passes the `prefix` of a change feed on to the store. Any event of another
    /// key is then a violation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    feed_filters: bool,
    /// Set this to `false` if the store may lose acknowledged transactions that its isolation level
    /// lets reads miss. Such a loss is then only a note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    durable: Option<bool>,
    /// The command of `n1`, for a store whose other nodes join that one. They start one after another,
    /// with `run`, once `n1` serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_run: Option<String>,
    /// Whether a new member must be running when `join` is called. By default, it starts afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    start_before_join: bool,
    /// The port or ports of each node, for a store whose nodes expect each other at 127.0.0.1. `port`
    /// names the one at which `n1` serves clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    localhost_ports: Vec<NodePorts>,
    /// The signal that stops a node cleanly in an upgrade. Defaults to the image's `STOPSIGNAL`, or
    /// `SIGTERM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stop_signal: Option<ShutdownSignal>,
    /// How long a node may take to stop before it is killed. Defaults to `10s` plus `returns`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stop_grace_period: Option<ClusterFileDuration>,
    /// Whether an environment variable of the `image` keeps its value if Squall has a variable of
    /// the same name, such as `ID` or `PEERS`. Squall's values remain available to `run` as
    /// `$SQUALL_ID`, `$SQUALL_PEERS` and so on. If omitted, Squall's values win, with a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    keep_image_env: Option<bool>,
    /// A command that prints the groups, such as shards, that the node leads, one per line. Use this
    /// instead of `leader` if several nodes lead at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    leads: Option<String>,
    /// Further lists of all nodes: each entry gives the format for a variable `$PEERS_NAME`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    peer_lists: BTreeMap<String, String>,
    /// The text between the entries of a list and of its `OTHER_` form, by the list's name, such as
    /// `PEERS` or `PEERS_RAFT`. Defaults to a comma.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    separators: BTreeMap<String, String>,
    /// Templates of configuration files, by their path in the node's directory. Squall fills in the
    /// variables, and writes the files before the node first starts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    config: BTreeMap<String, String>,
    /// The programs of each node, by name. Use this instead of `run`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    programs: BTreeMap<String, ProgramTable>,
    /// Your own workload and checks. With this table, a client is optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    driver: Option<DriverTable>,
    /// The roles of a cluster whose nodes are not all alike, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    role: BTreeMap<String, RoleTable>,
    /// Nodes and auxiliary processes that have a name and settings of their own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    service: BTreeMap<String, ServiceTable>,
    /// Services and roles to leave out. Other services do not wait for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    omit: Vec<String>,
    /// Whether the set-up lasts until a node or service reports `setup_complete`, as the Antithesis
    /// SDKs do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    setup_complete: bool,
    /// Variables that each run reads from the environment or from env files. Results have only
    /// their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    secrets: BTreeMap<String, SecretSource>,
    /// The environment variables whose values `squall init` copied into this file. `squall pack`
    /// names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    from_environment: Vec<String>,
    /// The limits of the store's upgrades, for `--upgrade-from`. By default, there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    upgrade: Option<UpgradeTable>,
} }

impl ClusterFile {
    /// Returns the fields that are newer than this type.
    pub(crate) fn extensions(&self) -> &ClusterFileExtensions {
        &self.usual.extensions
    }

    /// Returns this file without the fields that the client self-test proposes.
    pub(crate) fn without_proposed_fields(&self) -> ClusterFile {
        let mut file = ClusterFile { returns: None, takes_over: None, ..self.clone() };
        let extensions = &mut file.usual.extensions;
        extensions.chosen_settings.clear();
        if let Some(listed) = &mut extensions.operations {
            listed.retain(|it| it.as_update().is_none());
        }
        extensions.operations.take_if(|it| it.is_empty());
        extensions.survives.clear();
        extensions.every_node_serves = false;
        (extensions.accepts_writes_again, extensions.replicas_converge) = (None, false);
        for role in extensions.role.values_mut() {
            (role.returns, role.takes_over) = (None, None);
        }
        file
    }
}

impl JsonSchema for ClusterFile {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        ClusterFileDocument::schema_name()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        ClusterFileDocument::json_schema(generator)
    }
}

/// Returns whether `port` is 0, which stands for an omitted field.
fn is_port_unset(port: &u16) -> bool {
    *port == 0
}
