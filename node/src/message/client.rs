//! The requests and replies exchanged between a client and a node.
//!
//! Replies distinguish definite failures from indeterminate outcomes, because checkers depend on
//! that. `failed` means that the operation did not and never will take effect. `unknown` means that
//! it may have taken effect or may do so later. After `unknown`, a client must not resend a put as
//! if it were the same operation, because the value could be written twice.

use serde::{Deserialize, Serialize};
use squall_record::trace::{ValueVersion, VersionVector};

use super::{EmptyBody, FORMAT_VERSION, TransactionMicroOp};
use crate::members::SharedStr;
use crate::status::NodeStatusReport;

/// A request frame from a client to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestFrame {
    /// Format version of the sender.
    pub v: u32,
    /// Metadata common to all requests.
    pub header: RequestFrameHeader,
    /// The requested operation.
    pub body: RequestBody,
}

/// The header of a request. Every field except `id` is optional.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestFrameHeader {
    /// Request ID, chosen by the client and echoed in the reply. Should be unique among a
    /// connection's pending requests.
    pub id: u64,
    /// The client's Lamport timestamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lamport: Option<u64>,
    /// The client's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<SharedStr>,
    /// The client's sequence number for this operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// The operation's session. With `client` and `seq`, it gives retries exactly-once semantics.
    /// Raft store only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// The client's timeout, in ms from the request's arrival. The node's own timeout applies if it
    /// is shorter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
}

/// The operation that a client requests. Encoded as an object with exactly one of these fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", try_from = "RawRequestBody")]
pub enum RequestBody {
    /// Read a key.
    Get {
        /// The key to read.
        key: SharedStr,
    },
    /// Write a key.
    Put {
        /// The key to write.
        key: SharedStr,
        /// The value to write.
        value: SharedStr,
    },
    /// Compare-and-set: write a key if it holds the expected value.
    Cas {
        /// The key to compare and write.
        key: SharedStr,
        /// The expected value; `None` means that the key must not exist.
        expect: Option<SharedStr>,
        /// The value to write if the comparison succeeds.
        value: SharedStr,
    },
    /// Remove a key.
    Delete {
        /// The key to remove.
        key: SharedStr,
    },
    /// Append text to a key's value.
    Append {
        /// The key to append to.
        key: SharedStr,
        /// The text to append.
        value: SharedStr,
    },
    /// Read and write several keys atomically. Raft store only.
    Transaction {
        /// The micro-operations, in execution order.
        parts: Vec<TransactionMicroOp>,
    },
    /// Open a session, in which retried commands take effect only once.
    Session {},
    /// Change the set of voting members.
    Change {
        /// Members to add as voters; they first catch up as learners.
        add: Vec<SharedStr>,
        /// Members to remove.
        remove: Vec<SharedStr>,
    },
    /// Transfer leadership to another member.
    Transfer {
        /// The member that should become the leader.
        to: SharedStr,
    },
    /// Query the node's status.
    Status {},
    /// Query which nodes store a key.
    Replicas {
        /// The key to look up.
        key: SharedStr,
    },
    /// A peer's greeting, which turns the connection into a peer link.
    Hello(super::PeerGreeting),
}

#[derive(Deserialize)]
struct KeyFields {
    key: SharedStr,
}

#[derive(Deserialize)]
struct KeyValueFields {
    key: SharedStr,
    value: SharedStr,
}

#[derive(Deserialize)]
struct CasFields {
    key: SharedStr,
    #[serde(default)]
    expect: Option<SharedStr>,
    value: SharedStr,
}

#[derive(Deserialize)]
struct TransactionFields {
    parts: Vec<TransactionMicroOp>,
}

#[derive(Deserialize)]
struct MembershipChangeFields {
    #[serde(default)]
    add: Vec<SharedStr>,
    #[serde(default)]
    remove: Vec<SharedStr>,
}

#[derive(Deserialize)]
struct TransferFields {
    to: SharedStr,
}

/// A request body as parsed, before checking that exactly one known field is present.
#[derive(Deserialize)]
struct RawRequestBody {
    get: Option<KeyFields>,
    put: Option<KeyValueFields>,
    cas: Option<CasFields>,
    delete: Option<KeyFields>,
    append: Option<KeyValueFields>,
    transaction: Option<TransactionFields>,
    session: Option<EmptyBody>,
    change: Option<MembershipChangeFields>,
    transfer: Option<TransferFields>,
    status: Option<EmptyBody>,
    replicas: Option<KeyFields>,
    hello: Option<super::PeerGreeting>,
}

impl TryFrom<RawRequestBody> for RequestBody {
    type Error = &'static str;

    fn try_from(raw: RawRequestBody) -> Result<RequestBody, Self::Error> {
        let found = [
            raw.get.map(|body| RequestBody::Get { key: body.key }),
            raw.put.map(|body| RequestBody::Put { key: body.key, value: body.value }),
            raw.cas.map(|CasFields { key, expect, value }| RequestBody::Cas { key, expect, value }),
            raw.delete.map(|body| RequestBody::Delete { key: body.key }),
            raw.append.map(|body| RequestBody::Append { key: body.key, value: body.value }),
            raw.transaction.map(|TransactionFields { parts }| RequestBody::Transaction { parts }),
            raw.session.map(|EmptyBody {}| RequestBody::Session {}),
            raw.change
                .map(|MembershipChangeFields { add, remove }| RequestBody::Change { add, remove }),
            raw.transfer.map(|body| RequestBody::Transfer { to: body.to }),
            raw.status.map(|EmptyBody {}| RequestBody::Status {}),
            raw.replicas.map(|body| RequestBody::Replicas { key: body.key }),
            raw.hello.map(RequestBody::Hello),
        ];
        let mut known = found.into_iter().flatten();
        match (known.next(), known.next()) {
            (Some(body), None) => Ok(body),
            (None, _) => {
                Err("the body contains no known request; expected one of get, put, cas, delete, \
                 append, transaction, session, change, transfer, status, replicas")
            }
            (Some(_), Some(_)) => Err("the body contains more than one request"),
        }
    }
}

/// A reply frame from a node to a client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplyFrame {
    /// Format version of the sender.
    pub v: u32,
    /// Metadata common to all replies.
    pub header: ReplyFrameHeader,
    /// The result of the request.
    pub body: ReplyBody,
}

impl ReplyFrame {
    /// Creates the reply to request `id`, in the current format version.
    pub fn new(id: u64, lamport: u64, node: SharedStr, body: ReplyBody) -> ReplyFrame {
        ReplyFrame { v: FORMAT_VERSION, header: ReplyFrameHeader { id, lamport, node }, body }
    }
}

/// The header of a reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyFrameHeader {
    /// ID of the request being answered; 0 if that ID could not be parsed.
    pub id: u64,
    /// The node's Lamport timestamp.
    pub lamport: u64,
    /// The node's name.
    pub node: SharedStr,
}

/// The result of a request. Encoded as an object with exactly one of these fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplyBody {
    /// The result of a get; both fields are null for a key that was never written.
    Value {
        /// The key's value; null, with a version, if the key was deleted.
        value: Option<SharedStr>,
        /// The version of that value.
        version: Option<ValueVersion>,
    },
    /// The result of a get with version vectors: every value that has not been superseded.
    /// Concurrent puts yield more than one.
    Siblings {
        /// The values in version order; empty for a key that was never written.
        values: Vec<SiblingValue>,
    },
    /// A write succeeded. In the quorum store it is durable on W replicas, and in the Raft store it
    /// is committed.
    Stored {
        /// The version assigned to the value or deletion.
        version: ValueVersion,
    },
    /// The result of a compare-and-set.
    Cas {
        /// Whether the key held the expected value and was updated.
        swapped: bool,
        /// The key's value before the operation.
        seen: Option<SharedStr>,
        /// The key's version after the operation; `None` if the key does not exist.
        version: Option<ValueVersion>,
    },
    /// The result of a transaction.
    Transaction {
        /// Whether the transaction took effect.
        committed: bool,
        /// The value read by each micro-operation; null for a missing key or a write. Empty if the
        /// transaction aborted.
        seen: Vec<Option<SharedStr>>,
        /// The transaction's position in the order of all writes.
        version: ValueVersion,
    },
    /// A session was opened.
    Session {
        /// The session ID, to be sent in the header of the session's commands.
        id: u64,
    },
    /// A membership change was committed.
    Members {
        /// The voting members.
        voters: Vec<SharedStr>,
        /// The non-voting members, which only receive the log.
        learners: Vec<SharedStr>,
    },
    /// Leadership was transferred.
    Transferred {
        /// The new leader.
        leader: SharedStr,
    },
    /// The operation definitely did not take effect.
    Failed {
        /// Machine-readable error code: `no-quorum`, `bad-request`, `frame-too-large`, `too-large`,
        /// `overloaded`, `version-exhausted`; in the Raft store also `not-leader`, `transferring`,
        /// `change-refused`.
        kind: SharedStr,
        /// Human-readable error message.
        message: SharedStr,
        /// With `not-leader`, the current leader, if this node knows it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        leader: Option<SharedStr>,
    },
    /// The operation may have taken effect, or may do so later.
    Unknown {
        /// Machine-readable error code: `timeout`; in the Raft store also `leader-changed`,
        /// `session-expired`.
        kind: SharedStr,
        /// Human-readable error message.
        message: SharedStr,
    },
    /// The nodes that are responsible for storing a key, in their order on the hash ring.
    Replicas {
        /// Names of the key's N replicas.
        nodes: Vec<SharedStr>,
    },
    /// The node's status report.
    Status(Box<NodeStatusReport>),
}

/// One of the concurrent values of a key, as returned to a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiblingValue {
    /// The value; null where the key was deleted.
    pub value: Option<SharedStr>,
    /// The version of the value.
    pub version: ValueVersion,
    /// The write's version vector, including the write itself; it determines which writes are
    /// superseded.
    pub vector: VersionVector,
}

impl ReplyBody {
    /// Creates a definite failure with the error code `kind`.
    pub fn failed(kind: &str, message: impl AsRef<str>) -> ReplyBody {
        ReplyBody::Failed { kind: kind.into(), message: message.as_ref().into(), leader: None }
    }

    /// Creates a `not-leader` failure, which names the leader if it is known.
    pub fn not_leader(leader: Option<SharedStr>) -> ReplyBody {
        let message = match &leader {
            Some(leader) => format!("this node is not the leader; send the request to `{leader}`"),
            None => {
                "this node is not the leader and does not know who is; try another node, or retry \
                 later"
                    .to_owned()
            }
        };
        ReplyBody::Failed { kind: "not-leader".into(), message: message.into(), leader }
    }

    /// Creates an indeterminate result with the error code `kind`.
    pub fn unknown(kind: &str, message: impl AsRef<str>) -> ReplyBody {
        ReplyBody::Unknown { kind: kind.into(), message: message.as_ref().into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<RequestFrame, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    #[test]
    fn skips_unknown_members_everywhere() {
        let text = r#"{"v":2,"new":1,"header":{"id":7,"trace":"x"},"body":{"get":{"key":"k","cache":false},"hint":[1]}}"#;
        let request = parse(text).unwrap();
        assert_eq!(request.body, RequestBody::Get { key: "k".into() });
        assert_eq!(request.header, RequestFrameHeader { id: 7, ..RequestFrameHeader::default() });
    }

    #[test]
    fn refuses_a_body_without_exactly_one_request() {
        assert!(
            parse(r#"{"v":1,"header":{"id":1},"body":{}}"#)
                .unwrap_err()
                .contains("no known request")
        );
        let both = r#"{"v":1,"header":{"id":1},"body":{"get":{"key":"k"},"status":{}}}"#;
        assert!(parse(both).unwrap_err().contains("more than one request"));
    }

    #[test]
    fn refuses_wrong_types_and_missing_members() {
        for text in [
            r#"{"v":1,"header":{"id":-1},"body":{"status":{}}}"#,
            r#"{"v":1,"header":{},"body":{"status":{}}}"#,
            r#"{"v":1,"header":{"id":1},"body":{"put":{"key":"k"}}}"#,
            r#"{"v":1,"header":{"id":1},"body":{"put":{"key":"k","value":5}}}"#,
            r#"{"header":{"id":1},"body":{"status":{}}}"#,
            r#"[]"#,
        ] {
            assert!(parse(text).is_err(), "{text} was accepted");
        }
    }
}
