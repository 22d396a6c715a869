//! Serves an accepted connection: reads requests and writes replies. If the first request is a
//! peer's greeting, the connection becomes a peer link.

use std::rc::Rc;
use std::time::Duration;

use rustix::net::sockopt;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

use super::link::{self, PeerLink, READ_BYTES};
use super::outbox::Outbox;
use super::shared::{DriverState, InboxItem, LinkSide};
use crate::core::ClientRequestId;
use crate::frame::{FrameDecoder, FrameError, PAYLOAD_BYTES_MAX, PEER_PAYLOAD_BYTES_MAX};
use crate::message::{
    FORMAT_VERSION, FORMAT_VERSION_READ_MAX, PeerBody, PeerGreeting, PeerMessage, ReplyBody,
    RequestBody, RequestFrame, is_supported_version,
};

/// Maximum key length, in bytes.
const KEY_BYTES_MAX: usize = 1024;

/// Maximum payload of a put, in bytes. The reply to a get carries the same value with a longer
/// header and must fit in a frame.
const PUT_PAYLOAD_BYTES_MAX: usize = PAYLOAD_BYTES_MAX - 4096;

/// The reason why a connection stopped reading client requests.
enum RequestLoopExit {
    /// The client disconnected or sent invalid input. The connection closes once its pending
    /// requests are answered.
    Closed,
    /// A peer sent a greeting; the decoder holds the bytes that followed it.
    Peer(PeerGreeting, FrameDecoder),
}

/// An error reply to an invalid request, which never reaches the store's protocol logic.
struct RequestRejection {
    id: u64,
    outcome: ReplyBody,
    /// False if the rest of the connection's input cannot be trusted.
    keep_connection: bool,
}

/// Serves an accepted connection until it closes.
pub(super) async fn serve_connection<M: PeerMessage>(
    shared: Rc<DriverState<M>>,
    mut socket: TcpStream,
) {
    // Failures are harmless: replies are only delayed, and a vanished client keeps its connection
    // slot for longer.
    let _ = socket.set_nodelay(true);
    let _ = enable_keepalive(&socket);
    let outbox = Rc::new(Outbox::default());
    let (mut from_client, to_client) = socket.split();
    let reading = async {
        let guard = shared.register_client(&outbox);
        match read_requests(&shared, guard.connection_id, &outbox, &mut from_client).await {
            RequestLoopExit::Closed => {
                outbox.close();
                std::future::pending::<()>().await;
            }
            RequestLoopExit::Peer(greeting, decoder) => {
                serve_link(&shared, &greeting, decoder, &outbox, &mut from_client).await
            }
        }
    };
    tokio::select! {
        () = reading => {}
        _ = outbox.write_to(to_client) => {}
    }
}

/// Enables TCP keepalive, so that a client whose close was lost in a partition does not stay
/// connected for ever.
fn enable_keepalive(socket: &TcpStream) -> rustix::io::Result<()> {
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, Duration::from_secs(15))?;
    sockopt::set_tcp_keepintvl(socket, Duration::from_secs(5))?;
    sockopt::set_tcp_keepcnt(socket, 3)
}

/// Reads a client's requests and forwards them to the store's protocol logic. Stops when the client
/// disconnects, sends invalid input or turns out to be another node.
async fn read_requests<M>(
    shared: &DriverState<M>,
    connection_id: u64,
    outbox: &Outbox,
    socket: &mut (impl AsyncRead + Unpin),
) -> RequestLoopExit {
    let mut decoder = FrameDecoder::new(PAYLOAD_BYTES_MAX);
    let mut is_first = true;
    loop {
        let parsed = match decoder.next_payload() {
            Ok(Some(payload)) => parse_request(payload),
            Ok(None) => {
                let space = decoder.input_buffer();
                space.reserve(READ_BYTES);
                match socket.read_buf(space).await {
                    Ok(0) | Err(_) => return RequestLoopExit::Closed,
                    Ok(_) => continue,
                }
            }
            Err(error) => Err(rejection_for_frame_error(error)),
        };
        outbox.increment_pending_requests();
        match parsed {
            Ok(RequestFrame { body: RequestBody::Hello(greeting), .. }) if is_first => {
                return RequestLoopExit::Peer(greeting, decoder);
            }
            Ok(RequestFrame { header, body, .. }) => {
                let client = ClientRequestId { connection: connection_id, request: header.id };
                if shared.inbox.send(InboxItem::Request { client, header, body }).await.is_err() {
                    return RequestLoopExit::Closed;
                }
            }
            Err(rejection) => {
                outbox.push_reply(&shared.stamped_reply(rejection.id, rejection.outcome));
                outbox.wake();
                if !rejection.keep_connection {
                    return RequestLoopExit::Closed;
                }
            }
        }
        is_first = false;
        outbox.wait_for_capacity().await;
    }
}

/// Parses a request and checks its limits.
fn parse_request(payload: &[u8]) -> Result<RequestFrame, RequestRejection> {
    let request: RequestFrame = serde_json::from_slice(payload).map_err(|error| {
        let id = serde_json::from_slice(payload).map_or(0, |IdOnlyRequest { header }| header.id);
        RequestRejection {
            id,
            outcome: ReplyBody::failed(
                "bad-request",
                link::escape_and_truncate(&error.to_string()),
            ),
            keep_connection: false,
        }
    })?;
    let id = request.header.id;
    if !is_supported_version(request.v) {
        let message = format!(
            "unsupported format version {}; this node supports versions {FORMAT_VERSION} to \
             {FORMAT_VERSION_READ_MAX}",
            request.v
        );
        return Err(RequestRejection {
            id,
            outcome: ReplyBody::failed("bad-request", message),
            keep_connection: false,
        });
    }
    let too_large = |message| {
        Err(RequestRejection {
            id,
            outcome: ReplyBody::failed("too-large", message),
            keep_connection: true,
        })
    };
    match &request.body {
        RequestBody::Put { .. }
        | RequestBody::Cas { .. }
        | RequestBody::Append { .. }
        | RequestBody::Transaction { .. }
            if payload.len() > PUT_PAYLOAD_BYTES_MAX =>
        {
            too_large(format!(
                "the write is {} bytes long; the maximum is {PUT_PAYLOAD_BYTES_MAX}",
                payload.len()
            ))
        }
        RequestBody::Get { key }
        | RequestBody::Put { key, .. }
        | RequestBody::Cas { key, .. }
        | RequestBody::Delete { key }
        | RequestBody::Append { key, .. }
        | RequestBody::Replicas { key }
            if key.len() > KEY_BYTES_MAX =>
        {
            too_large(format!(
                "the key is {} bytes long; the maximum is {KEY_BYTES_MAX}",
                key.len()
            ))
        }
        RequestBody::Transaction { parts }
            if parts.iter().any(|part| part.key().len() > KEY_BYTES_MAX) =>
        {
            too_large(format!("a key is longer than the maximum of {KEY_BYTES_MAX} bytes"))
        }
        _ => Ok(request),
    }
}

fn rejection_for_frame_error(error: FrameError) -> RequestRejection {
    let kind = if matches!(error, FrameError::TooLarge { .. }) {
        "frame-too-large"
    } else {
        "bad-request"
    };
    RequestRejection {
        id: 0,
        outcome: ReplyBody::failed(kind, error.to_string()),
        keep_connection: false,
    }
}

/// The request ID alone, for replying to a request that otherwise fails to parse.
#[derive(Deserialize)]
struct IdOnlyRequest {
    header: IdOnlyRequestHeader,
}

#[derive(Deserialize)]
struct IdOnlyRequestHeader {
    id: u64,
}

/// Responds to a peer's greeting and serves the peer link until it closes.
async fn serve_link<M: PeerMessage>(
    shared: &Rc<DriverState<M>>,
    greeting: &PeerGreeting,
    mut decoder: FrameDecoder,
    outbox: &Rc<Outbox>,
    socket: &mut (impl AsyncRead + Unpin),
) {
    let peer = match link::validate_peer_greeting(shared, greeting, None) {
        Ok(peer) => peer,
        Err(reason) => {
            tracing::warn!(reason, "rejected a connection from a peer");
            outbox.push_reply(&shared.timestamped_peer_frame(PeerBody::Refused(reason.into())));
            outbox.close();
            return std::future::pending().await;
        }
    };
    decoder.set_max_payload_len(PEER_PAYLOAD_BYTES_MAX);
    let mut link = PeerLink {
        shared: Rc::clone(shared),
        peer,
        side: LinkSide::Accepted,
        outbox: Rc::clone(outbox),
        incarnation: greeting.incarnation,
        registration: None,
    };
    link.send_control(PeerBody::Welcome(shared.greeting.clone()));
    let reason = match link.establish().await {
        Ok(()) => link.read_until_closed(socket, decoder).await,
        Err(reason) => reason,
    };
    tracing::debug!(peer = %greeting.node, reason, "the connection from a peer was closed");
}
