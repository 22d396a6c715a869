//! A connection between two nodes after the greeting. It carries the core's messages and a
//! heartbeat.
//!
//! The heartbeat is needed because TCP recovers slowly: after a partition, the kernel's
//! retransmission timeout keeps growing. A link that stays silent is therefore dropped and
//! redialled. Silence is counted in ticks of this task, not in elapsed time, so that a node that
//! was paused first reads what arrived in the meantime.

use std::rc::Rc;
use std::time::Duration;

use serde::de::IgnoredAny;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{MissedTickBehavior, interval};

use super::outbox::Outbox;
use super::schema;
use super::shared::{DriverState, InboxItem, LinkGuard, LinkSide};
use crate::core::FrameTimestamp;
use crate::frame::FrameDecoder;
use crate::members::NodeIndex;
use crate::message::{FORMAT_VERSION, PeerBody, PeerFrame, PeerGreeting, PeerMessage};

/// Interval between pings.
const PING_INTERVAL: Duration = Duration::from_millis(150);

/// Number of silent ping intervals after which a link is considered dead. Four tolerates one lost
/// segment, which TCP retransmits after 200 ms.
const SILENT_TICKS_MAX: u32 = 4;

/// Buffer space reserved for each socket read.
pub(super) const READ_BYTES: usize = 64 << 10;

/// One node's end of a connection to a peer.
pub(super) struct PeerLink<M> {
    pub(super) shared: Rc<DriverState<M>>,
    pub(super) peer: NodeIndex,
    pub(super) side: LinkSide,
    pub(super) outbox: Rc<Outbox>,
    /// The peer's incarnation number; 0 until its greeting arrives.
    pub(super) incarnation: u64,
    /// Keeps the link registered for sending; `None` until the greeting is accepted.
    pub(super) registration: Option<LinkGuard<M>>,
}

impl<M: PeerMessage> PeerLink<M> {
    /// Reads and handles frames until the link closes, and returns the reason.
    pub(super) async fn read_until_closed(
        &mut self,
        mut socket: impl AsyncRead + Unpin,
        mut decoder: FrameDecoder,
    ) -> String {
        let mut ticks = interval(PING_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut silent_ticks = 0;
        loop {
            if let Err(reason) = self.handle_frames(&mut decoder).await {
                return reason;
            }
            let space = decoder.input_buffer();
            space.reserve(READ_BYTES);
            tokio::select! {
                outcome = socket.read_buf(space) => match outcome {
                    Ok(0) => return "the peer closed the connection".to_owned(),
                    Ok(_) => silent_ticks = 0,
                    Err(error) => return error.to_string(),
                },
                _ = ticks.tick() => {
                    silent_ticks += 1;
                    if silent_ticks > SILENT_TICKS_MAX {
                        return "the peer stopped responding".to_owned();
                    }
                    if self.side == LinkSide::Dialled {
                        self.send_control(PeerBody::Ping {});
                    }
                }
            }
        }
    }

    /// Handles every complete frame in the decoder.
    async fn handle_frames(&mut self, decoder: &mut FrameDecoder) -> Result<(), String> {
        loop {
            let frame = match decoder.next_payload() {
                Ok(None) => return Ok(()),
                Ok(Some(payload)) => parse_frame::<M>(payload)?,
                Err(error) => return Err(error.to_string()),
            };
            let lamport = frame.header.lamport;
            match frame.body {
                PeerBody::Message(message) if self.registration.is_some() => {
                    // Blocks while the core's inbox is full; TCP flow control then slows the peer.
                    let inbound = InboxItem::Message {
                        from: self.peer,
                        stamp: FrameTimestamp { incarnation: self.incarnation, lamport },
                        message,
                    };
                    self.shared
                        .inbox
                        .send(inbound)
                        .await
                        .map_err(|_| "the node is shutting down".to_owned())?;
                    continue;
                }
                PeerBody::Ping {} => self.send_control(PeerBody::Pong {}),
                PeerBody::Welcome(greeting) if self.side == LinkSide::Dialled => {
                    self.on_welcome(&greeting).await?
                }
                PeerBody::Refused(reason) => {
                    return Err(format!(
                        "the peer rejected the connection: {}",
                        escape_and_truncate(&reason)
                    ));
                }
                PeerBody::Message(_)
                | PeerBody::Welcome(_)
                | PeerBody::Pong {}
                | PeerBody::Other {} => {}
            }
            self.shared.lamport.borrow_mut().observe(lamport);
        }
    }

    async fn on_welcome(&mut self, greeting: &PeerGreeting) -> Result<(), String> {
        validate_peer_greeting(&self.shared, greeting, Some(self.peer))?;
        self.incarnation = greeting.incarnation;
        self.establish().await
    }

    /// Makes this connection available for sending messages, and tells the protocol logic that the
    /// peer is reachable.
    pub(super) async fn establish(&mut self) -> Result<(), String> {
        self.registration = Some(self.shared.register_link(self.peer, self.side, &self.outbox));
        self.shared
            .inbox
            .send(InboxItem::LinkUp { peer: self.peer })
            .await
            .map_err(|_| "the node is shutting down".to_owned())
    }

    /// Sends a connection-level frame, such as a ping, immediately. It does not wait for the event
    /// loop, which may have no event to handle.
    pub(super) fn send_control(&self, body: PeerBody<M>) {
        self.outbox.push(&self.shared.timestamped_peer_frame(body));
        self.outbox.wake();
    }
}

/// Checks that a greeting comes from a compatible cluster member, and returns its index.
pub(super) fn validate_peer_greeting<M>(
    shared: &DriverState<M>,
    greeting: &PeerGreeting,
    expected_peer: Option<NodeIndex>,
) -> Result<NodeIndex, String> {
    let not_a_peer =
        || format!("`{}` is not a peer in this cluster", escape_and_truncate(&greeting.node));
    let peer = shared
        .members
        .index(&greeting.node)
        .filter(|_| greeting.node != shared.greeting.node)
        .ok_or_else(not_a_peer)?;
    if expected_peer.is_some_and(|expected_peer| expected_peer != peer) {
        return Err(format!(
            "expected a different member at this address, but `{}` responded",
            greeting.node
        ));
    }
    if greeting.layout != shared.greeting.layout {
        return Err(format!(
            "`{}` was started with a different member list, --n or --vnodes than this node",
            greeting.node
        ));
    }
    Ok(peer)
}

/// Parses a peer frame. An unparsable frame is skipped if its format version is newer, and is an
/// error otherwise.
fn parse_frame<M: PeerMessage>(payload: &[u8]) -> Result<PeerFrame<M>, String> {
    schema::decode_frame(payload).or_else(|error| {
        match serde_json::from_slice::<PeerFrame<IgnoredAny>>(payload) {
            Ok(newer) if newer.v > FORMAT_VERSION => {
                Ok(PeerFrame { v: newer.v, header: newer.header, body: PeerBody::Other {} })
            }
            _ => Err(format!("cannot decode a frame: {}", escape_and_truncate(&error.to_string()))),
        }
    })
}

/// Escapes and truncates untrusted text for a log or error message.
pub(super) fn escape_and_truncate(text: &str) -> String {
    text.escape_debug().take(200).collect()
}
