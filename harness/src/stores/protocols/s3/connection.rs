//! Sends signed requests to one bucket, one at a time on one HTTP connection.

use std::sync::Arc;

use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::HeaderValue;
use hyper::{Method, Request, Version};
use hyper_util::rt::TokioIo;
use quick_xml::events::Event;
use squall_checker::history::mark::REFUSED;
use squall_workloads::CONFLICT;
use tokio::task::JoinHandle;

use super::super::error::{CONNECTION_LOST, ProtocolError};
use super::super::transport::{BufferedTransport, ReplyMemory, check_reply_size};
use super::super::{ProtocolSettings, ServerEndpoint};
use super::signature::{CanonicalRequest, encode};
use crate::support::hash::sha256_hex;
use crate::support::server_url::WireProtocol;
use crate::support::server_url::credentials::ServerCredentials;
use crate::support::tasks;

const ETAG_BYTES_MAX: usize = 256;

/// A page of a listing has at most 1,000 objects, each with about ten elements.
const XML_ELEMENTS_MAX: usize = 50_000;

pub(super) struct BucketConnection {
    sender: SendRequest<Full<Bytes>>,
    driver: JoinHandle<()>,
    settings: Arc<ProtocolSettings>,
    endpoint: ServerEndpoint,
    /// Whether the server may close the connection after its last response.
    is_closing: bool,
    /// The value of the `Host` header.
    authority: String,
}

impl Drop for BucketConnection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

#[derive(Default)]
pub(super) struct BucketRequest<'a> {
    pub(super) method: Method,
    /// The object, or `None` for the bucket itself.
    pub(super) object: Option<&'a str>,
    /// Encoded, and sorted by name.
    pub(super) query: &'a str,
    pub(super) condition: Option<(&'static str, &'a str)>,
    pub(super) body: &'a str,
}

pub(super) struct BucketResponse {
    pub(super) status: u16,
    /// The `ETag` header, without its quotes.
    pub(super) etag: Option<String>,
    pub(super) body: String,
}

impl From<hyper::Error> for ProtocolError {
    fn from(error: hyper::Error) -> ProtocolError {
        match error.is_parse() {
            true => ProtocolError::malformed(error),
            false => ProtocolError::broken(CONNECTION_LOST, error.to_string()),
        }
    }
}

impl BucketConnection {
    pub(super) async fn connect(
        settings: Arc<ProtocolSettings>,
        endpoint: &ServerEndpoint,
    ) -> Result<BucketConnection, ProtocolError> {
        let mut transport = BufferedTransport::connect(endpoint.address).await?;
        if let Some(tls) = &settings.tls {
            transport = transport.start_tls(tls, &endpoint.host).await?;
        }
        let (sender, connection) = handshake(TokioIo::new(transport.into_stream())).await?;
        // The sender gets the connection's errors too.
        let driver = tasks::spawn(async move { drop(connection.await) });
        let host = &endpoint.host;
        let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        let authority = match (endpoint.address.port(), settings.tls.is_some()) {
            (443, true) | (80, false) => host,
            (port, _) => format!("{host}:{port}"),
        };
        let endpoint = endpoint.clone();
        Ok(BucketConnection { sender, driver, settings, endpoint, is_closing: false, authority })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.is_closing && !self.sender.is_closed()
    }

    fn sign(&self, request: &BucketRequest<'_>) -> Result<Request<Full<Bytes>>, ProtocolError> {
        let mut path =
            format!("/{}", encode(self.settings.database.as_deref().unwrap_or("squall")));
        path.extend(request.object.map(|object| format!("/{}", encode(object))));
        let time = chrono::Utc::now().format("%Y%m%dT%H%M%SZ").to_string();
        let body_hash = sha256_hex(request.body);
        let mut headers = vec![("host", self.authority.clone())];
        headers.extend(request.condition.map(|(name, value)| (name, value.to_owned())));
        headers.extend([("x-amz-content-sha256", body_hash.clone()), ("x-amz-date", time.clone())]);
        let ServerCredentials { access_key, password, session_token } = &self.endpoint.credentials;
        if session_token.is_some() && !self.settings.may_send_cleartext() {
            return Err(ProtocolError::misconfigured(
                "the session token would be sent without verified TLS",
                "set `tls=verify`, or allow it with `cleartext_password=true`",
            ));
        }
        headers.extend(session_token.clone().map(|token| ("x-amz-security-token", token)));
        let (method, query) = (request.method.as_str(), request.query);
        if let (Some(access_key), Some(secret_key)) = (access_key, password) {
            let (path, headers_so_far, body_hash, time) = (&*path, &*headers, &*body_hash, &*time);
            let canonical =
                CanonicalRequest { method, path, query, headers: headers_so_far, body_hash, time };
            let signature = canonical.authorization(&self.settings.region, access_key, secret_key);
            headers.push(("authorization", signature));
        }
        if request.method == Method::PUT {
            headers.push(("content-length", request.body.len().to_string()));
        }
        let target = if query.is_empty() { path } else { format!("{path}?{query}") };
        let builder = Request::builder().method(method).uri(target);
        let builder = headers.into_iter().fold(builder, |it, (name, value)| it.header(name, value));
        builder.body(Full::from(request.body.to_owned())).map_err(|error| {
            let cause = format!("cannot encode the request: {error}");
            ProtocolError::misconfigured(cause, "check the access key and the region")
        })
    }

    pub(super) async fn send(
        &mut self,
        request: BucketRequest<'_>,
    ) -> Result<BucketResponse, ProtocolError> {
        // This happens only between the pages of a listing, or in the set-up and the clean-up. An
        // operation begins on an open connection.
        if self.is_closing {
            *self = BucketConnection::connect(Arc::clone(&self.settings), &self.endpoint).await?;
        }
        let (has_body, request) = (!request.body.is_empty(), self.sign(&request)?);
        self.sender.ready().await?;
        let (head, mut incoming) = self.sender.send_request(request).await?.into_parts();
        let is_close = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"close");
        // MinIO closes without saying so after it refuses a request whose body it has not read.
        self.is_closing = head.version == Version::HTTP_10
            || head.headers.get("connection").is_some_and(is_close)
            || (has_body && !head.status.is_success());
        let (mut body, mut memory) = (Vec::new(), ReplyMemory::default());
        while let Some(frame) = incoming.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            check_reply_size(body.len() + data.len())?;
            memory.add(0, 2 * data.len())?;
            body.extend_from_slice(&data);
        }
        // The clients remember every ETag.
        let etag = head.headers.get("etag").filter(|etag| etag.len() <= ETAG_BYTES_MAX);
        let etag = etag.and_then(|etag| etag.to_str().ok());
        Ok(BucketResponse {
            status: head.status.as_u16(),
            etag: etag.map(|etag| etag.trim_matches('"').to_owned()),
            body: String::from_utf8_lossy(&body).into_owned(),
        })
    }
}

impl BucketResponse {
    /// Returns the text of each XML element with its path, such as `Error/Code`, in the order in
    /// which the elements end. Returns `None` unless the body is a complete XML document.
    pub(super) fn xml_elements(&self) -> Option<Vec<(String, String)>> {
        const DEPTH_MAX: usize = 8;
        let mut reader = quick_xml::Reader::from_str(&self.body);
        reader.config_mut().expand_empty_elements = true;
        let (mut path, mut text, mut elements) = (Vec::new(), String::new(), Vec::new());
        loop {
            match reader.read_event().ok()? {
                Event::Start(start) if path.len() < DEPTH_MAX && start.name().0.len() < 100 => {
                    path.push(start.local_name().as_ref().to_owned());
                    text.clear();
                }
                Event::Start(_) => return None,
                Event::End(_) if elements.len() == XML_ELEMENTS_MAX => return None,
                Event::Text(part) => text += &part,
                Event::CData(part) => text += &part,
                Event::GeneralRef(name) => {
                    let reference = format!("&{};", &*name);
                    text += &quick_xml::escape::unescape(&reference).ok()?;
                }
                Event::End(_) => {
                    elements.push((path.join("/"), std::mem::take(&mut text)));
                    path.pop();
                }
                Event::Eof => return (path.is_empty() && !elements.is_empty()).then_some(elements),
                _ => {}
            }
        }
    }

    pub(super) fn is_success(&self) -> bool {
        matches!(self.status, 200 | 204)
    }

    pub(super) fn success(self) -> Result<BucketResponse, ProtocolError> {
        if self.is_success() { Ok(self) } else { Err(self.to_error()) }
    }

    /// Classifies an error response. The codes are those of "Error responses" in the S3 API
    /// reference. Any other status, such as 500 or 503, may follow a write that was applied.
    pub(super) fn to_error(&self) -> ProtocolError {
        let elements = self.xml_elements().unwrap_or_default();
        let field = |name: &str| elements.iter().find(|it| it.0 == name).map_or("", |it| &*it.1);
        let (code, message) = (field("Error/Code"), field("Error/Message"));
        let text = format!("HTTP {} {code} {message}", self.status).trim_end().to_owned();
        let refused = |text| ProtocolError::rejected(REFUSED, text);
        let error = match (self.status, code) {
            // "How to prevent object overwrites with conditional writes": 412 if the condition does
            // not hold, and 409 if a concurrent request won. Neither writes the object.
            (412, _) | (409, "ConditionalRequestConflict") => {
                ProtocolError::rejected(CONFLICT, text)
            }
            // These refuse the request before it is served.
            (404, "NoSuchBucket") => {
                refused(text).with_fix("create the bucket, or name one that exists")
            }
            (403, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => {
                refused(text).with_login_fix(WireProtocol::S3)
            }
            (403, "RequestTimeTooSkewed") => refused(text).with_fix("correct the clocks"),
            (401 | 403, _) => refused(text).with_fix(
                "give an access key and a secret key that may put, get, list and delete objects in \
                 this bucket",
            ),
            (301 | 307, _) | (400, "AuthorizationHeaderMalformed" | "InvalidRegion") => {
                refused(text)
                    .with_fix("use the bucket's endpoint, and name its region with `region=`")
            }
            (400, "") if self.body.contains("HTTPS") => {
                refused(text).with_fix("the server requires TLS; set `tls=verify`")
            }
            (400 | 404 | 405, "") => {
                refused(text).with_fix("check that this port serves the S3 API")
            }
            (400 | 404 | 405, _) => refused(text),
            _ => ProtocolError::ambiguous(text),
        };
        error.with_code(code)
    }
}
