//! A compact notation for test histories, with one transaction per line.

use crate::transactions::data::{
    Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder, TxnReadResult,
};

/// Parses and adds one micro-operation: `a x 1` appends, `w x 1` writes, `r x 1` reads a value,
/// `r x` reads null, and `r x 1,2` and `r x ,1` read lists.
pub(super) fn add_micro_op(builder: &mut TxnHistoryBuilder, part: &str) {
    let tokens: Vec<&str> = part.split_whitespace().collect();
    let key = builder.key(tokens[1]);
    let written = tokens.get(2).copied().unwrap_or_default();
    match tokens[0] {
        "a" => {
            let value = builder.value(written);
            builder.append(key, value);
        }
        "w" => {
            let value = builder.value(written);
            builder.write(key, value);
        }
        _ if written.contains(',') => {
            let list: Vec<_> = written
                .split(',')
                .filter(|text| !text.is_empty())
                .map(|text| builder.value(text))
                .collect();
            builder.read(key, TxnReadResult::List(&list));
        }
        _ if written.is_empty() => builder.read(key, TxnReadResult::Nothing),
        _ => {
            let value = builder.value(written);
            builder.read(key, TxnReadResult::Value(value));
        }
    }
}

/// Parses lines of the form `process begin-end outcome: op; op`.
pub(super) fn parse_transactions(lines: &[&str]) -> TxnHistory {
    let mut builder = TxnHistoryBuilder::new(0);
    builder.assume_empty_start();
    for line in lines {
        let (head, parts) = line.split_once(':').expect("a colon");
        let head: Vec<&str> = head.split_whitespace().collect();
        let (begin, end) = head[1].split_once('-').expect("two times");
        let outcome = match head[2] {
            "ok" => Outcome::Ok,
            "fail" => Outcome::Fail,
            _ => Outcome::Unknown,
        };
        let parts = parts.split(';').filter(|part| !part.trim().is_empty());
        for part in parts.filter(|part| outcome == Outcome::Ok || !part.trim().starts_with('r')) {
            add_micro_op(&mut builder, part);
        }
        builder.end(TxnCompletion {
            process: head[0].parse().expect("a process"),
            invoked_ns: begin.parse().expect("a time"),
            returned_ns: end.parse().unwrap_or(u64::MAX),
            lines: [0, 0],
            outcome,
        });
    }
    builder.finish().expect("a history")
}
