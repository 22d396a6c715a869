//! One node's file, line by line.

use std::io::{self, BufRead, Read};

use super::envelope::{SequenceValidator, check_node, host_time_ns};
use super::error::{TraceError, TraceErrorKind};
use super::event::{Event, Heard, Life, Name, What};
use super::line::{self, Names};
use super::raft::event::Told;
use crate::history::read::LINE_BYTES_MAX;

/// The events of one node, up to the first unreadable line.
#[derive(Debug)]
pub(super) struct NodeTrace {
    pub(super) node: Name,
    pub(super) lives: Vec<Life>,
    pub(super) events: Vec<Event>,
    /// The error that stopped reading, if any.
    pub(super) error: Option<TraceError>,
}

/// The parser state for one node's trace file.
struct Reader {
    trace: NodeTrace,
    sequence: SequenceValidator,
    /// Offset of the monotonic clock in the current incarnation.
    mono_offset_ns: i64,
}

impl NodeTrace {
    fn empty(node: Name) -> NodeTrace {
        NodeTrace { node, lives: Vec::new(), events: Vec::new(), error: None }
    }

    /// Builds a trace from in-memory events, one per line that the node would have written. The
    /// payload is `None` for a line that no rule uses.
    pub(super) fn of_values(
        node: Name,
        told: impl IntoIterator<Item = (Told, Option<Heard>)>,
    ) -> NodeTrace {
        let told = told.into_iter();
        let mut trace = NodeTrace::empty(node);
        trace.events.reserve(told.size_hint().0);
        for (line, (told, heard)) in (1..).zip(told) {
            if let Some(heard) = heard {
                trace.push(line, told, heard);
            }
        }
        trace
    }

    /// Appends an event. A start event also begins a new incarnation.
    #[inline]
    fn push(&mut self, line: u64, told: Told, heard: Heard) {
        let what = match heard {
            Heard::Start(settings) => {
                self.lives.push(Life { incarnation: told.incarnation, settings });
                What::Start
            }
            Heard::Then(what) => what,
        };
        let life = self.lives.len().checked_sub(1).expect("a life begins with its start");
        let Told { mono_ns, lamport, .. } = told;
        self.events.push(Event { line, life, mono_ns, lamport, what });
    }

    /// Reads a node's trace. An I/O or parse error ends the trace and is stored in `error`.
    pub(super) fn read(
        node: Name,
        source: io::Result<impl BufRead>,
        names: &mut Names,
    ) -> NodeTrace {
        let sequence = SequenceValidator::default();
        let mut reader = Reader { trace: NodeTrace::empty(node), sequence, mono_offset_ns: 0 };
        let mut number = 1;
        let read = source
            .map_err(TraceErrorKind::from)
            .and_then(|source| reader.take_all(source, &mut number, names));
        reader.trace.error = read.err().map(|kind| TraceError { line: number, kind });
        reader.trace
    }

    /// Returns the incarnation that emitted `event`.
    pub(super) fn life(&self, event: &Event) -> &Life {
        &self.lives[event.life]
    }
}

impl Reader {
    /// Parses all newline-terminated lines. On error, `line_number` identifies the offending line.
    fn take_all(
        &mut self,
        mut source: impl BufRead,
        number: &mut u64,
        names: &mut Names,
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
            self.take(&line, *number, names)?;
            *number += 1;
        }
    }

    fn take(&mut self, line: &[u8], number: u64, names: &mut Names) -> Result<(), TraceErrorKind> {
        let envelope = line::envelope(line)?;
        check_node(&envelope.node, &self.trace.node)?;
        let line::Envelope { incarnation, seq, lamport, .. } = envelope;
        let heard = if self.sequence.advance((incarnation, seq), || Ok(envelope.kind == "start"))? {
            let (settings, mono_offset_ns) = line::start(line, names)?;
            self.mono_offset_ns = mono_offset_ns;
            Some(Heard::Start(settings))
        } else {
            line::what(line, &envelope, self.mono_offset_ns, names)?.map(Heard::Then)
        };
        if let Some(heard) = heard {
            let mono_ns = host_time_ns(envelope.mono_ns, self.mono_offset_ns);
            self.trace.push(number, Told { incarnation, seq, mono_ns, lamport }, heard);
        }
        Ok(())
    }
}
