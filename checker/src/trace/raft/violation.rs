//! Names the Raft rules and collects their violations. The first violations of each rule are kept
//! with their evidence, and repeats are only counted.

use super::neighbours::EventsAroundViolation;
use crate::trace::violations::{ViolationCollector, ViolationGroup};

/// Index of a node in the list of nodes, which is sorted by name.
pub(super) type TraceNodeIndex = usize;

/// A set of nodes as a bitmask.
pub(super) type TraceNodeSet = u64;

/// The rules that are checked on the traces of Raft nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RaftTraceRule {
    ElectionSafety,
    OneVote,
    Monotone,
    LogMatching,
    AppendOnly,
    StateMachine,
    LeaderCompleteness,
    OwnTermCommit,
    DurableMajority,
    ExactlyOnce,
    AckMatches,
    ReadFreshness,
    Membership,
    Amplification,
    ConfirmedReads,
    RisingTerms,
    SnapshotMembers,
    Provenance,
    Deposed,
}

impl RaftTraceRule {
    /// Returns the rule's identifier in findings, such as `trace T1`.
    pub(super) fn id(self) -> &'static str {
        match self {
            RaftTraceRule::ElectionSafety => "trace T1",
            RaftTraceRule::OneVote => "trace T2",
            RaftTraceRule::Monotone => "trace T3",
            RaftTraceRule::LogMatching => "trace T4",
            RaftTraceRule::AppendOnly => "trace T5",
            RaftTraceRule::StateMachine => "trace T6",
            RaftTraceRule::LeaderCompleteness => "trace T7",
            RaftTraceRule::OwnTermCommit => "trace T8",
            RaftTraceRule::DurableMajority => "trace T9",
            RaftTraceRule::ExactlyOnce => "trace T10",
            RaftTraceRule::AckMatches => "trace T11",
            RaftTraceRule::ReadFreshness => "trace T12",
            RaftTraceRule::Membership => "trace T13",
            RaftTraceRule::Amplification => "trace T14",
            RaftTraceRule::ConfirmedReads => "trace T16",
            RaftTraceRule::RisingTerms => "trace T17",
            RaftTraceRule::SnapshotMembers => "trace T18",
            RaftTraceRule::Provenance => "trace T19",
            RaftTraceRule::Deposed => "trace T20",
        }
    }

    /// Returns the rule's name and a one-sentence statement of it.
    pub(super) fn statement(self) -> &'static str {
        match self {
            RaftTraceRule::ElectionSafety => {
                "election safety: each term has at most one leader, elected by a majority"
            }
            RaftTraceRule::OneVote => {
                "single vote: a member votes at most once per term, even across restarts, and \
                 persists its vote before granting it"
            }
            RaftTraceRule::Monotone => {
                "monotonicity: a node's term, commit index and applied index never decrease"
            }
            RaftTraceRule::LogMatching => {
                "log matching: if two logs have an entry with the same index and term, they are \
                 identical up to that index"
            }
            RaftTraceRule::AppendOnly => {
                "leader append-only: a leader never removes entries from its log, and no node \
                 removes a committed entry"
            }
            RaftTraceRule::StateMachine => {
                "state machine safety: all nodes apply the same entry at a given index and reach \
                 the same state"
            }
            RaftTraceRule::LeaderCompleteness => {
                "leader completeness: a leader's log contains every entry committed in earlier \
                 terms"
            }
            RaftTraceRule::OwnTermCommit => {
                "commit rule: only a leader commits by counting replicas, and only for entries of \
                 its own term"
            }
            RaftTraceRule::DurableMajority => {
                "durable majority: a committed or acknowledged entry is durable on a majority of \
                 the voters, and remains durable"
            }
            RaftTraceRule::ExactlyOnce => {
                "exactly once: each command of a client session takes effect at only one log index"
            }
            RaftTraceRule::AckMatches => {
                "accurate responses: a response to a client matches the log entry that it refers \
                 to"
            }
            RaftTraceRule::ReadFreshness => {
                "fresh reads: a read reflects every operation that was acknowledged before the \
                 read began"
            }
            RaftTraceRule::Membership => {
                "membership: only one configuration change is in progress at a time, and the \
                 majorities of consecutive configurations always overlap"
            }
            RaftTraceRule::Amplification => {
                "bounded amplification: the number of messages and appends stays within a small \
                 multiple of what the workload requires"
            }
            RaftTraceRule::ConfirmedReads => {
                "confirmed reads: a leader serves a read only after a majority has confirmed that \
                 it is still the leader"
            }
            RaftTraceRule::RisingTerms => {
                "non-decreasing terms: the terms of the entries in a log never decrease, even \
                 across an installed snapshot"
            }
            RaftTraceRule::SnapshotMembers => {
                "snapshot membership: after installing a snapshot, a node uses the configuration \
                 stored in that snapshot"
            }
            RaftTraceRule::Provenance => {
                "requested commands: every applied entry must first have been appended by the \
                 leader of its term, because only a leader accepts client commands"
            }
            RaftTraceRule::Deposed => {
                "deposed leaders: a leader steps down when it learns of a higher term"
            }
        }
    }
}

/// A reference to a trace event: its node, line number and time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RaftEventRef {
    pub(super) node: u8,
    pub(super) line: u32,
    pub(super) mono_ns: u64,
}

/// A trace event with a description, cited as evidence for a violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EventEvidence {
    pub(super) event_ref: RaftEventRef,
    pub(super) text: String,
}

impl RaftEventRef {
    /// Returns this event as evidence, described by `text`.
    pub(super) fn with_text(self, text: impl Into<String>) -> EventEvidence {
        let text = text.into();
        EventEvidence { event_ref: self, text }
    }
}

/// Conditions that the traces must meet for a violation to be real.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ViolationPreconditions {
    /// Nodes whose traces must be complete, because the violation relies on a missing event.
    pub(super) complete_traces: TraceNodeSet,
    /// Nodes whose clocks must agree, because the violation compares their times.
    pub(super) comparable_clocks: TraceNodeSet,
}

/// A recorded violation of a Raft trace rule.
pub(super) type RaftViolation =
    ViolationGroup<RaftTraceRule, ViolationPreconditions, RaftViolationDetails>;

/// The description of a Raft violation and the events around it.
#[derive(Debug, Clone)]
pub(super) struct RaftViolationDetails {
    /// Description of the violation: one sentence, lower case, without a full stop.
    pub(super) message: String,
    pub(super) evidence: Vec<EventEvidence>,
    pub(super) nearby_events: EventsAroundViolation,
}

/// Collector for the violations of all Raft rules.
pub(super) type RaftViolations =
    ViolationCollector<RaftTraceRule, ViolationPreconditions, RaftViolationDetails>;

/// A violation's message and evidence.
pub(super) type RaftViolationText = (String, Vec<EventEvidence>);

impl RaftViolations {
    /// Records an unconditional violation. `describe` runs only if the violation is kept.
    pub(super) fn add(
        &mut self,
        rule: RaftTraceRule,
        describe: impl FnOnce() -> RaftViolationText,
    ) {
        self.add_with_preconditions(rule, ViolationPreconditions::default(), describe);
    }

    /// Records a violation that is valid only if the traces of `nodes` are complete.
    pub(super) fn add_assuming_complete_traces(
        &mut self,
        rule: RaftTraceRule,
        nodes: TraceNodeSet,
        describe: impl FnOnce() -> RaftViolationText,
    ) {
        self.add_with_preconditions(
            rule,
            ViolationPreconditions { complete_traces: nodes, comparable_clocks: 0 },
            describe,
        );
    }

    /// Records a violation that is real only if the traces meet `preconditions`, such as being
    /// complete.
    pub(super) fn add_with_preconditions(
        &mut self,
        rule: RaftTraceRule,
        preconditions: ViolationPreconditions,
        describe: impl FnOnce() -> RaftViolationText,
    ) {
        // Raft events are not checked in clock order. Equal times keep the first violation found.
        self.record(rule, preconditions, 0, || {
            let (message, evidence) = describe();
            RaftViolationDetails {
                message,
                evidence,
                nearby_events: EventsAroundViolation::default(),
            }
        });
    }
}
