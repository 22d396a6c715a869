//! The messages between quorum nodes.
//!
//! Every message that carries a value includes the sender's operation ID, and every response echoes
//! it. IDs increase, so a replica can reject all operations that started before a given point (see
//! `reaper`).

use serde::{Deserialize, Serialize};

use super::cell::{SiblingSet, VersionedValue};
use crate::members::SharedStr;
use crate::vector::VersionVector;
use crate::version::ValueVersion;

/// Identifies one operation of a coordinator. It includes the incarnation, so that a response to an
/// earlier incarnation is never counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OpId {
    /// The coordinator's incarnation number.
    pub incarnation: u64,
    /// Sequence number within the incarnation, starting at 1.
    pub number: u64,
}

/// A value of a key, other than the newest, in a message. Only version vectors produce siblings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageSibling {
    /// The version of the value.
    pub version: ValueVersion,
    /// The value; `None` for a tombstone, or if values were not requested.
    pub value: Option<SharedStr>,
    /// The write's version vector.
    #[serde(default, skip_serializing_if = "VersionVector::is_empty")]
    pub vector: VersionVector,
}

/// A protocol message between two quorum nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuorumMessage {
    /// Requests a replica's durable state of a key.
    Read {
        /// The coordinator's operation.
        op: OpId,
        /// The key to read.
        key: SharedStr,
        /// Whether to return values; false if versions suffice.
        value_wanted: bool,
        /// Whether to return a checksum instead of the values.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        digest: bool,
    },
    /// The response to `Read`.
    ReadReply {
        /// The coordinator's operation.
        op: OpId,
        /// The newest durable version; `None` if the replica does not have the key.
        version: Option<ValueVersion>,
        /// The newest value, if values were requested and the key is not deleted.
        value: Option<SharedStr>,
        /// Whether values were requested and the newest version is a tombstone.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        deleted: bool,
        /// The version vector of the newest write.
        #[serde(default, skip_serializing_if = "VersionVector::is_empty")]
        vector: VersionVector,
        /// The values that are concurrent with the newest.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        siblings: Vec<MessageSibling>,
        /// A checksum of all versions and values, if a digest was requested.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        checksum: Option<u32>,
        /// The highest counter of any tombstone that the replica has purged. New versions must
        /// exceed it.
        #[serde(default, skip_serializing_if = "is_zero")]
        floor: u64,
    },
    /// Asks a replica to store values durably, unless it holds superseding ones.
    Write {
        /// The sender's operation.
        op: OpId,
        /// The key to write.
        key: SharedStr,
        /// The newest version.
        version: ValueVersion,
        /// The newest value; `None` deletes the key.
        value: Option<SharedStr>,
        /// The version vector of the newest write.
        #[serde(default, skip_serializing_if = "VersionVector::is_empty")]
        vector: VersionVector,
        /// The values that are concurrent with the newest.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        siblings: Vec<MessageSibling>,
    },
    /// Acknowledges that all values of a `Write`, or superseding ones, are durable.
    WriteReply {
        /// The sender's operation.
        op: OpId,
    },
    /// Anti-entropy: lists the sender's versions of the keys in a range that both nodes replicate.
    Compare {
        /// Exclusive start of the key range; `None` if unbounded.
        after: Option<SharedStr>,
        /// Inclusive end of the key range; `None` if unbounded.
        until: Option<SharedStr>,
        /// The sender's keys with their versions, in key order.
        held: Vec<(SharedStr, Vec<ValueVersion>)>,
    },
    /// Anti-entropy: requests the receiver's values for some keys.
    Want {
        /// The keys for which the sender lacks versions.
        keys: Vec<SharedStr>,
    },
    /// Before a tombstone is purged, asks a member which operations it has started and finished,
    /// and whether it holds a hint for the key.
    Fence {
        /// The reaper's operation.
        op: OpId,
        /// The key whose tombstone is to be purged.
        key: SharedStr,
    },
    /// The response to `Fence`.
    FenceReply {
        /// The reaper's operation.
        op: OpId,
        /// The last operation that the member started.
        last: OpId,
        /// The highest ID up to which all of the member's operations have finished.
        closed: OpId,
        /// Whether the member holds a hint for the key.
        hinted: bool,
    },
    /// Tells a replica to purge a tombstone if it is the key's only sibling, and from then on to
    /// reject writes from operations up to the fences.
    Reap {
        /// The deleted key.
        key: SharedStr,
        /// The tombstone's version.
        version: ValueVersion,
        /// For each member, the last operation from which an older value could still arrive.
        fences: Vec<(SharedStr, OpId)>,
    },
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A replica's response to a read, decoded from a `ReadReply`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReadResponse {
    /// The replica's siblings; their values are omitted unless `has_values`.
    pub(super) cell: SiblingSet,
    pub(super) has_values: bool,
    pub(super) checksum: Option<u32>,
    pub(super) floor: u64,
}

/// How much a read asks a replica to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadDetail {
    Versions,
    Digest,
    Values,
}

impl QuorumMessage {
    /// Builds a `Write` message with all siblings of `cell`; `None` if it is empty.
    pub(super) fn write(op: OpId, key: SharedStr, cell: &SiblingSet) -> Option<QuorumMessage> {
        let VersionedValue { version, value, vector } = cell.newest()?.clone();
        let siblings = older_siblings(cell, true);
        Some(QuorumMessage::Write { op, key, version, value, vector, siblings })
    }

    /// Builds the response to a `Read` from the replica's siblings of the key.
    pub(super) fn read_reply(
        op: OpId,
        cell: Option<&SiblingSet>,
        detail: ReadDetail,
        floor: u64,
    ) -> QuorumMessage {
        let has_values = detail == ReadDetail::Values;
        let newest = cell.and_then(SiblingSet::newest);
        QuorumMessage::ReadReply {
            op,
            version: newest.map(|newest| newest.version.clone()),
            value: newest.filter(|_| has_values).and_then(|newest| newest.value.clone()),
            deleted: has_values && newest.is_some_and(|newest| newest.value.is_none()),
            vector: newest.map(|newest| newest.vector.clone()).unwrap_or_default(),
            siblings: cell.map(|cell| older_siblings(cell, has_values)).unwrap_or_default(),
            checksum: cell.filter(|_| detail == ReadDetail::Digest).map(SiblingSet::checksum),
            floor,
        }
    }
}

fn older_siblings(cell: &SiblingSet, has_values: bool) -> Vec<MessageSibling> {
    let others = cell.iter().rev().skip(1);
    others
        .map(|VersionedValue { version, value, vector }| MessageSibling {
            version: version.clone(),
            value: value.clone().filter(|_| has_values),
            vector: vector.clone(),
        })
        .collect()
}

/// Rebuilds a sibling set from the fields of a message.
pub(super) fn sibling_set_from_wire(
    version: ValueVersion,
    value: Option<SharedStr>,
    vector: VersionVector,
    siblings: Vec<MessageSibling>,
) -> SiblingSet {
    let mut cell = SiblingSet::from_value(VersionedValue { version, value, vector });
    for MessageSibling { version, value, vector } in siblings {
        cell.merge(VersionedValue { version, value, vector });
    }
    cell
}
