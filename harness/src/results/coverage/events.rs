//! Extracts from node traces the events that change a cluster's abstract state. Most trace lines do
//! not, and are skipped without being parsed.

use std::io::BufRead;

use squall_record::trace::quorum::{QuorumEvent, TracedReply};
use squall_record::trace::raft::RaftEvent;
use squall_record::trace::{NodeTraceEvent, TraceEntry, TraceOutcome, read_entries};

/// The `kind` values of the trace lines that matter for coverage, besides start events.
const RELEVANT_KINDS: &[&str] =
    &["role", "truncate", "snap_install", "config", "get", "hint_send", "repair", "reap", "done"];

/// A node's coverage event, with its time on the history's time axis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TimedCoverageEvent {
    pub(super) at_ns: u64,
    /// Index of the node.
    pub(super) node: usize,
    pub(super) event: CoverageEvent,
}

/// A node event that matters for coverage, such as a change of Raft role.
///
/// Do not rename variants or fields: the `Debug` output is hashed into state IDs that are saved to
/// disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CoverageEvent {
    /// The node started serving.
    Start,
    /// The harness saw the node exit.
    Exit,
    /// A Raft node changed its role. `last` is the index and term of its last log entry.
    Role { role: String, term: u64, last: (u64, u64) },
    /// A Raft node truncated its log.
    Truncate,
    /// A Raft node installed a snapshot.
    Install,
    /// A new cluster configuration took effect.
    Config { is_joint: bool },
    /// The replicas disagreed in a quorum read. They returned `versions` distinct versions, and
    /// `silent` of them returned no value.
    Split { versions: usize, silent: usize },
    /// A hint was delivered (hinted handoff).
    Hint,
    /// Anti-entropy repaired a replica.
    Repair,
    /// A tombstone was garbage-collected.
    Reap,
    /// A client request ended with an outcome other than `ok`.
    NotOk { outcome: String },
}

/// Converts a node's trace entry into a coverage event, if it is relevant.
pub(super) fn from_trace_entry(
    node: usize,
    entry: &TraceEntry<NodeTraceEvent>,
) -> Option<TimedCoverageEvent> {
    let event = match &entry.event {
        NodeTraceEvent::Raft(event) => from_raft_event(event),
        NodeTraceEvent::Quorum(event) => from_quorum_event(event),
    };
    Some(TimedCoverageEvent { at_ns: entry.mono_ns, node, event: event? })
}

fn from_raft_event(event: &RaftEvent) -> Option<CoverageEvent> {
    Some(match event {
        RaftEvent::Start(_) => CoverageEvent::Start,
        RaftEvent::Role { role, term, last } => {
            CoverageEvent::Role { role: role.to_string(), term: *term, last: *last }
        }
        RaftEvent::Truncate { .. } => CoverageEvent::Truncate,
        RaftEvent::SnapInstall { .. } => CoverageEvent::Install,
        RaftEvent::Config { voters_old, .. } => {
            CoverageEvent::Config { is_joint: voters_old.is_some() }
        }
        _ => return None,
    })
}

fn from_quorum_event(event: &QuorumEvent) -> Option<CoverageEvent> {
    Some(match event {
        QuorumEvent::Start(_) => CoverageEvent::Start,
        QuorumEvent::Get { replies, .. } => from_replies(replies)?,
        QuorumEvent::HintSend { .. } => CoverageEvent::Hint,
        QuorumEvent::Repair { .. } => CoverageEvent::Repair,
        QuorumEvent::Reap { .. } => CoverageEvent::Reap,
        QuorumEvent::Done(done) if done.outcome != TraceOutcome::Ok => {
            CoverageEvent::NotOk { outcome: done.outcome.to_string() }
        }
        _ => return None,
    })
}

/// Returns a coverage event if the replicas disagreed in a quorum read.
fn from_replies(replies: &[TracedReply]) -> Option<CoverageEvent> {
    if replies.windows(2).all(|pair| pair[0].version == pair[1].version) {
        return None;
    }
    let mut versions: Vec<_> = replies.iter().filter_map(|reply| reply.version.as_ref()).collect();
    let silent = replies.len() - versions.len();
    versions.sort_unstable();
    versions.dedup();
    Some(CoverageEvent::Split { versions: versions.len(), silent })
}

/// Parses the coverage events from a real node's trace, ignoring a truncated last line.
pub(super) fn parse_trace(
    node: usize,
    source: impl BufRead,
    origin_ns: u64,
) -> Vec<TimedCoverageEvent> {
    let mut events = Vec::new();
    for mut entry in read_entries(source, |kind| RELEVANT_KINDS.contains(&kind)) {
        entry.mono_ns = entry.mono_ns.saturating_sub(origin_ns);
        events.extend(from_trace_entry(node, &entry));
    }
    events
}
