//! One node's file, line by line.

use std::io::{self, BufRead, Read};

use super::envelope::{SequenceValidator, check_node, host_time_ns};
use super::error::{TraceError, TraceErrorKind};
use super::event::{Event, Heard, Life, Name, What};
use super::line::{self, Names};
use super::raft::event::Told;
use crate::history::read::LINE_BYTES_MAX;

/// What one node wrote, up to the first line that cannot be read.
#[derive(Debug)]
pub(super) struct NodeTrace {
    pub(super) node: Name,
    pub(super) lives: Vec<Life>,
    pub(super) events: Vec<Event>,
    /// What ended the reading early.
    pub(super) error: Option<TraceError>,
}

/// A trace whose lines are being read.
struct Reader {
    trace: NodeTrace,
    sequence: SequenceValidator,
    /// The shift of the monotonic clock in the present life, in ns.
    mono_offset_ns: i64,
}

impl NodeTrace {
    fn empty(node: Name) -> NodeTrace {
        NodeTrace { node, lives: Vec::new(), events: Vec::new(), error: None }
    }

    /// Takes what a node told as values, in order: one for each line that it would have written,
    /// `None` where the line is nothing to the rules.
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

    /// Reads a node's trace.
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

    /// The life an event belongs to.
    pub(super) fn life(&self, event: &Event) -> &Life {
        &self.lives[event.life]
    }
}

impl Reader {
    /// Takes all lines that have an end; `number` stays at the line that was read last.
    fn take_all(
        &mut self,
        mut source: impl BufRead,
        number: &mut u64,
        names: &mut Names,
    ) -> Result<(), TraceErrorKind> {
        let mut line = Vec::new();
        // One byte more than the bound, for the line's end.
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
