//! A buffered TCP connection that can switch to TLS, with limits on the size of replies.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Waker};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::error::{CONNECTION_LOST, ProtocolError};
use super::tls::TlsSettings;
use crate::host::sandbox::connect_as_client;

/// Size limit for everything that a server sends in answer to one message.
pub(super) const REPLY_BYTES_MAX: usize = 16 << 20;

const READ_BYTES_MIN: usize = 4 << 10;

/// Limit for the memory of all clients' replies together. It spares replies that are small.
const ALL_REPLIES_BYTES_MAX: usize = 256 << 20;
const SMALL_REPLY_BYTES: usize = 1 << 20;

/// What a parsed value costs besides its text, although it may be one byte on the wire.
const VALUE_BYTES: usize = 64;

static ALL_REPLIES_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The memory that one reply takes, until this is dropped.
#[derive(Default)]
pub(super) struct ReplyMemory(usize);

impl ReplyMemory {
    pub(super) fn add(&mut self, n_values: usize, n_bytes: usize) -> Result<(), ProtocolError> {
        let more = n_values * VALUE_BYTES + n_bytes;
        self.0 += more;
        let total = ALL_REPLIES_BYTES.fetch_add(more, Ordering::Relaxed) + more;
        match total > ALL_REPLIES_BYTES_MAX && self.0 > SMALL_REPLY_BYTES {
            true => Err(ProtocolError::malformed("the replies need more than 256 MiB of memory")),
            false => Ok(()),
        }
    }
}

impl Drop for ReplyMemory {
    fn drop(&mut self) {
        ALL_REPLIES_BYTES.fetch_sub(self.0, Ordering::Relaxed);
    }
}

pub(in crate::stores) trait ByteStream:
    AsyncRead + AsyncWrite + Send + Sync + Unpin
{
}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> ByteStream for T {}

pub(super) struct BufferedTransport {
    stream: Box<dyn ByteStream>,
    /// Received bytes that are not parsed yet.
    pub(super) input: BytesMut,
    /// The bytes that [`BufferedTransport::send`] sends.
    pub(super) output: BytesMut,
    /// Number of bytes received since the last send.
    n_received: usize,
    /// The memory of those bytes, and of the values parsed from them.
    pub(super) memory: ReplyMemory,
    /// The hash of the server's certificate, for channel binding.
    pub(super) certificate_hash: Option<Vec<u8>>,
}

impl BufferedTransport {
    pub(super) async fn connect(address: SocketAddr) -> Result<BufferedTransport, ProtocolError> {
        let stream = connect_as_client(address).await;
        let stream = stream.map_err(|it| ProtocolError::broken("unreachable", it.to_string()))?;
        stream.set_nodelay(true)?;
        let (input, output) = (BytesMut::new(), BytesMut::new());
        let (stream, memory) = (Box::new(stream), ReplyMemory::default());
        Ok(BufferedTransport {
            stream,
            input,
            output,
            n_received: 0,
            memory,
            certificate_hash: None,
        })
    }

    pub(super) async fn start_tls(
        self,
        tls: &TlsSettings,
        host: &str,
    ) -> Result<BufferedTransport, ProtocolError> {
        // These bytes would pass for part of the encrypted stream.
        if !self.input.is_empty() {
            return Err(ProtocolError::malformed("unexpected data before the TLS handshake"));
        }
        let (stream, certificate_hash) = tls.handshake(self.stream, host).await?;
        Ok(BufferedTransport { stream, certificate_hash, ..self })
    }

    pub(super) fn into_stream(self) -> Box<dyn ByteStream> {
        self.stream
    }

    pub(super) async fn send(&mut self) -> Result<(), ProtocolError> {
        if self.n_received > SMALL_REPLY_BYTES {
            // The buffer would keep its size.
            self.input = BytesMut::from(&self.input[..]);
        }
        (self.n_received, self.memory) = (0, ReplyMemory::default());
        self.stream.write_all(&self.output).await?;
        self.output.clear();
        Ok(self.stream.flush().await?)
    }

    /// Appends at least one byte to `input`.
    pub(super) async fn receive(&mut self) -> Result<(), ProtocolError> {
        self.input.reserve(READ_BYTES_MIN);
        match self.stream.read_buf(&mut self.input).await? {
            0 => Err(ProtocolError::broken(CONNECTION_LOST, "the server closed the connection")),
            length => {
                self.n_received += length;
                check_reply_size(self.n_received)?;
                // The buffer and the parsed text each have a copy.
                self.memory.add(0, 2 * length)
            }
        }
    }

    /// Returns whether the connection is open and has nothing to read. Does not wait.
    pub(super) fn is_idle(&mut self) -> bool {
        let (mut byte, context) = ([0], &mut Context::from_waker(Waker::noop()));
        self.input.is_empty()
            && Pin::new(&mut self.stream)
                .poll_read(context, &mut ReadBuf::new(&mut byte))
                .is_pending()
    }
}

pub(super) fn check_reply_size(length: usize) -> Result<(), ProtocolError> {
    match length {
        0..=REPLY_BYTES_MAX => Ok(()),
        _ => Err(ProtocolError::malformed("the reply is longer than 16 MiB")),
    }
}
