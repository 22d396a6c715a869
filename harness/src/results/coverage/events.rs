//! Extracts from node traces the events that change a cluster's abstract state. Most trace lines do
//! not, and are skipped without being parsed.

use std::io::BufRead;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use squall_node::sim::SimTraceEntry;
use squall_node::trace::{NodeTraceEvent, RaftNodeEvent};

/// The `kind` values of the trace lines that matter for coverage.
const RELEVANT_KINDS: &[&str] = &[
    "raft_start",
    "role",
    "truncate",
    "snap_install",
    "config",
    "start",
    "get",
    "hint_send",
    "repair",
    "reap",
    "done",
];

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

/// The fields of a node's trace line that coverage needs. Each kind of line sets only some of them.
#[derive(Deserialize)]
struct CoverageTraceLine<'a> {
    #[serde(default)]
    mono_ns: u64,
    #[serde(borrow)]
    kind: &'a str,
    #[serde(default)]
    mono_offset_ns: i64,
    #[serde(default, borrow)]
    role: Option<&'a str>,
    #[serde(default)]
    term: u64,
    #[serde(default)]
    last: Option<(u64, u64)>,
    #[serde(default)]
    voters_old: Option<IgnoredAny>,
    #[serde(default, borrow)]
    replies: Vec<TracedReplicaReply<'a>>,
    #[serde(default, borrow)]
    outcome: Option<&'a str>,
}

#[derive(Deserialize)]
struct TracedReplicaReply<'a> {
    #[serde(default, borrow)]
    version: Option<&'a RawValue>,
}

impl CoverageTraceLine<'_> {
    fn to_event(&self) -> Option<CoverageEvent> {
        Some(match self.kind {
            "raft_start" | "start" => CoverageEvent::Start,
            "role" => CoverageEvent::Role {
                role: self.role?.to_owned(),
                term: self.term,
                last: self.last?,
            },
            "truncate" => CoverageEvent::Truncate,
            "snap_install" => CoverageEvent::Install,
            "config" => CoverageEvent::Config { is_joint: self.voters_old.is_some() },
            "get" => self.to_replica_mismatch_event()?,
            "hint_send" => CoverageEvent::Hint,
            "repair" => CoverageEvent::Repair,
            "reap" => CoverageEvent::Reap,
            "done" => {
                let outcome = self.outcome.filter(|outcome| *outcome != "ok")?;
                CoverageEvent::NotOk { outcome: outcome.to_owned() }
            }
            _ => return None,
        })
    }

    /// Returns a coverage event if the replicas disagreed in the quorum read that this line
    /// records.
    fn to_replica_mismatch_event(&self) -> Option<CoverageEvent> {
        let mut versions: Vec<&str> =
            self.replies.iter().filter_map(|reply| Some(reply.version?.get())).collect();
        let silent = self.replies.len() - versions.len();
        versions.sort_unstable();
        versions.dedup();
        let differ = versions.len() > 1 || (silent > 0 && !versions.is_empty());
        differ.then_some(CoverageEvent::Split { versions: versions.len(), silent })
    }
}

/// Converts a simulated node's trace entry into a coverage event, if it is relevant.
pub(super) fn from_trace_entry(node: usize, entry: &SimTraceEntry) -> Option<TimedCoverageEvent> {
    let is_relevant = match &entry.event {
        NodeTraceEvent::Raft(event) => matches!(
            event,
            RaftNodeEvent::RaftStart { .. }
                | RaftNodeEvent::Role { .. }
                | RaftNodeEvent::Truncate { .. }
                | RaftNodeEvent::SnapInstall { .. }
                | RaftNodeEvent::Config { .. }
        ),
        NodeTraceEvent::Done { outcome, .. } => *outcome != "ok",
        // Most reads get identical replies, and this check is cheaper than serialising them.
        NodeTraceEvent::Get { replies, .. } => {
            replies.windows(2).any(|pair| pair[0].version != pair[1].version)
        }
        event => matches!(
            event,
            NodeTraceEvent::Start { .. }
                | NodeTraceEvent::HintSend { .. }
                | NodeTraceEvent::Repair { .. }
                | NodeTraceEvent::Reap { .. }
        ),
    };
    if !is_relevant {
        return None;
    }
    // This runs for every simulated event, so use the fastest serialiser.
    let text = serde_json::to_string(&entry.event).ok()?;
    let event = serde_json::from_str::<CoverageTraceLine<'_>>(&text).ok()?.to_event()?;
    Some(TimedCoverageEvent { at_ns: entry.mono_ns, node, event })
}

/// Parses the coverage events from a real node's trace, ignoring a truncated last line.
pub(super) fn parse_trace(
    node: usize,
    source: impl BufRead,
    origin_ns: u64,
) -> Vec<TimedCoverageEvent> {
    let (mut events, mut offset_ns) = (Vec::new(), 0_i64);
    for line in source.lines().map_while(Result::ok).filter(|line| is_coverage_event_line(line)) {
        let Ok(line) = serde_json::from_str::<CoverageTraceLine<'_>>(&line) else { continue };
        let Some(event) = line.to_event() else { continue };
        if event == CoverageEvent::Start {
            offset_ns = line.mono_offset_ns;
        }
        let at_ns = line.mono_ns.saturating_add_signed(offset_ns.saturating_neg());
        events.push(TimedCoverageEvent { at_ns: at_ns.saturating_sub(origin_ns), node, event });
    }
    events
}

/// Returns whether a trace line matters for coverage. It finds the `kind` field by substring
/// search, without parsing the JSON.
fn is_coverage_event_line(line: &str) -> bool {
    const FIELD: &str = "\"kind\":\"";
    let kind = line.find(FIELD).map(|index| &line[index + FIELD.len()..]);
    let kind = kind.and_then(|rest| rest.split('"').next());
    kind.is_some_and(|kind| RELEVANT_KINDS.contains(&kind))
}
