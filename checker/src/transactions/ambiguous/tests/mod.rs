//! Tests transactions with repeated values, deletes, increments and unknown micro-operations, on
//! known cases and against brute force on small random histories.

mod cancellation;
mod cases;
mod random;

use crate::formats::{self, ReadOptions};
use crate::transactions::data::TxnHistory;
use crate::transactions::from_history::parse_transactions;

/// Parses lines such as `0 10-20 ok [["w","x",1]] [["w","x",1]]`: process, invocation and
/// completion times, outcome, request and optional response.
fn parse_history(lines: &[String]) -> TxnHistory {
    let mut events: Vec<(u64, String)> = Vec::new();
    for line in lines {
        let fields: Vec<&str> = line.split(' ').collect();
        let (begin, end) = fields[1].split_once('-').expect("two times");
        let mut event = |time: &str, kind: &str, value: &str| {
            let process = fields[0];
            events.push((
                time.parse().expect("a time"),
                format!(
                    r#"{{"time":{time},"process":"c{process}","type":"{kind}","f":"txn","value":{value}}}"#
                ),
            ));
        };
        event(begin, "invoke", fields[3]);
        event(end, fields[2], fields.get(4).unwrap_or(&fields[3]));
    }
    events.sort_by_key(|(time, _)| *time);
    let text: String = events.into_iter().map(|(_, line)| line + "\n").collect();
    let import = formats::read(text.as_bytes(), &ReadOptions::default())
        .unwrap_or_else(|error| panic!("{error}\n{text}"));
    parse_transactions(&import.history, true).expect("transactions").expect("a history")
}
