//! Writes a node's event trace, one JSON object per line, for an external checker.
//!
//! **Ordering matters.** A line reaches the kernel before the node sends any message, reply or
//! acknowledgement that depends on the event. Otherwise a SIGKILL between the two would leave an
//! effect without its cause, and the checker would report a false positive. Lines are not fsynced:
//! the kernel keeps them when the process dies, and a trace describes processes, not disks.

#[cfg(test)]
mod raft_tests;

use std::io::{self, Write};

use squall_record::trace::{NodeTraceEvent, TraceEntry, TraceLine};

use crate::members::SharedStr;

/// Longest value that is traced verbatim. Longer values are traced as a checksum.
const VALUE_ID_BYTES_MAX: usize = 64;

/// Returns the text that stands for a value in the trace. A value of up to 64 bytes is shown as is,
/// a longer one as `crc32:` and eight hex digits, and `None` (a tombstone) as `(deleted)`.
pub fn value_id(value: Option<&SharedStr>) -> SharedStr {
    let Some(value) = value else { return "(deleted)".into() };
    if value.len() <= VALUE_ID_BYTES_MAX {
        return value.clone();
    }
    format!("crc32:{:08x}", crc32fast::hash(value.as_bytes())).into()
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
        let entry = TraceEntry {
            incarnation: self.incarnation,
            seq: self.next_seq,
            mono_ns,
            lamport,
            event,
        };
        let line = TraceLine { node: self.node.as_ref().into(), entry };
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
    use squall_record::trace::quorum::{
        QuorumCompletion, QuorumEvent, QuorumFunction, QuorumStartEvent, TracedReply,
    };
    use squall_record::trace::{TraceId, TraceOutcome, ValueVersion, VersionVector};

    use super::*;

    fn version() -> ValueVersion {
        ValueVersion { counter: 5, node: "n1".into(), incarnation: 2, sequence: 9 }
    }

    fn format_trace(events: &[QuorumEvent]) -> String {
        let mut bytes = Vec::new();
        let mut tracer = TraceLineWriter::new("n1".into(), 2, &mut bytes);
        for event in events {
            tracer.record(77, 8, &NodeTraceEvent::Quorum(event.clone()));
        }
        tracer.flush().unwrap();
        String::from_utf8(bytes).unwrap()
    }

    /// Stored traces must stay readable, so the golden file only ever gains lines.
    #[test]
    fn prints_every_kind_as_in_the_golden_file() {
        let op = TraceId { name: "n1".into(), incarnation: 2, number: 3 };
        let key: SharedStr = "k1".into();
        let events = [
            QuorumEvent::Start(QuorumStartEvent {
                n: 3,
                r: 2,
                w: 2,
                write_back: true,
                versions: "quorum".into(),
                reaping: "safe".into(),
                anti_entropy_ms: 1000,
                members: vec!["n1".into(), "n2".into(), "n3".into()],
                mono_offset_ns: 0,
            }),
            QuorumEvent::Assign {
                op: op.clone(),
                key: key.clone(),
                version: version(),
                value_id: "17".into(),
                vector: VersionVector::default(),
                begun_ns: None,
            },
            QuorumEvent::Put {
                key: key.clone(),
                version: version(),
                value_id: "17".into(),
                durable: true,
                replayed: false,
                vector: VersionVector::default(),
            },
            QuorumEvent::Put {
                key: key.clone(),
                version: version(),
                value_id: "17".into(),
                durable: true,
                replayed: true,
                vector: VersionVector::default(),
            },
            QuorumEvent::Get {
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
            QuorumEvent::WriteBack {
                op: op.clone(),
                key: key.clone(),
                version: version(),
                needed: true,
                holders: 1,
            },
            QuorumEvent::Done(QuorumCompletion {
                op: op.clone(),
                f: QuorumFunction::Get,
                key: key.clone(),
                outcome: TraceOutcome::Ok,
                version: Some(version()),
                acks: vec!["n2".into(), "n1".into()],
            }),
            QuorumEvent::Done(QuorumCompletion {
                op: op.clone(),
                f: QuorumFunction::Put,
                key: key.clone(),
                outcome: TraceOutcome::Failed,
                version: None,
                acks: vec![],
            }),
            QuorumEvent::Assign {
                op: op.clone(),
                key: key.clone(),
                version: version(),
                value_id: "17".into(),
                vector: vec![("n1".into(), 2, 9), ("n2".into(), 1, 4)].into(),
                begun_ns: None,
            },
            QuorumEvent::Put {
                key: key.clone(),
                version: version(),
                value_id: value_id(None),
                durable: true,
                replayed: false,
                vector: vec![("n1".into(), 2, 9)].into(),
            },
            QuorumEvent::Reap { key: key.clone(), version: version(), replayed: false },
            QuorumEvent::Reap { key: key.clone(), version: version(), replayed: true },
            QuorumEvent::HintStore { to: "n2".into(), key: key.clone(), version: version() },
            QuorumEvent::HintSend { to: "n2".into(), key: key.clone(), version: version() },
            QuorumEvent::Repair { to: "n2".into(), key: key.clone(), version: version() },
            QuorumEvent::Get {
                op: op.clone(),
                key: key.clone(),
                replies: vec![TracedReply {
                    node: "n2".into(),
                    version: Some(version()),
                    siblings: vec![version()],
                }],
            },
            QuorumEvent::Assign {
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
