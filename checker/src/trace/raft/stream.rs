//! Incrementally parses the bytes of one node's Raft trace into events.

use std::collections::VecDeque;
use std::io;

use super::event::{RaftEventHeader, RaftEventKind, RaftTraceEvent};
use super::line::{self, RaftTraceLine};
use super::names::RaftNameInterner;
use crate::history::read::LINE_BYTES_MAX;
use crate::trace::envelope::{SequenceNumberValidator, check_event_node_name, host_time_ns};
use crate::trace::error::{TraceError, TraceErrorKind};

/// The parser state and the unchecked events of one node's trace.
#[derive(Debug, Default)]
pub(super) struct RaftEventStream {
    /// Events that are parsed but not yet checked.
    pub(super) events: VecDeque<RaftTraceEvent>,
    /// The error that stopped parsing, if any.
    pub(super) error: Option<TraceError>,
    /// The largest Lamport stamp so far. Stamps never decrease within an incarnation.
    pub(super) max_lamport: u64,
    /// Position of the last parsed event. Positions increase along a node's trace.
    last_position: IncarnationAndLamportTime,
    /// The bytes of a line whose newline has not arrived yet.
    partial: Vec<u8>,
    n_lines: u64,
    sequence: SequenceNumberValidator,
    /// How far the node's monotonic clock is offset from the host's since the node last started.
    mono_offset_ns: i64,
}

/// A position in a node's trace: the incarnation and the Lamport stamp.
pub(super) type IncarnationAndLamportTime = (u64, u64);

impl RaftEventStream {
    /// Parses more bytes, which may end mid-line. Does nothing after an error.
    pub(super) fn push_bytes(
        &mut self,
        node: &str,
        mut bytes: &[u8],
        names: &mut RaftNameInterner,
    ) {
        while self.error.is_none() {
            let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
                self.buffer_partial_line(bytes);
                return;
            };
            let (line, rest) = bytes.split_at(end + 1);
            bytes = rest;
            let parsed = if self.partial.is_empty() {
                self.parse_line(node, line, names)
            } else {
                self.partial.extend_from_slice(line);
                let line = std::mem::take(&mut self.partial);
                self.parse_line(node, &line, names)
            };
            if let Err(kind) = parsed {
                self.fail(kind);
            }
        }
    }

    /// Adds an already parsed event, for traces that are passed in memory instead of as text. Does
    /// nothing once the stream has hit an error.
    pub(super) fn push_event(&mut self, header: &RaftEventHeader, payload: RaftEventKind) {
        if self.error.is_some() {
            return;
        }
        self.n_lines += 1;
        let is_start = || Ok(matches!(payload, RaftEventKind::Start(_)));
        match self.sequence.check_next_event((header.incarnation, header.seq), is_start) {
            Ok(true) => self.mono_offset_ns = 0,
            Ok(false) => {}
            Err(kind) => return self.fail(kind),
        }
        self.enqueue_event(header, Some(payload));
    }

    /// Advances the stream's position to `header`, and queues the event for checking. `kind` is
    /// `None` for an unknown event type, which is not queued.
    #[inline]
    fn enqueue_event(&mut self, header: &RaftEventHeader, kind: Option<RaftEventKind>) {
        self.max_lamport = self.max_lamport.max(header.lamport);
        self.last_position = (header.incarnation, header.lamport);
        let Some(kind) = kind else { return };
        self.events.push_back(RaftTraceEvent {
            line: u32::try_from(self.n_lines).unwrap_or(u32::MAX),
            mono_ns: header.mono_ns,
            lamport: header.lamport,
            kind,
        });
    }

    /// Returns whether the checker may still receive the event at `position` from this stream. The
    /// event is then either queued or, if `is_trace_growing`, yet to arrive.
    ///
    /// Queued events do not store their incarnation, so the caller passes the node's
    /// `current_incarnation`.
    pub(super) fn may_still_yield_event(
        &self,
        position: IncarnationAndLamportTime,
        current_incarnation: u64,
        is_trace_growing: bool,
    ) -> bool {
        match self.events.front() {
            Some(front) => {
                let current_incarnation = match &front.kind {
                    RaftEventKind::Start(start) => start.incarnation,
                    _ => current_incarnation,
                };
                (current_incarnation, front.lamport) <= position
                    && (position <= self.last_position || is_trace_growing)
            }
            None => is_trace_growing && self.error.is_none() && self.last_position < position,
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
    pub(super) fn has_lines(&self) -> bool {
        self.n_lines > 0
    }

    fn buffer_partial_line(&mut self, bytes: &[u8]) {
        self.partial.extend_from_slice(bytes);
        if self.partial.len() > LINE_BYTES_MAX {
            self.n_lines += 1;
            self.fail(TraceErrorKind::LineTooLong { limit: LINE_BYTES_MAX });
        }
    }

    fn parse_line(
        &mut self,
        node: &str,
        line: &[u8],
        names: &mut RaftNameInterner,
    ) -> Result<(), TraceErrorKind> {
        self.n_lines += 1;
        if line.len() > LINE_BYTES_MAX {
            return Err(TraceErrorKind::LineTooLong { limit: LINE_BYTES_MAX });
        }
        let parsed = RaftTraceLine::parse(line).map_err(json_error)?;
        check_event_node_name(parsed.node().map_err(json_error)?, node)?;
        let (incarnation, seq) =
            (parsed.incarnation().map_err(json_error)?, parsed.seq().map_err(json_error)?);
        let is_start = || Ok(parsed.kind().map_err(json_error)? == line::START_KIND);
        if self.sequence.check_next_event((incarnation, seq), is_start)? {
            self.mono_offset_ns = parsed.mono_offset_ns();
        }
        let what = parsed.to_event_kind(names, self.mono_offset_ns).map_err(json_error)?;
        let lamport = parsed.lamport().map_err(json_error)?;
        let mono_ns = host_time_ns(parsed.mono_ns().map_err(json_error)?, self.mono_offset_ns);
        self.enqueue_event(&RaftEventHeader { incarnation, seq, mono_ns, lamport }, what);
        Ok(())
    }
}

fn json_error(reason: &'static str) -> TraceErrorKind {
    TraceErrorKind::Json(reason.into())
}
