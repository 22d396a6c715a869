//! Validates the fields that every trace event has, for quorum and Raft nodes alike.
//!
//! An event must name the node that owns the file. Incarnations must increase, each must begin with
//! a start event, and its sequence numbers must count up from 0. A file with missing lines is
//! therefore never mistaken for a node that did nothing.
//!
//! A last line without a newline is not an error: SIGKILL interrupted the write, and nothing that
//! depends on that event has left the node. Such a line cannot occur in the middle of a file,
//! because a node truncates it before the next incarnation appends.

use squall_record::trace::host_time_ns;

use super::error::TraceErrorKind;
use crate::escape::printable;

/// Longest node name that an error quotes, in characters.
const NAME_CHARS_MAX: usize = 100;

/// Follows a node's trace, to check that it has no missing or reordered events, and to convert its
/// times.
#[derive(Debug, Default)]
pub(super) struct TraceEnvelope {
    /// The incarnation and the sequence number of the previous event.
    previous: Option<(u64, u64)>,
    /// How far the node's monotonic clock is ahead of the host's in the current incarnation.
    mono_offset_ns: i64,
}

impl TraceEnvelope {
    /// Checks that an event follows the previous one. `start_offset_ns` is the clock offset if it
    /// is a start event, as the first event of an incarnation must be.
    #[inline]
    pub(super) fn advance(
        &mut self,
        incarnation: u64,
        seq: u64,
        start_offset_ns: Option<i64>,
    ) -> Result<(), TraceErrorKind> {
        match self.previous {
            Some((current, before)) if incarnation == current => {
                if before.checked_add(1) != Some(seq) {
                    return Err(TraceErrorKind::Gap { found: seq, before });
                }
            }
            Some((before, _)) if incarnation < before => {
                return Err(TraceErrorKind::OldIncarnation { found: incarnation, before });
            }
            _ => match start_offset_ns {
                Some(offset_ns) if seq == 0 => self.mono_offset_ns = offset_ns,
                _ => return Err(TraceErrorKind::NoStart { incarnation }),
            },
        }
        self.previous = Some((incarnation, seq));
        Ok(())
    }

    /// Converts a reading of the node's monotonic clock to the host's clock.
    #[inline]
    pub(super) fn host_time_ns(&self, mono_ns: u64) -> u64 {
        host_time_ns(mono_ns, self.mono_offset_ns)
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
