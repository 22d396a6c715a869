//! Keeps a simulated node's trace as structured values, because formatting a line costs more than
//! the step it describes.

use std::io;

use crate::members::Text;
use crate::trace::{TraceEvent, Tracer};

/// A trace event with the fields common to all trace lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceEntry {
    /// The node's incarnation, from 1.
    pub incarnation: u64,
    /// Sequence number within the incarnation, from 0.
    pub seq: u64,
    /// Virtual time, in ns.
    pub mono_ns: u64,
    /// The node's Lamport timestamp.
    pub lamport: u64,
    /// The traced event.
    pub event: TraceEvent,
}

/// The trace of one simulated node across all its incarnations.
#[derive(Clone, Debug)]
pub struct TraceLog {
    node: Text,
    entries: Vec<TraceEntry>,
}

/// Preallocated entries, enough for a few seconds of tracing. This avoids copying as the log grows.
const ROOM: usize = 1 << 14;

impl TraceLog {
    pub(super) fn new(node: Text) -> TraceLog {
        TraceLog { node, entries: Vec::with_capacity(ROOM) }
    }

    pub(super) fn push(&mut self, entry: TraceEntry) {
        self.entries.push(entry);
    }

    /// Returns the name of the traced node.
    pub fn node(&self) -> &Text {
        &self.node
    }

    /// Returns all entries, oldest first.
    pub fn entries(&self) -> &[TraceEntry] {
        &self.entries
    }

    /// Writes the trace as JSON lines, with the same formatter as a real node.
    ///
    /// # Errors
    /// Fails if `out` cannot be written.
    pub fn write_lines(&self, out: &mut impl io::Write) -> io::Result<()> {
        for life in self.entries.chunk_by(|one, next| one.incarnation == next.incarnation) {
            let mut tracer = Tracer::new(self.node.clone(), life[0].incarnation, &mut *out);
            for entry in life {
                tracer.record(entry.mono_ns, entry.lamport, &entry.event);
            }
            tracer.flush()?;
        }
        Ok(())
    }
}
