//! The coordinator's in-progress work: pending puts and gets, and completed puts that still await
//! acknowledgements.

use super::cell::SiblingSet;
use super::get::CoordinatedGet;
use super::message::{OpId, QuorumMessage};
use super::put::CoordinatedPut;
use crate::members::{NodeIndex, SharedStr};

/// A put whose client already has its reply, although some of the key's replicas have yet to
/// acknowledge it.
#[derive(Debug)]
pub(super) struct PartiallyAckedPut {
    pub(super) key: SharedStr,
    pub(super) cell: SiblingSet,
    pub(super) missing: Vec<NodeIndex>,
    /// Monotonic time at which the missing acknowledgements turn into hints.
    pub(super) expires_ns: u64,
}

impl PartiallyAckedPut {
    pub(super) fn byte_count(&self) -> usize {
        self.key.len() + self.cell.byte_count()
    }
}

/// The protocol state of a pending put or get.
#[derive(Debug)]
pub(super) enum QuorumOpState {
    Put(CoordinatedPut),
    Get(CoordinatedGet),
}

impl QuorumOpState {
    pub(super) fn outstanding_requests(&self, op: OpId) -> Vec<(NodeIndex, QuorumMessage)> {
        match self {
            QuorumOpState::Put(put) => put.outstanding_requests(op),
            QuorumOpState::Get(get) => get.unanswered_requests(op),
        }
    }

    /// Returns the home replicas known to durably hold the put's value or the get's result.
    pub(super) fn acks(&self) -> &[NodeIndex] {
        match self {
            QuorumOpState::Put(put) => put.acks(),
            QuorumOpState::Get(get) => get.up_to_date_replicas(),
        }
    }

    pub(super) fn byte_count(&self) -> usize {
        match self {
            QuorumOpState::Put(put) => {
                put.key.len() + put.value.as_ref().map_or(0, |value| value.len())
            }
            QuorumOpState::Get(get) => get.key.len(),
        }
    }
}
