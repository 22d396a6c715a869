//! The views that the rules take of a quorum node's events and settings.

use squall_record::trace::TraceOutcome;
use squall_record::trace::quorum::{QuorumCompletion, QuorumEvent, QuorumStartEvent};

/// One incarnation of a quorum node, from its `start` event until it exits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct QuorumIncarnation {
    pub(super) incarnation: u64,
    pub(super) settings: QuorumStartEvent,
}

/// An event in a quorum node's trace, with its position and timestamps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct QuorumTraceEvent {
    /// The 1-based line number in the trace file.
    pub(super) line: u64,
    /// Index of the event's incarnation in the [`NodeTrace`](super::read::NodeTrace).
    pub(super) incarnation_index: usize,
    /// Time on the host's monotonic clock, with the node's clock offset removed.
    pub(super) mono_ns: u64,
    /// Lamport timestamp, above that of every event that happened before this one.
    pub(super) lamport: u64,
    pub(super) kind: QuorumEvent,
}

/// Returns whether `done` tells the client that its put or delete took effect.
pub(super) fn is_acknowledged_write(done: &QuorumCompletion) -> bool {
    done.f.is_write() && done.outcome == TraceOutcome::Ok
}

/// Returns whether removing ("reaping") tombstones cannot bring back old values or lose new ones.
/// Besides the `safe` mode, a write must choose its version by reading from a majority. With wall
/// clocks or per-coordinator counters, a later write could get a lower version.
pub(super) fn reaps_safely(settings: &QuorumStartEvent) -> bool {
    &*settings.reaping == "safe" && writes_read_majority_first(settings)
}

/// Returns whether a new write is guaranteed a higher version than any that a majority of the
/// replicas already store, even with skewed clocks or after a deletion.
pub(super) fn has_monotonic_versions(settings: &QuorumStartEvent) -> bool {
    writes_read_majority_first(settings) && matches!(&*settings.reaping, "safe" | "never")
}

/// Returns the number of replicas that must reply with the newest version before a get may skip
/// writing that version back.
///
/// The result is `N - min(R, majority) + 1`, so that every later get (R replies) and every
/// later put (which reads versions from a majority) reaches one of those replicas. `N - R + 1`
/// would cover only gets.
pub(super) fn min_replies_to_skip_write_back(settings: &QuorumStartEvent) -> u64 {
    let majority = settings.n / 2 + 1;
    settings.n.saturating_sub(settings.r.min(majority)).saturating_add(1)
}

/// Returns whether a write first reads the versions from a majority of the replicas and then
/// chooses a higher one.
fn writes_read_majority_first(settings: &QuorumStartEvent) -> bool {
    matches!(&*settings.versions, "quorum" | "vector")
}
