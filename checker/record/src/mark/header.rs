//! The header, which is the first line of a history.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{EmbeddedPlan, SystemIdentity};
use crate::stored::{is_default, lenient};

/// The first line of a history that Squall recorded. Files from other tools need none.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HistoryHeader {
    /// Format version, 1.
    pub squall_history: u32,
    /// Name of the run.
    #[serde(default)]
    pub run: String,
    /// The seed from which the plan was generated.
    #[serde(default)]
    pub seed: u64,
    /// The clock that the `time` fields were read from.
    #[serde(default)]
    pub clock: HistoryClock,
    /// The fault kinds that the user asked for. The run is expected to inject each of them
    /// successfully at least once.
    #[serde(default)]
    pub requested: Vec<String>,
    /// The system under test in one phrase, for the report: `quorum N=3 R=2 W=2, 5 nodes`.
    #[serde(default)]
    pub system: String,
    /// Names of the nodes.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// Names of the nodes that start outside the cluster, and that membership faults add and
    /// remove.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spares: Vec<String>,
    /// Name of the workload, such as `register`.
    #[serde(default)]
    pub workload: String,
    /// Number of clients.
    #[serde(default)]
    pub clients: u32,
    /// Whether the nodes wrote traces, which are stored next to the history in the run directory.
    #[serde(default)]
    pub traces: bool,

    /// The name and the version of the system under test. Read it with [`SystemIdentity::from_header`].
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub identity: Option<SystemIdentity>,
    /// Whether an unoptimized build of Squall ran the test.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub debug_build: bool,
    /// The program that the user named, in the format of `program.json`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<Value>,
    /// The versions of an upgrade, in the format of `upgrade.json`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Value>,
    /// The run's plan, without its schedule and its script.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<EmbeddedPlan>,
    /// All other header fields, unchanged.
    #[serde(flatten)]
    pub extra: serde_json::Map<String, Value>,
}

impl HistoryHeader {
    /// Returns whether the header names any nodes or requested faults, as the header of a Squall
    /// run does. A history from another tool may have a header just to describe its clock.
    pub fn has_nodes_or_faults(&self) -> bool {
        !self.nodes.is_empty() || !self.requested.is_empty()
    }

    /// Returns whether Squall recorded a run whose only load came from drivers.
    pub fn has_only_drivers(&self) -> bool {
        self.workload == DRIVER_WORKLOAD && self.clients == 0 && self.has_nodes_or_faults()
    }

    /// Returns whether Squall recorded this history.
    pub fn is_recorded_by_squall(&self) -> bool {
        self.has_nodes_or_faults() || !self.run.is_empty()
    }
}

/// The name of the workload of a run that has no client.
pub const DRIVER_WORKLOAD: &str = "driver";

/// Name of the header field that lists the fault kinds that the system does not promise to survive
/// with its current settings.
pub const OUTSIDE_THE_FAULT_MODEL: &str = "outside_the_fault_model";

/// Header field that is true if the client passes the `prefix` of a change feed on to the store.
pub const FEED_FILTERS: &str = "feed_filters";

/// Header field that lists the requested fault kinds that the machine could not inject, with
/// reasons.
pub const LEFT_OUT: &str = "left_out";

/// Header field that names the isolation level that the system guarantees, such as `si`.
pub const PROMISES: &str = "promises";

/// Name of the header field that gives the model to check against. It is needed if the workload's
/// name does not imply one model, as for queues.
pub const MODEL: &str = "model";

/// Header field with a lock's lease in milliseconds. Without it, locks never expire.
pub const LEASE_MS: &str = "lease_ms";

/// Name of the header field that is true if followers may refuse client requests. When checking
/// that every node answered a final read, a refusal then counts as an answer.
pub const REPLICAS_REFUSE: &str = "replicas_refuse";

/// Name of the header field that gives the maximum packet latency between nodes when no fault is
/// active, in µs. If the field is missing, the latency is negligible.
pub const LATENCY_US: &str = "latency_us";

/// Header field with the number of requests in the plan's `script`, if that repeats a history.
pub const SCRIPTED_REQUESTS: &str = "scripted_requests";

/// Header field with the number of faults that were translated from another tool's history.
pub const TRANSLATED_FAULTS: &str = "translated_faults";

/// Describes the clock that a history's timestamps were read from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryClock {
    /// The type of clock, such as `monotonic`.
    pub kind: String,
    /// The clock's reading at history time 0, in nanoseconds.
    pub origin_ns: u64,
    /// Largest possible difference between two readings taken at the same instant, in nanoseconds.
    /// 0 on one machine.
    pub error_ns: u64,
}

impl Default for HistoryClock {
    fn default() -> Self {
        HistoryClock { kind: "monotonic".into(), origin_ns: 0, error_ns: 0 }
    }
}
