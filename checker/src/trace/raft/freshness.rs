//! Rule T12: a ReadIndex or lease read reflects every command acknowledged before it began.
//!
//! **Why comparing clocks is sound.** After a response, a client may read from any node, and no
//! message between nodes orders the two. All nodes read the same host's CLOCK_MONOTONIC. A response
//! is timestamped before it is sent and a read after its request arrives, so if the response's time
//! is lower, the entry was committed before the read began. The read index then comes from a leader
//! that has the entry, and the served state includes it. The rule is skipped if clocks disagree.

use std::collections::BTreeMap;

use squall_record::trace::raft::ReadBasis;

use super::clocks::ClockMonitor;
use super::context::{RaftTraceContext, node_bit};
use super::event::TraceLogIndex;
use super::violation::{RaftEventRef, RaftTraceRule, RaftViolations, ViolationPreconditions};

/// Maximum number of remembered acknowledgements, and likewise of reads: two seconds' worth at
/// 60,000 per second. The oldest are evicted first.
const RECENT_EVENTS_MAX: usize = 1 << 17;

/// State for detecting stale reads (rule T12). It keeps recent client acknowledgements and reads,
/// so that each new one can be compared with them.
#[derive(Debug, Clone, Default)]
pub(super) struct ReadFreshnessRule {
    /// Recent acknowledgements to clients, keyed by time. Only those that raised the highest
    /// acknowledged log index are kept.
    acknowledged: BTreeMap<u64, (TraceLogIndex, RaftEventRef)>,
    /// Recent reads, keyed by start time, each with the node's applied index when it served the
    /// read. A read is dropped once a later read has the same or a lower index, since that one is
    /// at least as stale.
    reads: BTreeMap<u64, (TraceLogIndex, RaftEventRef)>,
}

/// A read that a node served, with the fields needed to check that it was not stale.
#[derive(Debug, Clone, Copy)]
pub(super) struct TracedRaftRead {
    pub(super) index: TraceLogIndex,
    pub(super) applied: TraceLogIndex,
    pub(super) basis: ReadBasis,
    pub(super) begun_ns: u64,
}

impl ReadFreshnessRule {
    /// Records that the command at log `index` was acknowledged to a client. Reports any read that
    /// began afterwards and did not reflect that command.
    pub(super) fn check_ack(
        &mut self,
        context: RaftTraceContext<'_>,
        index: TraceLogIndex,
        clocks: &ClockMonitor,
        violations: &mut RaftViolations,
    ) {
        let at = context.event_ref;
        // The first later read has the lowest applied index of all later reads, so it is the only
        // one to check.
        if let Some((begun_ns, (applied, read))) =
            self.reads.range(at.mono_ns.saturating_add(1)..).next()
            && *applied < index
        {
            report_stale_read(
                context,
                (at, index),
                (*read, *applied, *begun_ns),
                clocks,
                violations,
            );
        }
        self.record_ack(index, at);
    }

    /// Records that, as of the event `at`, a client has seen the effect of the log up to `index`.
    fn record_ack(&mut self, index: TraceLogIndex, at: RaftEventRef) {
        let before = self.acknowledged.range(..=at.mono_ns).next_back();
        if before.is_some_and(|(_, (known, _))| *known >= index) {
            return;
        }
        while let Some((time_ns, _)) =
            self.acknowledged.range(at.mono_ns..).next().filter(|(_, (known, _))| *known <= index)
        {
            let time_ns = *time_ns;
            self.acknowledged.remove(&time_ns);
        }
        self.acknowledged.insert(at.mono_ns, (index, at));
        if self.acknowledged.len() > RECENT_EVENTS_MAX {
            self.acknowledged.pop_first();
        }
    }

    /// Checks that a ReadIndex or lease read is not stale. The node must have applied its read
    /// index, and every command acknowledged before the read began.
    pub(super) fn check_read(
        &mut self,
        context: RaftTraceContext<'_>,
        read: TracedRaftRead,
        clocks: &ClockMonitor,
        violations: &mut RaftViolations,
    ) {
        if !matches!(read.basis, ReadBasis::ReadIndex | ReadBasis::Lease) {
            return;
        }
        let at = context.event_ref;
        if read.applied < read.index {
            violations.add(RaftTraceRule::ReadFreshness, || {
                let (index, applied) = (read.index, read.applied);
                let message = format!(
                    "{} served a read with read index {index}, but had applied entries only up to \
                     index {applied}",
                    context.node_name()
                );
                (
                    message,
                    vec![at.with_text(format!(
                        "serves a read with read index {index}, applied index {applied}"
                    ))],
                )
            });
        }
        // A read that starts after it ends has an unusable timestamp.
        if read.begun_ns > at.mono_ns {
            return;
        }
        if let Some((_, (index, ack_event))) = self.acknowledged.range(..read.begun_ns).next_back()
            && *index > read.applied
        {
            report_stale_read(
                context,
                (*ack_event, *index),
                (at, read.applied, read.begun_ns),
                clocks,
                violations,
            );
        }
        self.record_read(read, at);
    }

    fn record_read(&mut self, read: TracedRaftRead, at: RaftEventRef) {
        let TracedRaftRead { applied, begun_ns, .. } = read;
        if self.reads.range(begun_ns..).next().is_some_and(|(_, (later, _))| *later <= applied) {
            return;
        }
        while let Some((time_ns, _)) = self
            .reads
            .range(..=begun_ns)
            .next_back()
            .filter(|(_, (earlier, _))| *earlier >= applied)
        {
            let time_ns = *time_ns;
            self.reads.remove(&time_ns);
        }
        self.reads.insert(begun_ns, (applied, at));
        if self.reads.len() > RECENT_EVENTS_MAX {
            self.reads.pop_first();
        }
    }
}

fn report_stale_read(
    context: RaftTraceContext<'_>,
    ack_and_index: (RaftEventRef, TraceLogIndex),
    read_with_index_and_start: (RaftEventRef, TraceLogIndex, u64),
    clocks: &ClockMonitor,
    violations: &mut RaftViolations,
) {
    let ((ack_event, index), (at, applied, begun_ns)) = (ack_and_index, read_with_index_and_start);
    if !clocks.are_comparable(ack_event.node, at.node) {
        return;
    }
    let assumptions = ViolationPreconditions {
        complete_traces: 0,
        comparable_clocks: node_bit(usize::from(ack_event.node)) | node_bit(usize::from(at.node)),
    };
    violations.add_with_preconditions(RaftTraceRule::ReadFreshness, assumptions, || {
        let reader = &context.nodes[usize::from(at.node)].name;
        let responder = &context.nodes[usize::from(ack_event.node)].name;
        let ahead_us = begun_ns.saturating_sub(ack_event.mono_ns) / 1_000;
        let message = format!(
            "{reader} served a read at applied index {applied}, although {responder} had \
             acknowledged index {index} to a client {ahead_us} us before the read began"
        );
        let evidence = vec![
            ack_event.with_text(format!("responds ok for index {index}")),
            at.with_text(format!("serves a read at applied index {applied}")),
        ];
        (message, evidence)
    });
}
