//! Reads one node's trace file, line by line.

use std::io::{self, BufRead, Read};

use super::envelope::{SequenceNumberValidator, check_event_node_name, host_time_ns};
use super::error::{TraceError, TraceErrorKind};
use super::event::{
    InMemoryQuorumEvent, InternedName, QuorumEventKind, QuorumIncarnation, QuorumTraceEvent,
};
use super::line::{self, QuorumNameInterner};
use super::raft::event::RaftEventHeader;
use crate::history::read::LINE_BYTES_MAX;

/// The events of one node, up to the first unreadable line.
#[derive(Debug)]
pub(super) struct NodeTrace {
    pub(super) node: InternedName,
    pub(super) incarnations: Vec<QuorumIncarnation>,
    pub(super) events: Vec<QuorumTraceEvent>,
    /// The error that stopped reading, if any.
    pub(super) error: Option<TraceError>,
}

/// The parser state for one node's trace file.
struct NodeTraceReader {
    trace: NodeTrace,
    sequence: SequenceNumberValidator,
    /// How far the node's monotonic clock is ahead of the host's, in the node's current
    /// incarnation.
    mono_offset_ns: i64,
}

impl NodeTrace {
    fn empty(node: InternedName) -> NodeTrace {
        NodeTrace { node, incarnations: Vec::new(), events: Vec::new(), error: None }
    }

    /// Builds a trace from in-memory events, one per line that the node would have written. The
    /// payload is `None` for a line that no rule uses.
    pub(super) fn from_events(
        node: InternedName,
        events: impl IntoIterator<Item = (RaftEventHeader, Option<InMemoryQuorumEvent>)>,
    ) -> NodeTrace {
        let events = events.into_iter();
        let mut trace = NodeTrace::empty(node);
        trace.events.reserve(events.size_hint().0);
        for (line, (events, payload)) in (1..).zip(events) {
            if let Some(payload) = payload {
                trace.push(line, events, payload);
            }
        }
        trace
    }

    /// Appends an event. A start event also begins a new incarnation.
    #[inline]
    fn push(&mut self, line: u64, header: RaftEventHeader, input: InMemoryQuorumEvent) {
        let what = match input {
            InMemoryQuorumEvent::Start(settings) => {
                self.incarnations
                    .push(QuorumIncarnation { incarnation: header.incarnation, settings });
                QuorumEventKind::Start
            }
            InMemoryQuorumEvent::Then(what) => what,
        };
        let life = self
            .incarnations
            .len()
            .checked_sub(1)
            .expect("a start event precedes all other events");
        let RaftEventHeader { mono_ns, lamport, .. } = header;
        self.events.push(QuorumTraceEvent {
            line,
            incarnation_index: life,
            mono_ns,
            lamport,
            kind: what,
        });
    }

    /// Reads a node's trace. An I/O or parse error ends the trace and is stored in `error`.
    pub(super) fn read(
        node: InternedName,
        source: io::Result<impl BufRead>,
        names: &mut QuorumNameInterner,
    ) -> NodeTrace {
        let sequence = SequenceNumberValidator::default();
        let mut reader =
            NodeTraceReader { trace: NodeTrace::empty(node), sequence, mono_offset_ns: 0 };
        let mut line_number = 1;
        let read = source
            .map_err(TraceErrorKind::from)
            .and_then(|source| reader.parse_lines(source, &mut line_number, names));
        reader.trace.error = read.err().map(|kind| TraceError { line: line_number, kind });
        reader.trace
    }

    /// Returns the incarnation that emitted `event`.
    pub(super) fn incarnation_of(&self, event: &QuorumTraceEvent) -> &QuorumIncarnation {
        &self.incarnations[event.incarnation_index]
    }
}

impl NodeTraceReader {
    /// Parses all newline-terminated lines. On error, `line_number` identifies the offending line.
    fn parse_lines(
        &mut self,
        mut source: impl BufRead,
        line_number: &mut u64,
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
            self.parse_line(&line, *line_number, names)?;
            *line_number += 1;
        }
    }

    fn parse_line(
        &mut self,
        line: &[u8],
        line_number: u64,
        names: &mut QuorumNameInterner,
    ) -> Result<(), TraceErrorKind> {
        let envelope = line::parse_header(line)?;
        check_event_node_name(&envelope.node, &self.trace.node)?;
        let line::QuorumLineHeader { incarnation, seq, lamport, .. } = envelope;
        let heard = if self
            .sequence
            .check_next_event((incarnation, seq), || Ok(envelope.kind == "start"))?
        {
            let (settings, mono_offset_ns) = line::parse_start(line, names)?;
            self.mono_offset_ns = mono_offset_ns;
            Some(InMemoryQuorumEvent::Start(settings))
        } else {
            line::parse_event(line, &envelope, self.mono_offset_ns, names)?
                .map(InMemoryQuorumEvent::Then)
        };
        if let Some(heard) = heard {
            let mono_ns = host_time_ns(envelope.mono_ns, self.mono_offset_ns);
            self.trace.push(
                line_number,
                RaftEventHeader { incarnation, seq, mono_ns, lamport },
                heard,
            );
        }
        Ok(())
    }
}
