//! Optimistic transactions on etcd's `txn` call, which can compare and write but not compute.
//!
//! A writing transaction takes two requests. The first reads all its keys at one revision; the
//! second writes the results if no key has changed since. On a conflict the transaction fails
//! without effect and is never retried. A read-only transaction is a single request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use squall_checker::sorting;
use squall_workloads::{
    CONFLICT, ClientOutcome, ClientTransaction, OVERDRAWN, ObservedValue, OperationError,
    RequestResult,
};

use super::super::http::{HttpError, HttpResponse};
use super::super::transaction::{TxnEffects, evaluate_locally};
use super::client::{EtcdClient, classify_failure};

/// The gateway's endpoint for transactions.
const TXN_PATH: &str = "/v3/kv/txn";

/// A key's value and the revision of its last modification, which is 0 if the key is absent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct RevisionedValue {
    text: Option<String>,
    revision: String,
}

type KeySnapshot = BTreeMap<String, RevisionedValue>;

impl EtcdClient {
    /// Connects and builds the request that reads the transaction's keys, without sending it.
    /// `transact` sends it.
    pub(super) async fn prepare_transaction(
        &mut self,
        transaction: &ClientTransaction,
        deadline: Duration,
    ) -> Result<(), OperationError> {
        // Writes must not be based on stale reads, so only read-only transactions read locally.
        let is_local = self.serializable && transaction.is_read_only();
        let read = build_read_request(transaction, is_local);
        self.connect(deadline).await?.encode_post(TXN_PATH, &read);
        Ok(())
    }

    /// Executes a transaction and returns its outcome. `prepare_transaction` must have been called
    /// first.
    pub(super) async fn transact(&mut self, transaction: &ClientTransaction) -> RequestResult {
        match self.try_transaction(transaction).await {
            Ok(seen) => (ClientOutcome::Ok(ObservedValue::Nothing), seen),
            Err(outcome) => (outcome, Vec::new()),
        }
    }

    async fn try_transaction(
        &mut self,
        transaction: &ClientTransaction,
    ) -> Result<Vec<ObservedValue>, ClientOutcome> {
        let Some(connection) = &mut self.connection else {
            return Err(ClientOutcome::Failed(OperationError::new("unreachable", "not connected")));
        };
        // Nothing has been written yet, so any error is a definite failure.
        let snapshot = parse_snapshot(transaction, connection.exchange().await)
            .map_err(|(_, note)| ClientOutcome::Failed(note))?;
        let text = |key: &str| snapshot.get(key)?.text.clone();
        let Some(TxnEffects { observed: seen, written }) = evaluate_locally(transaction, text)
        else {
            let note =
                OperationError::new(OVERDRAWN, "the transaction would make a value negative");
            return Err(ClientOutcome::Failed(note));
        };
        if written.is_empty() {
            return Ok(seen);
        }
        let written = written.iter().map(|(key, text)| (&**key, text.as_str()));
        connection.encode_post(TXN_PATH, &build_conditional_write_request(&snapshot, written));
        match did_commit(connection.exchange().await) {
            Ok(true) => Ok(seen),
            Ok(false) => {
                let note = OperationError::new(CONFLICT, "another transaction changed a key");
                Err(ClientOutcome::Failed(note))
            }
            Err((true, note)) => Err(ClientOutcome::Failed(note)),
            Err((false, note)) => Err(ClientOutcome::Unknown(note)),
        }
    }
}

fn to_base64(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

/// Builds the request that reads each of the transaction's keys once, all at one revision.
fn build_read_request(transaction: &ClientTransaction, serializable: bool) -> String {
    let keys: BTreeSet<&str> =
        sorting::collect_set(transaction.micro_ops().iter().map(|micro| &**micro.key()));
    let range = |key: &str| {
        let mut range = json!({ "key": to_base64(key) });
        if serializable {
            range["serializable"] = true.into();
        }
        json!({ "request_range": range })
    };
    json!({ "success": keys.into_iter().map(range).collect::<Vec<_>>() }).to_string()
}

/// Builds the request that applies `writes` only if none of `keys_read` has changed since it was
/// read.
fn build_conditional_write_request<'a>(
    keys_read: &KeySnapshot,
    writes: impl Iterator<Item = (&'a str, &'a str)>,
) -> String {
    let is_same = |(key, keys_read): (&String, &RevisionedValue)| {
        json!({
            "key": to_base64(key),
            "result": "EQUAL",
            "target": "MOD",
            "mod_revision": keys_read.revision,
        })
    };
    let put = |(key, text): (&str, &str)| {
        json!({
            "request_put": { "key": to_base64(key), "value": to_base64(text) }
        })
    };
    json!({
        "compare": keys_read.iter().map(is_same).collect::<Vec<_>>(),
        "success": writes.map(put).collect::<Vec<_>>(),
    })
    .to_string()
}

/// The fields that the client needs from a txn response.
#[derive(Deserialize)]
struct TxnResponse {
    /// Required, so that JSON that is not an etcd response fails to parse.
    #[serde(rename = "header")]
    _header: IgnoredAny,
    /// Whether all comparisons succeeded. etcd omits the field when false.
    #[serde(default)]
    succeeded: bool,
    #[serde(default)]
    responses: Vec<Value>,
}

/// A key and its value in Base64, with their revision. etcd omits empty fields.
#[derive(Deserialize)]
struct RevisionedKeyValue {
    #[serde(default)]
    key: String,
    #[serde(default)]
    value: String,
    mod_revision: String,
}

/// A failed etcd request, as `(is_definite, error)`. `is_definite` is true if the request certainly
/// had no effect.
type EtcdTxnFailure = (bool, OperationError);

fn parse_response(
    reply: Result<HttpResponse, HttpError>,
) -> Result<(TxnResponse, String), EtcdTxnFailure> {
    let response = match reply {
        Ok(response) if response.status == 200 => response,
        other => return Err(classify_failure(other)),
    };
    let body = String::from_utf8_lossy(&response.body).into_owned();
    let reply = serde_json::from_str(&body).map_err(|_| malformed_response(&body))?;
    Ok((reply, body))
}

fn malformed_response(body: &str) -> EtcdTxnFailure {
    (false, OperationError::new("malformed-reply", body))
}

/// Decodes the value and revision of each of the transaction's keys from the read response.
fn parse_snapshot(
    transaction: &ClientTransaction,
    reply: Result<HttpResponse, HttpError>,
) -> Result<KeySnapshot, EtcdTxnFailure> {
    let (reply, body) = parse_response(reply)?;
    let absent = |key: &str| (key.to_owned(), RevisionedValue { text: None, revision: "0".into() });
    let mut snapshot: KeySnapshot =
        transaction.micro_ops().iter().map(|micro| absent(micro.key())).collect();
    if reply.responses.len() != snapshot.len() {
        return Err(malformed_response(&body));
    }
    for response in &reply.responses {
        let Some(range) = response.get("response_range") else {
            return Err(malformed_response(&body));
        };
        let Some(pairs) = range.get("kvs") else { continue };
        let pairs =
            Vec::<RevisionedKeyValue>::deserialize(pairs).map_err(|_| malformed_response(&body))?;
        for RevisionedKeyValue { key, value, mod_revision } in pairs {
            let text = |encoded: &str| {
                let bytes =
                    BASE64_STANDARD.decode(encoded).map_err(|_| malformed_response(&body))?;
                Ok(String::from_utf8_lossy(&bytes).into_owned())
            };
            let entry = snapshot.get_mut(&text(&key)?).ok_or_else(|| malformed_response(&body))?;
            *entry = RevisionedValue { text: Some(text(&value)?), revision: mod_revision };
        }
    }
    Ok(snapshot)
}

/// Returns whether the comparisons succeeded, and thus whether the writes were applied.
fn did_commit(reply: Result<HttpResponse, HttpError>) -> Result<bool, EtcdTxnFailure> {
    parse_response(reply).map(|(reply, _)| reply.succeeded)
}

#[cfg(test)]
mod tests {
    use squall_workloads::ClientMicroOp;

    use super::*;

    fn transaction() -> ClientTransaction {
        ClientTransaction::new([
            ClientMicroOp::ReadList { key: "l".into() },
            ClientMicroOp::Append { key: "l".into(), value: 3 },
            ClientMicroOp::Read { key: "x".into() },
        ])
    }

    /// A read response in which `l` holds `17,` since revision 5, and `x` does not exist.
    const READ: &str = r#"{"header":{"revision":"9"},"succeeded":true,"responses":[{"response_range":{"header":{},"kvs":[{"key":"bA==","create_revision":"4","mod_revision":"5","version":"2","value":"MTcs"}],"count":"1"}},{"response_range":{"header":{}}}]}"#;

    #[test]
    fn reads_all_keys_and_writes_if_none_has_changed() {
        let transaction = transaction();
        assert_eq!(
            build_read_request(&transaction, false),
            r#"{"success":[{"request_range":{"key":"bA=="}},{"request_range":{"key":"eA=="}}]}"#
        );
        assert!(build_read_request(&transaction, true).contains(r#""serializable":true"#));
        let snapshot =
            parse_snapshot(&transaction, Ok(HttpResponse::new(200, READ))).expect("a good reply");
        assert_eq!(
            snapshot["l"],
            RevisionedValue { text: Some("17,".into()), revision: "5".into() }
        );
        assert_eq!(snapshot["x"], RevisionedValue { text: None, revision: "0".into() });
        let request = build_conditional_write_request(&snapshot, [("l", "17,3,")].into_iter());
        let request: Value = serde_json::from_str(&request).expect("we write JSON");
        assert_eq!(request["compare"][0]["mod_revision"], "5");
        assert_eq!(request["compare"][1]["mod_revision"], "0");
        assert_eq!(request["success"][0]["request_put"]["value"], to_base64("17,3,"));
    }

    #[test]
    fn only_a_valid_response_confirms_a_commit() {
        let ended = |status, body: &str| did_commit(Ok(HttpResponse::new(status, body)));
        assert_eq!(ended(200, r#"{"header":{},"succeeded":true}"#), Ok(true));
        assert_eq!(ended(200, r#"{"header":{}}"#), Ok(false), "a comparison did not hold");
        assert!(matches!(ended(200, "{}"), Err((false, _))));
        assert!(matches!(ended(500, "?"), Err((false, _))));
        assert!(
            parse_snapshot(&transaction(), Ok(HttpResponse::new(200, r#"{"header":{}}"#))).is_err()
        );
    }
}
