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

/// Checks that the events of one trace are in sequence.
#[derive(Debug, Default)]
pub(super) struct SequenceValidator {
    /// The incarnation and the sequence number of the previous event.
    previous: Option<(u64, u64)>,
}

impl SequenceValidator {
    /// Accepts the next event, and returns whether it begins a new incarnation. `is_start` reports
    /// whether the event is a start event, and is called only where one is required.
    #[inline]
    pub(super) fn advance(
        &mut self,
        (found, seq): (u64, u64),
        is_start: impl FnOnce() -> Result<bool, TraceErrorKind>,
    ) -> Result<bool, TraceErrorKind> {
        match self.previous {
            Some((incarnation, before)) if found == incarnation => {
                if before.checked_add(1) != Some(seq) {
                    return Err(TraceErrorKind::Gap { found: seq, before });
                }
            }
            Some((before, _)) if found < before => {
                return Err(TraceErrorKind::OldIncarnation { found, before });
            }
            _ if seq == 0 && is_start()? => {}
            _ => return Err(TraceErrorKind::NoStart { incarnation: found }),
        }
        self.previous = Some((found, seq));
        Ok(seq == 0)
    }
}

/// Checks that an event's `node` field names the node that owns the trace.
#[inline]
pub(super) fn check_node(found: &str, owner: &str) -> Result<(), TraceErrorKind> {
    if found != owner {
        return Err(TraceErrorKind::OtherNode { found: printable(found, NAME_CHARS_MAX) });
    }
    Ok(())
}

/// Converts a reading of a node's monotonic clock to the host's clock, by removing the offset.
#[inline]
pub(super) fn host_time_ns(mono_ns: u64, mono_offset_ns: i64) -> u64 {
    mono_ns.saturating_add_signed(mono_offset_ns.saturating_neg())
}
