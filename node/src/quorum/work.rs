//! The coordinator's in-progress work: pending puts and gets, and completed puts that still await
//! acknowledgements.

use super::cell::Cell;
use super::get::Get;
use super::message::{OpId, QuorumMessage};
use super::put::Put;
use crate::members::{NodeIndex, Text};

/// A put that was answered but still awaits acknowledgements from some home replicas.
#[derive(Debug)]
pub(super) struct Trail {
    pub(super) key: Text,
    pub(super) cell: Cell,
    pub(super) missing: Vec<NodeIndex>,
    /// Monotonic time at which the missing acknowledgements turn into hints.
    pub(super) ends_ns: u64,
}

impl Trail {
    pub(super) fn byte_count(&self) -> usize {
        self.key.len() + self.cell.byte_count()
    }
}

/// The protocol state of a pending put or get.
#[derive(Debug)]
pub(super) enum Work {
    Put(Put),
    Get(Get),
}

impl Work {
    pub(super) fn calls(&self, op: OpId) -> Vec<(NodeIndex, QuorumMessage)> {
        match self {
            Work::Put(put) => put.calls(op),
            Work::Get(get) => get.calls(op),
        }
    }

    /// Returns the home replicas known to durably hold the put's value or the get's result.
    pub(super) fn acks(&self) -> &[NodeIndex] {
        match self {
            Work::Put(put) => put.acks(),
            Work::Get(get) => get.holders(),
        }
    }

    pub(super) fn byte_count(&self) -> usize {
        match self {
            Work::Put(put) => put.key.len() + put.value.as_ref().map_or(0, |value| value.len()),
            Work::Get(get) => get.key.len(),
        }
    }
}
