//! Writes a node's event trace, one JSON object per line, for an external checker.
//!
//! **Ordering matters.** A line reaches the kernel before the node sends any message, reply or
//! acknowledgement that depends on the event. Otherwise a SIGKILL between the two would leave an
//! effect without its cause, and the checker would report a false positive. Lines are not fsynced:
//! the kernel keeps them when the process dies, and a trace describes processes, not disks.

mod raft;

pub use raft::{CommandOrigin, Hash64, LogPosition, RaftNodeEvent};

use std::io::{self, Write};

use serde::Serialize;

use crate::members::SharedStr;
use crate::vector::VersionVector;
use crate::version::ValueVersion;

/// Longest value that is traced verbatim. Longer values are traced as a checksum.
const VALUE_ID_BYTES_MAX: usize = 64;

/// An event in a node's trace. Each `op` field has the form `<node>/<incarnation>/<number>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum NodeTraceEvent {
    /// A quorum node begins to serve.
    Start {
        /// Replicas per key.
        n: usize,
        /// Number of replies that a get waits for.
        r: usize,
        /// Number of durable acknowledgements that a put waits for.
        w: usize,
        /// Whether a get writes back the value it is about to return.
        write_back: bool,
        /// The version scheme: `quorum`, `wall-clock`, `coordinator-local`, `hlc` or `vector`.
        versions: &'static str,
        /// The tombstone removal policy: `safe`, `grace` or `never`.
        reaping: &'static str,
        /// Maximum time between anti-entropy rounds for a pair of replicas; 0 if disabled.
        anti_entropy_ms: u64,
        /// All members, sorted.
        members: Vec<SharedStr>,
        /// The time namespace's monotonic clock offset. Subtract it from every `mono_ns`.
        mono_offset_ns: i64,
    },
    /// The node that coordinates a write chose its version. No replica has been sent the value yet.
    Assign {
        /// The operation ID.
        op: SharedStr,
        /// The key being written.
        key: SharedStr,
        /// The assigned version.
        version: ValueVersion,
        /// Identifies the value; see [`value_id`].
        value_id: SharedStr,
        /// The write's version vector, which covers the write itself and those that it supersedes.
        /// Empty unless the store runs with `--versions vector`.
        #[serde(skip_serializing_if = "VersionVector::is_empty")]
        vector: VersionVector,
        /// Arrival time of the request, on this node's monotonic clock.
        #[serde(skip_serializing_if = "Option::is_none")]
        begun_ns: Option<u64>,
    },
    /// A replica stored a version durably and serves it from now on.
    Put {
        /// The stored key.
        key: SharedStr,
        /// The stored version.
        version: ValueVersion,
        /// Identifies the value; see [`value_id`].
        value_id: SharedStr,
        /// Always true, because the event is written after the fsync returns.
        durable: bool,
        /// True if the event is emitted while the replica replays its log after a restart. This is
        /// needed because the node may have crashed after the fsync but before it traced the write.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        replayed: bool,
        /// The write's version vector, which covers the write itself and those that it supersedes.
        /// Empty unless the store runs with `--versions vector`.
        #[serde(skip_serializing_if = "VersionVector::is_empty")]
        vector: VersionVector,
    },
    /// A replica durably removed a tombstone and stores nothing for the key.
    Reap {
        /// The deleted key.
        key: SharedStr,
        /// The tombstone's version.
        version: ValueVersion,
        /// True if the event is emitted while the replica replays its log after a restart. It still
        /// precedes any later put in the trace.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        replayed: bool,
    },
    /// A coordinator durably stored a write for later delivery (hinted handoff), because one of the
    /// key's replicas did not acknowledge it. Reads do not see such hints.
    HintStore {
        /// The home replica that the hint is for.
        to: SharedStr,
        /// The key of the hinted write.
        key: SharedStr,
        /// The version of the hinted write.
        version: ValueVersion,
    },
    /// A coordinator sends stored hints to their home replica (hinted handoff).
    HintSend {
        /// The receiving home replica.
        to: SharedStr,
        /// The key of the hinted writes.
        key: SharedStr,
        /// The newest version sent.
        version: ValueVersion,
    },
    /// Anti-entropy (background synchronisation) sent another replica of a key the versions that it
    /// lacked, and that replica stored them durably.
    Repair {
        /// The repaired replica.
        to: SharedStr,
        /// The repaired key.
        key: SharedStr,
        /// The newest version that the replica lacked.
        version: ValueVersion,
    },
    /// A get collected its read quorum.
    Get {
        /// The operation ID.
        op: SharedStr,
        /// The key being read.
        key: SharedStr,
        /// The replies that make up the read quorum, in order of arrival.
        replies: Vec<TracedReply>,
    },
    /// A read decided whether it needs read repair, that is, whether to write the newest version to
    /// the replicas before it returns.
    WriteBack {
        /// The operation ID.
        op: SharedStr,
        /// The key being read.
        key: SharedStr,
        /// The newest version among the replies.
        version: ValueVersion,
        /// True if a write-back is needed, because too few replies carried the newest version.
        needed: bool,
        /// Number of replicas that replied with `version`.
        holders: usize,
    },
    /// The coordinator answers an operation.
    Done {
        /// The operation ID.
        op: SharedStr,
        /// `put`, `delete` or `get`.
        f: &'static str,
        /// The operation's key.
        key: SharedStr,
        /// `ok`, `failed` or `unknown`.
        outcome: &'static str,
        /// The version written or returned.
        version: Option<ValueVersion>,
        /// Replicas known to hold that version, or a newer one, durably.
        acks: Vec<SharedStr>,
    },
    /// An event of a Raft node, which serialises its own `kind` tag.
    #[serde(untagged)]
    Raft(RaftNodeEvent),
}

/// One replica's reply in the read quorum of a get.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct TracedReply {
    /// The replica's name.
    pub node: SharedStr,
    /// The replica's newest version; `None` if it stores nothing for the key.
    pub version: Option<ValueVersion>,
    /// The replica's other concurrent versions, in the `vector` scheme.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub siblings: Vec<ValueVersion>,
}

/// Returns the text that stands for a value in the trace. A value of up to 64 bytes is shown as is,
/// a longer one as `crc32:` and eight hex digits, and `None` (a tombstone) as `(deleted)`.
pub fn value_id(value: Option<&SharedStr>) -> SharedStr {
    let Some(value) = value else { return "(deleted)".into() };
    if value.len() <= VALUE_ID_BYTES_MAX {
        return value.clone();
    }
    format!("crc32:{:08x}", crc32fast::hash(value.as_bytes())).into()
}

#[derive(Serialize)]
struct SerializedTraceLine<'a> {
    node: &'a str,
    incarnation: u64,
    seq: u64,
    mono_ns: u64,
    lamport: u64,
    #[serde(flatten)]
    event: &'a NodeTraceEvent,
}

/// A trace writer that numbers, timestamps and buffers lines, and writes each batch at once.
#[derive(Debug)]
pub struct TraceLineWriter<W> {
    node: SharedStr,
    incarnation: u64,
    next_seq: u64,
    lines: Vec<u8>,
    out: W,
}

impl<W: Write> TraceLineWriter<W> {
    /// Creates a writer for one incarnation. `out` must be unbuffered, such as a `File` in append
    /// mode.
    pub fn new(node: SharedStr, incarnation: u64, out: W) -> TraceLineWriter<W> {
        TraceLineWriter { node, incarnation, next_seq: 0, lines: Vec::new(), out }
    }

    /// Buffers a line until the next [`TraceLineWriter::flush`].
    pub fn record(&mut self, mono_ns: u64, lamport: u64, event: &NodeTraceEvent) {
        let line = SerializedTraceLine {
            node: &self.node,
            incarnation: self.incarnation,
            seq: self.next_seq,
            mono_ns,
            lamport,
            event,
        };
        self.next_seq += 1;
        serde_json::to_writer(&mut self.lines, &line)
            .expect("a trace event always serialises to a Vec");
        self.lines.push(b'\n');
    }

    /// Writes all buffered lines with one write(2), or more after a short write.
    ///
    /// # Errors
    /// Returns the write error. The node must then exit without sending anything that depends on
    /// these lines.
    pub fn flush(&mut self) -> io::Result<()> {
        if !self.lines.is_empty() {
            self.out.write_all(&self.lines)?;
            self.lines.clear();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version() -> ValueVersion {
        ValueVersion { counter: 5, node: "n1".into(), incarnation: 2, sequence: 9 }
    }

    fn format_trace(events: &[NodeTraceEvent]) -> String {
        let mut bytes = Vec::new();
        let mut tracer = TraceLineWriter::new("n1".into(), 2, &mut bytes);
        for event in events {
            tracer.record(77, 8, event);
        }
        tracer.flush().unwrap();
        String::from_utf8(bytes).unwrap()
    }

    /// The harness's tests read the same golden file, which keeps the writer and the reader in
    /// sync.
    #[test]
    fn prints_every_kind_as_in_the_golden_file() {
        let (op, key): (SharedStr, SharedStr) = ("n1/2/3".into(), "k1".into());
        let events = [
            NodeTraceEvent::Start {
                n: 3,
                r: 2,
                w: 2,
                write_back: true,
                versions: "quorum",
                reaping: "safe",
                anti_entropy_ms: 1000,
                members: vec!["n1".into(), "n2".into(), "n3".into()],
                mono_offset_ns: 0,
            },
            NodeTraceEvent::Assign {
                op: op.clone(),
                key: key.clone(),
                version: version(),
                value_id: "17".into(),
                vector: VersionVector::default(),
                begun_ns: None,
            },
            NodeTraceEvent::Put {
                key: key.clone(),
                version: version(),
                value_id: "17".into(),
                durable: true,
                replayed: false,
                vector: VersionVector::default(),
            },
            NodeTraceEvent::Put {
                key: key.clone(),
                version: version(),
                value_id: "17".into(),
                durable: true,
                replayed: true,
                vector: VersionVector::default(),
            },
            NodeTraceEvent::Get {
                op: op.clone(),
                key: key.clone(),
                replies: vec![
                    TracedReply {
                        node: "n2".into(),
                        version: Some(version()),
                        siblings: Vec::new(),
                    },
                    TracedReply { node: "n3".into(), version: None, siblings: Vec::new() },
                ],
            },
            NodeTraceEvent::WriteBack {
                op: op.clone(),
                key: key.clone(),
                version: version(),
                needed: true,
                holders: 1,
            },
            NodeTraceEvent::Done {
                op: op.clone(),
                f: "get",
                key: key.clone(),
                outcome: "ok",
                version: Some(version()),
                acks: vec!["n2".into(), "n1".into()],
            },
            NodeTraceEvent::Done {
                op: op.clone(),
                f: "put",
                key: key.clone(),
                outcome: "failed",
                version: None,
                acks: vec![],
            },
            NodeTraceEvent::Assign {
                op: op.clone(),
                key: key.clone(),
                version: version(),
                value_id: "17".into(),
                vector: vec![("n1".into(), 2, 9), ("n2".into(), 1, 4)].into(),
                begun_ns: None,
            },
            NodeTraceEvent::Put {
                key: key.clone(),
                version: version(),
                value_id: value_id(None),
                durable: true,
                replayed: false,
                vector: vec![("n1".into(), 2, 9)].into(),
            },
            NodeTraceEvent::Reap { key: key.clone(), version: version(), replayed: false },
            NodeTraceEvent::Reap { key: key.clone(), version: version(), replayed: true },
            NodeTraceEvent::HintStore { to: "n2".into(), key: key.clone(), version: version() },
            NodeTraceEvent::HintSend { to: "n2".into(), key: key.clone(), version: version() },
            NodeTraceEvent::Repair { to: "n2".into(), key: key.clone(), version: version() },
            NodeTraceEvent::Get {
                op: op.clone(),
                key: key.clone(),
                replies: vec![TracedReply {
                    node: "n2".into(),
                    version: Some(version()),
                    siblings: vec![version()],
                }],
            },
            NodeTraceEvent::Assign {
                op,
                key,
                version: version(),
                value_id: "17".into(),
                vector: VersionVector::default(),
                begun_ns: Some(70),
            },
        ];
        assert_eq!(format_trace(&events), include_str!("../tests/golden/trace.jsonl"));
    }

    #[test]
    fn a_long_value_is_named_by_its_checksum() {
        let long: SharedStr = "x".repeat(65).into();
        assert!(value_id(Some(&long)).starts_with("crc32:"));
        let short: SharedStr = "x".repeat(64).into();
        assert_eq!(value_id(Some(&short)), short);
        assert_eq!(value_id(None).as_ref(), "(deleted)");
    }
}
