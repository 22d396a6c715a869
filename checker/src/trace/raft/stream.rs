//! One node's bytes, made into events in their order.

use std::collections::VecDeque;
use std::io;

use super::event::{Event, Told, What};
use super::line::{self, Line};
use super::names::Names;
use crate::history::read::LINE_BYTES_MAX;
use crate::trace::envelope::{SequenceValidator, check_node, host_time_ns};
use crate::trace::error::{TraceError, TraceErrorKind};

/// The parser state and the unchecked events of one node's trace.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// Events that are parsed but not yet checked.
    pub(super) events: VecDeque<Event>,
    /// The error that stopped parsing, if any.
    pub(super) error: Option<TraceError>,
    /// The largest Lamport stamp so far. Stamps never decrease within an incarnation.
    pub(super) stamp: u64,
    /// Position of the last parsed event. Positions increase along a node's trace.
    read: Position,
    /// The bytes of a line whose newline has not arrived yet.
    partial: Vec<u8>,
    n_lines: u64,
    sequence: SequenceValidator,
    /// The offset of the monotonic clock in the current incarnation.
    mono_offset_ns: i64,
}

/// A position in a node's trace: the incarnation and the Lamport stamp.
pub(super) type Position = (u64, u64);

impl Stream {
    /// Parses more bytes, which may end mid-line. Does nothing after an error.
    pub(super) fn take(&mut self, node: &str, mut bytes: &[u8], names: &mut Names) {
        while self.error.is_none() {
            let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
                self.keep(bytes);
                return;
            };
            let (line, rest) = bytes.split_at(end + 1);
            bytes = rest;
            let taken = if self.partial.is_empty() {
                self.take_line(node, line, names)
            } else {
                self.partial.extend_from_slice(line);
                let line = std::mem::take(&mut self.partial);
                self.take_line(node, &line, names)
            };
            if let Err(kind) = taken {
                self.fail(kind);
            }
        }
    }

    /// Adds an event that was passed in memory instead of as a line. Does nothing after an error.
    pub(super) fn tell(&mut self, told: &Told, what: What) {
        if self.error.is_some() {
            return;
        }
        self.n_lines += 1;
        let is_start = || Ok(matches!(what, What::Start(_)));
        match self.sequence.advance((told.incarnation, told.seq), is_start) {
            Ok(true) => self.mono_offset_ns = 0,
            Ok(false) => {}
            Err(kind) => return self.fail(kind),
        }
        self.push(told, Some(what));
    }

    /// Records how far the trace has been read, and queues the event unless its kind is unknown.
    #[inline]
    fn push(&mut self, told: &Told, what: Option<What>) {
        self.stamp = self.stamp.max(told.lamport);
        self.read = (told.incarnation, told.lamport);
        let Some(what) = what else { return };
        self.events.push_back(Event {
            line: u32::try_from(self.n_lines).unwrap_or(u32::MAX),
            mono_ns: told.mono_ns,
            lamport: told.lamport,
            what,
        });
    }

    /// Returns whether the event at `position` may still be unchecked: queued or, if the trace
    /// `may_grow`, yet to arrive. The first queued event belongs to `incarnation` unless it is a
    /// start event.
    pub(super) fn may_hold(&self, position: Position, life: u64, goes_on: bool) -> bool {
        match self.events.front() {
            Some(front) => {
                let life = match &front.what {
                    What::Start(start) => start.incarnation,
                    _ => life,
                };
                (life, front.lamport) <= position && (position <= self.read || goes_on)
            }
            None => goes_on && self.error.is_none() && self.read < position,
        }
    }

    /// Stops parsing and records the error, unless there already is one.
    pub(super) fn fail(&mut self, kind: TraceErrorKind) {
        let line = self.n_lines.max(1);
        self.error.get_or_insert(TraceError { line, kind });
        self.partial = Vec::new();
    }

    /// Stops parsing because the source could not be opened or read.
    pub(super) fn fail_io(&mut self, error: io::Error) {
        self.n_lines += 1;
        self.fail(error.into());
    }

    /// Returns whether at least one line was parsed or rejected.
    pub(super) fn has_begun(&self) -> bool {
        self.n_lines > 0
    }

    fn keep(&mut self, bytes: &[u8]) {
        self.partial.extend_from_slice(bytes);
        if self.partial.len() > LINE_BYTES_MAX {
            self.n_lines += 1;
            self.fail(TraceErrorKind::LineTooLong { limit: LINE_BYTES_MAX });
        }
    }

    fn take_line(
        &mut self,
        node: &str,
        line: &[u8],
        names: &mut Names,
    ) -> Result<(), TraceErrorKind> {
        self.n_lines += 1;
        if line.len() > LINE_BYTES_MAX {
            return Err(TraceErrorKind::LineTooLong { limit: LINE_BYTES_MAX });
        }
        let read = Line::read(line).map_err(refused)?;
        check_node(read.node().map_err(refused)?, node)?;
        let (incarnation, seq) =
            (read.incarnation().map_err(refused)?, read.seq().map_err(refused)?);
        let is_start = || Ok(read.kind().map_err(refused)? == line::START);
        if self.sequence.advance((incarnation, seq), is_start)? {
            self.mono_offset_ns = read.mono_offset_ns();
        }
        let what = read.what(names, self.mono_offset_ns).map_err(refused)?;
        let lamport = read.lamport().map_err(refused)?;
        let mono_ns = host_time_ns(read.mono_ns().map_err(refused)?, self.mono_offset_ns);
        self.push(&Told { incarnation, seq, mono_ns, lamport }, what);
        Ok(())
    }
}

fn refused(reason: &'static str) -> TraceErrorKind {
    TraceErrorKind::Json(reason.into())
}
