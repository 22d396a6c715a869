//! Reads one quorum node's trace, from a file or from memory, and keeps the events that rules use.

use std::io::{self, BufRead, Read};

use squall_record::trace::quorum::{QuorumCompletion, QuorumEvent, QuorumFunction};
use squall_record::trace::{
    NodeTraceEvent, SharedStr, TraceEntry, TraceId, TraceLine, TraceOutcome,
};

use super::envelope::{TraceEnvelope, check_event_node_name};
use super::error::{ERROR_CHARS_MAX, TraceError, TraceErrorKind};
use super::event::{QuorumIncarnation, QuorumTraceEvent};
use super::names::QuorumNameInterner;
use crate::escape::printable;
use crate::history::read::LINE_BYTES_MAX;

/// The events of one node, up to the first unreadable line.
#[derive(Debug)]
pub(super) struct NodeTrace {
    pub(super) node: SharedStr,
    pub(super) incarnations: Vec<QuorumIncarnation>,
    pub(super) events: Vec<QuorumTraceEvent>,
    /// The error that stopped reading, if any.
    pub(super) error: Option<TraceError>,
}

/// The state while one node's trace is read.
struct NodeTraceReader {
    trace: NodeTrace,
    envelope: TraceEnvelope,
    /// The 1-based number of the line that is being read.
    line: u64,
}

impl NodeTrace {
    /// Builds a trace from events in memory, one per line that the node would have written.
    pub(super) fn from_entries(
        node: SharedStr,
        entries: &[TraceEntry<NodeTraceEvent>],
    ) -> NodeTrace {
        let mut reader = NodeTraceReader::new(node);
        let read = reader.push_entries(entries);
        reader.finish(read)
    }

    /// Reads a node's trace. An I/O or parse error ends the trace and is stored in `error`.
    pub(super) fn read(
        node: SharedStr,
        source: io::Result<impl BufRead>,
        names: &mut QuorumNameInterner,
    ) -> NodeTrace {
        let mut reader = NodeTraceReader::new(node);
        let read = match source {
            Ok(source) => reader.parse_lines(source, names),
            Err(error) => Err(error.into()),
        };
        reader.finish(read)
    }

    /// Returns the incarnation that emitted `event`.
    pub(super) fn incarnation_of(&self, event: &QuorumTraceEvent) -> &QuorumIncarnation {
        &self.incarnations[event.incarnation_index]
    }
}

impl NodeTraceReader {
    fn new(node: SharedStr) -> NodeTraceReader {
        let trace = NodeTrace { node, incarnations: Vec::new(), events: Vec::new(), error: None };
        NodeTraceReader { trace, envelope: TraceEnvelope::default(), line: 1 }
    }

    fn finish(self, read: Result<(), TraceErrorKind>) -> NodeTrace {
        let error = read.err().map(|kind| TraceError { line: self.line, kind });
        NodeTrace { error, ..self.trace }
    }

    fn push_entries(
        &mut self,
        entries: &[TraceEntry<NodeTraceEvent>],
    ) -> Result<(), TraceErrorKind> {
        self.trace.events.reserve(entries.len());
        for entry in entries {
            if let NodeTraceEvent::Quorum(event) = &entry.event {
                self.push(entry.with_event(event.clone()))?;
            }
            self.line += 1;
        }
        Ok(())
    }

    /// Parses all newline-terminated lines.
    fn parse_lines(
        &mut self,
        mut source: impl BufRead,
        names: &mut QuorumNameInterner,
    ) -> Result<(), TraceErrorKind> {
        let mut line = Vec::new();
        // Allow one extra byte for the newline.
        let bound = LINE_BYTES_MAX as u64 + 1;
        loop {
            line.clear();
            source.by_ref().take(bound).read_until(b'\n', &mut line)?;
            if line.last() != Some(&b'\n') {
                return if line.len() as u64 == bound {
                    Err(TraceErrorKind::LineTooLong { limit: LINE_BYTES_MAX })
                } else {
                    Ok(())
                };
            }
            self.parse_line(&line, names)?;
            self.line += 1;
        }
    }

    fn parse_line(
        &mut self,
        line: &[u8],
        names: &mut QuorumNameInterner,
    ) -> Result<(), TraceErrorKind> {
        let mut line = TraceLine::parse_quorum(line).map_err(TraceErrorKind::from_reason)?;
        check_event_node_name(&line.node, &self.trace.node)?;
        names.share_names(&mut line.entry.event);
        self.push(line.entry)
    }

    /// Validates the next entry, and keeps its event if a rule uses it.
    fn push(&mut self, entry: TraceEntry<QuorumEvent>) -> Result<(), TraceErrorKind> {
        let TraceEntry { incarnation, seq, mono_ns, lamport, mut event } = entry;
        let start_offset_ns = match &event {
            QuorumEvent::Start(start) => Some(start.mono_offset_ns),
            _ => None,
        };
        self.envelope.advance(incarnation, seq, start_offset_ns)?;
        match &mut event {
            QuorumEvent::Start(settings) if seq == 0 => {
                let settings = settings.clone();
                self.trace.incarnations.push(QuorumIncarnation { incarnation, settings });
            }
            QuorumEvent::Start(_)
            | QuorumEvent::Put { durable: false, .. }
            | QuorumEvent::HintStore { .. }
            | QuorumEvent::HintSend { .. }
            | QuorumEvent::Repair { .. }
            | QuorumEvent::Done(
                QuorumCompletion { f: QuorumFunction::Other, .. }
                | QuorumCompletion { outcome: TraceOutcome::Other, .. },
            )
            | QuorumEvent::Other => return Ok(()),
            QuorumEvent::Assign { op, begun_ns, .. } => {
                self.check_operation(op, incarnation)?;
                *begun_ns = begun_ns.map(|begun_ns| self.envelope.host_time_ns(begun_ns));
            }
            QuorumEvent::Get { op, .. }
            | QuorumEvent::WriteBack { op, .. }
            | QuorumEvent::Done(QuorumCompletion { op, .. }) => {
                self.check_operation(op, incarnation)?
            }
            QuorumEvent::Put { .. } | QuorumEvent::Reap { .. } => {}
        }
        self.trace.events.push(QuorumTraceEvent {
            line: self.line,
            // The envelope has checked that a start event came first.
            incarnation_index: self.trace.incarnations.len() - 1,
            mono_ns: self.envelope.host_time_ns(mono_ns),
            lamport,
            kind: event,
        });
        Ok(())
    }

    /// Checks that `op` belongs to this incarnation of the node, so that its number identifies it.
    fn check_operation(&self, op: &TraceId, incarnation: u64) -> Result<(), TraceErrorKind> {
        if op.name != self.trace.node || op.incarnation != incarnation {
            let op = printable(&op.to_string(), ERROR_CHARS_MAX);
            return Err(TraceErrorKind::OtherOperation { op });
        }
        Ok(())
    }
}
