//! Runs nodes written for Maelstrom's exercises on a real network.
//!
//! Such a node reads and writes messages as JSON lines, which Maelstrom routes in a simulated
//! network. Here each node has a bridge process that sends the lines over TCP, so that all of
//! Squall's faults apply to them:
//!
//! ```text
//! client ──TCP──► squall maelstrom ──stdin──► node
//!                     │      ▲ ◄────stdout─────┘
//!                     └─TCP──┴─ the same beside the other nodes
//! ```
//!
//! [`bridge`] is that process, [`services`] implements the stores that exercises may use, and
//! [`client`] translates Squall's operations into Maelstrom messages.

pub(crate) mod bridge;
pub(crate) mod client;
mod services;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::codec;

/// The port that the bridges listen on, unless the cluster file sets another.
pub(crate) const DEFAULT_PORT: u16 = 4000;

/// Environment variable that tells each node's adapter which Maelstrom workload (`g-set` or
/// `broadcast`) implements set operations.
pub(crate) const SET_VARIABLE: &str = "SQUALL_MAELSTROM_SET";

/// Returns `Some("broadcast")` if the cluster file's client command runs the Maelstrom client with
/// `--set broadcast`. The nodes' bridges need this setting too, and receive it through
/// [`SET_VARIABLE`].
pub(crate) fn detect_set_workload(client_command: &str) -> Option<&'static str> {
    let args: Vec<&str> = client_command.split_whitespace().collect();
    let is_ours = args.contains(&"maelstrom") && args.contains(&"--client");
    let is_broadcast = args.contains(&"--set=broadcast")
        || args.windows(2).any(|two| two == ["--set", "broadcast"]);
    (is_ours && is_broadcast).then_some("broadcast")
}

/// A message in the Maelstrom protocol.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct MaelstromMessage {
    src: String,
    dest: String,
    body: Value,
}

impl MaelstromMessage {
    /// Builds the reply to this message, with source and destination swapped.
    fn reply(&self, mut body: Value) -> MaelstromMessage {
        body["in_reply_to"] = self.body["msg_id"].clone();
        MaelstromMessage { src: self.dest.clone(), dest: self.src.clone(), body }
    }

    fn to_line(&self) -> String {
        let text = codec::to_json(self);
        format!("{text}\n")
    }
}

/// Builds the body of a Maelstrom error message from its numeric code and its description.
fn error_body(code: u64, text: &str) -> Value {
    json!({ "type": "error", "code": code, "text": text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_set_workload_comes_from_the_client_command() {
        for client in [
            "squall maelstrom --client --set broadcast",
            "squall maelstrom --set=broadcast --client",
        ] {
            assert_eq!(detect_set_workload(client), Some("broadcast"), "{client}");
        }
        for client in [
            "squall maelstrom --client",
            "squall maelstrom --client --set g-set",
            "python3 client.py --set broadcast",
        ] {
            assert_eq!(detect_set_workload(client), None, "{client}");
        }
    }

    #[test]
    fn a_reply_goes_to_the_sender() {
        let request: MaelstromMessage = serde_json::from_str(
            r#"{"src":"c1","dest":"n2","body":{"type":"read","key":1,"msg_id":7}}"#,
        )
        .unwrap();
        let response = request.reply(error_body(20, "no such key"));
        assert_eq!((&*response.src, &*response.dest), ("n2", "c1"));
        assert_eq!(response.body["in_reply_to"], 7);
        assert!(response.to_line().ends_with("}\n"));
    }
}
