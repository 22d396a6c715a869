//! Tests transactions with repeated values, deletes, increments and unknown micro-operations, on
//! known cases and against brute force on small random histories.

mod cases;
mod random;
mod stopped;

use crate::formats::{self, ReadOptions};
use crate::transactions::data::Transactions;
use crate::transactions::from_history::of_history;

/// Parses lines such as `0 10-20 ok [["w","x",1]] [["w","x",1]]`: process, invocation and
/// completion times, outcome, request and optional response.
fn history(lines: &[String]) -> Transactions {
    let mut events: Vec<(u64, String)> = Vec::new();
    for line in lines {
        let words: Vec<&str> = line.split(' ').collect();
        let (begin, end) = words[1].split_once('-').expect("two times");
        let mut event = |time: &str, kind: &str, value: &str| {
            let process = words[0];
            events.push((
                time.parse().expect("a time"),
                format!(
                    r#"{{"time":{time},"process":{process},"type":"{kind}","f":"txn","value":{value}}}"#
                ),
            ));
        };
        event(begin, "invoke", words[3]);
        event(end, words[2], words.get(4).unwrap_or(&words[3]));
    }
    events.sort_by_key(|(time, _)| *time);
    let text: String = events.into_iter().map(|(_, line)| line + "\n").collect();
    let import = formats::read(text.as_bytes(), &ReadOptions::default())
        .unwrap_or_else(|error| panic!("{error}\n{text}"));
    of_history(&import.history, true).expect("transactions").expect("a history")
}
