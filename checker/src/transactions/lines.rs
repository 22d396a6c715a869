//! Formats the transactions of a witness as a standalone history file.

use std::fmt::Write;

use super::data::{Key, Outcome, Packed, Step, Transaction, Transactions, Value};

/// Returns one JSON line per invocation and known completion, in time order. The reads of a
/// sub-history omit other transactions' writes, so the lines alone show the anomaly.
pub(super) fn lines(part: &Transactions) -> String {
    lines_of(&part.transactions, |place, has_ended| {
        part.steps(place).iter().map(|packed| step(part, *packed, has_ended)).collect()
    })
}

/// Formats transactions as JSON lines, with `format_ops` supplying the micro-operations of each.
pub(super) fn lines_of(
    transactions: &[Transaction],
    steps: impl Fn(u32, bool) -> Vec<String>,
) -> String {
    let mut events: Vec<(u64, bool, u32)> = Vec::new();
    for (place, transaction) in (0_u32..).zip(transactions) {
        events.push((transaction.invoked_ns, false, place));
        if transaction.outcome != Outcome::Unknown {
            events.push((transaction.returned_ns, true, place));
        }
    }
    events.sort_unstable();
    let mut text = String::new();
    for (time_ns, is_end, place) in events {
        let transaction = &transactions[place as usize];
        let kind = match transaction.outcome {
            _ if !is_end => "invoke",
            Outcome::Fail => "fail",
            _ => "ok",
        };
        let (process, steps) = (transaction.process, steps(place, kind == "ok").join(","));
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            r#"{{"time":{time_ns},"type":"{kind}","process":{process},"f":"txn","value":[{steps}]}}"#
        );
    }
    text
}

/// Formats a micro-operation as JSON. A read's result appears only in the completion.
fn step(part: &Transactions, packed: Packed, has_ended: bool) -> String {
    let key: Key = packed.key();
    let name = part.key_name(key);
    let value = |value: Value| part.value_text(value);
    match packed.step() {
        Step::Append(written) => format!(r#"["append",{name},{}]"#, value(written)),
        Step::Write(written) => format!(r#"["w",{name},{}]"#, value(written)),
        Step::ReadValue(seen) if has_ended => format!(r#"["r",{name},{}]"#, value(seen)),
        Step::ReadFirst(_) | Step::ReadOther(_) if has_ended => {
            let list = part.list(key, packed.step()).unwrap_or_default().iter();
            let list: Vec<String> = list.map(|&element| value(element)).collect();
            format!(r#"["r",{name},[{}]]"#, list.join(","))
        }
        _ => format!(r#"["r",{name},null]"#),
    }
}
