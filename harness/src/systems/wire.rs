//! Reader and writer of our stores' client protocol (node/PROTOCOL.md), written against the
//! document and not against `squall-node`.
//!
//! A codec shared with the node could not find its own bugs; the golden frames in
//! `node/tests/golden` hold the two together.

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use squall_workloads::Stamp;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Longest frame either side accepts, in bytes.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// What a client can ask.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Request<'a> {
    /// The value of a key.
    Get {
        /// The key.
        key: &'a str,
    },
    /// Stores a value.
    Put {
        /// The key.
        key: &'a str,
        /// The value.
        value: &'a str,
    },
    /// Takes the value of a key away.
    Delete {
        /// The key.
        key: &'a str,
    },
    /// Stores a value if the key holds an expected one.
    Cas {
        /// The key.
        key: &'a str,
        /// What it must hold; `None`: it must not exist.
        expect: Option<&'a str>,
        /// The value.
        value: &'a str,
    },
    /// Adds text to the end of a value.
    Append {
        /// The key.
        key: &'a str,
        /// The text.
        value: &'a str,
    },
    /// Reads and writes several keys at once, or none.
    Transaction {
        /// What is done, in this order.
        parts: &'a [Part<'a>],
    },
    /// Opens a session.
    Session {},
    /// Changes who votes.
    Change {
        /// Members that shall vote.
        add: &'a [String],
        /// Members that shall leave.
        remove: &'a [String],
    },
    /// Hands the leadership over.
    Transfer {
        /// To this member.
        to: &'a str,
    },
    /// How the node is.
    Status {},
    /// Which nodes hold a key.
    Replicas {
        /// The key.
        key: &'a str,
    },
}

/// One part of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Part<'a> {
    /// Reads a key.
    Get {
        /// The key.
        key: &'a str,
    },
    /// Stores a value.
    Put {
        /// The key.
        key: &'a str,
        /// The value.
        value: String,
    },
    /// Adds text to the end of a value.
    Append {
        /// The key.
        key: &'a str,
        /// The text.
        value: String,
    },
    /// Adds to a number.
    Add {
        /// The key.
        key: &'a str,
        /// What is added.
        amount: i64,
        /// What the number is where the key does not exist.
        opening: i64,
    },
}

/// What a node answers.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Reply {
    /// To a get.
    Value {
        /// `None` if the key was never written.
        value: Option<String>,
        /// Its version.
        #[serde(default)]
        version: Value,
    },
    /// To a get, where concurrent values are kept side by side.
    Siblings {
        /// All of them; none if the key was never written.
        values: Vec<Sibling>,
    },
    /// To a put or a delete.
    Stored {
        /// The version it got.
        #[serde(default)]
        version: Value,
    },
    /// To a compare-and-set.
    Cas {
        /// Whether the key held what was expected.
        swapped: bool,
        /// What it held.
        #[serde(default)]
        seen: Option<String>,
    },
    /// To a transaction.
    Transaction {
        /// Whether it happened.
        committed: bool,
        /// For each part what it read.
        seen: Vec<Option<String>>,
    },
    /// To a request for a session.
    Session {
        /// Its number.
        id: u64,
    },
    /// To a change of members: it is committed.
    Members {},
    /// To a transfer: another node leads.
    Transferred {},
    /// It certainly did not happen.
    Failed(Note),
    /// It may have happened, then or later.
    Unknown(Note),
    /// To a question for replicas.
    Replicas {
        /// Home replicas, ring order.
        nodes: Vec<String>,
    },
    /// To a question for status.
    Status(serde_json::Map<String, Value>),
}

/// One of several values of a key.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(crate) struct Sibling {
    /// The value; `None` where the key was deleted.
    pub(crate) value: Option<String>,
    /// Its version.
    #[serde(default)]
    pub(crate) version: Value,
}

/// Why an operation did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Note {
    /// A short word: `no-quorum`, `timeout`.
    pub(crate) kind: String,
    /// For a person.
    #[serde(default)]
    pub(crate) message: String,
    /// Who would have answered.
    #[serde(default)]
    pub(crate) leader: Option<String>,
}

#[derive(Serialize)]
struct RequestFrame<'a> {
    v: u32,
    header: RequestHeader<'a>,
    body: &'a Request<'a>,
}

#[derive(Serialize)]
struct RequestHeader<'a> {
    id: u64,
    client: &'a str,
    seq: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<u64>,
    deadline_ms: u64,
}

#[derive(Deserialize)]
struct ReplyFrame {
    v: u32,
    header: ReplyHeader,
    body: Reply,
}

#[derive(Deserialize)]
struct ReplyHeader {
    id: u64,
}

/// Why no reply can be had from a connection any more.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    /// The connection broke or could not be made.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The peer sent something that is no reply.
    #[error("malformed response: {0}")]
    Malformed(String),
}

/// One connection to one node; one request at a time.
pub(crate) struct Connection {
    stream: TcpStream,
    client: String,
    next_id: u64,
    out: Vec<u8>,
    input: Vec<u8>,
}

impl Connection {
    /// Connects within `timeout`.
    pub(crate) async fn open(
        address: SocketAddr,
        client: &str,
        timeout: Duration,
    ) -> Result<Connection, WireError> {
        let stream = tokio::time::timeout(timeout, TcpStream::connect(address))
            .await
            .map_err(|_| timed_out("connection"))??;
        stream.set_nodelay(true)?;
        Ok(Connection {
            stream,
            client: client.to_owned(),
            next_id: 0,
            out: Vec::new(),
            input: Vec::new(),
        })
    }

    /// Encodes a request; [`Connection::exchange`] sends it. `stamp` tells a store with sessions,
    /// within the client's `session`, whether it has seen this operation before.
    pub(crate) fn encode(
        &mut self,
        request: &Request<'_>,
        stamp: Stamp,
        session: Option<u64>,
        deadline: Duration,
    ) {
        self.next_id += 1;
        let header = RequestHeader {
            id: self.next_id,
            client: &self.client,
            seq: stamp.0,
            session,
            deadline_ms: u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX),
        };
        encode_frame(&RequestFrame { v: 1, header, body: request }, &mut self.out);
    }

    /// Sends the encoded request and awaits its reply. Replies to earlier, abandoned requests are
    /// skipped by their id.
    pub(crate) async fn exchange(&mut self) -> Result<Reply, WireError> {
        self.stream.write_all(&self.out).await?;
        loop {
            let reply = self.read_reply().await?;
            if reply.header.id == self.next_id {
                return Ok(reply.body);
            }
        }
    }

    async fn read_reply(&mut self) -> Result<ReplyFrame, WireError> {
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

/// How long the first attempt to connect may take; each further one twice as long. The kernel
/// accepts for a busy node, too; and a first packet lost on a link that is coming up is sent again
/// by TCP only after a second, but by us at once.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// Asks one question on a connection of its own, all within `timeout`.
pub(crate) async fn ask(
    address: SocketAddr,
    request: &Request<'_>,
    timeout: Duration,
) -> Result<Reply, WireError> {
    tokio::time::timeout(timeout, async {
        let mut connection = connect_soon(address).await?;
        connection.encode(request, Stamp(1), None, timeout);
        connection.exchange().await
    })
    .await
    .map_err(|_| timed_out("response"))?
}

/// Connects, and does not wait for a lost packet. A refusal is final.
async fn connect_soon(address: SocketAddr) -> Result<Connection, WireError> {
    let mut patience = FIRST_CONNECT_TIMEOUT;
    loop {
        match Connection::open(address, "squall", patience).await {
            Err(WireError::Io(error)) if error.kind() == std::io::ErrorKind::TimedOut => {
                patience *= 2
            }
            done => return done,
        }
    }
}

fn timed_out(what: &str) -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::TimedOut, format!("timed out waiting for the {what}"))
}

fn encode_frame(frame: &impl Serialize, out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(&[0; 4]);
    serde_json::to_writer(&mut *out, frame)
        .expect("requests hold only strings and numbers, and a vector takes every write");
    let length =
        u32::try_from(out.len() - 4).expect("a key and a value were bounded by whoever typed them");
    out[..4].copy_from_slice(&length.to_be_bytes());
}

fn decode_reply(payload: &[u8]) -> Result<ReplyFrame, WireError> {
    let frame: ReplyFrame =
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
