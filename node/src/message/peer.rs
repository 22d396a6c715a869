//! The frames exchanged between two nodes: the greeting, heartbeats and the core's messages.
//!
//! The dialling node sends the request `hello`, and the other node responds with `welcome`. Both
//! can then send, and the dialler pings. A silent link is replaced regardless of its TCP state,
//! because after a partition TCP can wait many seconds before it retransmits.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{EmptyBody, FORMAT_VERSION};
use crate::members::SharedStr;

/// A message of a replication protocol that nodes can send to each other as JSON.
pub trait PeerMessage: Clone + std::fmt::Debug + Serialize + DeserializeOwned + 'static {}

impl<M: Clone + std::fmt::Debug + Serialize + DeserializeOwned + 'static> PeerMessage for M {}

/// The handshake message that identifies a node and its configuration to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerGreeting {
    /// Name of the sender.
    pub node: SharedStr,
    /// The sender's incarnation number.
    pub incarnation: u64,
    /// Checksum of the settings that determine where keys are stored: the store's mode, members,
    /// hash ring and replication factor. Nodes with different checksums must not communicate.
    pub layout: u32,
}

/// The payload of a frame on a peer link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerFrame<M> {
    /// Format version of the sender.
    pub v: u32,
    /// Metadata common to all peer frames.
    pub header: PeerHeader,
    /// The frame's content: a handshake, a heartbeat or a message of the replication protocol.
    pub body: PeerBody<M>,
}

impl<M> PeerFrame<M> {
    /// Creates a frame in the current format version, with the given Lamport timestamp.
    pub fn new(lamport: u64, body: PeerBody<M>) -> PeerFrame<M> {
        PeerFrame { v: FORMAT_VERSION, header: PeerHeader { lamport }, body }
    }
}

/// The header of a peer frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHeader {
    /// The sender's Lamport timestamp.
    #[serde(default)]
    pub lamport: u64,
}

/// The body of a peer frame. Encoded as an object with one of these fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    rename_all = "snake_case",
    from = "UnvalidatedPeerBody<M>",
    bound(deserialize = "M: Deserialize<'de>")
)]
pub enum PeerBody<M> {
    /// Accepts a peer's greeting (`hello`) and returns this node's own, which establishes the link.
    Welcome(PeerGreeting),
    /// Rejects a `hello`, with the reason.
    Refused(SharedStr),
    /// A heartbeat request.
    Ping {},
    /// A heartbeat response.
    Pong {},
    /// A message of the replication protocol (quorum or Raft).
    Message(M),
    /// A message type unknown to this version. It is ignored, for compatibility with newer peers.
    Other {},
}

#[derive(Deserialize)]
#[serde(bound = "M: Deserialize<'de>")]
struct UnvalidatedPeerBody<M> {
    welcome: Option<PeerGreeting>,
    refused: Option<SharedStr>,
    ping: Option<EmptyBody>,
    pong: Option<EmptyBody>,
    message: Option<M>,
}

impl<M> From<UnvalidatedPeerBody<M>> for PeerBody<M> {
    fn from(raw: UnvalidatedPeerBody<M>) -> PeerBody<M> {
        let UnvalidatedPeerBody { welcome, refused, ping, pong, message } = raw;
        (message.map(PeerBody::Message))
            .or(ping.map(|EmptyBody {}| PeerBody::Ping {}))
            .or(pong.map(|EmptyBody {}| PeerBody::Pong {}))
            .or(welcome.map(PeerBody::Welcome))
            .or(refused.map(PeerBody::Refused))
            .unwrap_or(PeerBody::Other {})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_kind_is_read_as_other() {
        let frame: PeerFrame<u64> =
            serde_json::from_str(r#"{"v":2,"header":{"x":1},"body":{"gossip":{"a":[1,2]}}}"#)
                .unwrap();
        assert_eq!(frame.body, PeerBody::Other {});
        assert_eq!(frame.header.lamport, 0);
    }

    #[test]
    fn frames_survive_the_wire() {
        for body in [
            PeerBody::Ping {},
            PeerBody::Pong {},
            PeerBody::Message(7_u64),
            PeerBody::Refused("no".into()),
        ] {
            let frame = PeerFrame::new(3, body);
            let text = serde_json::to_string(&frame).unwrap();
            assert_eq!(serde_json::from_str::<PeerFrame<u64>>(&text).unwrap(), frame);
        }
    }
}
