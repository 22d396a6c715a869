//! A buffered TCP connection that can switch to TLS, with a limit on the size of a reply.

use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Waker};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

use super::error::{CONNECTION_LOST, ProtocolError};
use super::tls::TlsSettings;

/// Size limit for everything that a server sends in answer to one message.
pub(super) const REPLY_BYTES_MAX: usize = 16 << 20;

const READ_BYTES_MIN: usize = 4 << 10;

pub(super) trait ByteStream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> ByteStream for T {}

pub(super) struct BufferedTransport {
    stream: Box<dyn ByteStream>,
    /// Received bytes that are not parsed yet.
    pub(super) input: BytesMut,
    /// The bytes that [`BufferedTransport::send`] sends.
    pub(super) output: BytesMut,
    /// Number of bytes received since the last send.
    n_received: usize,
}

impl BufferedTransport {
    pub(super) async fn connect(address: SocketAddr) -> Result<BufferedTransport, ProtocolError> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.map_err(|it| ProtocolError::broken("unreachable", it.to_string()))?;
        stream.set_nodelay(true)?;
        let (input, output) = (BytesMut::new(), BytesMut::new());
        Ok(BufferedTransport { stream: Box::new(stream), input, output, n_received: 0 })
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
        Ok(BufferedTransport { stream: tls.handshake(self.stream, host).await?, ..self })
    }

    pub(super) fn into_stream(self) -> Box<dyn ByteStream> {
        self.stream
    }

    pub(super) async fn send(&mut self) -> Result<(), ProtocolError> {
        self.n_received = 0;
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
                check_reply_size(self.n_received)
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
