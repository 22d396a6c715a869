//! Every event that the harness records, as one enum.

use std::collections::BTreeMap;
use std::iter::once;

use serde::de::value::{MapAccessDeserializer, MapDeserializer};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    FaultScope, KeyDropCause, PowerLoss, ReadinessWaitReason, RunPhase, ServiceProbe, UpgradeEvent,
};
use crate::checkpoints::CheckpointRecord;
use crate::crashes::NodeCrashEvent;
use crate::driver_events::{AssertionReport, DriverExit};
use crate::responses::ResponseForm;
use crate::rounds::RoundRecord;
use crate::rule::Rule;
use crate::steps::StepRecord;

/// Identifies a client operation by its process and the time of its invocation.
pub type OperationId = (u64, u64);

/// An event of the process `harness`. A history stores the name of the variant as `f`, and its
/// content as `value`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, strum::VariantNames)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum HarnessEvent {
    /// The run entered a new phase.
    Phase {
        /// The phase.
        name: RunPhase,
        /// Dates the reads of the final phase back to a checkpoint with losses.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reads_since_ns: Option<u64>,
    },
    /// The harness finished waiting for a node to become ready, either successfully or by timing
    /// out.
    Ready {
        /// Name of the polled node.
        node: String,
        /// The occasion of the check.
        at: ReadinessWaitReason,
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
        rule: Option<Rule>,
    },
    /// The check at the end of the run found a violation in the nodes' traces. It counts wherever
    /// those traces are missing.
    TraceViolation {
        /// The checker's name for the rule, such as `trace T4`.
        rule: Rule,
        /// Whether the rule is about liveness rather than safety.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_liveness: bool,
        /// The message of the finding.
        message: String,
        /// The lines of its evidence.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        evidence: Vec<String>,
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
    /// The run ended because the disk with its results was full.
    #[serde(with = "flag")]
    ResultsDiskFull,
    /// Squall itself may have harmed the store. A violation counts only if it was complete before.
    Distortion {
        /// The time from which the store may have been harmed.
        since_ns: u64,
        /// A clause that says how.
        reason: String,
    },
    /// The run read all of its data.
    Checkpoint(CheckpointRecord),
    /// A step of a staged upgrade.
    Upgrade(UpgradeEvent),

    /// The next entries of the plan's `schedule`, in the format of a plan file.
    PlannedFaults(Vec<Value>),
    /// The next entries of the plan's `script`, in the format of a plan file.
    PlannedOperations(Vec<Value>),
    /// A fault of an episode became due. The value is its entry in the plan.
    EpisodeStep(Value),
    /// A step of a scenario has ended.
    Step(StepRecord),
    /// The trigger of a fault that the plan requires has never fired.
    MissedTrigger {
        /// The injection's number in the schedule.
        fault: u64,
        /// The event that it waited for.
        trigger: String,
    },
    /// The clients did not get to the end of their script.
    #[serde(with = "flag")]
    UnfinishedScript,
    /// A workload was left out before the clients started.
    LeftOutWorkload(SkippedWorkload),

    /// A fault was aimed at a part of the cluster.
    FaultScope {
        /// The injection's number in the schedule.
        id: u64,
        /// The part.
        #[serde(flatten)]
        scope: FaultScope,
    },
    /// A custom fault was ended and started again.
    FaultRepeat {
        /// The name of the fault.
        fault: String,
        /// The result of its probe.
        probe: Value,
    },
    /// A round of the fault `rounds` has ended.
    Round(RoundRecord),
    /// A fault takes away the majority of a store that does not claim to recover from that by itself.
    MayNeedOperator {
        /// The injection's number in the schedule.
        fault: u64,
    },
    /// A power failure destroyed data of a node.
    PowerLoss(PowerLoss),
    /// A node waited for a wall-clock deadline, which clock faults cannot move.
    UnmovedDeadline {
        /// Name of the node.
        node: String,
        /// The system call, such as `timerfd_settime`.
        call: String,
    },
    /// These members were removed by a fault, and could not be added back.
    NotRejoined(Vec<String>),

    /// A node printed a crash report.
    CrashReport(NodeCrashEvent),
    /// Squall restarted a service that had exited.
    ServiceRestart {
        /// The ID of the service.
        service: String,
        /// How it had exited.
        why: String,
        /// Its name in the user's file; `None` during the set-up.
        name: Option<String>,
        /// The last line that it logged.
        said: Option<String>,
    },
    /// A node logged a line that matches a forbidden pattern.
    LoggedNever {
        /// Name of the node that logged the forbidden line.
        node: String,
        /// The pattern that matched.
        expression: String,
        /// Full text of the log line.
        line: String,
        /// Whether a fault that may crash the node was active. If the node then exits, the line is
        /// not a violation.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        may_end: bool,
    },
    /// A node logged that it is the leader.
    LoggedLeader {
        /// Name of the node that claims leadership.
        node: String,
        /// The consensus group that the node leads, if the store has several.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        group: Option<String>,
        /// The term in which the node leads.
        term: u64,
        /// The cluster file's `leader_decides`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        decides: Option<bool>,
    },
    /// The run has no sandbox, and Squall intercepts the calls of its programs.
    #[serde(with = "flag")]
    WithoutSandbox,
    /// The relay of a run with several nodes never carried a byte between two of them.
    NoPeerTraffic {
        /// Whether a node tried to reach another, or could have done so unseen.
        may_have_contact: bool,
    },
    /// Another run without the sandbox used a file or port of this one at the same time.
    Overlap {
        /// Its description, such as `the file /tmp/log`.
        resource: String,
    },
    /// A node without a sandbox opened a file of the host for writing.
    OutsideWrite {
        /// Name of the node.
        node: String,
        /// The path of the file.
        path: String,
    },
    /// A server dropped keys by design, including those of other users.
    DroppedKeys {
        /// Name of the node.
        #[serde(default)]
        node: String,
        /// Why it dropped them.
        cause: KeyDropCause,
        /// The number of keys; 0 if it is not known.
        keys: u64,
        /// No key was dropped before this time.
        since_ns: u64,
    },
    /// Squall began to ask the nodes whether they lead.
    LeaderWatch {
        /// The declared failover time in milliseconds.
        takes_over_ms: Option<u64>,
        /// Whether a cluster file describes the store.
        #[serde(default)]
        described: bool,
    },
    /// A node began or ceased to say that it leads.
    LeaderClaim {
        /// Name of the node.
        node: String,
        /// Whether the node leads from now on.
        leads: bool,
        /// The group that the claim is about, in a store with several leaders.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        group: Option<String>,
    },
    /// A read that tested whether a node serves.
    ServiceProbe(ServiceProbe),
    /// The same with a write to a fresh key. Only an acknowledged one counts as served.
    WriteProbe(ServiceProbe),
    /// These nodes need not serve after the faults, because a fault damaged their disk or they may
    /// no longer be members.
    NodesThatNeedNotServe(Vec<String>),
    /// These nodes get no final reads, because they serve no clients.
    NodesWithoutClients(Vec<String>),

    /// A process continues the session of another, or begins a new one.
    Session {
        /// The process.
        process: u64,
        /// The process whose session it is in from now on; `None` for a new session.
        continues: Option<u64>,
    },
    /// Several reads stand for one listing.
    Listing {
        /// The reads.
        reads: Vec<OperationId>,
    },
    /// An operation was sent to one node and then to another.
    Redirect {
        /// The operation.
        operation: OperationId,
        /// The node that was asked first.
        from: String,
        /// The node to which it was sent on.
        to: String,
    },
    /// A node redirected a final read, which then succeeded. The read itself names only the node
    /// that answered.
    RedirectedRead {
        /// The node that was asked first.
        node: String,
        /// The node that answered.
        to: String,
    },
    /// Describes a form of response. A later event with the same `id` replaces it.
    ResponseForm(ResponseForm),
    /// The outcome of an operation rests on a guess about its response.
    Guess {
        /// The operation.
        operation: OperationId,
        /// The `id` of the response's form.
        form: u64,
    },
    /// The opening exchange inferred these response rules, by the names of their fields.
    InferredRules(serde_json::Map<String, Value>),
    /// A client found this out about the store.
    ClientNote(String),
    /// A client had no process in time for an operation.
    ClientShortage {
        /// The client's process number.
        process: u64,
    },
    /// A client program ended during an operation.
    ClientCrash {
        /// The client's process number.
        process: u64,
    },

    /// A program declared or evaluated an assertion. Repetitions are not recorded.
    Assertion(AssertionReport),
    /// Some assertion lines were, or may have been, lost.
    AssertionsLost {
        /// The program that wrote them.
        source: String,
        /// A clause that says what happened to them.
        reason: String,
    },
    /// There were too many distinct assertions to record those that did not fail.
    AssertionsOmitted {
        /// How many reports were recorded.
        limit: usize,
    },
    /// Squall began to start the drivers.
    DriversBegin {},
    /// A command ended.
    DriverExit(DriverExit),
    /// The observed activity of the copies of `run`. It is missing if Squall could not watch the
    /// network.
    DriverActivity {
        /// Whether a copy printed anything.
        has_printed: bool,
        /// Whether a node sent data while only the drivers could have asked for it.
        has_heard: bool,
        /// Whether connections or look-ups only failed, both at the start and after the recovery.
        #[serde(default)]
        is_refused: bool,
    },
    /// A command that did not fail printed a stack trace.
    StackTrace {
        /// The execution, such as `driver 2`.
        source: String,
        /// The error and its innermost frame.
        error: String,
    },
    /// The services hold these files in their test templates, each named as `TEMPLATE/NAME`.
    TestCommands {
        /// The commands, whether or not the run chose them.
        commands: Vec<String>,
        /// The files whose names have no known prefix.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        ignored: Vec<String>,
    },
    /// The rules did not allow a chosen test command to run.
    TestSkipped {
        /// The command, as `TEMPLATE/NAME`.
        test: String,
        /// A clause that says why.
        reason: String,
    },

    /// An event of another tool or a later release. It must stay the last variant.
    #[serde(skip)]
    Other {
        /// The event's `f`.
        name: String,
        /// The event's `value`.
        value: Value,
    },
}

impl HarnessEvent {
    /// The stored names of all variants but [`HarnessEvent::Other`].
    pub const NAMES: &'static [&'static str] = {
        let all = <HarnessEvent as strum::VariantNames>::VARIANTS;
        all.split_at(all.len() - 1).0
    };

    /// Returns the event that begins the phase `name`.
    pub fn phase(name: RunPhase) -> HarnessEvent {
        HarnessEvent::Phase { name, reads_since_ns: None }
    }

    /// Parses the `f` and the `value` of a line.
    ///
    /// # Errors
    /// If the name is known, but the value does not fit it.
    pub fn parse(name: &str, value: &Value) -> serde_json::Result<HarnessEvent> {
        if !HarnessEvent::NAMES.contains(&name) {
            return Ok(HarnessEvent::Other { name: name.to_owned(), value: value.clone() });
        }
        let tagged = MapDeserializer::new(once((name, value)));
        HarnessEvent::deserialize(MapAccessDeserializer::new(tagged))
    }

    /// Returns the `f` and the `value` of this event's line.
    pub fn to_name_and_value(&self) -> (String, Value) {
        if let HarnessEvent::Other { name, value } = self {
            return (name.clone(), value.clone());
        }
        let tagged = match serde_json::to_value(self) {
            Ok(Value::Object(tagged)) => tagged.into_iter().next(),
            _ => None,
        };
        tagged.expect("every variant is serialized as its name and its content")
    }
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

/// A workload that the harness left out of a run before starting the clients, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedWorkload {
    /// Name of the skipped workload.
    pub workload: String,
    /// Why the workload was skipped, in lower case and without a full stop.
    pub reason: String,
    /// Whether the user named the workload, so that the run is `VACUOUS` without it.
    #[serde(default, rename = "named", skip_serializing_if = "std::ops::Not::not")]
    pub is_named: bool,
}

/// Stores an event without content with the value `true`.
mod flag {
    use serde::de::IgnoredAny;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bool(true)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<(), D::Error> {
        IgnoredAny::deserialize(deserializer).map(drop)
    }
}

#[cfg(test)]
mod tests;
