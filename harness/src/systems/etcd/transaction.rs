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
use squall_workloads::{CONFLICT, Ended, ErrorNote, OVERDRAWN, Outcome, Seen, Transaction};

use super::super::http::{HttpError, Response};
use super::super::transaction::{Played, play};
use super::client::{EtcdClient, failure};

/// The gateway's endpoint for transactions.
const PATH: &str = "/v3/kv/txn";

/// A key's value and the revision of its last modification, which is 0 if the key is absent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Held {
    text: Option<String>,
    revision: String,
}

type AllHeld = BTreeMap<String, Held>;

impl EtcdClient {
    /// Encodes the first request of a transaction.
    pub(super) async fn prepare_transaction(
        &mut self,
        transaction: &Transaction,
        deadline: Duration,
    ) -> Result<(), ErrorNote> {
        // Writes must not be based on stale reads, so only read-only transactions read locally.
        let is_local = self.serializable && transaction.changes_nothing();
        let read = read_request(transaction, is_local);
        self.connect(deadline).await?.encode_post(PATH, &read);
        Ok(())
    }

    /// Executes the transaction whose first request was prepared.
    pub(super) async fn transact(&mut self, transaction: &Transaction) -> Ended {
        match self.try_transaction(transaction).await {
            Ok(seen) => (Outcome::Ok(Seen::Nothing), seen),
            Err(outcome) => (outcome, Vec::new()),
        }
    }

    async fn try_transaction(&mut self, transaction: &Transaction) -> Result<Vec<Seen>, Outcome> {
        let Some(connection) = &mut self.connection else {
            return Err(Outcome::Failed(ErrorNote::new("unreachable", "not connected")));
        };
        // Nothing has been written yet, so any error is a definite failure.
        let held = held_in(transaction, connection.exchange().await)
            .map_err(|(_, note)| Outcome::Failed(note))?;
        let text = |key: &str| held.get(key)?.text.clone();
        let Some(Played { seen, written }) = play(transaction, text) else {
            let note = ErrorNote::new(OVERDRAWN, "the transaction would make a value negative");
            return Err(Outcome::Failed(note));
        };
        if written.is_empty() {
            return Ok(seen);
        }
        let written = written.iter().map(|(key, text)| (&**key, text.as_str()));
        connection.encode_post(PATH, &write_request(&held, written));
        match decided(connection.exchange().await) {
            Ok(true) => Ok(seen),
            Ok(false) => {
                let note = ErrorNote::new(CONFLICT, "another transaction changed a key");
                Err(Outcome::Failed(note))
            }
            Err((true, note)) => Err(Outcome::Failed(note)),
            Err((false, note)) => Err(Outcome::Unknown(note)),
        }
    }
}

fn encoded(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

/// Builds the request that reads each of the transaction's keys once, all at one revision.
fn read_request(transaction: &Transaction, serializable: bool) -> String {
    let keys: BTreeSet<&str> =
        sorting::set(transaction.micros().iter().map(|micro| &**micro.key()));
    let range = |key: &str| {
        let mut range = json!({ "key": encoded(key) });
        if serializable {
            range["serializable"] = true.into();
        }
        json!({ "request_range": range })
    };
    json!({ "success": keys.into_iter().map(range).collect::<Vec<_>>() }).to_string()
}

/// Builds the request that stores `written` if no key has changed since it was read.
fn write_request<'a>(held: &AllHeld, written: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let is_same = |(key, held): (&String, &Held)| {
        json!({
            "key": encoded(key),
            "result": "EQUAL",
            "target": "MOD",
            "mod_revision": held.revision,
        })
    };
    let put = |(key, text): (&str, &str)| json!({ "request_put": { "key": encoded(key), "value": encoded(text) } });
    json!({
        "compare": held.iter().map(is_same).collect::<Vec<_>>(),
        "success": written.map(put).collect::<Vec<_>>(),
    })
    .to_string()
}

/// The fields that the client needs from a txn response.
#[derive(Deserialize)]
struct Reply {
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
struct Pair {
    #[serde(default)]
    key: String,
    #[serde(default)]
    value: String,
    mod_revision: String,
}

/// Whether a failed request definitely had no effect, and a description of the error.
type Lost = (bool, ErrorNote);

fn reply_in(reply: Result<Response, HttpError>) -> Result<(Reply, String), Lost> {
    let response = match reply {
        Ok(response) if response.status == 200 => response,
        other => return Err(failure(other)),
    };
    let body = String::from_utf8_lossy(&response.body).into_owned();
    let reply = serde_json::from_str(&body).map_err(|_| malformed(&body))?;
    Ok((reply, body))
}

fn malformed(body: &str) -> Lost {
    (false, ErrorNote::new("malformed-reply", body))
}

/// Decodes the value and revision of each of the transaction's keys from the read response.
fn held_in(transaction: &Transaction, reply: Result<Response, HttpError>) -> Result<AllHeld, Lost> {
    let (reply, body) = reply_in(reply)?;
    let absent = |key: &str| (key.to_owned(), Held { text: None, revision: "0".into() });
    let mut held: AllHeld = transaction.micros().iter().map(|micro| absent(micro.key())).collect();
    if reply.responses.len() != held.len() {
        return Err(malformed(&body));
    }
    for response in &reply.responses {
        let Some(range) = response.get("response_range") else { return Err(malformed(&body)) };
        let Some(pairs) = range.get("kvs") else { continue };
        let pairs = Vec::<Pair>::deserialize(pairs).map_err(|_| malformed(&body))?;
        for Pair { key, value, mod_revision } in pairs {
            let text = |encoded: &str| {
                let bytes = BASE64_STANDARD.decode(encoded).map_err(|_| malformed(&body))?;
                Ok(String::from_utf8_lossy(&bytes).into_owned())
            };
            let place = held.get_mut(&text(&key)?).ok_or_else(|| malformed(&body))?;
            *place = Held { text: Some(text(&value)?), revision: mod_revision };
        }
    }
    Ok(held)
}

/// Returns whether the comparisons succeeded, and thus whether the writes were applied.
fn decided(reply: Result<Response, HttpError>) -> Result<bool, Lost> {
    reply_in(reply).map(|(reply, _)| reply.succeeded)
}

#[cfg(test)]
mod tests {
    use squall_workloads::Micro;

    use super::*;

    fn transaction() -> Transaction {
        Transaction::new([
            Micro::ReadList { key: "l".into() },
            Micro::Append { key: "l".into(), value: 3 },
            Micro::Read { key: "x".into() },
        ])
    }

    /// A read response in which `l` holds `17,` since revision 5, and `x` does not exist.
    const READ: &str = r#"{"header":{"revision":"9"},"succeeded":true,"responses":[{"response_range":{"header":{},"kvs":[{"key":"bA==","create_revision":"4","mod_revision":"5","version":"2","value":"MTcs"}],"count":"1"}},{"response_range":{"header":{}}}]}"#;

    #[test]
    fn reads_all_keys_and_writes_if_none_has_changed() {
        let transaction = transaction();
        assert_eq!(
            read_request(&transaction, false),
            r#"{"success":[{"request_range":{"key":"bA=="}},{"request_range":{"key":"eA=="}}]}"#
        );
        assert!(read_request(&transaction, true).contains(r#""serializable":true"#));
        let held = held_in(&transaction, Ok(Response::of(200, READ))).expect("a good reply");
        assert_eq!(held["l"], Held { text: Some("17,".into()), revision: "5".into() });
        assert_eq!(held["x"], Held { text: None, revision: "0".into() });
        let request = write_request(&held, [("l", "17,3,")].into_iter());
        let request: Value = serde_json::from_str(&request).expect("we write JSON");
        assert_eq!(request["compare"][0]["mod_revision"], "5");
        assert_eq!(request["compare"][1]["mod_revision"], "0");
        assert_eq!(request["success"][0]["request_put"]["value"], encoded("17,3,"));
    }

    #[test]
    fn only_a_reply_says_that_something_was_written() {
        let ended = |status, body: &str| decided(Ok(Response::of(status, body)));
        assert_eq!(ended(200, r#"{"header":{},"succeeded":true}"#), Ok(true));
        assert_eq!(ended(200, r#"{"header":{}}"#), Ok(false), "a comparison did not hold");
        assert!(matches!(ended(200, "{}"), Err((false, _))));
        assert!(matches!(ended(500, "?"), Err((false, _))));
        assert!(held_in(&transaction(), Ok(Response::of(200, r#"{"header":{}}"#))).is_err());
    }
}
