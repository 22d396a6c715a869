//! A client for the wire protocol of Squall's built-in stores, written from node/PROTOCOL.md and
//! independently of `squall-node`.
//!
//! Sharing the node's codec would hide bugs in that codec. The golden frames in `node/tests/golden`
//! keep the two implementations compatible.

use crate::host::sandbox::connect_as_client;

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use squall_workloads::IdempotencyKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Maximum frame size that either side accepts.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// The body of a client request to a built-in store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WireRequest<'a> {
    /// Reads the value of a key.
    Get { key: &'a str },
    /// Stores a value under a key.
    Put { key: &'a str, value: &'a str },
    /// Deletes a key.
    Delete { key: &'a str },
    /// Stores a value if the key holds an expected one.
    Cas {
        key: &'a str,
        /// The value that the key must hold; `None` if the key must not exist.
        expect: Option<&'a str>,
        value: &'a str,
    },
    /// Appends text to a key's value.
    Append { key: &'a str, value: &'a str },
    /// Reads and writes several keys atomically.
    Transaction {
        /// The micro-operations, in execution order.
        parts: &'a [WireMicroOp<'a>],
    },
    /// Opens a client session, which deduplicates retried commands.
    Session {},
    /// Changes the set of voters.
    Change {
        /// Nodes to add as voters.
        add: &'a [String],
        /// Nodes to remove from the cluster.
        remove: &'a [String],
    },
    /// Transfers leadership to another node.
    Transfer { to: &'a str },
    /// Queries the node's status.
    Status {},
    /// Queries which nodes replicate a key.
    Replicas { key: &'a str },
}

/// One micro-operation of a transaction request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WireMicroOp<'a> {
    /// Reads the value of a key.
    Get { key: &'a str },
    /// Stores a value under a key.
    Put { key: &'a str, value: String },
    /// Appends text to a key's value.
    Append { key: &'a str, value: String },
    /// Adds `amount` to a key's numeric value.
    Add {
        key: &'a str,
        amount: i64,
        /// The initial value to assume if the key does not exist.
        opening: i64,
    },
}

/// The body of a reply from a built-in store.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WireReply {
    /// The reply to a get.
    Value {
        /// `None` if the key was never written.
        value: Option<String>,
        /// The value's version, in a store-specific format.
        #[serde(default)]
        version: Value,
    },
    /// The reply to a get from a store that keeps concurrent values.
    Siblings {
        /// All concurrent values; empty if the key was never written.
        values: Vec<WireSibling>,
    },
    /// The reply to a successful put, append or delete.
    Stored {
        /// The version assigned to the write.
        #[serde(default)]
        version: Value,
    },
    /// The reply to a compare-and-set.
    Cas {
        /// Whether the key held the expected value.
        swapped: bool,
        /// The value that the key held.
        #[serde(default)]
        seen: Option<String>,
    },
    /// The reply to a transaction.
    Transaction {
        committed: bool,
        /// The value that each micro-operation read.
        seen: Vec<Option<String>>,
    },
    /// The reply to a request to open a session.
    Session { id: u64 },
    /// The membership change is committed.
    Members {},
    /// Leadership has moved to another node.
    Transferred {},
    /// The request definitely had no effect.
    Failed(WireErrorDetails),
    /// The request may have taken effect, or may still do so.
    Unknown(WireErrorDetails),
    /// The reply to a replica query.
    Replicas {
        /// The key's home replicas, in ring order.
        nodes: Vec<String>,
    },
    /// The reply to a status query.
    Status(serde_json::Map<String, Value>),
}

/// One of the concurrent values of a key.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(crate) struct WireSibling {
    /// The value; `None` for a tombstone.
    pub(crate) value: Option<String>,
    /// The value's version, in a store-specific format.
    #[serde(default)]
    pub(crate) version: Value,
}

/// The error details in a `Failed` or `Unknown` reply.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct WireErrorDetails {
    /// A short error code, such as `no-quorum` or `timeout`.
    pub(crate) kind: String,
    /// A human-readable description.
    #[serde(default)]
    pub(crate) message: String,
    /// The current leader, if the node knows it.
    #[serde(default)]
    pub(crate) leader: Option<String>,
}

#[derive(Serialize)]
struct WireRequestFrame<'a> {
    v: u32,
    header: WireRequestHeader<'a>,
    body: &'a WireRequest<'a>,
}

#[derive(Serialize)]
struct WireRequestHeader<'a> {
    id: u64,
    client: &'a str,
    seq: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<u64>,
    deadline_ms: u64,
}

#[derive(Deserialize)]
struct WireReplyFrame {
    v: u32,
    header: WireReplyHeader,
    body: WireReply,
}

#[derive(Deserialize)]
struct WireReplyHeader {
    id: u64,
}

/// An error that makes a connection to a node unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    /// The connection broke or could not be made.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The peer sent something that is not a valid reply.
    #[error("malformed response: {0}")]
    Malformed(String),
}

/// A connection to one node of a built-in store, with one request in flight at a time.
pub(crate) struct WireConnection {
    stream: TcpStream,
    client: String,
    next_id: u64,
    out: Vec<u8>,
    input: Vec<u8>,
}

impl WireConnection {
    /// Connects within `timeout`.
    pub(crate) async fn open(
        address: SocketAddr,
        client: &str,
        timeout: Duration,
    ) -> Result<WireConnection, WireError> {
        let stream = tokio::time::timeout(timeout, connect_as_client(address))
            .await
            .map_err(|_| timeout_error("connection"))??;
        stream.set_nodelay(true)?;
        Ok(WireConnection {
            stream,
            client: client.to_owned(),
            next_id: 0,
            out: Vec::new(),
            input: Vec::new(),
        })
    }

    /// Encodes a request; [`WireConnection::exchange`] sends it. A store with sessions uses
    /// `session` and `idempotency_key` to detect duplicate operations.
    pub(crate) fn encode_request(
        &mut self,
        request: &WireRequest<'_>,
        idempotency_key: IdempotencyKey,
        session: Option<u64>,
        deadline: Duration,
    ) {
        self.next_id += 1;
        let header = WireRequestHeader {
            id: self.next_id,
            client: &self.client,
            seq: idempotency_key.0,
            session,
            deadline_ms: u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX),
        };
        encode_frame(&WireRequestFrame { v: 1, header, body: request }, &mut self.out);
    }

    /// Sends the encoded request and awaits its reply. Replies to earlier, abandoned requests are
    /// skipped by their id.
    pub(crate) async fn exchange(&mut self) -> Result<WireReply, WireError> {
        self.stream.write_all(&self.out).await?;
        loop {
            let reply = self.read_reply().await?;
            if reply.header.id == self.next_id {
                return Ok(reply.body);
            }
        }
    }

    async fn read_reply(&mut self) -> Result<WireReplyFrame, WireError> {
        let length = self.stream.read_u32().await? as usize;
        if length == 0 || length > FRAME_BYTES_MAX {
            return Err(WireError::Malformed(format!(
                "invalid frame length of {length} bytes; the limit is {FRAME_BYTES_MAX}"
            )));
        }
        self.input.resize(length, 0);
        self.stream.read_exact(&mut self.input).await?;
        decode_reply(&self.input)
    }
}

/// Timeout of the first connection attempt; it doubles on each retry.
///
/// It can be short, because the kernel accepts connections even if the node is busy. A SYN may be
/// lost while a link comes up, and retrying is faster than waiting 1 s for TCP to resend it.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// Sends one request on a new connection and waits for the reply, all within `timeout`.
pub(crate) async fn request_once(
    address: SocketAddr,
    request: &WireRequest<'_>,
    timeout: Duration,
) -> Result<WireReply, WireError> {
    tokio::time::timeout(timeout, async {
        let mut connection = connect_with_retries(address).await?;
        connection.encode_request(request, IdempotencyKey(1), None, timeout);
        connection.exchange().await
    })
    .await
    .map_err(|_| timeout_error("response"))?
}

/// Connects, retrying on timeouts rather than waiting for a retransmission. Other errors are final.
async fn connect_with_retries(address: SocketAddr) -> Result<WireConnection, WireError> {
    let mut timeout = FIRST_CONNECT_TIMEOUT;
    loop {
        match WireConnection::open(address, "squall", timeout).await {
            Err(WireError::Io(error)) if error.kind() == std::io::ErrorKind::TimedOut => {
                timeout *= 2
            }
            done => return done,
        }
    }
}

fn timeout_error(awaited: &str) -> std::io::Error {
    std::io::Error::new(
        std::io::ErrorKind::TimedOut,
        format!("timed out waiting for the {awaited}"),
    )
}

fn encode_frame(frame: &impl Serialize, out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(&[0; 4]);
    serde_json::to_writer(&mut *out, frame)
        .expect("requests always serialise, and writing to a Vec cannot fail");
    let length = u32::try_from(out.len() - 4).expect("a request is smaller than 4 GiB");
    out[..4].copy_from_slice(&length.to_be_bytes());
}

fn decode_reply(payload: &[u8]) -> Result<WireReplyFrame, WireError> {
    let frame: WireReplyFrame =
        serde_json::from_slice(payload).map_err(|error| WireError::Malformed(error.to_string()))?;
    if frame.v == 0 || frame.v > 2 {
        return Err(WireError::Malformed(format!(
            "unsupported protocol version {}; only versions 1 and 2 are supported",
            frame.v
        )));
    }
    Ok(frame)
}

#[cfg(test)]
mod tests;
