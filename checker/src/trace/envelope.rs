//! Validates the fields that every trace event has, for quorum and Raft nodes alike.
//!
//! An event must name the node that owns the file. Incarnations must increase, each must begin with
//! a start event, and its sequence numbers must count up from 0. A file with missing lines is
//! therefore never mistaken for a node that did nothing.
//!
//! A last line without a newline is not an error: SIGKILL interrupted the write, and nothing that
//! depends on that event has left the node. Such a line cannot occur in the middle of a file,
//! because a node truncates it before the next incarnation appends.

use super::error::TraceErrorKind;
use crate::escape::printable;

/// Longest node name that an error quotes, in characters.
const NAME_CHARS_MAX: usize = 100;

/// Checks that a node's trace has no missing or reordered events, using their sequence numbers.
#[derive(Debug, Default)]
pub(super) struct SequenceNumberValidator {
    /// The incarnation and the sequence number of the previous event.
    previous: Option<(u64, u64)>,
}

impl SequenceNumberValidator {
    /// Checks that the next event's sequence number follows the previous one. Returns true if the
    /// event is the first after a node start.
    ///
    /// Such an event must be a start event. `is_start` is called to verify this, and not otherwise.
    #[inline]
    pub(super) fn check_next_event(
        &mut self,
        (event_incarnation, seq): (u64, u64),
        is_start: impl FnOnce() -> Result<bool, TraceErrorKind>,
    ) -> Result<bool, TraceErrorKind> {
        match self.previous {
            Some((incarnation, before)) if event_incarnation == incarnation => {
                if before.checked_add(1) != Some(seq) {
                    return Err(TraceErrorKind::Gap { found: seq, before });
                }
            }
            Some((before, _)) if event_incarnation < before => {
                return Err(TraceErrorKind::OldIncarnation { found: event_incarnation, before });
            }
            _ if seq == 0 && is_start()? => {}
            _ => return Err(TraceErrorKind::NoStart { incarnation: event_incarnation }),
        }
        self.previous = Some((event_incarnation, seq));
        Ok(seq == 0)
    }
}

/// Checks that an event's `node` field names the node that owns the trace.
#[inline]
pub(super) fn check_event_node_name(
    event_node: &str,
    trace_node: &str,
) -> Result<(), TraceErrorKind> {
    if event_node != trace_node {
        return Err(TraceErrorKind::OtherNode { found: printable(event_node, NAME_CHARS_MAX) });
    }
    Ok(())
}

/// Converts a reading of a node's monotonic clock to the host's clock, by removing the offset.
#[inline]
pub(super) fn host_time_ns(mono_ns: u64, mono_offset_ns: i64) -> u64 {
    mono_ns.saturating_add_signed(mono_offset_ns.saturating_neg())
}
