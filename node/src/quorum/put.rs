//! The coordinator's state machine for a put or delete: reads versions from a majority, assigns a
//! higher one, sends the value to all replicas and counts durable acknowledgements. A delete writes
//! a tombstone, which is versioned like any value.

use squall_record::trace::{ValueVersion, VersionVector};

use super::cell::{SiblingSet, VersionedValue};
use super::message::{OpId, QuorumMessage, ReadResponse};
use super::version_source::ObservedVersions;
use crate::members::{NodeIndex, SharedStr};

/// The state of a put or delete in progress.
#[derive(Debug)]
pub(super) struct CoordinatedPut {
    pub(super) key: SharedStr,
    /// The value to write; `None` for a delete.
    pub(super) value: Option<SharedStr>,
    homes: Vec<NodeIndex>,
    stage: PutPhase,
}

/// The phase of a put. No replica can hold the value before the second phase, so a failure until
/// then is definite.
#[derive(Debug)]
enum PutPhase {
    Versions { answered: Vec<NodeIndex>, seen: ObservedVersions },
    Acknowledgements { cell: SiblingSet, version: ValueVersion, acks: Vec<NodeIndex> },
}

impl CoordinatedPut {
    pub(super) fn new(
        key: SharedStr,
        value: Option<SharedStr>,
        homes: Vec<NodeIndex>,
    ) -> CoordinatedPut {
        CoordinatedPut {
            key,
            value,
            homes,
            stage: PutPhase::Versions { answered: Vec::new(), seen: ObservedVersions::default() },
        }
    }

    /// Records a replica's response to the version read. Returns true once `majority` replicas have
    /// responded.
    pub(super) fn on_version_reply(
        &mut self,
        from: NodeIndex,
        response: &ReadResponse,
        majority: usize,
    ) -> bool {
        let PutPhase::Versions { answered, seen } = &mut self.stage else {
            return false;
        };
        if answered.contains(&from) || !self.homes.contains(&from) {
            return false;
        }
        answered.push(from);
        seen.counter = seen.counter.max(response.floor);
        for VersionedValue { version, vector, .. } in response.siblings.iter() {
            seen.counter = seen.counter.max(version.counter);
            seen.vector.join(vector);
        }
        answered.len() >= majority
    }

    /// Returns the highest version counter and the merged version vector that the replicas reported
    /// in the put's first phase.
    pub(super) fn versions_reported_by_replicas(&self) -> ObservedVersions {
        match &self.stage {
            PutPhase::Versions { seen, .. } => seen.clone(),
            PutPhase::Acknowledgements { .. } => ObservedVersions::default(),
        }
    }

    /// Gives the put its version and moves on to writing the value to the replicas. Call it only
    /// once, so that retries use the same version.
    pub(super) fn assign_version(&mut self, version: ValueVersion, vector: VersionVector) {
        assert!(
            matches!(self.stage, PutPhase::Versions { .. }),
            "a put must be assigned only one version"
        );
        let cell = SiblingSet::from_value(VersionedValue {
            version: version.clone(),
            value: self.value.clone(),
            vector,
        });
        self.stage = PutPhase::Acknowledgements { cell, version, acks: Vec::new() };
    }

    /// Records an acknowledgement. Returns true once W replicas have acknowledged.
    pub(super) fn on_write_ack(&mut self, from: NodeIndex, write_quorum: usize) -> bool {
        let PutPhase::Acknowledgements { acks, .. } = &mut self.stage else {
            return false;
        };
        if !acks.contains(&from) && self.homes.contains(&from) {
            acks.push(from);
        }
        acks.len() >= write_quorum
    }

    /// Returns the put's version, or `None` if it is still in its first phase and has not chosen
    /// one.
    pub(super) fn version(&self) -> Option<&ValueVersion> {
        match &self.stage {
            PutPhase::Versions { .. } => None,
            PutPhase::Acknowledgements { version, .. } => Some(version),
        }
    }

    /// Returns the replicas that have acknowledged the write.
    pub(super) fn acks(&self) -> &[NodeIndex] {
        match &self.stage {
            PutPhase::Versions { .. } => &[],
            PutPhase::Acknowledgements { acks, .. } => acks,
        }
    }

    /// Returns the written value and the home replicas that have not acknowledged it; `None` before
    /// the write phase.
    pub(super) fn unacknowledged_write(&self) -> Option<(&SiblingSet, Vec<NodeIndex>)> {
        match &self.stage {
            PutPhase::Versions { .. } => None,
            PutPhase::Acknowledgements { cell, acks, .. } => Some((
                cell,
                self.homes.iter().copied().filter(|home| !acks.contains(home)).collect(),
            )),
        }
    }

    /// Returns the requests for the replicas that have not responded in the current phase. Retries
    /// are identical, because the version never changes.
    pub(super) fn outstanding_requests(&self, op: OpId) -> Vec<(NodeIndex, QuorumMessage)> {
        let (answered, message) = match &self.stage {
            PutPhase::Versions { answered, .. } => {
                let read = QuorumMessage::Read {
                    op,
                    key: self.key.clone(),
                    value_wanted: false,
                    digest: false,
                };
                (answered, Some(read))
            }
            PutPhase::Acknowledgements { cell, acks, .. } => {
                (acks, QuorumMessage::new_write(op, self.key.clone(), cell))
            }
        };
        let unanswered = self.homes.iter().copied().filter(|home| !answered.contains(home));
        message
            .map(|message| unanswered.map(|home| (home, message.clone())).collect())
            .unwrap_or_default()
    }
}
