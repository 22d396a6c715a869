//! Formats transactions as JSON, such as those of a witness as a standalone history file.

use std::fmt::Write;

use rustc_hash::FxHashMap;

use super::data::{MicroOp, Outcome, PackedMicroOp, TxnHistory};

/// Formats the transactions that demonstrate an anomaly as JSON lines, in time order. The reads
/// show only values that these transactions wrote, so the output can be checked on its own.
pub(super) fn format_history(subhistory: &TxnHistory) -> String {
    format_json_lines(subhistory, |txn, is_completion| {
        let format = |packed: &PackedMicroOp| {
            let mut json = String::new();
            subhistory.push_micro_op(&mut json, *packed, is_completion);
            json
        };
        subhistory.ops_of(txn).iter().map(format).collect()
    })
}

/// Formats transactions as JSON lines. `format_micro_ops` receives a transaction's index and
/// whether the line is its completion.
pub(super) fn format_json_lines(
    history: &TxnHistory,
    format_micro_ops: impl Fn(u32, bool) -> Vec<String>,
) -> String {
    let transactions = &history.transactions;
    let mut first_process: FxHashMap<u32, u64> = FxHashMap::default();
    let clients: Vec<u64> = (history.sessions.iter().zip(transactions))
        .map(|(session, it)| *first_process.entry(*session).or_insert(it.process))
        .collect();
    // A process number cannot outlast a timeout or an overlap, but the client of a record can.
    if clients.iter().zip(transactions).any(|(client, it)| *client != it.process) {
        let record = |(txn, client): (u32, &u64)| {
            let it = &transactions[txn as usize];
            let (kind, end) = match (it.outcome, it.returned_ns) {
                (_, u64::MAX) => ("info", String::new()),
                (Outcome::Fail, end_ns) => ("fail", format!(r#","end":{end_ns}"#)),
                (_, end_ns) => ("ok", format!(r#","end":{end_ns}"#)),
            };
            let (start, ops) = (it.invoked_ns, format_micro_ops(txn, kind == "ok").join(","));
            format!(
                r#"{{"start":{start}{end},"type":"{kind}","client":{client},"f":"txn","value":[{ops}]}}"#
            ) + "\n"
        };
        return (0..).zip(&clients).map(record).collect();
    }
    let mut events: Vec<(u64, bool, u32)> = Vec::new();
    for (txn, transaction) in (0_u32..).zip(transactions) {
        events.push((transaction.invoked_ns, false, txn));
        if transaction.outcome != Outcome::Unknown {
            events.push((transaction.returned_ns, true, txn));
        }
    }
    events.sort_unstable();
    let mut text = String::new();
    for (time_ns, is_end, txn) in events {
        let transaction = &transactions[txn as usize];
        let kind = match transaction.outcome {
            _ if !is_end => "invoke",
            Outcome::Fail => "fail",
            _ => "ok",
        };
        let (process, format_micro_ops) =
            (transaction.process, format_micro_ops(txn, kind == "ok").join(","));
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            r#"{{"time":{time_ns},"type":"{kind}","process":{process},"f":"txn","value":[{format_micro_ops}]}}"#
        );
    }
    text
}

impl TxnHistory {
    /// Appends the value of the transaction at `index` to `json`, as its invocation or its
    /// completion has it.
    pub(crate) fn push_transaction(&self, json: &mut String, index: usize, is_completion: bool) {
        push_list(json, self.ops_of(index as u32), |json, packed| {
            self.push_micro_op(json, *packed, is_completion);
        });
    }

    /// Appends a micro-operation to `json`. A read's result appears only in the completion.
    fn push_micro_op(&self, json: &mut String, packed: PackedMicroOp, is_completion: bool) {
        let (key, op) = (packed.key(), packed.op());
        json.push_str(match op {
            MicroOp::Append(_) => r#"["append","#,
            MicroOp::Write(_) => r#"["w","#,
            _ => r#"["r","#,
        });
        json.push_str(self.key_name(key));
        json.push(',');
        match op {
            MicroOp::Append(written) | MicroOp::Write(written) => self.push_value(json, written),
            MicroOp::ReadValue(seen) if is_completion => self.push_value(json, seen),
            MicroOp::ReadPrefix(_) | MicroOp::ReadDivergent(_) if is_completion => {
                let list = self.observed_list(key, op).unwrap_or_default();
                push_list(json, list, |json, element| self.push_value(json, *element));
            }
            _ => json.push_str("null"),
        }
        json.push(']');
    }
}

fn push_list<T>(json: &mut String, items: &[T], mut push_item: impl FnMut(&mut String, &T)) {
    json.push('[');
    for (position, item) in items.iter().enumerate() {
        if position > 0 {
            json.push(',');
        }
        push_item(json, item);
    }
    json.push(']');
}
