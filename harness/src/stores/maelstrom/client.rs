//! A client program for cluster files that translates Squall's operations into Maelstrom messages.
//!
//! Maelstrom's keys and elements are numbers, so key `k3` becomes 6 and `s3` becomes 7. Its set
//! workloads have only one set, so each element also encodes the number of its key.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::MaelstromMessage;
use super::bridge::connect;

/// Number of key IDs. Maelstrom has only one set per cluster, so all of Squall's sets share it. An
/// element is stored as `value * KEY_SPACE + key ID`, which records the set that it belongs to.
const KEY_SPACE: u64 = 1 << 16;

/// Maelstrom error codes that mean the request certainly had no effect (from its
/// `doc/protocol.md`). Any other code leaves the outcome unknown, including user-defined codes from
/// 1000 up. Maelstrom's own client does the same (`throw-errors!` in `client.clj`).
const DEFINITE_CODES: [u64; 9] = [1, 10, 11, 12, 14, 20, 21, 22, 30];

/// The Maelstrom workload whose messages are used for set operations
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum MaelstromSetProtocol {
    /// Maelstrom's g-set workload: `add` inserts an element, and `read` returns `value`
    #[default]
    GSet,
    /// Maelstrom's broadcast workload: `broadcast` inserts an element, and `read` returns
    /// `messages`
    Broadcast,
}

/// Executes operations from standard input until EOF, passing each response line to
/// `print_response`.
pub(crate) fn run_client(
    port: u16,
    set_workload: MaelstromSetProtocol,
    print_response: impl Fn(&str),
) -> Result<()> {
    let mut client =
        MaelstromClient { port, set: set_workload, connections: HashMap::new(), last_msg_id: 0 };
    for line in std::io::stdin().lock().lines() {
        let operation: Value =
            serde_json::from_str(&line?).context("cannot parse the operation")?;
        let answer = client.execute(&operation);
        print_response(&format!("{answer}\n"));
    }
    Ok(())
}

struct MaelstromClient {
    port: u16,
    set: MaelstromSetProtocol,
    connections: HashMap<String, BufReader<TcpStream>>,
    last_msg_id: u64,
}

/// The reason why a request got no reply.
enum NoReplyError {
    /// The connection failed, so the request was never sent.
    NotSent(String),
    /// The request may have reached the node.
    Indeterminate(String),
}

impl MaelstromClient {
    /// Executes an operation and returns its outcome in the client program protocol.
    fn execute(&mut self, operation: &Value) -> Value {
        let Some(request) = request_body(operation, self.set) else {
            return json!({ "failed": "Maelstrom's workloads do not have this operation" });
        };
        let node = operation["node"].as_str().unwrap_or_default();
        let timeout = Duration::from_secs_f64(operation["timeout"].as_f64().unwrap_or(1.0));
        match self.send_request((node, &operation["key"]), request, timeout) {
            Ok(reply) => reply_to_outcome(operation, &reply, self.set),
            Err(NoReplyError::NotSent(why)) => json!({ "failed": why }),
            Err(NoReplyError::Indeterminate(why)) => {
                self.connections.remove(node);
                json!({ "unknown": why, "keep": true })
            }
        }
    }

    fn send_request(
        &mut self,
        (node, key): (&str, &Value),
        mut body: Value,
        timeout: Duration,
    ) -> Result<Value, NoReplyError> {
        let deadline = Instant::now() + timeout;
        if !self.connections.contains_key(node) {
            let stream = connect(node, self.port, timeout)
                .map_err(|error| NoReplyError::NotSent(error.to_string()))?;
            self.connections.insert(node.to_owned(), BufReader::new(stream));
        }
        let stream = self.connections.get_mut(node).expect("the connection was just opened");
        let lost = |error: std::io::Error| {
            let is_timeout = error.kind() == std::io::ErrorKind::WouldBlock;
            NoReplyError::Indeterminate(if is_timeout {
                "no reply".into()
            } else {
                error.to_string()
            })
        };
        self.last_msg_id += 1;
        body["msg_id"] = self.last_msg_id.into();
        let src = format!("c{}", std::process::id());
        // The self-test recognizes a request by the name of its key. The bridge drops that field.
        let message = json!({ "src": src, "dest": node, "body": body, "key": key });
        stream.get_mut().write_all(format!("{message}\n").as_bytes()).map_err(lost)?;
        loop {
            let left =
                deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
            stream.get_ref().set_read_timeout(Some(left)).map_err(lost)?;
            let mut line = String::new();
            if stream.read_line(&mut line).map_err(lost)? == 0 {
                return Err(NoReplyError::Indeterminate(
                    "the node closed the connection".to_owned(),
                ));
            }
            let reply: MaelstromMessage = serde_json::from_str(&line).map_err(|error| {
                NoReplyError::Indeterminate(format!(
                    "the response is not a Maelstrom message: {error}"
                ))
            })?;
            // Skip late replies to abandoned requests.
            if reply.body["in_reply_to"] == self.last_msg_id {
                return Ok(reply.body);
            }
        }
    }
}

/// Converts a key name to a number for Maelstrom. The workloads use two families of names: `k3`
/// becomes 2 × 3, and `s3` (a key that lives long) becomes 2 × 3 + 1. Other names, such as `a1-2` of
/// an aimed client, are hashed. The numbers in them give the low bits, which tell sets apart.
fn numeric_key_id(key: &str) -> u64 {
    let digits = |kind: &str| key.strip_prefix(kind)?.parse::<u64>().ok();
    match (digits("k"), digits("s")) {
        (Some(number), _) => 2 * number,
        (_, Some(number)) => 2 * number + 1,
        _ => {
            let numbers = key.split(|it: char| !it.is_ascii_digit()).flat_map(str::parse::<u16>);
            let low =
                numbers.fold(0, |low, it| (low * 1_024 + u64::from(it) + 1) % (KEY_SPACE / 2));
            let hash =
                key.bytes().fold(0u32, |hash, it| hash.wrapping_mul(257).wrapping_add(it.into()));
            // The result fits a signed 32-bit integer.
            u64::from(hash % (1 << 15)) * KEY_SPACE + KEY_SPACE / 2 + low
        }
    }
}

/// Translates a Squall operation into the body of a Maelstrom request. Returns `None` if Maelstrom
/// has no equivalent operation.
fn request_body(operation: &Value, set_workload: MaelstromSetProtocol) -> Option<Value> {
    let (f, value) = (operation["f"].as_str()?, &operation["value"]);
    if f == "txn" {
        let steps = value.as_array()?.iter().map(|step| {
            let what = step[0].as_str().filter(|what| matches!(*what, "r" | "w" | "append"))?;
            Some(json!([what, numeric_key_id(step[1].as_str()?), step[2]]))
        });
        return Some(json!({ "type": "txn", "txn": steps.collect::<Option<Vec<Value>>>()? }));
    }
    let key = numeric_key_id(operation["key"].as_str()?);
    let element = || Some(value.as_u64()? * KEY_SPACE + key % KEY_SPACE);
    Some(match (operation["type"].as_str()?, f) {
        ("register", "read") => json!({ "type": "read", "key": key }),
        ("register", "write") => json!({ "type": "write", "key": key, "value": value }),
        ("register", "cas") => {
            json!({ "type": "cas", "key": key, "from": value[0], "to": value[1] })
        }
        ("set", "read") => json!({ "type": "read" }),
        ("set", "add") if set_workload == MaelstromSetProtocol::GSet => {
            json!({ "type": "add", "element": element()? })
        }
        ("set", "add") => json!({ "type": "broadcast", "message": element()? }),
        _ => return None,
    })
}

/// Converts the node's reply into a response of the client program protocol.
fn reply_to_outcome(operation: &Value, reply: &Value, set_workload: MaelstromSetProtocol) -> Value {
    let f = operation["f"].as_str().unwrap_or_default();
    if reply["type"] == "error" {
        let code = reply["code"].as_u64().unwrap_or(13);
        let text = reply["text"].as_str().unwrap_or("error");
        return match code {
            20 if f == "read" => json!({ "ok": null }),
            code if DEFINITE_CODES.contains(&code) => json!({ "failed": text }),
            _ => json!({ "unknown": text }),
        };
    }
    match (operation["type"].as_str().unwrap_or_default(), f) {
        (_, "txn") => json!({ "ok": restore_txn_key_names(&operation["value"], &reply["txn"]) }),
        ("set", "read") => {
            let field =
                if set_workload == MaelstromSetProtocol::GSet { "value" } else { "messages" };
            let key = numeric_key_id(operation["key"].as_str().unwrap_or_default());
            let elements = reply[field].as_array().into_iter().flatten().filter_map(Value::as_u64);
            let own = elements.filter(|element| element % KEY_SPACE == key % KEY_SPACE);
            json!({ "ok": own.map(|element| element / KEY_SPACE).collect::<Vec<u64>>() })
        }
        (_, "read") => json!({ "ok": reply["value"] }),
        _ => json!({ "ok": null }),
    }
}

/// Replaces the numeric keys in Maelstrom's reply to a transaction with Squall's key names. Each
/// micro-operation gets its function and key from `request_ops`, and its value from `reply_ops`.
fn restore_txn_key_names(request_ops: &Value, reply_ops: &Value) -> Value {
    let pairs = request_ops
        .as_array()
        .into_iter()
        .flatten()
        .zip(reply_ops.as_array().into_iter().flatten());
    pairs
        .map(|(request_ops, reply_ops)| json!([request_ops[0], request_ops[1], reply_ops[2]]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::maelstrom::error_body;

    fn parse_operation(text: &str) -> Value {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn keys_and_elements_are_numbers() {
        let write = parse_operation(r#"{"f":"write","type":"register","key":"k3","value":17}"#);
        assert_eq!(
            request_body(&write, MaelstromSetProtocol::GSet),
            Some(json!({ "type": "write", "key": 6, "value": 17 }))
        );
        let add = parse_operation(r#"{"f":"add","type":"set","key":"s2","value":9}"#);
        let body = request_body(&add, MaelstromSetProtocol::Broadcast).unwrap();
        assert_eq!(body["type"], "broadcast");
        // Elements that belong to other keys must be filtered out.
        let reply = json!({ "type": "read_ok", "messages": [body["message"], 3 * KEY_SPACE + 4] });
        let read = parse_operation(r#"{"f":"read","type":"set","key":"s2"}"#);
        assert_eq!(
            reply_to_outcome(&read, &reply, MaelstromSetProtocol::Broadcast),
            json!({ "ok": [9] })
        );
    }

    #[test]
    fn the_keys_of_aimed_clients_do_not_collide() {
        let aimed = (0..20).flat_map(|client| (0..900).map(move |it| format!("a{client}-{it}")));
        let names: Vec<String> = aimed.chain((0..900).map(|it| format!("k{it}"))).collect();
        let ids = names.iter().map(|name| numeric_key_id(name) % KEY_SPACE);
        assert_eq!(ids.collect::<std::collections::BTreeSet<_>>().len(), names.len());
    }

    #[test]
    fn a_transaction_gets_its_names_back() {
        let txn = parse_operation(
            r#"{"f":"txn","type":"list","value":[["append","k1",5],["r","s0",null]]}"#,
        );
        let body = request_body(&txn, MaelstromSetProtocol::GSet).unwrap();
        assert_eq!(body["txn"], json!([["append", 2, 5], ["r", 1, null]]));
        let reply = json!({ "type": "txn_ok", "txn": [["append", 2, 5], ["r", 1, [4]]] });
        let expected = json!({ "ok": [["append", "k1", 5], ["r", "s0", [4]]] });
        assert_eq!(reply_to_outcome(&txn, &reply, MaelstromSetProtocol::GSet), expected);
    }

    #[test]
    fn only_definite_error_codes_count_as_failures() {
        let write = parse_operation(r#"{"f":"write","type":"register","key":"k3","value":17}"#);
        let outcome_for =
            |code| reply_to_outcome(&write, &error_body(code, "why"), MaelstromSetProtocol::GSet);
        for code in [1, 10, 11, 12, 14, 20, 21, 22, 30] {
            assert_eq!(outcome_for(code), json!({ "failed": "why" }), "{code}");
        }
        for code in [0, 2, 13, 15, 31, 99, 1000, 1001] {
            assert_eq!(outcome_for(code), json!({ "unknown": "why" }), "{code}");
        }
        let read = parse_operation(r#"{"f":"read","type":"register","key":"k3"}"#);
        assert_eq!(
            reply_to_outcome(&read, &error_body(20, "no key"), MaelstromSetProtocol::GSet),
            json!({ "ok": null })
        );
    }
}
