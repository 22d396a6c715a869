//! Keeps a simulated node's trace as structured values, because formatting a line costs more than
//! the step it describes.

use std::io;

use squall_record::trace::{NodeTraceEvent, TraceEntry};

use crate::members::SharedStr;
use crate::trace::TraceLineWriter;

/// A trace entry of a simulated node, whose monotonic clock shows virtual time.
pub type SimTraceEntry = TraceEntry<NodeTraceEvent>;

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
