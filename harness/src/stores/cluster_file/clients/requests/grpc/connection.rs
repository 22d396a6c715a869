//! Makes unary gRPC calls on one HTTP/2 connection (grpc/grpc, `doc/PROTOCOL-HTTP2.md`).
//!
//! A gRPC channel reconnects and retries by itself, which can apply a write twice. This sends each
//! call once.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use h2::RecvStream;
use h2::client::SendRequest;
use hyper::{HeaderMap, Request};
use percent_encoding::percent_decode;
use prost_reflect::MessageDescriptor;
use squall_workloads::OperationError;
use tokio::task::JoinHandle;

use super::message;
use crate::host::sandbox::connect_as_client;
use crate::stores::client::raw_exchange::{RawResponse, ResponseStatus};
use crate::stores::grpc_status;
use crate::stores::protocols::{ByteStream, TlsSettings};
use crate::support::tasks;

/// The limit that gRPC's own clients have by default.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// `grpc-timeout` has at most eight digits.
const TIMEOUT_MS_MAX: u128 = 99_999_999;

const STATUS: &str = "grpc-status";

/// A request that is ready to be sent.
pub(super) struct GrpcCall {
    pub(super) path: String,
    pub(super) metadata: HeaderMap,
    pub(super) message: Vec<u8>,
    pub(super) response_type: MessageDescriptor,
}

pub(in super::super) struct GrpcConnection {
    sender: SendRequest<Bytes>,
    /// Performs the socket I/O for `sender`, and answers the server's pings.
    driver: JoinHandle<()>,
    /// The scheme and the authority of each call.
    origin: String,
    prepared: Option<GrpcCall>,
}

fn lost(error: h2::Error) -> OperationError {
    OperationError::new("connection-lost", error.to_string())
}

fn malformed(what: impl Into<String>) -> OperationError {
    OperationError::new("malformed-reply", what.into())
}

impl GrpcConnection {
    /// Connects to `address`, whose certificate must be for `host`.
    pub(in super::super) async fn open(
        address: SocketAddr,
        host: Option<&str>,
        tls: Option<&TlsSettings>,
    ) -> io::Result<GrpcConnection> {
        let socket = connect_as_client(address).await?;
        socket.set_nodelay(true)?;
        let mut stream: Box<dyn ByteStream> = Box::new(socket);
        let host = host.map_or_else(|| address.ip().to_string(), str::to_owned);
        if let Some(tls) = tls {
            let secured = tls.handshake(stream, &host).await;
            stream = secured.map_err(|error| io::Error::other(error.message.clone()))?.0;
        }
        let handshake = h2::client::Builder::new().enable_push(false).handshake(stream);
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        // `exchange` reports the errors too.
        let driver = tasks::spawn(async move { drop(connection.await) });
        let scheme = if tls.is_some() { "https" } else { "http" };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let origin = format!("{scheme}://{host}:{}", address.port());
        Ok(GrpcConnection { sender, driver, origin, prepared: None })
    }

    /// Returns whether the server has neither closed the connection nor announced its end.
    pub(in super::super) fn is_usable(&self) -> bool {
        let readiness = self.sender.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
        !self.driver.is_finished() && matches!(readiness, Poll::Ready(Ok(())))
    }

    pub(super) fn prepare(&mut self, call: GrpcCall) {
        self.prepared = Some(call);
    }

    /// Sends the prepared call once, and tells the server that the caller waits for `timeout`.
    ///
    /// # Errors
    /// After an error the call may still have arrived, and the connection must be dropped.
    pub(in super::super) async fn exchange(
        &mut self,
        timeout: Duration,
    ) -> Result<RawResponse, OperationError> {
        let call = self.prepared.take().ok_or_else(|| malformed("there is no call to send"))?;
        let request = Request::post(format!("{}{}", self.origin, call.path))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("grpc-timeout", format!("{}m", timeout.as_millis().clamp(1, TIMEOUT_MS_MAX)));
        let mut request = request.body(()).map_err(|error| malformed(error.to_string()))?;
        request.headers_mut().extend(call.metadata);

        let mut sender = self.sender.clone().ready().await.map_err(lost)?;
        let (response, mut stream) = sender.send_request(request, false).map_err(lost)?;
        stream.send_data(frame(&call.message), true).map_err(lost)?;
        let (head, mut body) = response.await.map_err(lost)?.into_parts();
        // An error often comes without a body.
        if head.headers.contains_key(STATUS) {
            return to_response(&head.headers, &[], &call.response_type);
        }
        if head.status != 200 {
            return Err(malformed(format!("HTTP status {} without a gRPC status", head.status)));
        }
        let framed = read_body(&mut body).await?;
        let trailers = body.trailers().await.map_err(lost)?.unwrap_or_default();
        to_response(&trailers, &framed, &call.response_type)
    }
}

impl Drop for GrpcConnection {
    fn drop(&mut self) {
        // Close the connection even if an abandoned call is still in flight.
        self.driver.abort();
    }
}

/// Puts the flag "not compressed" and the length before `message`.
fn frame(message: &[u8]) -> Bytes {
    let mut framed = Vec::with_capacity(5 + message.len());
    framed.put_u8(0);
    framed.put_u32(message.len() as u32);
    framed.put_slice(message);
    framed.into()
}

fn unframe(framed: &[u8]) -> Result<&[u8], OperationError> {
    match framed.split_first_chunk::<5>() {
        Some(([0, length @ ..], message))
            if u32::from_be_bytes(*length) as usize == message.len() =>
        {
            Ok(message)
        }
        Some(([1, _, _, _, _], _)) => Err(malformed("the response is compressed without consent")),
        _ => Err(malformed("the status is OK, but the response is not one whole message")),
    }
}

async fn read_body(body: &mut RecvStream) -> Result<Vec<u8>, OperationError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = body.data().await {
        let chunk = chunk.map_err(lost)?;
        body.flow_control().release_capacity(chunk.len()).map_err(lost)?;
        bytes.extend_from_slice(&chunk);
        if bytes.len() > RESPONSE_BYTES_MAX {
            return Err(malformed("the response is longer than 4 MiB"));
        }
    }
    Ok(bytes)
}

/// The text of a success is its message. That of an error has the status's name and message, and
/// then a line for each of the store's own trailers, in which some stores name their leader.
pub(super) fn to_response(
    trailers: &HeaderMap,
    framed: &[u8],
    response_type: &MessageDescriptor,
) -> Result<RawResponse, OperationError> {
    let code = trailers.get(STATUS).and_then(|it| it.to_str().ok()?.parse::<u16>().ok());
    let code = code.ok_or_else(|| malformed("the response has no gRPC status"))?;
    let status = ResponseStatus::Grpc(code);
    if code == grpc_status::OK {
        let json = message::decode(unframe(framed)?, response_type).map_err(malformed)?;
        return Ok(RawResponse::new(status, json.as_bytes()));
    }
    let mut text = (*grpc_status::NAMES.get(usize::from(code)).unwrap_or(&"UNKNOWN")).to_owned();
    if let Some(message) = trailers.get("grpc-message").filter(|it| !it.is_empty()) {
        text += ": ";
        text += &percent_decode(message.as_bytes()).decode_utf8_lossy();
    }
    for (name, value) in trailers.iter().filter(|(name, _)| is_from_store(name.as_str())) {
        text += &format!("\n{name}: {}", String::from_utf8_lossy(value.as_bytes()));
    }
    Ok(RawResponse::new(status, text.as_bytes()))
}

fn is_from_store(trailer: &str) -> bool {
    let is_of_transport = ["grpc-", "content-"].iter().any(|it| trailer.starts_with(it))
        || ["date", "server", "accept-encoding"].contains(&trailer);
    !is_of_transport && !trailer.ends_with("-bin")
}
