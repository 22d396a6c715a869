//! Completes coordinated operations: builds the result, writes the final trace event, and follows
//! up on puts that some home replicas have not acknowledged.

use squall_record::trace::TraceOutcome;
use squall_record::trace::quorum::{QuorumCompletion, QuorumEvent, QuorumFunction};

use super::{Coordinator, NS_PER_MS, PendingQuorumOp};
use crate::bugs::Bug;
use crate::core::NodeClockTimes;
use crate::members::{NodeIndex, SharedStr};
use crate::message::{ReplyBody, SiblingValue};
use crate::quorum::cell::{SiblingSet, VersionedValue};
use crate::quorum::config::{QuorumConfig, VersioningScheme};
use crate::quorum::outgoing::StepOutput;
use crate::quorum::work::{PartiallyAckedPut, QuorumOpState};

/// Maximum number of completed puts that still wait for acknowledgements from their remaining
/// replicas.
///
/// While a replica is unreachable, every put waits like this. Puts beyond the limit are not
/// tracked, and anti-entropy repairs their replicas instead.
const LINGERING_PUTS_MAX: usize = 4096;
const LINGERING_BYTES_MAX: usize = 32 << 20;

impl Coordinator {
    pub(super) fn finish_get(
        &mut self,
        now: NodeClockTimes,
        op_number: u64,
        pending: Box<PendingQuorumOp>,
        out: &mut StepOutput<'_>,
    ) {
        let QuorumOpState::Get(get) = &pending.work else { return };
        let outcome = if self.config.versions == VersioningScheme::Vector {
            let siblings =
                get.merged_result().iter().map(|VersionedValue { version, value, vector }| {
                    SiblingValue {
                        value: value.clone(),
                        version: version.clone(),
                        vector: vector.clone(),
                    }
                });
            ReplyBody::Siblings { values: siblings.collect() }
        } else {
            let newest = get.merged_result().newest();
            ReplyBody::Value {
                value: newest.and_then(|newest| newest.value.clone()),
                version: newest.map(|newest| newest.version.clone()),
            }
        };
        self.finish_operation(now, op_number, pending, outcome, out);
    }

    /// Returns the result of a timed-out operation: indeterminate for a put whose value may have
    /// been sent, otherwise a definite failure.
    pub(super) fn timeout_result(&self, pending: &PendingQuorumOp) -> ReplyBody {
        let QuorumConfig { r, w, .. } = self.config;
        let ms = pending.timeout_ms;
        match &pending.work {
            QuorumOpState::Put(put)
                if put.version().is_some() && self.config.planted.has(Bug::Q20) =>
            {
                ReplyBody::failed(
                    "no-quorum",
                    format!("{} of {w} replicas acknowledged within {ms} ms", put.acks().len()),
                )
            }
            QuorumOpState::Put(put) if put.version().is_some() => ReplyBody::unknown(
                "timeout",
                format!("{} of {w} replicas acknowledged within {ms} ms", put.acks().len()),
            ),
            QuorumOpState::Put(_) => {
                let majority = self.config.majority();
                ReplyBody::failed(
                    "no-quorum",
                    format!(
                        "the write was not attempted: fewer than {majority} replicas reported \
                         their current version of the key within {ms} ms"
                    ),
                )
            }
            QuorumOpState::Get(get) if !get.is_decided() => ReplyBody::failed(
                "no-quorum",
                format!("{} of {r} replicas replied within {ms} ms", get.replies().len()),
            ),
            QuorumOpState::Get(_) => ReplyBody::failed(
                "no-quorum",
                format!("fewer than {w} replicas acknowledged the write-back within {ms} ms"),
            ),
        }
    }

    /// Completes an operation: writes the trace event, then replies to the client.
    pub(super) fn finish_operation(
        &mut self,
        now: NodeClockTimes,
        op_number: u64,
        pending: Box<PendingQuorumOp>,
        outcome: ReplyBody,
        out: &mut StepOutput<'_>,
    ) {
        self.timers.remove(&(pending.wake_ns, op_number));
        self.parked.remove(&op_number);
        self.pending_bytes -= pending.work.byte_count();
        let traced = match &outcome {
            ReplyBody::Failed { .. } => TraceOutcome::Failed,
            ReplyBody::Unknown { .. } => TraceOutcome::Unknown,
            _ => TraceOutcome::Ok,
        };
        let (f, key, version) = match &pending.work {
            QuorumOpState::Put(put) => {
                let f =
                    if put.value.is_some() { QuorumFunction::Put } else { QuorumFunction::Delete };
                (f, put.key.clone(), put.version().cloned())
            }
            QuorumOpState::Get(get) => {
                let newest = get.merged_result().newest();
                (QuorumFunction::Get, get.key.clone(), newest.map(|newest| newest.version.clone()))
            }
        };
        let acks = pending
            .work
            .acks()
            .iter()
            .map(|node| self.config.members.name(*node).clone())
            .collect();
        out.trace(QuorumEvent::Done(QuorumCompletion {
            op: pending.name.clone(),
            f,
            key,
            outcome: traced,
            version,
            acks,
        }));
        out.reply(pending.client, outcome);
        self.follow_up_on_missing_acks(now, op_number, &pending.work, traced == TraceOutcome::Ok);
    }

    /// Follows up on the replicas that have not acknowledged a completed put. After a successful
    /// put, they get one more request timeout to do so. After a failed put, the value is queued for
    /// hinted handoff at once.
    fn follow_up_on_missing_acks(
        &mut self,
        now: NodeClockTimes,
        op_number: u64,
        op_state: &QuorumOpState,
        succeeded: bool,
    ) {
        let QuorumOpState::Put(put) = op_state else { return };
        let Some((cell, missing)) = put
            .unacknowledged_write()
            .filter(|(_, missing)| self.config.upkeep.hints && !missing.is_empty())
        else {
            return;
        };
        if !succeeded {
            return self.queue_hints(&put.key, cell, &missing);
        }
        let lingering = PartiallyAckedPut {
            key: put.key.clone(),
            cell: cell.clone(),
            missing,
            expires_ns: now
                .mono_ns
                .saturating_add(self.config.call_timeout_ms.saturating_mul(NS_PER_MS)),
        };
        if self.lingering.len() < LINGERING_PUTS_MAX
            && self.lingering_bytes + lingering.byte_count() <= LINGERING_BYTES_MAX
        {
            self.lingering_bytes += lingering.byte_count();
            self.timers.insert((lingering.expires_ns, op_number));
            self.lingering.insert(op_number, lingering);
        }
    }

    /// Queues hints for the `missing` replicas. This node needs no hint for itself, because its own
    /// log write is only late, not lost.
    pub(super) fn queue_hints(
        &mut self,
        key: &SharedStr,
        cell: &SiblingSet,
        missing: &[NodeIndex],
    ) {
        for home in missing.iter().filter(|home| **home != self.config.me) {
            let stored = cell.iter().map(|stored| (*home, key.clone(), stored.clone()));
            self.unacknowledged.extend(stored);
        }
    }

    /// Records an acknowledgement that arrives after its put has completed. Returns false if the
    /// put is no longer waiting for any.
    pub(super) fn on_ack_after_put_completed(&mut self, from: NodeIndex, op_number: u64) -> bool {
        let Some(lingering) = self.lingering.get_mut(&op_number) else { return false };
        lingering.missing.retain(|home| *home != from);
        if lingering.missing.is_empty() {
            self.stop_waiting_for_put_acks(op_number);
        }
        true
    }

    pub(super) fn stop_waiting_for_put_acks(
        &mut self,
        op_number: u64,
    ) -> Option<PartiallyAckedPut> {
        let lingering = self.lingering.remove(&op_number)?;
        self.lingering_bytes -= lingering.byte_count();
        self.timers.remove(&(lingering.expires_ns, op_number));
        Some(lingering)
    }
}
