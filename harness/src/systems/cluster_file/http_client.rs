//! A client for HTTP stores, driven by the request templates in the cluster file.
//!
//! A response is classified by the first rule that applies:
//!
//! - listed in `failed`: failed
//! - 2xx: succeeded, or unknown if the JSON body reports an error
//! - 404 to a read: the key does not exist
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
    Argument, BoxFuture, Ended, ErrorNote, Function, Operation, Outcome, Request, Seen, Stamp,
    StoreClient,
};

use super::doors::Doors;
use super::format::{HttpTable, Refusal, Variables};
use super::leaders::Leaders;
use super::told_error;
use crate::systems::http::{Connection, HttpError, Response};

/// 4xx statuses after which a request may still take effect: Request Timeout, Too Early and Too
/// Many Requests.
const MAY_BE_DONE: [u16; 3] = [408, 425, 429];

/// Error kind for a 2xx response whose body reports an error, which makes the outcome unknown.
pub(crate) const TOLD_ERROR: &str = "error-in-answer";

/// An HTTP request template from the cluster file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Template {
    method: Method,
    path: String,
    headers: Vec<(String, String)>,
    body: String,
}

impl Template {
    /// Parses a request line, headers, an empty line and the body.
    ///
    /// # Errors
    /// If a line is malformed; the message quotes it.
    pub(super) fn parse(text: &str) -> Result<Template, String> {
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
        Ok(Template { method, path: path.to_owned(), headers, body })
    }

    fn encode(&self, connection: &mut Connection, variables: &Variables) -> Result<(), String> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let wrong = || format!("`{name}: {value}` is not a valid HTTP header");
            let name: hyper::header::HeaderName = name.parse().map_err(|_| wrong())?;
            headers.insert(name, variables.fill(value).parse().map_err(|_| wrong())?);
        }
        let (path, body) = (variables.fill(&self.path), variables.fill(&self.body));
        connection.encode(self.method.clone(), &path, headers, body.into())
    }
}

/// A store's request templates and the rules for interpreting its responses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Requests {
    read: Template,
    write: Template,
    value: Option<String>,
    failed: Vec<Refusal>,
}

impl Requests {
    /// Parses the cluster file's `[http]` table.
    ///
    /// # Errors
    /// If a template is invalid; the message names the field.
    pub(super) fn of(table: &HttpTable) -> Result<Requests, String> {
        let parse = |name: &str, text: &str| {
            Template::parse(text).map_err(|error| format!("`http.{name}`: {error}"))
        };
        Ok(Requests {
            read: parse("read", &table.read)?,
            write: parse("write", &table.write)?,
            value: table.value.clone(),
            failed: table.failed.clone(),
        })
    }

    /// Returns whether the response matches an entry of `http.failed`.
    fn is_refusal(&self, status: u16, text: &str) -> bool {
        self.failed.iter().any(|refusal| match refusal {
            Refusal::Status(listed) => *listed == status,
            Refusal::Text(words) => text.contains(words.as_str()),
        })
    }

    /// Determines an operation's outcome from its response.
    fn conclude(&self, operation: &Operation, response: &Response) -> Outcome {
        let text = String::from_utf8_lossy(&response.body);
        let (status, reads) = (response.status, operation.f.changes_nothing());
        let note = || {
            let message = format!("status {status}: {}", text.trim());
            ErrorNote::new(format!("http-{status}"), message)
        };
        if self.is_refusal(status, &text) {
            return Outcome::Failed(note());
        }
        let json: Option<Value> = serde_json::from_slice(&response.body).ok();
        let value = self.value.as_deref().filter(|_| reads);
        let told = json.as_ref().and_then(|json| told_error::find(json, value));
        match (status, told) {
            (200..300, Some(error)) => {
                Outcome::Unknown(ErrorNote::new(TOLD_ERROR, told_error::words(error)))
            }
            (200..300, None) if reads => {
                self.seen(&text, json.as_ref()).map_or_else(Outcome::Unknown, Outcome::Ok)
            }
            (200..300, None) => Outcome::Ok(Seen::Nothing),
            (404, _) if reads => Outcome::Ok(Seen::Nothing),
            (307 | 308, _) if response.location.is_some() => Outcome::Failed(note()),
            (400..500, _) if !MAY_BE_DONE.contains(&status) => Outcome::Failed(note()),
            _ => Outcome::Unknown(note()),
        }
    }

    /// Extracts the value of a read from the response body.
    fn seen(&self, text: &str, json: Option<&Value>) -> Result<Seen, ErrorNote> {
        let value = match (&self.value, json) {
            (None, None) => return Ok(bare(text.trim())),
            (None, Some(json)) => json.clone(),
            (Some(_), None) => {
                return Err(ErrorNote::new(
                    "malformed-reply",
                    format!("the response is not JSON: {text}"),
                ));
            }
            (Some(pointer), Some(json)) => json.pointer(pointer).cloned().unwrap_or(Value::Null),
        };
        Ok(seen_in(&value))
    }
}

fn bare(text: &str) -> Seen {
    Seen::from_text(Some(text).filter(|text| !text.is_empty()))
}

/// Converts a JSON value to a read result. A string of digits counts as a number.
pub(super) fn seen_in(value: &Value) -> Seen {
    match value {
        Value::Null => Seen::Nothing,
        Value::String(text) => bare(text),
        Value::Array(elements) if elements.iter().all(Value::is_i64) => {
            Seen::List(elements.iter().filter_map(Value::as_i64).collect())
        }
        other => Seen::from_text(Some(&other.to_string())),
    }
}

/// An HTTP client bound to one node. It never retries or switches to another node.
pub(super) struct HttpClient {
    pub(super) node: String,
    pub(super) address: SocketAddr,
    pub(super) requests: Arc<Requests>,
    pub(super) variables: Variables,
    pub(super) leaders: Leaders,
    /// Whether the cluster file has a `leader` probe.
    pub(super) has_leader: bool,
    pub(super) doors: Doors,
    pub(super) connection: Option<Connection>,
}

impl HttpClient {
    /// Describes a failed connection. It counts as a refusal if the node is known not to serve
    /// clients.
    fn unreachable(&self, error: &std::io::Error) -> ErrorNote {
        let is_closed = self.doors.is_closed(&self.node);
        if is_closed {
            self.leaders.follows(&self.node);
        }
        ErrorNote::new(if is_closed { REFUSED } else { "unreachable" }, error.to_string())
    }

    /// Marks a failure as a non-leader's refusal if the node redirected or the store has leaders.
    /// For any other failure, the node is expected to serve again eventually.
    fn placed(&self, outcome: Outcome, response: &Response) -> Outcome {
        let Outcome::Failed(note) = outcome else { return outcome };
        let leader = self.leaders.redirected(&self.node, response.location.as_deref());
        let is_of_replica = leader.is_some() || self.has_leader;
        let kind = if is_of_replica { REFUSED.into() } else { note.kind };
        Outcome::Failed(ErrorNote { kind, leader, ..note })
    }
}

impl StoreClient for HttpClient {
    fn prepare<'a>(
        &'a mut self,
        asked: &'a Request,
        _stamp: Stamp,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), ErrorNote>> {
        Box::pin(async move {
            let operation = asked.operation()?;
            let connection = match self.connection.take().filter(Connection::is_usable) {
                Some(connection) => connection,
                None => Connection::open(self.address, deadline)
                    .await
                    .map_err(|error| self.unreachable(&error))?,
            };
            let variables = self.variables.clone().with("KEY", operation.key.to_string());
            let (template, variables) = match (operation.f, operation.argument) {
                (Function::Read, _) => (&self.requests.read, variables),
                (Function::Write, Argument::Value(value)) => {
                    (&self.requests.write, variables.with("VALUE", value.to_string()))
                }
                _ => {
                    let what =
                        format!("`[http]` does not support the operation {}", operation.f.name());
                    return Err(ErrorNote::new("unsupported", what));
                }
            };
            let connection = self.connection.insert(connection);
            template
                .encode(connection, &variables)
                .map_err(|error| ErrorNote::new("unsupported", error))
        })
    }

    fn perform<'a>(&'a mut self, asked: &'a Request, deadline: Duration) -> BoxFuture<'a, Ended> {
        Box::pin(async move {
            let (Ok(operation), Some(connection)) = (asked.operation(), &mut self.connection)
            else {
                let note = ErrorNote::new("unreachable", "not connected");
                return (Outcome::Failed(note), Vec::new());
            };
            let outcome = match tokio::time::timeout(deadline, connection.exchange()).await {
                Err(_) => {
                    Outcome::Unknown(ErrorNote::new("timeout", "timed out waiting for a response"))
                }
                Ok(Ok(response)) => {
                    self.placed(self.requests.conclude(operation, &response), &response)
                }
                Ok(Err(HttpError::Io(error))) => {
                    Outcome::Unknown(ErrorNote::new("connection-lost", error.to_string()))
                }
                Ok(Err(error)) => {
                    Outcome::Unknown(ErrorNote::new("malformed-reply", error.to_string()))
                }
            };
            (settled(asked, outcome, &self.leaders), Vec::new())
        })
    }

    fn node(&self) -> &str {
        &self.node
    }

    fn abandon(&mut self) {
        self.connection = None;
    }
}

/// Adds the current leader to a refusal as a redirect hint, and turns an unknown read into a
/// failure, which is safe because reads change nothing.
pub(super) fn settled(request: &Request, outcome: Outcome, leaders: &Leaders) -> Outcome {
    match outcome {
        Outcome::Failed(note) if note.kind == REFUSED => {
            Outcome::Failed(ErrorNote { leader: note.leader.or_else(|| leaders.newest()), ..note })
        }
        Outcome::Unknown(note) if request.changes_nothing() => Outcome::Failed(note),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requests(value: Option<&str>) -> Requests {
        let table = HttpTable {
            read: "GET /$KEY".into(),
            write: "PUT /$KEY\nX-Client: $NODE\n\n{\"v\": $VALUE}\n".into(),
            value: value.map(Into::into),
            failed: vec![Refusal::Status(503), Refusal::Text("leader not found".into())],
        };
        Requests::of(&table).expect("the table is good")
    }

    #[test]
    fn a_request_is_read_as_it_is_written_down() {
        let Requests { write, .. } = requests(None);
        assert_eq!((write.method.as_str(), write.path.as_str()), ("PUT", "/$KEY"));
        assert_eq!(write.headers, [("X-Client".to_owned(), "$NODE".to_owned())]);
        assert_eq!(write.body, "{\"v\": $VALUE}");
        for wrong in ["", "/$KEY", "GET $KEY", "GET /a b", "GET /$KEY\nno header"] {
            assert!(Template::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_answer_is_a_failure_only_if_nothing_was_done() {
        let requests = requests(Some("/value"));
        let (read, write) = (Operation::read("k"), Operation::write("k", 7));
        let is = |operation: &Operation, status: u16, body: &str| match requests
            .conclude(operation, &Response::of(status, body))
        {
            Outcome::Ok(seen) => format!("{seen:?}"),
            Outcome::Failed(_) => "failed".into(),
            Outcome::Unknown(_) => "unknown".into(),
        };
        for (operation, status, body, outcome) in [
            (&write, 200, "{}", "Nothing"),
            (&write, 204, "", "Nothing"),
            (&write, 200, r#"{"error": null}"#, "Nothing"),
            (&write, 200, r#"{"error": "disk"}"#, "unknown"),
            (&write, 200, r#"{"error": "leader not found"}"#, "failed"),
            (&write, 503, "", "failed"),
            (&write, 500, "", "unknown"),
            (&write, 429, "", "unknown"),
            (&write, 400, "", "failed"),
            (&write, 404, "", "failed"),
            (&write, 302, "", "unknown"),
            (&write, 307, "", "unknown"),
            (&write, 200, r#"{"results": [{"error": "database is locked"}]}"#, "unknown"),
            (&write, 200, r#"{"results": [{"error": "leader not found"}]}"#, "failed"),
            (&write, 200, r#"{"error": []}"#, "Nothing"),
            (&read, 200, r#"{"value": 7, "error": []}"#, "Number(7)"),
            (&read, 200, r#"{"value": null, "errors": ["busy"]}"#, "unknown"),
            (&read, 404, "", "Nothing"),
            (&read, 200, r#"{"value": 7}"#, "Number(7)"),
            (&read, 200, r#"{"value": "7"}"#, "Number(7)"),
            (&read, 200, r#"{"value": null}"#, "Nothing"),
            (&read, 200, r#"{"value": {"a": 1}}"#, r#"Foreign("{\"a\":1}")"#),
            (&read, 200, "7", "Nothing"),
            (&read, 200, "<html>", "unknown"),
        ] {
            assert_eq!(is(operation, status, body), outcome, "{operation} {status} {body}");
        }
    }

    #[test]
    fn who_is_sent_elsewhere_has_done_nothing() {
        let to = |status, location: Option<&str>| {
            let location = location.map(str::to_owned);
            let response = Response { location, ..Response::of(status, "") };
            requests(None).conclude(&Operation::write("k", 7), &response)
        };
        for status in [307, 308] {
            assert!(matches!(to(status, Some("http://n1:80/k")), Outcome::Failed(_)), "{status}");
        }
        // These may point to the result of a request that took effect.
        for status in [201, 301, 302, 303] {
            assert!(!matches!(to(status, Some("/k")), Outcome::Failed(_)), "{status}");
        }
    }

    #[test]
    fn without_a_pointer_the_body_is_the_value() {
        let read =
            |body: &str| requests(None).conclude(&Operation::read("k"), &Response::of(200, body));
        assert_eq!(read("17\n"), Outcome::Ok(Seen::Number(17)));
        assert_eq!(read("\"17\""), Outcome::Ok(Seen::Number(17)));
        assert_eq!(read(""), Outcome::Ok(Seen::Nothing));
        assert_eq!(read("abc"), Outcome::Ok(Seen::Foreign("abc".into())));
    }
}
