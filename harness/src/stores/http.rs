//! A minimal HTTP/1.1 client for stores: one request at a time on a persistent connection, with
//! bounded responses and no retries.
//!
//! It uses `hyper`'s single-connection API. Pooled clients, including `hyper`'s, reconnect and
//! retry on their own, which can apply a write twice.

use std::error::Error;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::{self, HeaderValue};
use hyper::{HeaderMap, Method, Request};
use hyper_util::rt::TokioIo;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use tokio::task::JoinHandle;

use crate::host::sandbox::connect_as_client;
use crate::support::tasks;

/// Maximum size of a response's status line and headers.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Maximum size of a response body.
const BODY_BYTES_MAX: usize = 1 << 20;

/// An error that makes an HTTP connection unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    /// The connection broke or could not be made.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The peer sent something that is not a valid HTTP response.
    #[error("malformed HTTP response: {0}")]
    Malformed(String),
    /// The named part of the response, `head` or `body`, exceeds its size limit.
    #[error(
        "the {0} of the HTTP response is too long; a head may have {head} KiB, and a body {body} MiB",
        head = HEAD_BYTES_MAX >> 10,
        body = BODY_BYTES_MAX >> 20
    )]
    TooLong(&'static str),
}

impl From<hyper::Error> for HttpError {
    fn from(error: hyper::Error) -> HttpError {
        let io = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
        if let Some(io) = io {
            return io::Error::new(io.kind(), io.to_string()).into();
        }
        if error.is_parse_too_large() {
            return HttpError::TooLong("head");
        }
        if error.is_parse() {
            return HttpError::Malformed(error.to_string());
        }
        // The connection ended before the response did.
        io::Error::new(io::ErrorKind::UnexpectedEof, error.to_string()).into()
    }
}

/// A complete, final (not 1xx) HTTP response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HttpResponse {
    /// The status code, from 200 to 599.
    pub(crate) status: u16,
    /// The `Date` header, unparsed.
    pub(crate) date: Option<String>,
    /// The `Location` header of a redirect.
    pub(crate) location: Option<String>,
    /// Whether only the end of the connection marked the end of the body (RFC 9112, 6.3).
    pub(crate) lacks_length: bool,
    /// The body, with any chunked encoding and gzip compression removed.
    pub(crate) body: Vec<u8>,
}

#[cfg(test)]
impl HttpResponse {
    /// Builds a response without headers, for tests.
    pub(crate) fn new(status: u16, body: impl AsRef<[u8]>) -> HttpResponse {
        HttpResponse {
            status,
            date: None,
            location: None,
            lacks_length: false,
            body: body.as_ref().to_vec(),
        }
    }
}

/// A persistent HTTP/1.1 connection to one server.
pub(crate) struct HttpConnection {
    sender: SendRequest<Full<Bytes>>,
    /// The background task that performs the socket I/O for `sender`.
    driver: JoinHandle<()>,
    /// A duplicate of the socket, used to peek for EOF or unexpected data.
    socket: OwnedFd,
    host: SocketAddr,
    prepared: Option<Request<Full<Bytes>>>,
    /// Whether the connection can carry another request. It is false while a request is in
    /// progress, and so stays false if that request is cancelled.
    is_reusable: bool,
}

impl HttpConnection {
    /// Connects within `timeout`.
    pub(crate) async fn open(host: SocketAddr, timeout: Duration) -> io::Result<HttpConnection> {
        let stream = tokio::time::timeout(timeout, connect_as_client(host))
            .await
            .map_err(|_| timeout_error("connection"))??;
        stream.set_nodelay(true)?;
        let socket = stream.as_fd().try_clone_to_owned()?;
        // The handshake sends no bytes.
        let (sender, connection) = Builder::new()
            .max_buf_size(HEAD_BYTES_MAX)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(io::Error::other)?;
        // Ignore errors here; `exchange` reports them too.
        let driver = tasks::spawn(async move { drop(connection.await) });
        Ok(HttpConnection { sender, driver, socket, host, prepared: None, is_reusable: true })
    }

    /// Returns whether another request can be sent: the last response was read in full, and the
    /// peer has neither closed the connection nor sent unsolicited data. The peer may still close
    /// it right afterwards.
    pub(crate) fn is_usable(&self) -> bool {
        // Peek at the socket too, because tokio's view is only as recent as its last poll.
        let peeked = recv(&self.socket, &mut [0u8; 1][..], RecvFlags::PEEK | RecvFlags::DONTWAIT);
        self.is_reusable && !self.sender.is_closed() && matches!(peeked, Err(Errno::WOULDBLOCK))
    }

    /// Prepares a GET; [`HttpConnection::exchange`] sends it.
    pub(crate) fn encode_get(&mut self, path: &str) {
        self.prepared = Some(self.build_request(Method::GET, path, Bytes::new()));
    }

    /// Prepares a POST of a JSON text; [`HttpConnection::exchange`] sends it.
    pub(crate) fn encode_post(&mut self, path: &str, json: &str) {
        let mut request =
            self.build_request(Method::POST, path, Bytes::copy_from_slice(json.as_bytes()));
        let kind = HeaderValue::from_static("application/json");
        request.headers_mut().insert(header::CONTENT_TYPE, kind);
        self.prepared = Some(request);
    }

    /// Prepares an arbitrary request; [`HttpConnection::exchange`] sends it.
    ///
    /// # Errors
    /// If `path` is not a valid URI.
    pub(crate) fn encode(
        &mut self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<(), String> {
        let request = Request::builder().method(method).uri(path);
        let request = request.header(header::HOST, self.host.to_string());
        let mut request = request
            .body(Full::new(body))
            .map_err(|error| format!("invalid request path `{path}`: {error}"))?;
        request.headers_mut().extend(headers);
        self.prepared = Some(request);
        Ok(())
    }

    fn build_request(&self, method: Method, path: &str, body: Bytes) -> Request<Full<Bytes>> {
        let request = Request::builder().method(method).uri(path);
        let request = request.header(header::HOST, self.host.to_string());
        request.body(Full::new(body)).expect("the request path and host are valid")
    }

    /// Sends the prepared request once and reads the whole response. The caller sets the timeout.
    ///
    /// # Errors
    /// After an error the request may still have arrived, and the connection is unusable.
    pub(crate) async fn exchange(&mut self) -> Result<HttpResponse, HttpError> {
        let request =
            self.prepared.take().ok_or_else(|| io::Error::other("there is no request to send"))?;
        self.is_reusable = false;
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request).await?.into_parts();
        let body =
            Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(convert_body_read_error)?;
        let closes = head.headers.get(header::CONNECTION);
        self.is_reusable =
            !closes.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"));
        let text = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let mut body = body.to_bytes().to_vec();
        if text(header::CONTENT_ENCODING) == Some("gzip") && !body.is_empty() {
            let packed = std::mem::take(&mut body);
            flate2::read::GzDecoder::new(&packed[..])
                .take(BODY_BYTES_MAX as u64 + 1)
                .read_to_end(&mut body)?;
            if body.len() > BODY_BYTES_MAX {
                return Err(HttpError::TooLong("body"));
            }
        }
        let length = text(header::CONTENT_LENGTH).or(text(header::TRANSFER_ENCODING));
        Ok(HttpResponse {
            lacks_length: length.is_none() && head.status != hyper::StatusCode::NO_CONTENT,
            status: head.status.as_u16(),
            date: text(header::DATE).map(str::to_owned),
            location: text(header::LOCATION).map(str::to_owned),
            body,
        })
    }
}

impl Drop for HttpConnection {
    fn drop(&mut self) {
        // Close the connection even if an abandoned request is still in flight.
        self.driver.abort();
    }
}

fn convert_body_read_error(error: Box<dyn Error + Send + Sync>) -> HttpError {
    match error.downcast::<hyper::Error>() {
        Ok(error) => (*error).into(),
        Err(error) if error.is::<LengthLimitError>() => HttpError::TooLong("body"),
        Err(error) => HttpError::Malformed(error.to_string()),
    }
}

/// Sends a GET on a new connection and waits up to `timeout` for the response.
pub(crate) async fn get(
    host: SocketAddr,
    path: &str,
    timeout: Duration,
) -> Result<HttpResponse, HttpError> {
    request_once(host, timeout, |connection| connection.encode_get(path)).await
}

/// Sends a JSON POST on a new connection and waits up to `timeout` for the response.
pub(crate) async fn post(
    host: SocketAddr,
    path: &str,
    json: &str,
    timeout: Duration,
) -> Result<HttpResponse, HttpError> {
    request_once(host, timeout, |connection| connection.encode_post(path, json)).await
}

async fn request_once(
    host: SocketAddr,
    timeout: Duration,
    encode: impl FnOnce(&mut HttpConnection),
) -> Result<HttpResponse, HttpError> {
    let exchange = async {
        let mut connection = HttpConnection::open(host, timeout).await?;
        encode(&mut connection);
        connection.exchange().await
    };
    tokio::time::timeout(timeout, exchange).await.map_err(|_| timeout_error("response"))?
}

fn timeout_error(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("timed out waiting for the {what}"))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// The response of etcd 3.4.23 to a put without a quorum, including trailers.
    const REFUSAL: &[u8] =
        b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\n\
        Trailer: Grpc-Trailer-Content-Type\r\nTransfer-Encoding: chunked\r\n\r\n\
        1d\r\n{\"error\":\"request timed out\"}\r\n2;x=y\r\n\r\n\r\n0\r\n\
        Grpc-Trailer-Content-Type: application/grpc\r\n\r\n";
    const HEALTH: &[u8] =
        b"HTTP/1.1 200 OK\r\ncontent-LENGTH:  17 \r\nX-Empty:\r\n\r\n{\"health\":\"true\"}";
    const TIMEOUT: Duration = Duration::from_secs(5);

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime can be built")
            .block_on(future)
    }

    /// Accepts one connection and answers `times` requests with `reply`. Returns the server's
    /// address and a task that yields the bytes received.
    async fn serve(reply: Vec<u8>, times: usize) -> (SocketAddr, JoinHandle<Vec<u8>>) {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .expect("loopback has ports");
        let address = listener.local_addr().expect("a bound socket has an address");
        let received = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut received = vec![0; 4096];
            let mut length = 0;
            for _ in 0..times {
                length += stream.read(&mut received[length..]).await.expect("a request");
                // The client may close the connection before reading everything.
                let _ = stream.write_all(&reply).await;
            }
            received.truncate(length);
            received
        });
        (address, received)
    }

    async fn fetch_reply(reply: impl Into<Vec<u8>>) -> Result<HttpResponse, HttpError> {
        let (address, _heard) = serve(reply.into(), 1).await;
        get(address, "/", TIMEOUT).await
    }

    #[test]
    fn reads_a_response_by_its_length_and_by_its_chunks() {
        block_on(async {
            let health = fetch_reply(HEALTH).await.expect("a response");
            assert_eq!(health, HttpResponse::new(200, "{\"health\":\"true\"}"));
            let refusal = fetch_reply(REFUSAL).await.expect("a response");
            assert_eq!(refusal, HttpResponse::new(503, "{\"error\":\"request timed out\"}\r\n"));
        });
    }

    #[test]
    fn a_truncated_response_is_an_io_error() {
        block_on(async {
            for bytes in [HEALTH, REFUSAL] {
                for end in (1..bytes.len()).step_by(7) {
                    let error =
                        fetch_reply(&bytes[..end]).await.expect_err("a cut response is none");
                    assert!(matches!(&error, HttpError::Io(_)), "cut at {end}: {error}");
                }
            }
        });
    }

    #[test]
    fn rejects_oversized_and_malformed_responses() {
        block_on(async {
            let ok = "HTTP/1.1 200 OK\r\n";
            let long = format!("{ok}{}\r\n", "A: b\r\n".repeat(HEAD_BYTES_MAX / 2));
            let size = BODY_BYTES_MAX + 1;
            let large = format!("{ok}Content-Length: {size}\r\n\r\n{}", "x".repeat(size));
            let chunk = format!("{ok}Transfer-Encoding: chunked\r\n\r\n");
            let chunks = format!("{chunk}fffff\r\n{}\r\n2\r\nxx\r\n0\r\n\r\n", "x".repeat(0xfffff));
            for (reply, reason) in [
                (large, "the body of the HTTP response is too long"),
                (chunks, "the body of the HTTP response is too long"),
                (long, "response"),
                ("SSH-2.0-x\r\n\r\n".to_owned(), "malformed HTTP response"),
                (format!("{ok}Content-Length: +3\r\n\r\nabc"), "malformed HTTP response"),
            ] {
                let error = fetch_reply(reply).await.expect_err("this is no response");
                assert!(error.to_string().contains(reason), "`{error}` does not say `{reason}`");
            }
        });
    }

    #[test]
    fn sends_each_request_once_over_one_connection() {
        block_on(async {
            let (address, received) = serve(HEALTH.to_vec(), 2).await;
            let mut connection =
                HttpConnection::open(address, TIMEOUT).await.expect("somebody listens");
            connection.encode_get("/health");
            connection.exchange().await.expect("a response");
            assert!(connection.is_usable());
            connection.encode_post("/v3/kv/put", "{}");
            connection.exchange().await.expect("a response");
            let received = received.await.expect("the server ends");
            let received = String::from_utf8_lossy(&received).to_lowercase();
            assert!(received.starts_with(&format!("get /health http/1.1\r\nhost: {address}\r\n")));
            assert_eq!(received.matches("http/1.1").count(), 2, "{received}");
            assert!(received.contains("content-length: 2\r\n") && received.ends_with("\r\n\r\n{}"));
            assert!(!connection.is_usable(), "the server has closed it");
        });
    }

    #[test]
    fn does_not_reuse_a_connection_after_a_partial_response_or_extra_data() {
        block_on(async {
            for reply in [
                "HTTP/1.1 200 OK\r\n",
                "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\nHTTP/1.1 200 OK\r\n",
                "HTTP/1.1 200 OK\r\nConnection: Close\r\nContent-Length: 0\r\n\r\n",
            ] {
                let (address, received) = serve(reply.into(), 1).await;
                let mut connection =
                    HttpConnection::open(address, TIMEOUT).await.expect("somebody listens");
                assert!(connection.is_usable());
                connection.encode_get("/");
                let _ = connection.exchange().await;
                received.await.expect("the server ends");
                assert!(!connection.is_usable(), "{reply}");
            }
        });
    }
}
