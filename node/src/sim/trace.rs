//! Keeps a simulated node's trace as structured values, because formatting a line costs more than
//! the step it describes.

use std::io;

use crate::members::SharedStr;
use crate::trace::{NodeTraceEvent, TraceLineWriter};

/// A trace event with the fields common to all trace lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimTraceEntry {
    /// The node's incarnation, from 1.
    pub incarnation: u64,
    /// Sequence number within the incarnation, from 0.
    pub seq: u64,
    /// Virtual time, in ns.
    pub mono_ns: u64,
    /// The node's Lamport timestamp.
    pub lamport: u64,
    /// The traced event.
    pub event: NodeTraceEvent,
}

/// The trace of one simulated node across all its incarnations.
#[derive(Clone, Debug)]
pub struct SimTraceLog {
    node: SharedStr,
    entries: Vec<SimTraceEntry>,
}

/// Preallocated entries, enough for a few seconds of tracing. This avoids copying as the log grows.
const INITIAL_CAPACITY: usize = 1 << 14;

impl SimTraceLog {
    pub(super) fn new(node: SharedStr) -> SimTraceLog {
        SimTraceLog { node, entries: Vec::with_capacity(INITIAL_CAPACITY) }
    }

    pub(super) fn push(&mut self, entry: SimTraceEntry) {
        self.entries.push(entry);
    }

    /// Returns the name of the traced node.
    pub fn node(&self) -> &SharedStr {
        &self.node
    }

    /// Returns all entries, oldest first.
    pub fn entries(&self) -> &[SimTraceEntry] {
        &self.entries
    }

    /// Writes the trace as JSON lines, with the same formatter as a real node.
    ///
    /// # Errors
    /// Fails if `out` cannot be written.
    pub fn write_lines(&self, out: &mut impl io::Write) -> io::Result<()> {
        for entries in self.entries.chunk_by(|one, next| one.incarnation == next.incarnation) {
            let mut tracer =
                TraceLineWriter::new(self.node.clone(), entries[0].incarnation, &mut *out);
            for entry in entries {
                tracer.record(entry.mono_ns, entry.lamport, &entry.event);
            }
            tracer.flush()?;
        }
        Ok(())
    }
}
