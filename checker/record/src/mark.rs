//! The header and the non-client events ("marks") of a history: the nemesis's actions and the
//! harness's findings.
//!
//! Every finding that affects a verdict is recorded as a mark, so a history file and its run
//! directory get the same verdict. Marks have type `info` and process `nemesis`
//! ([`FaultStageEvent`]) or `harness` ([`HarnessObservation`]). Other marks, such as those of other
//! tools, are kept but ignored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The first line of a history that Squall recorded. Files from other tools need none.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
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

/// Error kind of an operation that a node refused and will never perform.
pub const REFUSED: &str = "refused";

/// Prefix of the name of a counter of files that a node wrote outside its simulated disk, where
/// disk faults have no effect. The rest of the name is the directory's path.
pub const OUT_OF_REACH: &str = "out_of_reach ";

/// Like [`OUT_OF_REACH`], for a mount that the node shares with another service.
pub const SHARED_OUT_OF_REACH: &str = "shared_out_of_reach ";

/// Name of the header field that gives the maximum packet latency between nodes when no fault is
/// active, in µs. If the field is missing, the latency is negligible.
pub const LATENCY_US: &str = "latency_us";

/// Function name (`f` field) of the harness event that reports a timer that clock faults cannot
/// affect. Its value names the node and the system call that waited for a wall-clock deadline:
/// `{"node": "n1", "call": "timerfd_settime"}`.
pub const UNMOVED_DEADLINE: &str = "unmoved-deadline";

/// A harness event which says that Squall itself may have harmed the store from some time on:
/// `{"since_ns": 0, "reason": "…"}`. A violation counts only if it was complete before that.
pub const DISTORTION: &str = "distortion";

/// A harness event which says that a node without a sandbox opened a file of the host for writing:
/// `{"node": "n1", "path": "/tmp/log"}`.
pub const OUTSIDE_WRITE: &str = "outside-write";

/// Harness events whose values are consecutive parts of the plan's `schedule` and `script`.
pub const PLANNED_FAULTS: &str = "planned-faults";
/// See [`PLANNED_FAULTS`].
pub const PLANNED_OPERATIONS: &str = "planned-operations";

/// Header field with the number of requests in the plan's `script`, if that repeats a history.
pub const SCRIPTED_REQUESTS: &str = "scripted_requests";

/// Header field with the number of faults that were translated from another tool's history.
pub const TRANSLATED_FAULTS: &str = "translated_faults";

/// The harness event that lists the members which Squall removed, and could not add back.
pub const NOT_REJOINED: &str = "not-rejoined";

/// The harness event of a run whose clients did not get to the end of their script.
pub const UNFINISHED_SCRIPT: &str = "unfinished-script";

/// The start of a probe's `answered.said` if a network fault does not count for this reason.
pub const RELAY_BYPASS: &str = "traffic can bypass the relay";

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

/// One lifecycle stage of a fault injection. It is the `value` of a `nemesis` event whose `f` is
/// the fault kind.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FaultStageEvent {
    /// The injection's number in the run's fault schedule. All stages of one injection share it.
    pub id: u64,
    /// The stage that the injection has reached.
    pub stage: InjectionStage,
    /// The fault as requested by the plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<Value>,
    /// The fault as it was actually injected. A role such as "leader" is replaced by a node name, a
    /// partition by the pairs of nodes that it separates, and the injection back end is added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolved: Option<Value>,
    /// The probe's result: `{"ok": true, …}` or `{"ok": false, …}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<Value>,
    /// Why the injection was skipped or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A step in the life of one fault injection. The fault is never active before `Asked` or after
/// `Healed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InjectionStage {
    /// The nemesis has requested the fault, which may not be active yet.
    Asked,
    /// The injection mechanism reports that the fault is active.
    Applied,
    /// The probe checked whether the fault has an effect.
    Probed,
    /// The nemesis starts to heal the fault.
    HealAsked,
    /// The heal has finished, and a probe has checked whether the fault is gone.
    Healed,
    /// The fault was not injected, for example because its target was already down; see `reason`.
    Skipped,
}

/// An observation by the harness, stored as the `f` and `value` of a `harness` event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, strum::VariantNames)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum HarnessObservation {
    /// The run entered a new phase: `warm-up`, `storm` (in which faults are injected), `recovery`
    /// or `final`.
    Phase {
        /// The phase's name.
        name: String,
    },
    /// The harness finished waiting for a node to become ready, either successfully or by timing
    /// out.
    Ready {
        /// Name of the polled node.
        node: String,
        /// The occasion of the check: `start`, `restart` or `recovery`.
        at: String,
        /// Whether the node became ready.
        ok: bool,
        /// Time until the node was ready, or the timeout, in milliseconds.
        after_ms: u64,
        /// The last response or error, if the node did not become ready.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
        /// The last lines of the node's log, if it did not become ready.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        log_tail: Vec<String>,
    },
    /// A node's process exited.
    Exit {
        /// Name of the node that exited.
        node: String,
        /// Whether the exit was expected because of an active fault, such as a kill.
        expected: bool,
        /// The exit status as text, such as `exit status 3` or `signal 6 (SIGABRT)`.
        status: String,
        /// The last lines of the node's log.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        log_tail: Vec<String>,
    },
    /// The harness was starved of CPU, as measured by the delay of its 10 ms ticker.
    Stall {
        /// Longest delay of the ticker since the previous stall event, in milliseconds.
        worst_ms: u64,
    },
    /// The final counters of one node or of the clients, such as `retransmits`, `drops`,
    /// `queue_depth_max` and `slowest_fsync_us`.
    Counters {
        /// Name of the node, or `clients`.
        node: String,
        /// Counter values by name.
        counters: BTreeMap<String, u64>,
    },
    /// The online checker found a violation during the run. The verdict still comes from checking
    /// the whole history.
    Violation {
        /// The affected key; `None` for operations without a key.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<String>,
        /// The `index` of each witness operation's invocation. Empty if a trace rule was violated.
        operations: Vec<u64>,
        /// Time of the completion or trace event that made the violation certain, in nanoseconds.
        /// The mark's own time is when the violation was reported.
        completed_ns: u64,
        /// The checker's name for the violated trace rule, such as `trace T4`. `None` if clients
        /// observed the violation.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rule: Option<String>,
    },
    /// The online checker stops checking some or all keys. The final check of the history is
    /// unaffected.
    NotCheckedOnline {
        /// The key that is no longer checked; `None` for all keys.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<String>,
        /// Why online checking stopped.
        reason: String,
    },
    /// A node's processes were stopped permanently, to preserve their state for inspection.
    Frozen {
        /// Name of the frozen node.
        node: String,
        /// Whether all of the node's processes were confirmed to be stopped.
        ok: bool,
        /// PID of the node's init process, as seen from inside the sandbox.
        init_pid: u32,
        /// Time from the signal to the confirmation, in microseconds.
        duration_us: u64,
    },
    /// How a node reads the wall clock, observed before the workload to see if clock faults can
    /// affect it.
    ClockWatch {
        /// Name of the observed node.
        node: String,
        /// How far the node's `CLOCK_MONOTONIC` is ahead of the harness's, in seconds. They differ
        /// if the node runs in a time namespace.
        monotonic_offset_s: u64,
        /// Number of times that the node read the wall clock by a system call instead of through
        /// the vDSO. Clock faults do not affect such reads.
        n_past: u64,
        /// Total number of system calls observed.
        n_calls: u64,
        /// Number of the node's processes that are immune to clock faults, such as 32-bit programs.
        #[serde(default)]
        n_unreached: u64,
        /// The last of the node's programs that was seen to read the real time despite clock
        /// faults.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        program: Option<String>,
        /// Why the node could not be observed, if it could not.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    /// The recording ended deliberately. A file without this event is truncated.
    End {
        /// Why the recording ended.
        reason: EndReason,
        /// Further explanation for the user.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        detail: Option<String>,
    },
}

impl HarnessObservation {
    /// The name of each variant as it appears in an event's `f` field, in declaration order.
    pub const NAMES: &'static [&'static str] =
        <HarnessObservation as strum::VariantNames>::VARIANTS;
}

/// The reason why a recording ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EndReason {
    /// All phases ran.
    Complete,
    /// The run was interrupted by Ctrl-C or SIGTERM.
    Interrupted,
    /// The online checker found a violation, and the run was configured to stop at the first.
    Violation,
    /// The harness failed and could not continue.
    HarnessError,
}
