//! The requests and replies exchanged between a client and a node.
//!
//! Replies distinguish definite failures from indeterminate outcomes, because checkers depend on
//! that. `failed` means that the operation did not and never will take effect. `unknown` means that
//! it may have taken effect or may do so later. After `unknown`, a client must not resend a put as
//! if it were the same operation, because the value could be written twice.

use serde::{Deserialize, Serialize};

use super::{Empty, FORMAT_VERSION, Part};
use crate::members::Text;
use crate::status::Status;
use crate::vector::Vector;
use crate::version::Version;

/// A request frame from a client to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Format version of the sender.
    pub v: u32,
    /// Metadata common to all requests.
    pub header: RequestHeader,
    /// The requested operation.
    pub body: RequestBody,
}

/// The header of a request. Every field except `id` is optional.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestHeader {
    /// Request ID, chosen by the client and echoed in the reply. Should be unique among a
    /// connection's pending requests.
    pub id: u64,
    /// The client's Lamport timestamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lamport: Option<u64>,
    /// The client's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<Text>,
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
#[serde(rename_all = "snake_case", try_from = "RequestMembers")]
pub enum RequestBody {
    /// Read a key.
    Get {
        /// The key to read.
        key: Text,
    },
    /// Write a key.
    Put {
        /// The key to write.
        key: Text,
        /// The value to write.
        value: Text,
    },
    /// Compare-and-set: write a key if it holds the expected value.
    Cas {
        /// The key to compare and write.
        key: Text,
        /// The expected value; `None` means that the key must not exist.
        expect: Option<Text>,
        /// The value to write if the comparison succeeds.
        value: Text,
    },
    /// Remove a key.
    Delete {
        /// The key to remove.
        key: Text,
    },
    /// Append text to a key's value.
    Append {
        /// The key to append to.
        key: Text,
        /// The text to append.
        value: Text,
    },
    /// Read and write several keys atomically. Raft store only.
    Transaction {
        /// The micro-operations, in execution order.
        parts: Vec<Part>,
    },
    /// Open a session, in which retried commands take effect only once.
    Session {},
    /// Change the set of voting members.
    Change {
        /// Members to add as voters; they first catch up as learners.
        add: Vec<Text>,
        /// Members to remove.
        remove: Vec<Text>,
    },
    /// Transfer leadership to another member.
    Transfer {
        /// The member that should become the leader.
        to: Text,
    },
    /// Query the node's status.
    Status {},
    /// Query which nodes store a key.
    Replicas {
        /// The key to look up.
        key: Text,
    },
    /// A peer's greeting, which turns the connection into a peer link.
    Hello(super::Greeting),
}

#[derive(Deserialize)]
struct KeyOnly {
    key: Text,
}

#[derive(Deserialize)]
struct KeyAndValue {
    key: Text,
    value: Text,
}

#[derive(Deserialize)]
struct Swap {
    key: Text,
    #[serde(default)]
    expect: Option<Text>,
    value: Text,
}

#[derive(Deserialize)]
struct Parts {
    parts: Vec<Part>,
}

#[derive(Deserialize)]
struct Members {
    #[serde(default)]
    add: Vec<Text>,
    #[serde(default)]
    remove: Vec<Text>,
}

#[derive(Deserialize)]
struct To {
    to: Text,
}

/// A request body as parsed, before checking that exactly one known field is present.
#[derive(Deserialize)]
struct RequestMembers {
    get: Option<KeyOnly>,
    put: Option<KeyAndValue>,
    cas: Option<Swap>,
    delete: Option<KeyOnly>,
    append: Option<KeyAndValue>,
    transaction: Option<Parts>,
    session: Option<Empty>,
    change: Option<Members>,
    transfer: Option<To>,
    status: Option<Empty>,
    replicas: Option<KeyOnly>,
    hello: Option<super::Greeting>,
}

impl TryFrom<RequestMembers> for RequestBody {
    type Error = &'static str;

    fn try_from(members: RequestMembers) -> Result<RequestBody, Self::Error> {
        let found = [
            members.get.map(|body| RequestBody::Get { key: body.key }),
            members.put.map(|body| RequestBody::Put { key: body.key, value: body.value }),
            members.cas.map(|Swap { key, expect, value }| RequestBody::Cas { key, expect, value }),
            members.delete.map(|body| RequestBody::Delete { key: body.key }),
            members.append.map(|body| RequestBody::Append { key: body.key, value: body.value }),
            members.transaction.map(|Parts { parts }| RequestBody::Transaction { parts }),
            members.session.map(|Empty {}| RequestBody::Session {}),
            members.change.map(|Members { add, remove }| RequestBody::Change { add, remove }),
            members.transfer.map(|body| RequestBody::Transfer { to: body.to }),
            members.status.map(|Empty {}| RequestBody::Status {}),
            members.replicas.map(|body| RequestBody::Replicas { key: body.key }),
            members.hello.map(RequestBody::Hello),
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
pub struct Reply {
    /// Format version of the sender.
    pub v: u32,
    /// Metadata common to all replies.
    pub header: ReplyHeader,
    /// The result of the request.
    pub body: Outcome,
}

impl Reply {
    /// Creates the reply to request `id`, in the current format version.
    pub fn new(id: u64, lamport: u64, node: Text, body: Outcome) -> Reply {
        Reply { v: FORMAT_VERSION, header: ReplyHeader { id, lamport, node }, body }
    }
}

/// The header of a reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyHeader {
    /// ID of the request being answered; 0 if that ID could not be parsed.
    pub id: u64,
    /// The node's Lamport timestamp.
    pub lamport: u64,
    /// The node's name.
    pub node: Text,
}

/// The result of a request. Encoded as an object with exactly one of these fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The result of a get; both fields are null for a key that was never written.
    Value {
        /// The key's value; null, with a version, if the key was deleted.
        value: Option<Text>,
        /// The version of that value.
        version: Option<Version>,
    },
    /// The result of a get with version vectors: every value that has not been superseded.
    /// Concurrent puts yield more than one.
    Siblings {
        /// The values in version order; empty for a key that was never written.
        values: Vec<SiblingSeen>,
    },
    /// A put is durable on W replicas; in the Raft store a put, a delete or an append is committed.
    Stored {
        /// The version assigned to the value or deletion.
        version: Version,
    },
    /// The result of a compare-and-set.
    Cas {
        /// Whether the key held the expected value and was updated.
        swapped: bool,
        /// The key's value before the operation.
        seen: Option<Text>,
        /// The key's version after the operation; `None` if the key does not exist.
        version: Option<Version>,
    },
    /// The result of a transaction.
    Transaction {
        /// Whether the transaction took effect.
        committed: bool,
        /// The value read by each micro-operation; null for a missing key or a write. Empty if the
        /// transaction aborted.
        seen: Vec<Option<Text>>,
        /// The transaction's position in the order of all writes.
        version: Version,
    },
    /// A session was opened.
    Session {
        /// The session ID, to be sent in the header of the session's commands.
        id: u64,
    },
    /// A membership change was committed.
    Members {
        /// The voting members.
        voters: Vec<Text>,
        /// The non-voting members, which only receive the log.
        learners: Vec<Text>,
    },
    /// Leadership was transferred.
    Transferred {
        /// The new leader.
        leader: Text,
    },
    /// The operation definitely did not take effect.
    Failed {
        /// Machine-readable error code: `no-quorum`, `bad-request`, `frame-too-large`, `too-large`,
        /// `overloaded`, `version-exhausted`; in the Raft store also `not-leader`, `transferring`,
        /// `change-refused`.
        kind: Text,
        /// Human-readable error message.
        message: Text,
        /// With `not-leader`, the current leader, if this node knows it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        leader: Option<Text>,
    },
    /// The operation may have taken effect, or may do so later.
    Unknown {
        /// Machine-readable error code: `timeout`; in the Raft store also `leader-changed`,
        /// `session-expired`.
        kind: Text,
        /// Human-readable error message.
        message: Text,
    },
    /// The home replicas of a key, in ring order.
    Replicas {
        /// Names of N nodes.
        nodes: Vec<Text>,
    },
    /// The node's status report.
    Status(Box<Status>),
}

/// One of the concurrent values of a key, as returned to a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiblingSeen {
    /// The value; null where the key was deleted.
    pub value: Option<Text>,
    /// The version of the value.
    pub version: Version,
    /// The write's version vector, including the write itself; it determines which writes are
    /// superseded.
    pub vector: Vector,
}

impl Outcome {
    /// Creates a definite failure with the error code `kind`.
    pub fn failed(kind: &str, message: impl AsRef<str>) -> Outcome {
        Outcome::Failed { kind: kind.into(), message: message.as_ref().into(), leader: None }
    }

    /// Creates a `not-leader` failure, which names the leader if it is known.
    pub fn not_leader(leader: Option<Text>) -> Outcome {
        let message = match &leader {
            Some(leader) => format!("this node is not the leader; send the request to `{leader}`"),
            None => {
                "this node is not the leader and does not know who is; try another node, or retry \
                 later"
                    .to_owned()
            }
        };
        Outcome::Failed { kind: "not-leader".into(), message: message.into(), leader }
    }

    /// Creates an indeterminate result with the error code `kind`.
    pub fn unknown(kind: &str, message: impl AsRef<str>) -> Outcome {
        Outcome::Unknown { kind: kind.into(), message: message.as_ref().into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Request, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    #[test]
    fn skips_unknown_members_everywhere() {
        let text = r#"{"v":2,"new":1,"header":{"id":7,"trace":"x"},"body":{"get":{"key":"k","cache":false},"hint":[1]}}"#;
        let request = parse(text).unwrap();
        assert_eq!(request.body, RequestBody::Get { key: "k".into() });
        assert_eq!(request.header, RequestHeader { id: 7, ..RequestHeader::default() });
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
