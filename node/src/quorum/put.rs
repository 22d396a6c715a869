//! The coordinator's state machine for a put or delete: reads versions from a majority, assigns a
//! higher one, sends the value to all replicas and counts durable acknowledgements. A delete writes
//! a tombstone, which is versioned like any value.

use super::cell::{Cell, Stored};
use super::message::{OpId, QuorumMessage, Shown};
use super::version_source::Seen;
use crate::members::{NodeIndex, Text};
use crate::vector::Vector;
use crate::version::Version;

/// The state of a put or delete in progress.
#[derive(Debug)]
pub(super) struct Put {
    pub(super) key: Text,
    /// The value to write; `None` for a delete.
    pub(super) value: Option<Text>,
    homes: Vec<NodeIndex>,
    stage: Stage,
}

/// The phase of a put. No replica can hold the value before the second phase, so a failure until
/// then is definite.
#[derive(Debug)]
enum Stage {
    Versions { answered: Vec<NodeIndex>, seen: Seen },
    Acknowledgements { cell: Cell, version: Version, acks: Vec<NodeIndex> },
}

impl Put {
    pub(super) fn new(key: Text, value: Option<Text>, homes: Vec<NodeIndex>) -> Put {
        Put {
            key,
            value,
            homes,
            stage: Stage::Versions { answered: Vec::new(), seen: Seen::default() },
        }
    }

    /// Records a replica's response to the version read. Returns true once `majority` replicas have
    /// responded.
    pub(super) fn on_version(&mut self, from: NodeIndex, shown: &Shown, majority: usize) -> bool {
        let Stage::Versions { answered, seen } = &mut self.stage else {
            return false;
        };
        if answered.contains(&from) || !self.homes.contains(&from) {
            return false;
        }
        answered.push(from);
        seen.counter = seen.counter.max(shown.floor);
        for Stored { version, vector, .. } in shown.cell.iter() {
            seen.counter = seen.counter.max(version.counter);
            seen.vector.join(vector);
        }
        answered.len() >= majority
    }

    /// Returns the highest counter and the joined version vector from the version read.
    pub(super) fn seen(&self) -> Seen {
        match &self.stage {
            Stage::Versions { seen, .. } => seen.clone(),
            Stage::Acknowledgements { .. } => Seen::default(),
        }
    }

    /// Assigns the put's version, which never changes, and enters the write phase.
    pub(super) fn assign(&mut self, version: Version, vector: Vector) {
        assert!(
            matches!(self.stage, Stage::Versions { .. }),
            "a put must be assigned only one version"
        );
        let cell = Cell::of(Stored { version: version.clone(), value: self.value.clone(), vector });
        self.stage = Stage::Acknowledgements { cell, version, acks: Vec::new() };
    }

    /// Records an acknowledgement. Returns true once W replicas have acknowledged.
    pub(super) fn on_ack(&mut self, from: NodeIndex, w: usize) -> bool {
        let Stage::Acknowledgements { acks, .. } = &mut self.stage else {
            return false;
        };
        if !acks.contains(&from) && self.homes.contains(&from) {
            acks.push(from);
        }
        acks.len() >= w
    }

    /// Returns the assigned version; `None` while the value cannot have left this node.
    pub(super) fn version(&self) -> Option<&Version> {
        match &self.stage {
            Stage::Versions { .. } => None,
            Stage::Acknowledgements { version, .. } => Some(version),
        }
    }

    /// Returns the replicas that have acknowledged the write.
    pub(super) fn acks(&self) -> &[NodeIndex] {
        match &self.stage {
            Stage::Versions { .. } => &[],
            Stage::Acknowledgements { acks, .. } => acks,
        }
    }

    /// Returns the written value and the home replicas that have not acknowledged it; `None` before
    /// the write phase.
    pub(super) fn missing(&self) -> Option<(&Cell, Vec<NodeIndex>)> {
        match &self.stage {
            Stage::Versions { .. } => None,
            Stage::Acknowledgements { cell, acks, .. } => Some((
                cell,
                self.homes.iter().copied().filter(|home| !acks.contains(home)).collect(),
            )),
        }
    }

    /// Returns the requests for the replicas that have not responded in the current phase. Retries
    /// are identical, because the version never changes.
    pub(super) fn calls(&self, op: OpId) -> Vec<(NodeIndex, QuorumMessage)> {
        let (answered, message) = match &self.stage {
            Stage::Versions { answered, .. } => {
                let read = QuorumMessage::Read {
                    op,
                    key: self.key.clone(),
                    value_wanted: false,
                    digest: false,
                };
                (answered, Some(read))
            }
            Stage::Acknowledgements { cell, acks, .. } => {
                (acks, QuorumMessage::write(op, self.key.clone(), cell))
            }
        };
        let open = self.homes.iter().copied().filter(|home| !answered.contains(home));
        message
            .map(|message| open.map(|home| (home, message.clone())).collect())
            .unwrap_or_default()
    }
}
