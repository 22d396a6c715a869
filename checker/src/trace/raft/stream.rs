//! Incrementally parses the bytes of one node's Raft trace into events.

use std::collections::VecDeque;
use std::io;

use squall_record::trace::raft::{AckEvent, ApplyEvent, RaftEvent, TraceRole};
use squall_record::trace::{NodeTraceEvent, TraceEntry, TraceLine, TraceOutcome};

use super::event::RaftTraceEvent;
use crate::history::read::LINE_BYTES_MAX;
use crate::trace::envelope::{TraceEnvelope, check_event_node_name};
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
    envelope: TraceEnvelope,
}

/// A position in a node's trace: the incarnation and the Lamport stamp.
pub(super) type IncarnationAndLamportTime = (u64, u64);

impl RaftEventStream {
    /// Parses more bytes, which may end mid-line. Does nothing after an error.
    pub(super) fn push_bytes(&mut self, node: &str, mut bytes: &[u8]) {
        while self.error.is_none() {
            let Some(end) = memchr::memchr(b'\n', bytes) else {
                self.buffer_partial_line(bytes);
                return;
            };
            let (line, rest) = bytes.split_at(end + 1);
            bytes = rest;
            let parsed = if self.partial.is_empty() {
                self.parse_line(node, line)
            } else {
                self.partial.extend_from_slice(line);
                let line = std::mem::take(&mut self.partial);
                self.parse_line(node, &line)
            };
            if let Err(kind) = parsed {
                self.fail(kind);
            }
        }
    }

    /// Adds events that are passed in memory instead of as text. Stops at an error.
    pub(super) fn push_entries(&mut self, entries: &[TraceEntry<NodeTraceEvent>]) {
        self.events.reserve(entries.len());
        for entry in entries {
            let NodeTraceEvent::Raft(event) = &entry.event else { continue };
            self.n_lines += 1;
            if let Err(kind) = self.enqueue(entry.with_event(event.clone())) {
                return self.fail(kind);
            }
        }
    }

    /// Validates the next entry, and queues its event unless this version does not know it.
    fn enqueue(&mut self, entry: TraceEntry<RaftEvent>) -> Result<(), TraceErrorKind> {
        let start_offset_ns = match &entry.event {
            RaftEvent::Start(start) => Some(start.mono_offset_ns),
            _ => None,
        };
        self.envelope.advance(entry.incarnation, entry.seq, start_offset_ns)?;
        check_log_index(&entry.event)?;
        self.max_lamport = self.max_lamport.max(entry.lamport);
        self.last_position = (entry.incarnation, entry.lamport);
        let mut kind = entry.event;
        match &mut kind {
            RaftEvent::Other
            | RaftEvent::Role { role: TraceRole::Other, .. }
            | RaftEvent::Ack(AckEvent { outcome: TraceOutcome::Other, .. }) => return Ok(()),
            RaftEvent::Read { begun_ns, .. } => *begun_ns = self.envelope.host_time_ns(*begun_ns),
            _ => {}
        }
        self.events.push_back(RaftTraceEvent {
            line: u32::try_from(self.n_lines).unwrap_or(u32::MAX),
            incarnation: entry.incarnation,
            mono_ns: self.envelope.host_time_ns(entry.mono_ns),
            lamport: entry.lamport,
            kind,
        });
        Ok(())
    }

    /// Returns whether the checker may still receive the event at `position` from this stream. The
    /// event is then either queued or, if `is_trace_growing`, yet to arrive.
    pub(super) fn may_still_yield_event(
        &self,
        position: IncarnationAndLamportTime,
        is_trace_growing: bool,
    ) -> bool {
        match self.events.front() {
            Some(front) => {
                (front.incarnation, front.lamport) <= position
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

    fn parse_line(&mut self, node: &str, line: &[u8]) -> Result<(), TraceErrorKind> {
        self.n_lines += 1;
        if line.len() > LINE_BYTES_MAX {
            return Err(TraceErrorKind::LineTooLong { limit: LINE_BYTES_MAX });
        }
        let line = TraceLine::parse_raft(line).map_err(TraceErrorKind::from_reason)?;
        check_event_node_name(&line.node, node)?;
        self.enqueue(line.entry)
    }
}

/// Rejects index 0 in an event that is about one log entry.
fn check_log_index(event: &RaftEvent) -> Result<(), TraceErrorKind> {
    match event {
        RaftEvent::Append { index: 0, .. }
        | RaftEvent::Truncate { from: 0, .. }
        | RaftEvent::Apply(ApplyEvent { index: 0, .. })
        | RaftEvent::SnapTake { index: 0, .. }
        | RaftEvent::SnapInstall { index: 0, .. } => {
            Err(TraceErrorKind::Json("0 is not a valid log index".into()))
        }
        _ => Ok(()),
    }
}
