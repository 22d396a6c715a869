//! The etcd client: encodes each operation as a gateway request, and maps the response or failure
//! to an outcome.

use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use squall_workloads::{
    BoxFuture, ClientFunction, ClientOperation, ClientOutcome, IdempotencyKey, ObservedValue,
    OperationArgument, OperationError, RequestResult, StoreRequest,
};

use super::super::http::{HttpConnection, HttpError, HttpResponse};
use super::refusal::parse_rejection;
use crate::stores::client::StoreClient;

/// A client bound to one etcd member. It never retries and never contacts another member.
pub(super) struct EtcdClient {
    pub(super) node: String,
    pub(super) address: SocketAddr,
    pub(super) serializable: bool,
    pub(super) connection: Option<HttpConnection>,
}

impl EtcdClient {
    /// Returns the open connection, reconnecting if it is no longer usable.
    pub(super) async fn connect(
        &mut self,
        deadline: Duration,
    ) -> Result<&mut HttpConnection, OperationError> {
        let connection = match self.connection.take().filter(HttpConnection::is_usable) {
            Some(connection) => connection,
            None => HttpConnection::open(self.address, deadline)
                .await
                .map_err(|error| OperationError::new("unreachable", error.to_string()))?,
        };
        Ok(self.connection.insert(connection))
    }
}

impl StoreClient for EtcdClient {
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        _stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            let operation = match request {
                StoreRequest::Operation(operation) => operation,
                StoreRequest::Transaction(it) => {
                    return self.prepare_transaction(it, deadline).await;
                }
            };
            let serializable = self.serializable;
            let connection = self.connect(deadline).await?;
            let (path, json) = encode_operation(operation, serializable).ok_or_else(|| {
                OperationError::new(
                    "unsupported",
                    format!("the etcd client does not support the operation {:?}", operation.f),
                )
            })?;
            connection.encode_post(path, &json);
            Ok(())
        })
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            let operation = match request {
                StoreRequest::Operation(operation) => operation,
                StoreRequest::Transaction(transaction) => return self.transact(transaction).await,
            };
            let Some(connection) = &mut self.connection else {
                let note = OperationError::new("unreachable", "not connected");
                return (ClientOutcome::Failed(note), Vec::new());
            };
            let reply = tokio::time::timeout(deadline, connection.exchange()).await;
            let timed_out = || Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into());
            (to_outcome(operation, reply.unwrap_or_else(|_| timed_out())), Vec::new())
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
pub(super) fn encode_operation(
    operation: &ClientOperation,
    serializable: bool,
) -> Option<(&'static str, String)> {
    let key = BASE64_STANDARD.encode(&*operation.key);
    let encoded = |value: i64| BASE64_STANDARD.encode(operation.value_text(value));
    Some(match (operation.f, operation.argument) {
        (ClientFunction::Write, OperationArgument::Value(value)) => {
            ("/v3/kv/put", format!(r#"{{"key":"{key}","value":"{}"}}"#, encoded(value)))
        }
        // Without `range_end`, the range is the key alone.
        (ClientFunction::Write, OperationArgument::None) => {
            ("/v3/kv/deleterange", format!(r#"{{"key":"{key}"}}"#))
        }
        (ClientFunction::Read, _) if serializable => {
            ("/v3/kv/range", format!(r#"{{"key":"{key}","serializable":true}}"#))
        }
        (ClientFunction::Read, _) => ("/v3/kv/range", format!(r#"{{"key":"{key}"}}"#)),
        (ClientFunction::Cas, OperationArgument::Pair(expected, new)) => {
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
pub(super) fn to_outcome(
    operation: &ClientOperation,
    reply: Result<HttpResponse, HttpError>,
) -> ClientOutcome {
    let (never_happened, note) = match reply {
        Ok(response) if response.status == 200 => match parse_result(operation, &response.body) {
            Some(KvResult::Done(seen)) => return ClientOutcome::Ok(seen),
            Some(KvResult::Mismatch(seen)) => {
                return ClientOutcome::Failed(OperationError::cas_mismatch(seen));
            }
            None => (
                false,
                OperationError::new("malformed-reply", String::from_utf8_lossy(&response.body)),
            ),
        },
        other => classify_failure(other),
    };
    if never_happened || operation.f.is_read_only() {
        ClientOutcome::Failed(note)
    } else {
        ClientOutcome::Unknown(note)
    }
}

/// Returns whether a failed request definitely had no effect, and a description of the error.
pub(super) fn classify_failure(reply: Result<HttpResponse, HttpError>) -> (bool, OperationError) {
    match reply {
        Ok(response) => parse_rejection(&response),
        Err(HttpError::Io(error)) if error.kind() == std::io::ErrorKind::TimedOut => {
            (false, OperationError::new("timeout", "timed out waiting for a response"))
        }
        Err(HttpError::Io(error)) => {
            (false, OperationError::new("connection-lost", error.to_string()))
        }
        Err(error) => (false, OperationError::new("malformed-reply", error.to_string())),
    }
}

/// The result of an operation, decoded from an HTTP 200 response.
enum KvResult {
    /// The operation succeeded, with the value that it read, if any.
    Done(ObservedValue),
    /// A compare-and-set failed because the key held this value.
    Mismatch(ObservedValue),
}

/// The fields that the client needs from a put, delete, range or txn response.
#[derive(Deserialize)]
struct KvResponse {
    /// Required, so that JSON that is not an etcd response fails to parse.
    #[serde(rename = "header")]
    _header: IgnoredAny,
    #[serde(default)]
    kvs: Vec<Base64KeyValue>,
    /// For a txn: whether the comparison succeeded. etcd omits the field when false.
    #[serde(default)]
    succeeded: bool,
    /// For a txn: the response to each of its requests.
    #[serde(default)]
    responses: Vec<ResponseOp>,
}

/// The response to one request inside a txn.
#[derive(Deserialize)]
struct ResponseOp {
    response_range: Option<TxnRangeResponse>,
}

/// The response to a range request inside a txn.
#[derive(Deserialize)]
struct TxnRangeResponse {
    #[serde(default)]
    kvs: Vec<Base64KeyValue>,
}

/// A key and its value, both in Base64. etcd omits empty fields.
#[derive(Deserialize)]
struct Base64KeyValue {
    #[serde(default)]
    key: String,
    #[serde(default)]
    value: String,
}

fn parse_result(operation: &ClientOperation, body: &[u8]) -> Option<KvResult> {
    let reply: KvResponse = serde_json::from_slice(body).ok()?;
    match operation.f {
        ClientFunction::Cas if reply.succeeded => Some(KvResult::Done(ObservedValue::Nothing)),
        ClientFunction::Cas => {
            let range = reply.responses.iter().find_map(|part| part.response_range.as_ref())?;
            Some(KvResult::Mismatch(decode_value(operation, &range.kvs)?))
        }
        _ if operation.f.is_read_only() => {
            Some(KvResult::Done(decode_value(operation, &reply.kvs)?))
        }
        _ => Some(KvResult::Done(ObservedValue::Nothing)),
    }
}

/// Decodes the value of the operation's key from a range response.
fn decode_value(operation: &ClientOperation, pairs: &[Base64KeyValue]) -> Option<ObservedValue> {
    let value = match pairs {
        [] => return Some(ObservedValue::Nothing),
        [Base64KeyValue { key, value }]
            if BASE64_STANDARD.decode(key).ok()? == operation.key.as_bytes() =>
        {
            BASE64_STANDARD.decode(value).ok()?
        }
        // Well-formed but wrong data must reach the checker, not be counted as an error.
        _ => return Some(ObservedValue::from_text(Some("(values of other keys)"))),
    };
    Some(ObservedValue::from_text(Some(&String::from_utf8_lossy(&value))))
}
