//! Implements the script command `ask`, which sends a client request.

use squall_node::core::{ClientRequestId, CoreEvent};
use squall_node::members::SharedStr;
use squall_node::message::{RequestBody, RequestFrameHeader, TransactionMicroOp};

use super::{RaftScriptRunner, ScriptCommand};

impl RaftScriptRunner {
    pub(super) fn send_request(&mut self, command: &ScriptCommand<'_>) {
        let at = self.node_index(command.positional[0]);
        let text = |index: usize| expand_repetition(command.positional[index]);
        let body = match command.positional[1] {
            "get" => RequestBody::Get { key: text(2) },
            "put" => RequestBody::Put { key: text(2), value: text(3) },
            "cas" => RequestBody::Cas {
                key: text(2),
                expect: Some(text(3)).filter(|expect| expect.as_ref() != "-"),
                value: text(4),
            },
            "append" => RequestBody::Append { key: text(2), value: text(3) },
            "delete" => RequestBody::Delete { key: text(2) },
            "transaction" => RequestBody::Transaction {
                parts: command.positional[2..].iter().map(|word| parse_micro_op(word)).collect(),
            },
            "session" => RequestBody::Session {},
            "change" => {
                RequestBody::Change { add: command.list("add"), remove: command.list("remove") }
            }
            "transfer" => RequestBody::Transfer { to: text(2) },
            other => panic!("unknown request {other}"),
        };
        self.requests += 1;
        let header = RequestFrameHeader {
            id: self.requests,
            client: command.named.get("client").map(|client| SharedStr::from(*client)),
            seq: command.number("seq"),
            session: command.number("session"),
            deadline_ms: command.number("deadline"),
            ..RequestFrameHeader::default()
        };
        let client = ClientRequestId { connection: 1, request: self.requests };
        self.step(at, CoreEvent::Request { client, header, body });
    }
}

/// Parses a micro-operation: `x` reads x, `x:1` writes 1 to x, and `x+1` appends 1 to x.
fn parse_micro_op(word: &str) -> TransactionMicroOp {
    if let Some((key, value)) = word.split_once(':') {
        return TransactionMicroOp::Put { key: key.into(), value: value.into() };
    }
    match word.split_once('+') {
        Some((key, value)) => TransactionMicroOp::Append { key: key.into(), value: value.into() },
        None => TransactionMicroOp::Get { key: word.into() },
    }
}

/// Expands `x*9` to nine copies of `x`.
fn expand_repetition(word: &str) -> SharedStr {
    match word.split_once('*') {
        Some((part, times)) => part.repeat(times.parse().unwrap()).into(),
        None => word.into(),
    }
}
