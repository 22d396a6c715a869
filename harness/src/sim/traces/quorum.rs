//! Converts the trace events of simulated quorum nodes to the checker's types.

use squall_checker::trace::event::{
    InMemoryQuorumEvent, QuorumCompletion, QuorumEventKind, QuorumFunction, QuorumOperationOutcome,
    QuorumTraceSettings, ReplicaReadReply, TraceVersion, TraceVersionVector,
};
use squall_checker::trace::raft::event::RaftEventHeader;
use squall_node::sim::SimTraceEntry;
use squall_node::trace::{NodeTraceEvent, TracedReply};
use squall_node::{vector, version};

/// Converts a trace entry to the checker's types: a header with its timestamps, and the event. The
/// event is `None` if the checker does not need it.
pub(super) fn convert_trace_entry(
    entry: &SimTraceEntry,
) -> (RaftEventHeader, Option<InMemoryQuorumEvent>) {
    let stamp = RaftEventHeader {
        incarnation: entry.incarnation,
        seq: entry.seq,
        mono_ns: entry.mono_ns,
        lamport: entry.lamport,
    };
    let heard = match &entry.event {
        NodeTraceEvent::Start {
            n,
            r,
            w,
            write_back,
            versions,
            reaping,
            anti_entropy_ms,
            members,
            mono_offset_ns: _,
        } => Some(InMemoryQuorumEvent::Start(QuorumTraceSettings {
            n: *n as u64,
            r: *r as u64,
            w: *w as u64,
            write_back: *write_back,
            anti_entropy_ms: Some(*anti_entropy_ms).filter(|interval_ms| *interval_ms > 0),
            reaps_safely: QuorumTraceSettings::reaps_safely(versions, reaping),
            counts_on: QuorumTraceSettings::has_monotonic_versions(versions, reaping),
            members: members.iter().cloned().collect(),
        })),
        event => convert_event(event).map(InMemoryQuorumEvent::Then),
    };
    (stamp, heard)
}

fn convert_event(event: &NodeTraceEvent) -> Option<QuorumEventKind> {
    Some(match event {
        NodeTraceEvent::Assign { op, key, version, value_id, vector, begun_ns } => {
            QuorumEventKind::Assign {
                op: parse_op_number(op)?,
                key: key.clone(),
                version: to_trace_version(version),
                value: value_id.clone(),
                vector: convert_vector(vector),
                begun_ns: *begun_ns,
            }
        }
        NodeTraceEvent::Put { key, version, value_id, durable: true, replayed, vector } => {
            QuorumEventKind::Put {
                key: key.clone(),
                version: to_trace_version(version),
                value: value_id.clone(),
                replayed: *replayed,
                vector: convert_vector(vector),
            }
        }
        NodeTraceEvent::Reap { key, version, replayed } => QuorumEventKind::Reap {
            key: key.clone(),
            version: to_trace_version(version),
            replayed: *replayed,
        },
        NodeTraceEvent::Get { op, key, replies } => QuorumEventKind::Get {
            op: parse_op_number(op)?,
            key: key.clone(),
            replies: replies.iter().map(convert_reply).collect(),
        },
        NodeTraceEvent::WriteBack { op, needed, .. } => {
            QuorumEventKind::WriteBack { op: parse_op_number(op)?, needed: *needed }
        }
        NodeTraceEvent::Done { op, f, key, outcome, version, acks } => {
            QuorumEventKind::Done(QuorumCompletion {
                op: parse_op_number(op)?,
                f: QuorumFunction::from_name(f)?,
                key: key.clone(),
                outcome: QuorumOperationOutcome::from_name(outcome)?,
                version: version.as_ref().map(to_trace_version),
                acks: acks.clone(),
            })
        }
        _ => return None,
    })
}

fn convert_reply(reply: &TracedReply) -> ReplicaReadReply {
    ReplicaReadReply {
        node: reply.node.clone(),
        version: reply.version.as_ref().map(to_trace_version),
    }
}

fn to_trace_version(version: &version::ValueVersion) -> TraceVersion {
    TraceVersion {
        counter: version.counter,
        node: version.node.clone(),
        incarnation: version.incarnation,
        sequence: version.sequence,
    }
}

fn convert_vector(vector: &vector::VersionVector) -> TraceVersionVector {
    if vector.is_empty() {
        return TraceVersionVector::new();
    }
    let counts: Vec<_> = vector.clone().into();
    counts.into_iter().map(|(node, incarnation, count)| ((node, incarnation), count)).collect()
}

/// Parses the number in an operation ID of the form `<node>/<incarnation>/<number>`.
fn parse_op_number(op: &str) -> Option<u64> {
    op.rsplit('/').next()?.parse().ok()
}
