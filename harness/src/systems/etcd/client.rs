//! The etcd client: encodes each operation as a gateway request, and maps the response or failure
//! to an outcome.

use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use squall_workloads::{
    Argument, BoxFuture, Ended, ErrorNote, Function, Operation, Outcome, Request, Seen, Stamp,
    StoreClient,
};

use super::super::http::{Connection, HttpError, Response};
use super::refusal::refusal;

/// A client bound to one etcd member. It never retries and never contacts another member.
pub(super) struct EtcdClient {
    pub(super) node: String,
    pub(super) address: SocketAddr,
    pub(super) serializable: bool,
    pub(super) connection: Option<Connection>,
}

impl EtcdClient {
    /// Returns the open connection, reconnecting if it is no longer usable.
    pub(super) async fn connect(
        &mut self,
        deadline: Duration,
    ) -> Result<&mut Connection, ErrorNote> {
        let connection = match self.connection.take().filter(Connection::is_usable) {
            Some(connection) => connection,
            None => Connection::open(self.address, deadline)
                .await
                .map_err(|error| ErrorNote::new("unreachable", error.to_string()))?,
        };
        Ok(self.connection.insert(connection))
    }
}

impl StoreClient for EtcdClient {
    fn prepare<'a>(
        &'a mut self,
        asked: &'a Request,
        _stamp: Stamp,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), ErrorNote>> {
        Box::pin(async move {
            let operation = match asked {
                Request::Operation(operation) => operation,
                Request::Transaction(it) => return self.prepare_transaction(it, deadline).await,
            };
            let serializable = self.serializable;
            let connection = self.connect(deadline).await?;
            let (path, json) = request(operation, serializable).ok_or_else(|| {
                ErrorNote::new(
                    "unsupported",
                    format!("the etcd client does not support the operation {:?}", operation.f),
                )
            })?;
            connection.encode_post(path, &json);
            Ok(())
        })
    }

    fn perform<'a>(&'a mut self, asked: &'a Request, deadline: Duration) -> BoxFuture<'a, Ended> {
        Box::pin(async move {
            let operation = match asked {
                Request::Operation(operation) => operation,
                Request::Transaction(transaction) => return self.transact(transaction).await,
            };
            let Some(connection) = &mut self.connection else {
                let note = ErrorNote::new("unreachable", "not connected");
                return (Outcome::Failed(note), Vec::new());
            };
            let reply = tokio::time::timeout(deadline, connection.exchange()).await;
            let late = || Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into());
            (conclude(operation, reply.unwrap_or_else(|_| late())), Vec::new())
        })
    }

    fn node(&self) -> &str {
        &self.node
    }

    fn abandon(&mut self) {
        self.connection = None;
    }
}

/// Returns the path and JSON body for `operation`; `None` if no single request implements it.
pub(super) fn request(operation: &Operation, serializable: bool) -> Option<(&'static str, String)> {
    let key = BASE64_STANDARD.encode(&*operation.key);
    let encoded = |value: i64| BASE64_STANDARD.encode(value.to_string());
    Some(match (operation.f, operation.argument) {
        (Function::Write, Argument::Value(value)) => {
            ("/v3/kv/put", format!(r#"{{"key":"{key}","value":"{}"}}"#, encoded(value)))
        }
        (Function::Read, _) if serializable => {
            ("/v3/kv/range", format!(r#"{{"key":"{key}","serializable":true}}"#))
        }
        (Function::Read, _) => ("/v3/kv/range", format!(r#"{{"key":"{key}"}}"#)),
        (Function::Cas, Argument::Pair(expected, new)) => {
            // Test for an absent key by its create revision: a value comparison would compare with
            // the empty string.
            let compare = match expected {
                Some(value) => format!(r#""target":"VALUE","value":"{}""#, encoded(value)),
                None => r#""target":"CREATE","create_revision":"0""#.to_owned(),
            };
            let body = format!(
                r#"{{"compare":[{{"key":"{key}","result":"EQUAL",{compare}}}],"success":[{{"request_put":{{"key":"{key}","value":"{}"}}}}],"failure":[{{"request_range":{{"key":"{key}"}}}}]}}"#,
                encoded(new)
            );
            ("/v3/kv/txn", body)
        }
        _ => return None,
    })
}

/// Maps an HTTP response or transport error to the operation's outcome.
pub(super) fn conclude(operation: &Operation, reply: Result<Response, HttpError>) -> Outcome {
    let (never_happened, note) = match reply {
        Ok(response) if response.status == 200 => match answer(operation, &response.body) {
            Some(Answer::Done(seen)) => return Outcome::Ok(seen),
            Some(Answer::Found(seen)) => return Outcome::Failed(ErrorNote::mismatch(seen)),
            None => {
                (false, ErrorNote::new("malformed-reply", String::from_utf8_lossy(&response.body)))
            }
        },
        other => failure(other),
    };
    if never_happened || operation.f.changes_nothing() {
        Outcome::Failed(note)
    } else {
        Outcome::Unknown(note)
    }
}

/// Returns whether a failed request definitely had no effect, and a description of the error.
pub(super) fn failure(reply: Result<Response, HttpError>) -> (bool, ErrorNote) {
    match reply {
        Ok(response) => refusal(&response),
        Err(HttpError::Io(error)) if error.kind() == std::io::ErrorKind::TimedOut => {
            (false, ErrorNote::new("timeout", "timed out waiting for a response"))
        }
        Err(HttpError::Io(error)) => (false, ErrorNote::new("connection-lost", error.to_string())),
        Err(error) => (false, ErrorNote::new("malformed-reply", error.to_string())),
    }
}

/// The result of an operation, decoded from an HTTP 200 response.
enum Answer {
    /// The operation succeeded, with the value that it read, if any.
    Done(Seen),
    /// A compare-and-set failed because the key held this value.
    Found(Seen),
}

/// The fields that the client needs from a put, range or txn response.
#[derive(Deserialize)]
struct Reply {
    /// Required, so that JSON that is not an etcd response fails to parse.
    #[serde(rename = "header")]
    _header: IgnoredAny,
    #[serde(default)]
    kvs: Vec<Pair>,
    /// For a txn: whether the comparison succeeded. etcd omits the field when false.
    #[serde(default)]
    succeeded: bool,
    /// For a txn: the response to each of its requests.
    #[serde(default)]
    responses: Vec<Part>,
}

/// The response to one request inside a txn.
#[derive(Deserialize)]
struct Part {
    response_range: Option<Range>,
}

/// The response to a range request inside a txn.
#[derive(Deserialize)]
struct Range {
    #[serde(default)]
    kvs: Vec<Pair>,
}

/// A key and its value, both in Base64. etcd omits empty fields.
#[derive(Deserialize)]
struct Pair {
    #[serde(default)]
    key: String,
    #[serde(default)]
    value: String,
}

fn answer(operation: &Operation, body: &[u8]) -> Option<Answer> {
    let reply: Reply = serde_json::from_slice(body).ok()?;
    match operation.f {
        Function::Cas if reply.succeeded => Some(Answer::Done(Seen::Nothing)),
        Function::Cas => {
            let range = reply.responses.iter().find_map(|part| part.response_range.as_ref())?;
            Some(Answer::Found(seen(operation, &range.kvs)?))
        }
        _ if operation.f.changes_nothing() => Some(Answer::Done(seen(operation, &reply.kvs)?)),
        _ => Some(Answer::Done(Seen::Nothing)),
    }
}

/// Decodes the value of the operation's key from a range response.
fn seen(operation: &Operation, pairs: &[Pair]) -> Option<Seen> {
    let value = match pairs {
        [] => return Some(Seen::Nothing),
        [Pair { key, value }] if BASE64_STANDARD.decode(key).ok()? == operation.key.as_bytes() => {
            BASE64_STANDARD.decode(value).ok()?
        }
        // Well-formed but wrong data must reach the checker, not be counted as an error.
        _ => return Some(Seen::from_text(Some("(values of other keys)"))),
    };
    Some(Seen::from_text(Some(&String::from_utf8_lossy(&value))))
}
