//! Sends a request as a line over TCP.

use std::io;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use regex::bytes::Regex;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::table::RequestTable;
use crate::host::sandbox::connect_as_client;
use crate::stores::client::raw_exchange::{RawResponse, ResponseStatus};

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// How a store delimits its requests, and what it does with its connections.
#[derive(Debug)]
pub(super) struct TcpFraming {
    request_end: String,
    /// Whether the first reuse of a connection worked. Many stores serve one request on each, and a
    /// request that crosses their close would have an unknown outcome.
    keeps_connections: OnceLock<bool>,
    /// Whether the store has sent more than one response's worth, which the next request could
    /// take for its own response.
    has_sent_extra_data: AtomicBool,
}

impl TcpFraming {
    pub(super) fn new(table: &RequestTable) -> TcpFraming {
        TcpFraming {
            request_end: table.request_end.clone().unwrap_or_else(|| "\n".into()),
            keeps_connections: OnceLock::new(),
            has_sent_extra_data: AtomicBool::new(false),
        }
    }

    /// Appends the end of a request, unless `line` has it.
    pub(super) fn terminate(&self, line: String) -> String {
        if line.ends_with(&self.request_end) { line } else { line + &self.request_end }
    }
}

/// A connection that carries one request at a time.
pub(super) struct LineConnection {
    stream: TcpStream,
    received: Vec<u8>,
    n_responses: u64,
}

impl LineConnection {
    pub(super) async fn open(address: SocketAddr) -> io::Result<LineConnection> {
        let stream = connect_as_client(address).await?;
        stream.set_nodelay(true)?;
        Ok(LineConnection { stream, received: Vec::new(), n_responses: 0 })
    }

    /// Returns whether the connection may carry another request.
    pub(super) fn is_usable(&self, framing: &TcpFraming) -> bool {
        let peeked = recv(&self.stream, &mut [0u8; 1][..], RecvFlags::PEEK | RecvFlags::DONTWAIT);
        if matches!(peeked, Ok((0, _))) && self.n_responses == 1 {
            let _ = framing.keeps_connections.set(false);
        }
        let has_extra = matches!(peeked, Ok((1.., _))) && self.n_responses > 0;
        !(framing.has_sent_extra_data.fetch_or(has_extra, Ordering::Relaxed)
            || framing.keeps_connections.get() == Some(&false))
            && matches!(peeked, Err(Errno::WOULDBLOCK))
    }

    /// Sends `request` and reads its response. After an error, drop the connection.
    pub(super) async fn exchange(
        &mut self,
        request: &str,
        framing: &TcpFraming,
        response_end: &Regex,
    ) -> io::Result<RawResponse> {
        /// Records the result of a reuse, also if the future is dropped at a timeout.
        struct ReuseTrial<'a>(Option<&'a OnceLock<bool>>, bool);
        impl Drop for ReuseTrial<'_> {
            fn drop(&mut self) {
                self.0.map(|keeps| keeps.set(self.1));
            }
        }
        let mut trial =
            ReuseTrial((self.n_responses > 0).then_some(&framing.keeps_connections), false);
        self.received.clear();
        self.stream.write_all(request.as_bytes()).await?;
        let end = loop {
            self.received.reserve(16 << 10);
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::Error::other("the node closed the connection"));
            }
            match response_end.find(&self.received) {
                Some(end) => break end,
                None if self.received.len() < RESPONSE_BYTES_MAX => {}
                None => return Err(io::Error::other("the response has no end within 1 MiB")),
            }
        };
        let end = if end.is_empty() { self.received.len() } else { end.end() };
        framing.has_sent_extra_data.fetch_or(end < self.received.len(), Ordering::Relaxed);
        (trial.1, self.n_responses) = (true, self.n_responses + 1);
        Ok(RawResponse::new(ResponseStatus::Complete, &self.received[..end]))
    }

    /// Returns what arrived during an exchange that did not finish.
    pub(super) fn incomplete_response(&self) -> Option<RawResponse> {
        let response = RawResponse::new(ResponseStatus::Incomplete, &self.received);
        (!self.received.is_empty()).then_some(response)
    }
}
