//! The header, which is the first line of a history.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{ConcurrentWorkload, EmbeddedPlan, SystemIdentity, WorkloadParts, WorkloadSettings};
use crate::driver_events::DriverCommand;
use crate::stored::{is_default, lenient, lenient_list, present, reasons, words};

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

    /// How to check the workload. With `parts`, these apply where a part has no setting of its own.
    #[serde(flatten)]
    pub settings: WorkloadSettings,
    /// The workloads of a run that had several.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "is_default")]
    pub parts: Option<WorkloadParts>,
    /// The number of clients, including aimed clients and final readers. A client's index is its
    /// process number modulo this.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub seats: Option<u64>,
    /// The indices of the clients that are pinned to one node.
    #[serde(default, deserialize_with = "lenient_list", skip_serializing_if = "is_default")]
    pub posted: Vec<u64>,
    /// Whether clients retry operations.
    #[serde(default, deserialize_with = "lenient")]
    pub retries: bool,
    /// The commands of `[driver]` whose outcomes a complete history has.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub driver: Option<Vec<DriverCommand>>,
    /// The roles of the nodes. Read them with [`RecordedRole::from_header`].
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub roles: Vec<RecordedRole>,
    /// The highest latency between nodes when no fault is active, in µs; 0 if it is negligible.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub latency_us: u64,
    /// The time that the store has to recover, in milliseconds.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub recovery_bound_ms: Option<u64>,
    /// Whether followers may refuse requests. A refusal then counts as an answer to a final read.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub replicas_refuse: bool,
    /// Whether the store promises that every node serves clients.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub every_node_serves: bool,
    /// Whether the store promises that writes succeed again after the faults.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub accepts_writes_again: bool,
    /// Whether the store promises that all nodes end with the same data.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub replicas_converge: bool,
    /// Whether the store promises to keep what it committed, if the cluster file says so.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub durable: Option<bool>,
    /// The guarantees of change feeds, separated by spaces or commas.
    #[serde(default, deserialize_with = "words", skip_serializing_if = "is_default")]
    pub feeds: Option<String>,
    /// Whether the client passes the `prefix` of a change feed on to the store.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub feed_filters: bool,
    /// The fault kinds that the system does not promise to survive with its settings.
    #[serde(default, deserialize_with = "lenient_list", skip_serializing_if = "is_default")]
    pub outside_the_fault_model: Vec<String>,
    /// The requested fault kinds that the machine could not inject, with the reasons.
    #[serde(default, deserialize_with = "reasons", skip_serializing_if = "is_default")]
    pub left_out: BTreeMap<String, String>,
    /// The faults with which the episodes begin.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub opening: Option<Opening>,
    /// The number of requests in the plan's `script`, if that repeats a history.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub scripted_requests: Option<u64>,
    /// The number of faults that were translated from another tool's history.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub translated_faults: Option<u64>,
    /// The name and the version of the system. Read it with [`SystemIdentity::from_header`].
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
    /// The fields that this release does not know, which are kept only to be written back.
    #[serde(flatten)]
    extra: serde_json::Map<String, Value>,
}

impl HistoryHeader {
    /// Returns the workloads that the header lists; `None` if it has no valid list.
    pub fn workload_parts(&self) -> Option<&[ConcurrentWorkload]> {
        match self.parts.as_ref()? {
            WorkloadParts::Listed(parts) => Some(parts),
            WorkloadParts::Unreadable(_) => None,
        }
    }

    /// Returns the number by which the process numbers of one client differ, if it is known.
    pub fn process_stride(&self) -> Option<u64> {
        self.seats.filter(|seats| *seats > 0)
    }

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

/// A set of nodes that run the same programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedRole {
    /// Name of the role; empty in a cluster without roles.
    pub name: String,
    /// Names of the role's nodes.
    pub nodes: Vec<String>,
    /// Whether the nodes serve clients.
    pub clients: bool,
    /// Whether the nodes report a leader, or one for each group.
    #[serde(default)]
    pub has_leader: bool,
    /// The declared failover time in milliseconds.
    pub takes_over_ms: Option<u64>,
}

impl RecordedRole {
    /// Returns the roles in `header`. A cluster without roles has one, with an empty name.
    pub fn from_header(header: &HistoryHeader) -> Vec<RecordedRole> {
        if !header.roles.is_empty() {
            return header.roles.clone();
        }
        let nodes = header.nodes.clone();
        vec![RecordedRole {
            name: String::new(),
            nodes,
            clients: true,
            has_leader: true,
            takes_over_ms: None,
        }]
    }

    /// Returns whether `node` has this role. In a cluster without roles, spare nodes have it too.
    pub fn contains(&self, node: &str) -> bool {
        self.name.is_empty() || self.nodes.iter().any(|own| own == node)
    }
}

/// The steps of the episodes that a run must not miss without saying so.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Opening {
    /// The kinds of the cluster file's own faults, and wipes.
    pub kinds: Vec<String>,
    /// Whether a step cuts the leader off from all other nodes.
    pub isolates_leader: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(mut fields: Value) -> HistoryHeader {
        fields["squall_history"] = 1.into();
        serde_json::from_value(fields).expect("the fields are a header")
    }

    #[test]
    fn every_field_is_typed_and_written_as_it_was_read() {
        let stored: Value = serde_json::from_str(
            r#"{"squall_history":1,"run":"r","seed":7,"requested":["kill"],"system":"s",
            "clock":{"kind":"monotonic","origin_ns":1,"error_ns":2},"nodes":["n1"],"spares":["n2"],
            "workload":"mixed","clients":4,"traces":true,"promises":"si","model":"queue",
            "objects":"queues","total":100,"lease_ms":50,"numbered":["add"],"reads":"sets",
            "writes_replace":true,"seats":9,"posted":[3],"retries":false,"driver":["run","check"],
            "parts":[{"workload":"bank","seats":[[0,4]],"unpromised":true,"total":5}],
            "roles":[{"name":"db","nodes":["n1"],"clients":true,"has_leader":false,"takes_over_ms":null}],
            "latency_us":10,"recovery_bound_ms":20,"replicas_refuse":true,"every_node_serves":true,
            "accepts_writes_again":true,"replicas_converge":true,"durable":false,
            "feeds":"at-least-once, per-key","feed_filters":true,"outside_the_fault_model":["power"],
            "left_out":{"clock":"why"},"opening":{"kinds":["wipe"],"isolates_leader":false},
            "scripted_requests":3,"translated_faults":0,"identity":{"name":"s","version":"1"},
            "debug_build":true,"program":{"path":"p"},"upgrade":{"from":{}},"plan":{"format":1},
            "weather":{"rain":1}}"#,
        )
        .unwrap();
        let header = read(stored.clone());
        assert_eq!(Vec::from_iter(header.extra.keys()), ["weather"]);
        assert_eq!(serde_json::to_value(&header).unwrap(), stored);
    }

    #[test]
    fn a_field_that_another_tool_uses_differently_counts_as_missing() {
        let foreign = json!({"seats": "many", "model": 7, "reads": 100, "durable": "yes",
            "roles": {"a": 1}, "driver": "jdbc", "retries": 3, "total": 1.5, "objects": [1]});
        assert_eq!(read(foreign), read(json!({})));
    }

    #[test]
    fn a_field_that_decides_the_verdict_is_kept_for_the_checker_to_reject() {
        let header = read(json!({"promises": 5, "feeds": ["per-key", true], "parts": null}));
        assert_eq!(header.settings.promises.as_deref(), Some("5"));
        assert_eq!(header.feeds.as_deref(), Some("per-key true"));
        assert_eq!(header.parts, Some(WorkloadParts::Unreadable(Value::Null)));
    }
}
