//! Converts the trace events of simulated quorum nodes to the checker's types.

use squall_checker::trace::event::{
    Done, Function, Heard, Outcome, Reply, Settings, Vector, Version, What,
};
use squall_checker::trace::raft::event::Told;
use squall_node::sim::TraceEntry;
use squall_node::trace::{ReplySeen, TraceEvent};
use squall_node::{vector, version};

/// Converts a trace entry to its timestamps and event. The event is `None` if no rule uses it.
pub(super) fn heard(entry: &TraceEntry) -> (Told, Option<Heard>) {
    let told = Told {
        incarnation: entry.incarnation,
        seq: entry.seq,
        mono_ns: entry.mono_ns,
        lamport: entry.lamport,
    };
    let heard = match &entry.event {
        TraceEvent::Start {
            n,
            r,
            w,
            write_back,
            versions,
            reaping,
            anti_entropy_ms,
            members,
            mono_offset_ns: _,
        } => Some(Heard::Start(Settings {
            n: *n as u64,
            r: *r as u64,
            w: *w as u64,
            write_back: *write_back,
            anti_entropy_ms: Some(*anti_entropy_ms).filter(|interval_ms| *interval_ms > 0),
            reaps_safely: Settings::reaps_safely(versions, reaping),
            counts_on: Settings::counts_on(versions, reaping),
            members: members.iter().cloned().collect(),
        })),
        event => what(event).map(Heard::Then),
    };
    (told, heard)
}

fn what(event: &TraceEvent) -> Option<What> {
    Some(match event {
        TraceEvent::Assign { op, key, version, value_id, vector, begun_ns } => What::Assign {
            op: number(op)?,
            key: key.clone(),
            version: version_of(version),
            value: value_id.clone(),
            vector: vector_of(vector),
            begun_ns: *begun_ns,
        },
        TraceEvent::Put { key, version, value_id, durable: true, replayed, vector } => What::Put {
            key: key.clone(),
            version: version_of(version),
            value: value_id.clone(),
            replayed: *replayed,
            vector: vector_of(vector),
        },
        TraceEvent::Reap { key, version, replayed } => {
            What::Reap { key: key.clone(), version: version_of(version), replayed: *replayed }
        }
        TraceEvent::Get { op, key, replies } => What::Get {
            op: number(op)?,
            key: key.clone(),
            replies: replies.iter().map(reply).collect(),
        },
        TraceEvent::WriteBack { op, needed, .. } => {
            What::WriteBack { op: number(op)?, needed: *needed }
        }
        TraceEvent::Done { op, f, key, outcome, version, acks } => What::Done(Done {
            op: number(op)?,
            f: Function::of_word(f)?,
            key: key.clone(),
            outcome: Outcome::of_word(outcome)?,
            version: version.as_ref().map(version_of),
            acks: acks.clone(),
        }),
        _ => return None,
    })
}

fn reply(seen: &ReplySeen) -> Reply {
    Reply { node: seen.node.clone(), version: seen.version.as_ref().map(version_of) }
}

fn version_of(version: &version::Version) -> Version {
    Version {
        counter: version.counter,
        node: version.node.clone(),
        incarnation: version.incarnation,
        sequence: version.sequence,
    }
}

fn vector_of(vector: &vector::Vector) -> Vector {
    if vector.is_empty() {
        return Vector::new();
    }
    let counts: Vec<_> = vector.clone().into();
    counts.into_iter().map(|(node, incarnation, count)| ((node, incarnation), count)).collect()
}

/// Parses the number in an operation ID of the form `<node>/<incarnation>/<number>`.
fn number(op: &str) -> Option<u64> {
    op.rsplit('/').next()?.parse().ok()
}
