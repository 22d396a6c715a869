//! A client for HTTP stores, driven by the request templates in the cluster file.
//!
//! A response is classified by the first rule that applies:
//!
//! - listed in `failed`: failed
//! - listed in `mismatch`, for a compare-and-set: it found another value
//! - 2xx: succeeded, or unknown if the JSON body reports an error
//! - 404 to a read or a delete: the key does not exist
//! - 307 or 308 with a `Location`: failed, as the request is to be repeated elsewhere (RFC 9110,
//!   15.4)
//! - other 4xx: failed, except for statuses after which the server may still process the request
//! - anything else: unknown

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::{HeaderMap, Method};
use serde_json::Value;
use squall_checker::history::mark::REFUSED;
use squall_workloads::{
    BoxFuture, ClientFunction, ClientOperation, ClientOutcome, IdempotencyKey, MISMATCH,
    ObservedValue, OperationArgument, OperationError, RequestResult, StoreClient, StoreRequest,
};

use super::embedded_error;
use super::format::{ClusterFile, CommandVariables, HttpFailure, HttpTable};
use super::http_table::HttpExtensions;
use super::leaders::LeaderTracker;
use super::readiness::ClientPortTracker;
use crate::secrets::hide;
use crate::systems::http::{HttpConnection, HttpError, HttpResponse};

/// 4xx statuses after which a request may still take effect: Request Timeout, Too Early and Too
/// Many Requests.
const INDETERMINATE_STATUSES: [u16; 3] = [408, 425, 429];

/// The default of `http.mismatch`: Conflict and Precondition Failed.
const MISMATCH_STATUSES: [u16; 2] = [409, 412];

/// Error kind for a 2xx response whose body reports an error, which makes the outcome unknown.
pub(crate) const ERROR_IN_RESPONSE: &str = "error-in-answer";

/// An HTTP request template from the cluster file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HttpRequestTemplate {
    method: Method,
    path: String,
    headers: Vec<(String, String)>,
    body: String,
}

impl HttpRequestTemplate {
    /// Parses a request line, headers, an empty line and the body.
    ///
    /// # Errors
    /// If a line is malformed; the message quotes it.
    pub(super) fn parse(text: &str) -> Result<HttpRequestTemplate, String> {
        let text = text.trim_start();
        let (head, body) = text.split_once("\n\n").unwrap_or((text.trim_end(), ""));
        let mut lines = head.lines();
        let first = lines.next().unwrap_or_default();
        let wrong = || {
            format!(
                "invalid request line `{first}`: expected a method and a path, such as `GET /$KEY`"
            )
        };
        let (method, path) = first.trim().split_once(' ').ok_or_else(wrong)?;
        let method = method.parse().map_err(|_| wrong())?;
        let path = path.trim();
        if !path.starts_with('/') || path.contains(' ') {
            return Err(wrong());
        }
        let headers = lines
            .map(|line| {
                let (name, value) = line
                    .split_once(':')
                    .ok_or_else(|| format!("invalid header `{line}`: expected `Name: value`"))?;
                Ok((name.trim().to_owned(), value.trim().to_owned()))
            })
            .collect::<Result<_, String>>()?;
        let body = body.strip_suffix('\n').unwrap_or(body).to_owned();
        Ok(HttpRequestTemplate { method, path: path.to_owned(), headers, body })
    }

    fn encode(
        &self,
        connection: &mut HttpConnection,
        variables: &CommandVariables,
    ) -> Result<(), String> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let wrong = || format!("`{name}: {value}` is not a valid HTTP header");
            let name: hyper::header::HeaderName = name.parse().map_err(|_| wrong())?;
            headers.insert(name, variables.expand(value).parse().map_err(|_| wrong())?);
        }
        let (path, body) = (variables.expand(&self.path), variables.expand(&self.body));
        connection.encode(self.method.clone(), &encode_path(&path), headers, body.into())
    }
}

/// Percent-encodes the characters of a setting's value that would end or invalidate a request path.
pub(super) fn encode_path(path: &str) -> String {
    let mut encoded = String::with_capacity(path.len());
    for character in path.chars() {
        match character {
            ' ' | '"' | '#' | '<' | '>' | '`' => {
                encoded += &format!("%{:02X}", u32::from(character))
            }
            _ => encoded.push(character),
        }
    }
    encoded
}

/// A store's request templates and the rules for interpreting its responses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HttpProtocol {
    read: HttpRequestTemplate,
    write: HttpRequestTemplate,
    delete: Option<HttpRequestTemplate>,
    cas: Option<HttpRequestTemplate>,
    create: Option<HttpRequestTemplate>,
    value: Option<String>,
    failed: Vec<HttpFailure>,
    mismatch: Vec<HttpFailure>,
}

impl HttpProtocol {
    /// Parses the cluster file's `[http]` table, if it has one.
    ///
    /// # Errors
    /// If a template is invalid; the message names the field.
    pub(super) fn from_cluster_file(file: &ClusterFile) -> Result<Option<HttpProtocol>, String> {
        let more = &file.extensions().http;
        file.http.as_ref().map(|table| HttpProtocol::from_table(table, more)).transpose()
    }

    fn from_table(table: &HttpTable, more: &HttpExtensions) -> Result<HttpProtocol, String> {
        let parse = |name: &str, text: &str| {
            HttpRequestTemplate::parse(text).map_err(|error| format!("`http.{name}`: {error}"))
        };
        let parse_optional = |name: &str, text: &Option<String>| {
            text.as_deref().map(|text| parse(name, text)).transpose()
        };
        let default_mismatch = || MISMATCH_STATUSES.map(HttpFailure::Status).into();
        Ok(HttpProtocol {
            read: parse("read", &table.read)?,
            write: parse("write", &table.write)?,
            delete: parse_optional("delete", &more.delete)?,
            cas: parse_optional("cas", &more.cas)?,
            create: parse_optional("create", &more.create)?,
            value: table.value.clone(),
            failed: table.failed.clone(),
            mismatch: more.mismatch.clone().unwrap_or_else(default_mismatch),
        })
    }

    /// Returns the template for `operation` and the variables to expand it with, or `None` if the
    /// table has no such request.
    fn template_for(
        &self,
        operation: &ClientOperation,
        variables: CommandVariables,
    ) -> Option<(&HttpRequestTemplate, CommandVariables)> {
        let variables = variables.with("KEY", operation.key.to_string());
        Some(match (operation.f, operation.argument) {
            (ClientFunction::Read, _) => (&self.read, variables),
            (ClientFunction::Write, OperationArgument::Value(value)) => {
                (&self.write, variables.with("VALUE", value.to_string()))
            }
            (ClientFunction::Write, OperationArgument::None) => (self.delete.as_ref()?, variables),
            (ClientFunction::Cas, OperationArgument::Pair(None, new)) => {
                (self.create.as_ref()?, variables.with("VALUE", new.to_string()))
            }
            (ClientFunction::Cas, OperationArgument::Pair(Some(expected), new)) => {
                let variables = variables.with("EXPECTED", expected.to_string());
                (self.cas.as_ref()?, variables.with("VALUE", new.to_string()))
            }
            _ => return None,
        })
    }

    /// Determines an operation's outcome from its response.
    fn classify_response(
        &self,
        operation: &ClientOperation,
        response: &HttpResponse,
    ) -> ClientOutcome {
        let text = String::from_utf8_lossy(&response.body);
        let (status, reads) = (response.status, operation.f.is_read_only());
        let note = || {
            let message = format!("status {status}: {}", hide(text.trim()));
            OperationError::new(format!("http-{status}"), message)
        };
        let matches = |pattern: &HttpFailure| match pattern {
            HttpFailure::Status(listed) => *listed == status,
            HttpFailure::Text(needle) => text.contains(needle.as_str()),
        };
        if self.failed.iter().any(matches) {
            return ClientOutcome::Failed(note());
        }
        if operation.f == ClientFunction::Cas && self.mismatch.iter().any(matches) {
            return ClientOutcome::Failed(OperationError { kind: MISMATCH.into(), ..note() });
        }
        let json: Option<Value> = serde_json::from_slice(&response.body).ok();
        let value = self.value.as_deref().filter(|_| reads);
        let body_error =
            json.as_ref().and_then(|json| embedded_error::find_embedded_error(json, value));
        match (status, body_error) {
            (200..300, Some(error)) => ClientOutcome::Unknown(OperationError::new(
                ERROR_IN_RESPONSE,
                hide(&embedded_error::error_message(error)),
            )),
            (200..300, None) if reads => self
                .extract_value(&text, json.as_ref())
                .map_or_else(ClientOutcome::Unknown, ClientOutcome::Ok),
            (200..300, None) => ClientOutcome::Ok(ObservedValue::Nothing),
            // Only reads and deletes have no argument.
            (404, _) if operation.argument == OperationArgument::None => {
                ClientOutcome::Ok(ObservedValue::Nothing)
            }
            (307 | 308, _) if response.location.is_some() => ClientOutcome::Failed(note()),
            (400..500, _) if !INDETERMINATE_STATUSES.contains(&status) => {
                ClientOutcome::Failed(note())
            }
            _ => ClientOutcome::Unknown(note()),
        }
    }

    /// Extracts the value of a read from the response body.
    fn extract_value(
        &self,
        text: &str,
        json: Option<&Value>,
    ) -> Result<ObservedValue, OperationError> {
        let value = match (&self.value, json) {
            (None, None) => return Ok(parse_text_value(text.trim())),
            (None, Some(json)) => json.clone(),
            (Some(_), None) => {
                return Err(OperationError::new(
                    "malformed-reply",
                    format!("the response is not JSON: {}", hide(text)),
                ));
            }
            (Some(pointer), Some(json)) => json.pointer(pointer).cloned().unwrap_or(Value::Null),
        };
        Ok(parse_json_value(&value))
    }
}

fn parse_text_value(text: &str) -> ObservedValue {
    match ObservedValue::from_text(Some(text).filter(|text| !text.is_empty())) {
        ObservedValue::Foreign(_) => ObservedValue::foreign(&hide(text)),
        value => value,
    }
}

/// Converts a JSON value to a read result. A string of digits counts as a number.
pub(super) fn parse_json_value(value: &Value) -> ObservedValue {
    match value {
        Value::Null => ObservedValue::Nothing,
        Value::String(text) => parse_text_value(text),
        Value::Array(elements) if elements.iter().all(Value::is_i64) => {
            ObservedValue::List(elements.iter().filter_map(Value::as_i64).collect())
        }
        other => parse_text_value(&other.to_string()),
    }
}

/// An HTTP client bound to one node. It never retries or switches to another node.
pub(super) struct HttpClient {
    pub(super) node: String,
    pub(super) address: SocketAddr,
    pub(super) protocol: Arc<HttpProtocol>,
    pub(super) variables: CommandVariables,
    pub(super) leaders: LeaderTracker,
    /// Whether the cluster file has a `leader` probe.
    pub(super) has_leader: bool,
    /// Whether the cluster file has `leads`, so that a redirect concerns only the requested key.
    pub(super) is_sharded: bool,
    pub(super) client_ports: ClientPortTracker,
    pub(super) connection: Option<HttpConnection>,
}

impl HttpClient {
    /// Converts a connection failure to an operation error. If the node is up but does not accept
    /// clients, the error is `REFUSED` and the node is recorded as a follower. Otherwise it is
    /// `unreachable`.
    fn connection_error(&self, error: &std::io::Error) -> OperationError {
        let is_closed = self.client_ports.is_ready_without_port(&self.node);
        if is_closed {
            self.leaders.record_follower(&self.node);
        }
        OperationError::new(if is_closed { REFUSED } else { "unreachable" }, error.to_string())
    }

    /// Changes a failure's error kind to `REFUSED` if the node probably rejected the request
    /// because it is not the leader. That is assumed if the response redirects to another node, or
    /// if the store has a `leader` probe.
    ///
    /// Any other failure keeps its kind, and the node is expected to serve again eventually.
    fn classify_follower_refusal(
        &self,
        outcome: ClientOutcome,
        response: &HttpResponse,
    ) -> ClientOutcome {
        let note = match outcome {
            ClientOutcome::Failed(note) if note.kind != MISMATCH => note,
            other => return other,
        };
        if let (true, 307 | 308, Some(location)) =
            (self.is_sharded, response.status, &response.location)
        {
            return super::redirects::redirect_to(location);
        }
        let leader = self.leaders.resolve_redirect(&self.node, response.location.as_deref());
        let is_replica_refusal = leader.is_some() || self.has_leader;
        let kind = if is_replica_refusal { REFUSED.into() } else { note.kind };
        ClientOutcome::Failed(OperationError { kind, leader, ..note })
    }
}

impl StoreClient for HttpClient {
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        _stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            let operation = request.operation()?;
            let connection = match self.connection.take().filter(HttpConnection::is_usable) {
                Some(connection) => connection,
                None => HttpConnection::open(self.address, deadline)
                    .await
                    .map_err(|error| self.connection_error(&error))?,
            };
            let found = self.protocol.template_for(operation, self.variables.clone());
            let (template, variables) = found.ok_or_else(|| {
                let what = format!("`[http]` has no request for the operation `{operation}`");
                OperationError::new("unsupported", what)
            })?;
            let connection = self.connection.insert(connection);
            template
                .encode(connection, &variables)
                .map_err(|error| OperationError::new("unsupported", error))
        })
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            let (Ok(operation), Some(connection)) = (request.operation(), &mut self.connection)
            else {
                let note = OperationError::new("unreachable", "not connected");
                return (ClientOutcome::Failed(note), Vec::new());
            };
            let outcome = match tokio::time::timeout(deadline, connection.exchange()).await {
                Err(_) => ClientOutcome::Unknown(OperationError::new(
                    "timeout",
                    "timed out waiting for a response",
                )),
                Ok(Ok(response)) => self.classify_follower_refusal(
                    self.protocol.classify_response(operation, &response),
                    &response,
                ),
                Ok(Err(HttpError::Io(error))) => ClientOutcome::Unknown(OperationError::new(
                    "connection-lost",
                    error.to_string(),
                )),
                Ok(Err(error)) => ClientOutcome::Unknown(OperationError::new(
                    "malformed-reply",
                    error.to_string(),
                )),
            };
            (add_leader_hint_or_fail_read(request, outcome, &self.leaders), Vec::new())
        })
    }

    fn node(&self) -> &str {
        &self.node
    }

    fn abandon(&mut self) {
        self.connection = None;
    }
}

/// Adjusts an outcome in two ways. A refused request gets the current leader as a redirect hint. A
/// read with an unknown outcome becomes a failure, which is safe because reads change nothing.
pub(super) fn add_leader_hint_or_fail_read(
    request: &StoreRequest,
    outcome: ClientOutcome,
    leaders: &LeaderTracker,
) -> ClientOutcome {
    match outcome {
        ClientOutcome::Failed(note) if note.kind == REFUSED => {
            ClientOutcome::Failed(OperationError {
                leader: note.leader.or_else(|| leaders.latest_leader()),
                ..note
            })
        }
        ClientOutcome::Unknown(note) if request.is_read_only() => ClientOutcome::Failed(note),
        other => other,
    }
}

#[cfg(test)]
mod tests;
