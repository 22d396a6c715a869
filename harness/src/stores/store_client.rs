//! A client program (docs/client-program.md) for the built-in stores, and their readiness and
//! leader checks. With them, a cluster file can describe these stores like any other database.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use squall_workloads::{IdempotencyKey, ObservedValue};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::QUERY_TIMEOUT;
use super::raft::{PORT, is_voter_with_known_leader};
use super::transaction::{encode_element, parse_list};
use super::wire::{WireConnection, WireMicroOp, WireReply, WireRequest, request_once};

/// One input line of a client program.
#[derive(Deserialize)]
struct ClientProgramRequest {
    f: String,
    #[serde(rename = "type")]
    object_type: String,
    #[serde(default)]
    key: String,
    #[serde(default)]
    value: Value,
    /// The least length of a written value.
    #[serde(default)]
    pad: u16,
    node: String,
    /// In seconds.
    timeout: f64,
}

impl ClientProgramRequest {
    /// Returns the steps of a transaction, or nothing for another request.
    fn steps(&self) -> &[Value] {
        self.value.as_array().filter(|_| self.f == "txn").map_or(&[], Vec::as_slice)
    }

    /// Encodes the request on `connection`. Returns `None` if the request is not supported.
    fn encode(&self, connection: &mut WireConnection, deadline: Duration) -> Option<()> {
        let mut encode = |request: WireRequest<'_>| {
            connection.encode_request(&request, IdempotencyKey(1), None, deadline);
        };
        let key = &*self.key;
        let width = usize::from(self.pad);
        let text = |value: &Value| value.as_i64().map(|number| format!("{number:0width$}"));
        match (&*self.object_type, &*self.f) {
            ("register", "read") => encode(WireRequest::Get { key }),
            ("register", "write") => encode(WireRequest::Put { key, value: &text(&self.value)? }),
            ("register", "delete") => encode(WireRequest::Delete { key }),
            ("register", "cas") => encode(WireRequest::Cas {
                key,
                expect: text(&self.value[0]).as_deref(),
                value: &text(&self.value[1])?,
            }),
            ("register" | "list", "txn") => {
                let parts: Option<Vec<_>> = self.steps().iter().map(to_micro_op).collect();
                encode(WireRequest::Transaction { parts: &parts? });
            }
            _ => return None,
        }
        Some(())
    }

    /// Converts the node's reply to the response of the client program.
    fn to_response(&self, reply: WireReply) -> Value {
        match (&*self.f, reply) {
            ("read", WireReply::Value { value, .. }) => json!({"ok": register_to_json(value)}),
            ("write" | "delete", WireReply::Stored { .. })
            | ("cas", WireReply::Cas { swapped: true, .. }) => json!({"ok": null}),
            ("cas", WireReply::Cas { seen, .. }) => json!({"differs": register_to_json(seen)}),
            ("txn", WireReply::Transaction { committed: true, seen })
                if seen.len() == self.steps().len() =>
            {
                let steps = self.steps().iter().zip(seen);
                let steps: Value = steps.map(|(step, seen)| self.fill_step(step, seen)).collect();
                json!({"ok": steps})
            }
            (_, WireReply::Failed(error)) => {
                json!({"failed": format!("{}: {}", error.kind, error.message)})
            }
            (_, WireReply::Unknown(error)) => unknown(format!("{}: {}", error.kind, error.message)),
            (_, other) => unknown(format!("unexpected reply {other:?}")),
        }
    }

    /// Returns a step of a transaction with the result of its read filled in.
    fn fill_step(&self, step: &Value, seen: Option<String>) -> Value {
        if step[0] != "r" {
            return step.clone();
        }
        let value = match seen {
            Some(text) if self.object_type == "list" => observed_to_json(parse_list(&text)),
            seen => register_to_json(seen),
        };
        json!(["r", step[1], value])
    }
}

fn to_micro_op(step: &Value) -> Option<WireMicroOp<'_>> {
    let key = step[1].as_str()?;
    match step[0].as_str()? {
        "r" => Some(WireMicroOp::Get { key }),
        "w" => Some(WireMicroOp::Put { key, value: step[2].as_i64()?.to_string() }),
        "append" => Some(WireMicroOp::Append { key, value: encode_element(step[2].as_i64()?) }),
        _ => None,
    }
}

fn register_to_json(text: Option<String>) -> Value {
    observed_to_json(ObservedValue::from_text(text.as_deref()))
}

fn observed_to_json(value: ObservedValue) -> Value {
    match value {
        ObservedValue::Nothing => Value::Null,
        ObservedValue::Number(number) => number.into(),
        ObservedValue::List(elements) => elements.into(),
        ObservedValue::Foreign(text) => text.into(),
    }
}

/// Returns the response for an unknown outcome. The program needs no restart, because it closes a
/// connection on which a reply may still arrive.
fn unknown(reason: String) -> Value {
    json!({"unknown": reason, "keep": true})
}

/// Sends `request` once. `connections` holds the idle connection to each node.
async fn perform(
    request: &ClientProgramRequest,
    connections: &mut BTreeMap<String, WireConnection>,
) -> Result<Value> {
    let timeout = Duration::try_from_secs_f64(request.timeout).context("invalid `timeout`")?;
    let deadline = Instant::now() + timeout;
    let mut connection = match connections.remove(&request.node) {
        Some(connection) => connection,
        None => {
            let mut addresses = (&*request.node, PORT).to_socket_addrs()?;
            let address = addresses.next().context("the node has no address")?;
            WireConnection::open(address, "client", timeout).await?
        }
    };
    // A definite failure that arrives in time helps the checker more than an unknown outcome.
    let node_timeout = deadline.saturating_duration_since(Instant::now()) * 9 / 10;
    request.encode(&mut connection, node_timeout).context("the request is not supported")?;
    // From here on, the request may take effect.
    Ok(match tokio::time::timeout_at(deadline, connection.exchange()).await {
        Ok(Ok(reply)) => {
            connections.insert(request.node.clone(), connection);
            request.to_response(reply)
        }
        Ok(Err(error)) => unknown(error.to_string()),
        Err(_) => unknown("timeout".into()),
    })
}

fn new_runtime() -> Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the async runtime")
}

/// Answers the requests on standard input until it ends, and passes each response line to `print`.
///
/// # Errors
/// If a line is not a request.
pub(crate) fn run_client_program(print: impl Fn(&str)) -> Result<()> {
    let runtime = new_runtime()?;
    let mut connections = BTreeMap::new();
    for line in std::io::stdin().lines() {
        let line = line.context("cannot read standard input")?;
        let request = serde_json::from_str(&line).context("cannot parse a request")?;
        let response = runtime.block_on(perform(&request, &mut connections));
        let response = response.unwrap_or_else(|unsent| json!({"failed": format!("{unsent:#}")}));
        print(&format!("{response}\n"));
    }
    Ok(())
}

fn query_status(address: Ipv4Addr) -> Result<Map<String, Value>> {
    let address = SocketAddr::from((address, PORT));
    match new_runtime()?.block_on(request_once(address, &WireRequest::Status {}, QUERY_TIMEOUT))? {
        WireReply::Status(fields) => Ok(fields),
        other => anyhow::bail!("{address} responded to a status request with {other:?}"),
    }
}

/// Returns whether the node at `address` serves requests.
///
/// # Errors
/// If the node does not report its status.
pub(crate) fn is_node_ready(address: Ipv4Addr) -> Result<bool> {
    let status = query_status(address)?;
    let is_raft = status.contains_key("role");
    Ok(status.get("ready") == Some(&Value::Bool(true))
        && (!is_raft || is_voter_with_known_leader(&status)))
}

/// Returns whether the node at `address` believes that it is the leader.
///
/// # Errors
/// If the node does not report its status.
pub(crate) fn is_node_leader(address: Ipv4Addr) -> Result<bool> {
    Ok(query_status(address)?.get("role").is_some_and(|role| role == "leader"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(object_type: &str, f: &str, value: Value, reply: Value) -> Value {
        let request =
            json!({"f": f, "type": object_type, "value": value, "node": "n1", "timeout": 1});
        let request: ClientProgramRequest = serde_json::from_value(request).expect("a request");
        request.to_response(serde_json::from_value(reply).expect("a reply"))
    }

    #[test]
    fn only_a_definite_refusal_is_a_failure() {
        let write = |reply| response("register", "write", json!(1), reply);
        assert_eq!(write(json!({"stored": {}})), json!({"ok": null}));
        assert!(write(json!({"failed": {"kind": "not-leader"}}))["failed"].is_string());
        assert!(write(json!({"unknown": {"kind": "timeout"}}))["unknown"].is_string());
        assert!(write(json!({"value": {"value": "1"}}))["unknown"].is_string());
    }

    #[test]
    fn responses_contain_the_values_that_the_store_read() {
        let mismatch = json!({"cas": {"swapped": false, "seen": "5"}});
        assert_eq!(response("register", "cas", json!([1, 2]), mismatch), json!({"differs": 5}));
        let steps = json!([["append", "x", 3], ["r", "x", null], ["r", "y", null]]);
        let reply = json!({"transaction": {"committed": true, "seen": [null, "17,3,", null]}});
        assert_eq!(
            response("list", "txn", steps, reply),
            json!({"ok": [["append", "x", 3], ["r", "x", [17, 3]], ["r", "y", null]]})
        );
    }
}
