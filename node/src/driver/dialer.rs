//! Maintains the outgoing connection to one peer: dials, sends the greeting, serves the link, and
//! redials with backoff when it closes.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::backoff::Backoff;
use super::link::PeerLink;
use super::outbox::Outbox;
use super::shared::{DriverState, LinkSide};
use crate::frame::{FrameDecoder, PEER_PAYLOAD_BYTES_MAX};
use crate::members::NodeIndex;
use crate::message::{FORMAT_VERSION, PeerMessage, RequestBody, RequestFrame, RequestFrameHeader};

/// Connect timeout. The kernel retransmits a lost SYN only after a second, so waiting longer would
/// not help.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Connects to `peer`, and reconnects whenever the link closes. Never returns.
pub(super) async fn keep_connected<M: PeerMessage>(
    shared: Rc<DriverState<M>>,
    peer: NodeIndex,
    address: SocketAddr,
    mut backoff: Backoff,
) {
    let mut last_reason = String::new();
    loop {
        let (reason, was_up) = match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(socket)) => greet_peer_and_serve_link(&shared, peer, socket).await,
            Ok(Err(error)) => (error.to_string(), false),
            Err(_) => ("the connection attempt timed out".to_owned(), false),
        };
        if was_up {
            backoff.reset();
        }
        if was_up || reason != last_reason {
            tracing::info!(
                peer = %shared.members.name(peer), reason, was_up, "not connected to the peer"
            );
        }
        last_reason = reason;
        sleep(backoff.next_wait()).await;
    }
}

/// Sends the handshake on a new connection to `peer`, then exchanges messages until it closes.
/// Returns the reason for closing, and whether the handshake succeeded.
async fn greet_peer_and_serve_link<M: PeerMessage>(
    shared: &Rc<DriverState<M>>,
    peer: NodeIndex,
    mut socket: TcpStream,
) -> (String, bool) {
    // Failures are harmless: the link only responds and closes more slowly.
    let _ = socket.set_nodelay(true);
    let _ = socket.set_zero_linger();
    let outbox = Rc::new(Outbox::default());
    let lamport = Some(shared.lamport.borrow_mut().tick());
    let header = RequestFrameHeader { lamport, ..RequestFrameHeader::default() };
    outbox.push(&RequestFrame {
        v: FORMAT_VERSION,
        header,
        body: RequestBody::Hello(shared.greeting.clone()),
    });
    let mut link = PeerLink {
        shared: Rc::clone(shared),
        peer,
        side: LinkSide::Dialled,
        outbox: Rc::clone(&outbox),
        incarnation: 0,
        registration: None,
    };
    let (from_peer, to_peer) = socket.split();
    let reason = tokio::select! {
        reason = link.read_until_closed(from_peer, FrameDecoder::new(PEER_PAYLOAD_BYTES_MAX)) =>
            reason,
        outcome = outbox.write_to(to_peer) =>
            outcome.err().map_or_else(String::new, |error| error.to_string()),
    };
    (reason, link.registration.is_some())
}
