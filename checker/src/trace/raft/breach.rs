//! Names the Raft rules and collects their violations. The first violations of each rule are kept
//! with their evidence, and repeats are only counted.

use super::neighbours::Around;

/// Index of a node in the list of nodes, which is sorted by name.
pub(super) type Node = usize;

/// A set of nodes as a bitmask.
pub(super) type Nodes = u64;

/// The rules on Raft traces (evidence-fuzzing §5.2 of the design notes).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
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
    AskedFor,
    Deposed,
}

impl Rule {
    /// Returns the rule's identifier in findings, such as `trace T1`.
    pub(super) fn id(self) -> &'static str {
        match self {
            Rule::ElectionSafety => "trace T1",
            Rule::OneVote => "trace T2",
            Rule::Monotone => "trace T3",
            Rule::LogMatching => "trace T4",
            Rule::AppendOnly => "trace T5",
            Rule::StateMachine => "trace T6",
            Rule::LeaderCompleteness => "trace T7",
            Rule::OwnTermCommit => "trace T8",
            Rule::DurableMajority => "trace T9",
            Rule::ExactlyOnce => "trace T10",
            Rule::AckMatches => "trace T11",
            Rule::ReadFreshness => "trace T12",
            Rule::Membership => "trace T13",
            Rule::Amplification => "trace T14",
            Rule::ConfirmedReads => "trace T16",
            Rule::RisingTerms => "trace T17",
            Rule::SnapshotMembers => "trace T18",
            Rule::AskedFor => "trace T19",
            Rule::Deposed => "trace T20",
        }
    }

    /// Returns the rule's name and a one-sentence statement of it.
    pub(super) fn sentence(self) -> &'static str {
        match self {
            Rule::ElectionSafety => {
                "election safety: each term has at most one leader, elected by a majority"
            }
            Rule::OneVote => {
                "single vote: a member votes at most once per term, even across restarts, and \
                 persists its vote before granting it"
            }
            Rule::Monotone => {
                "monotonicity: a node's term, commit index and applied index never decrease"
            }
            Rule::LogMatching => {
                "log matching: if two logs have an entry with the same index and term, they are \
                 identical up to that index"
            }
            Rule::AppendOnly => {
                "leader append-only: a leader never removes entries from its log, and no node \
                 removes a committed entry"
            }
            Rule::StateMachine => {
                "state machine safety: all nodes apply the same entry at a given index and reach \
                 the same state"
            }
            Rule::LeaderCompleteness => {
                "leader completeness: a leader's log contains every entry committed in earlier \
                 terms"
            }
            Rule::OwnTermCommit => {
                "commit rule: only a leader commits by counting replicas, and only for entries of \
                 its own term"
            }
            Rule::DurableMajority => {
                "durable majority: a committed or acknowledged entry is durable on a majority of \
                 the voters, and remains durable"
            }
            Rule::ExactlyOnce => {
                "exactly once: each command of a client session takes effect at only one log index"
            }
            Rule::AckMatches => {
                "accurate responses: a response to a client matches the log entry that it refers \
                 to"
            }
            Rule::ReadFreshness => {
                "fresh reads: a read reflects every operation that was acknowledged before the \
                 read began"
            }
            Rule::Membership => {
                "membership: only one configuration change is in progress at a time, and the \
                 majorities of consecutive configurations always overlap"
            }
            Rule::Amplification => {
                "bounded amplification: the number of messages and appends stays within a small \
                 multiple of what the workload requires"
            }
            Rule::ConfirmedReads => {
                "confirmed reads: a leader serves a read only after a majority has confirmed that \
                 it is still the leader"
            }
            Rule::RisingTerms => {
                "non-decreasing terms: the terms of the entries in a log never decrease, even \
                 across an installed snapshot"
            }
            Rule::SnapshotMembers => {
                "snapshot membership: after installing a snapshot, a node uses the configuration \
                 stored in that snapshot"
            }
            Rule::AskedFor => {
                "requested commands: every applied entry must first have been appended by the \
                 leader of its term, because only a leader accepts client commands"
            }
            Rule::Deposed => "deposed leaders: a leader steps down when it learns of a higher term",
        }
    }
}

/// A reference to a trace event: its node, line number and time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sight {
    pub(super) node: u8,
    pub(super) line: u32,
    pub(super) mono_ns: u64,
}

/// A trace event with a description, cited as evidence for a violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fact {
    pub(super) sight: Sight,
    pub(super) text: String,
}

impl Sight {
    /// Returns this event as evidence, described by `text`.
    pub(super) fn says(self, text: impl Into<String>) -> Fact {
        let text = text.into();
        Fact { sight: self, text }
    }
}

/// Assumptions about the traces that a violation depends on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Rests {
    /// Nodes whose traces must be complete, because the violation relies on a missing event.
    pub(super) absent: Nodes,
    /// Nodes whose clocks must agree, because the violation compares their times.
    pub(super) timed: Nodes,
}

/// A recorded violation of a Raft trace rule.
#[derive(Debug, Clone)]
pub(super) struct Breach {
    pub(super) rule: Rule,
    /// Description of the violation: one sentence, lower case, without a full stop.
    pub(super) message: String,
    pub(super) facts: Vec<Fact>,
    pub(super) rests: Rests,
    pub(super) around: Around,
    /// Total number of violations of this rule under the same assumptions.
    pub(super) n_all: u64,
}

/// Maximum number of violations kept per rule, each with different assumptions.
const KEPT_MAX: usize = 8;

/// Collector for the violations of all Raft rules.
#[derive(Debug, Clone, Default)]
pub(super) struct Breaches {
    kept: Vec<Breach>,
    /// Number of violations at the end of `kept` whose nearby events are not captured yet.
    pub(super) n_new: usize,
}

/// A violation's message and evidence.
pub(super) type Told = (String, Vec<Fact>);

impl Breaches {
    /// Records an unconditional violation. `describe` runs only if the violation is kept.
    pub(super) fn add(&mut self, rule: Rule, tell: impl FnOnce() -> Told) {
        self.add_resting(rule, Rests::default(), tell);
    }

    /// Records a violation that is valid only if the traces of `nodes` are complete.
    pub(super) fn add_absent(&mut self, rule: Rule, absent: Nodes, tell: impl FnOnce() -> Told) {
        self.add_resting(rule, Rests { absent, timed: 0 }, tell);
    }

    /// Records a violation that is valid only under `assumptions`.
    pub(super) fn add_resting(&mut self, rule: Rule, rests: Rests, tell: impl FnOnce() -> Told) {
        if let Some(known) =
            self.kept.iter_mut().find(|breach| breach.rule == rule && breach.rests == rests)
        {
            known.n_all += 1;
            return;
        }
        if self.kept.iter().filter(|breach| breach.rule == rule).count() >= KEPT_MAX {
            return;
        }
        let (message, facts) = tell();
        self.kept.push(Breach { rule, message, facts, rests, around: Around::default(), n_all: 1 });
        self.n_new += 1;
    }

    /// Returns the violations added since the previous call.
    pub(super) fn take_new(&mut self) -> &mut [Breach] {
        let n_new = std::mem::take(&mut self.n_new);
        let begin = self.kept.len() - n_new;
        &mut self.kept[begin..]
    }

    /// Returns the kept violations in the order in which they were found.
    pub(super) fn all(&self) -> &[Breach] {
        &self.kept
    }

    pub(super) fn all_mut(&mut self) -> &mut [Breach] {
        &mut self.kept
    }
}
