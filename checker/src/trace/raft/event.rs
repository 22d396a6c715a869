//! The views that the rules take of a Raft node's events.

use squall_record::trace::SharedStr;
use squall_record::trace::raft::{AckEvent, ApplyEvent, RaftEvent};

/// A 1-based Raft log index; 0 means no entry.
pub(super) type TraceLogIndex = u64;

/// A Raft term, starting at 0.
pub(super) type TraceTerm = u64;

/// An event in a Raft node's trace, with its line number and timestamps.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct RaftTraceEvent {
    /// The 1-based line number in the trace file.
    pub(super) line: u32,
    pub(super) incarnation: u64,
    /// Time on the host's monotonic clock, with the node's clock offset removed.
    pub(super) mono_ns: u64,
    /// The Lamport timestamp. It exceeds that of every causally earlier event on another node.
    pub(super) lamport: u64,
    pub(super) kind: RaftEvent,
}

/// A cluster configuration: the members that count in elections and commits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct VoterConfig {
    /// The voters, sorted. In a joint configuration, these are the new voters.
    pub(super) voters: Vec<SharedStr>,
    /// The old voters of a joint configuration, sorted. Decisions need a majority of both sets.
    pub(super) voters_old: Option<Vec<SharedStr>>,
}

impl VoterConfig {
    pub(super) fn new(voters: &[SharedStr], voters_old: Option<&[SharedStr]>) -> VoterConfig {
        let sorted = |members: &[SharedStr]| {
            let mut members = members.to_vec();
            members.sort_unstable();
            members.dedup();
            members
        };
        VoterConfig { voters: sorted(voters), voters_old: voters_old.map(sorted) }
    }

    /// Returns the voter sets, in each of which a decision needs a majority.
    pub(super) fn voter_sets(&self) -> impl Iterator<Item = &[SharedStr]> {
        [Some(self.voters.as_slice()), self.voters_old.as_deref()].into_iter().flatten()
    }
}

/// Identifies a client command in a Raft trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TraceCommandId<'a> {
    pub(super) client: &'a SharedStr,
    /// The session id; `None` if a retry of the command may take effect again.
    pub(super) session: Option<u64>,
    pub(super) sequence: u64,
}

impl TraceCommandId<'_> {
    /// Returns the client command in an applied entry, if the trace names one.
    pub(super) fn from_apply(apply: &ApplyEvent) -> Option<TraceCommandId<'_>> {
        let client = apply.client.as_ref()?;
        Some(TraceCommandId { client, session: apply.session, sequence: apply.sequence? })
    }

    /// Returns the command that a response is about, if the trace names it.
    pub(super) fn from_ack(ack: &AckEvent) -> Option<TraceCommandId<'_>> {
        let client = ack.client.as_ref()?;
        Some(TraceCommandId { client, session: ack.session, sequence: ack.sequence? })
    }
}
