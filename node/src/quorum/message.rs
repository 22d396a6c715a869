//! The messages between quorum nodes.
//!
//! Every message that carries a value includes the sender's operation ID, and every response echoes
//! it. IDs increase, so a replica can reject all operations that started before a given point (see
//! `reaper`).

use serde::{Deserialize, Serialize};
use squall_record::trace::{ValueVersion, VersionVector};

use super::cell::{SiblingSet, VersionedValue};
use crate::members::SharedStr;

/// Identifies one operation of a coordinator. It includes the incarnation, so that a response to an
/// earlier incarnation is never counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OpId {
    /// The coordinator's incarnation number.
    pub incarnation: u64,
    /// Sequence number within the incarnation, starting at 1.
    pub number: u64,
}

/// A value that is concurrent with a key's newest value, as sent in a message. Keys have such
/// values only if the store uses version vectors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConcurrentValue {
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
        /// ID of the coordinator's operation, which the reply echoes.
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
        /// Operation ID copied from the `Read` that this answers.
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
        siblings: Vec<ConcurrentValue>,
        /// A checksum of all versions and values, if a digest was requested.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        checksum: Option<u32>,
        /// The highest version counter among the tombstones that the replica has purged. A new
        /// write must use a higher counter.
        #[serde(default, skip_serializing_if = "is_zero")]
        floor: u64,
    },
    /// Asks a replica to store values durably, unless it holds superseding ones.
    Write {
        /// ID of the sender's operation, which the reply echoes.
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
        siblings: Vec<ConcurrentValue>,
    },
    /// Acknowledges that all values of a `Write`, or superseding ones, are durable.
    WriteReply {
        /// Operation ID copied from the `Write` that this acknowledges.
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
        /// The keys for which the receiver has versions that the sender is missing.
        keys: Vec<SharedStr>,
    },
    /// Prepares to purge a tombstone by finding out whether an older write could still arrive. Asks
    /// a node which operations it has started and finished, and whether it holds a hint for the
    /// key.
    Fence {
        /// ID of the tombstone purge that sends this request, which the reply echoes.
        op: OpId,
        /// The key whose tombstone is to be purged.
        key: SharedStr,
    },
    /// The response to `Fence`.
    FenceReply {
        /// Operation ID copied from the `Fence` that this answers.
        op: OpId,
        /// The last operation that the member started.
        last: OpId,
        /// The replying node has finished all of its operations up to and including this ID.
        closed: OpId,
        /// Whether the member holds a hint for the key.
        hinted: bool,
    },
    /// Tells a replica to purge a tombstone, unless the key has concurrent values. The replica then
    /// rejects writes from older operations (see `fences`), so that a delayed write cannot
    /// resurrect the key.
    Reap {
        /// The deleted key.
        key: SharedStr,
        /// The tombstone's version.
        version: ValueVersion,
        /// A cut-off operation ID for each node. Writes from that node's operations up to this ID
        /// are rejected, because they could be older than the tombstone.
        fences: Vec<(SharedStr, OpId)>,
    },
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A replica's response to a read, decoded from a `ReadReply`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReadResponse {
    /// The concurrent versions of the key that the replica holds. They include their values only if
    /// `has_values` is set.
    pub(super) siblings: SiblingSet,
    pub(super) has_values: bool,
    pub(super) checksum: Option<u32>,
    pub(super) floor: u64,
}

/// How much a read asks a replica to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadReplyContent {
    Versions,
    Digest,
    Values,
}

impl QuorumMessage {
    /// Builds a `Write` message that carries all of `values`; `None` if there are none.
    pub(super) fn new_write(
        op: OpId,
        key: SharedStr,
        values: &SiblingSet,
    ) -> Option<QuorumMessage> {
        let VersionedValue { version, value, vector } = values.newest()?.clone();
        let siblings = siblings_except_newest(values, true);
        Some(QuorumMessage::Write { op, key, version, value, vector, siblings })
    }

    /// Builds the reply to a `Read`. `stored` holds the replica's versions of the key, if it has
    /// any.
    pub(super) fn new_read_reply(
        op: OpId,
        stored: Option<&SiblingSet>,
        content: ReadReplyContent,
        max_purged_counter: u64,
    ) -> QuorumMessage {
        let has_values = content == ReadReplyContent::Values;
        let newest = stored.and_then(SiblingSet::newest);
        QuorumMessage::ReadReply {
            op,
            version: newest.map(|newest| newest.version.clone()),
            value: newest.filter(|_| has_values).and_then(|newest| newest.value.clone()),
            deleted: has_values && newest.is_some_and(|newest| newest.value.is_none()),
            vector: newest.map(|newest| newest.vector.clone()).unwrap_or_default(),
            siblings: stored
                .map(|stored| siblings_except_newest(stored, has_values))
                .unwrap_or_default(),
            checksum: stored
                .filter(|_| content == ReadReplyContent::Digest)
                .map(SiblingSet::checksum),
            floor: max_purged_counter,
        }
    }
}

fn siblings_except_newest(siblings: &SiblingSet, include_values: bool) -> Vec<ConcurrentValue> {
    let others = siblings.iter().rev().skip(1);
    others
        .map(|VersionedValue { version, value, vector }| ConcurrentValue {
            version: version.clone(),
            value: value.clone().filter(|_| include_values),
            vector: vector.clone(),
        })
        .collect()
}

/// Rebuilds a sibling set from the fields of a message.
pub(super) fn sibling_set_from_wire(
    version: ValueVersion,
    value: Option<SharedStr>,
    vector: VersionVector,
    siblings: Vec<ConcurrentValue>,
) -> SiblingSet {
    let mut cell = SiblingSet::from_value(VersionedValue { version, value, vector });
    for ConcurrentValue { version, value, vector } in siblings {
        cell.merge(VersionedValue { version, value, vector });
    }
    cell
}
