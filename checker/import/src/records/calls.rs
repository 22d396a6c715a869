//! Reads the text format of PolySI, Plume and other transaction checkers. Each line is one call:
//! `w(1,10,0,1)` writes 10 to key 1 in transaction 1 of session 0.
//!
//! The lines of a transaction are adjacent. There are no timestamps, so only session order is
//! known. Unless some call writes 0, a 0 is the initial value of every key. The transaction -1
//! holds the writes of aborted transactions.

use super::record::RawRecord;

/// One line of a PolySI history: a read `r(…)` or a write `w(…)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PolySiLine {
    is_write: bool,
    /// The four arguments on the line: key, value, session ID and transaction ID.
    numbers: [i64; 4],
}

impl PolySiLine {
    fn parse(line: &str) -> Option<PolySiLine> {
        let line = line.trim();
        let inside = line.get(2..)?.strip_suffix(')')?;
        let is_write = match line.get(..2)? {
            "w(" | "W(" => true,
            "r(" | "R(" => false,
            _ => return None,
        };
        let mut numbers = [0; 4];
        let mut parts = inside.split(',');
        for number in &mut numbers {
            *number = parts.next()?.trim().parse().ok()?;
        }
        parts.next().is_none().then_some(PolySiLine { is_write, numbers })
    }
}

/// Returns whether `head`, the start of a file, consists of PolySI's `r(…)` and `w(…)` lines.
pub(super) fn is_polysi_format(head: &str) -> bool {
    let is_whole = head.ends_with('\n');
    let mut lines: Vec<&str> = head.lines().filter(|line| !line.trim().is_empty()).collect();
    // The last line may be truncated.
    if !is_whole && lines.len() > 1 {
        lines.pop();
    }
    !lines.is_empty() && lines.into_iter().all(|line| PolySiLine::parse(line).is_some())
}

/// Parses a file of calls into one record per transaction.
///
/// # Errors
/// Returns the number of the first malformed line, and a message.
pub(super) fn parse_transactions(
    text: &str,
    keeps_zeros: bool,
) -> Result<Vec<RawRecord>, (u64, String)> {
    let mut calls = Vec::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let call = PolySiLine::parse(line)
            .ok_or((number, "expected `r(key,value,session,transaction)` or `w(…)`".to_owned()))?;
        calls.push((number, call));
    }
    let keeps_zeros =
        keeps_zeros || calls.iter().any(|(_, call)| call.is_write && call.numbers[1] == 0);
    let transactions =
        calls.chunk_by(|(_, one), (_, other)| one.numbers[2..] == other.numbers[2..]);
    let record = |calls: &[(u64, PolySiLine)]| {
        let parts = calls.iter().map(|(_, PolySiLine { is_write, numbers: [key, value, ..] })| {
            let is_initial = *value == 0 && !keeps_zeros;
            let value = if is_initial { "null".to_owned() } else { value.to_string() };
            format!("[\"{}\",{key},{value}]", if *is_write { "w" } else { "r" })
        });
        let parts: Vec<String> = parts.collect();
        let (line, PolySiLine { numbers: [_, _, session, id], .. }) = calls[0];
        let fields = [
            ("type", if id == -1 { "\"fail\"" } else { "\"ok\"" }.to_owned()),
            ("process", session.to_string()),
            ("f", "\"txn\"".to_owned()),
            ("value", format!("[{}]", parts.join(","))),
        ];
        RawRecord::new(line, fields.map(|(name, value)| (name.to_owned(), value)).to_vec())
    };
    Ok(transactions.map(record).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_of_one_transaction_are_one_operation() {
        let text = "w(1,10,0,1)\nr(2,0,0,1)\n\nr(1,10,1,2)\n";
        assert!(is_polysi_format(text));
        let records = parse_transactions(text, false).unwrap();
        let values: Vec<_> =
            records.iter().map(|record| (record.line, record.get("value").unwrap())).collect();
        assert_eq!(values, [(1, r#"[["w",1,10],["r",2,null]]"#), (4, r#"[["r",1,10]]"#)]);
        // If some call writes 0, then 0 is an ordinary value.
        let zero = super::parse_transactions("w(1,0,0,1)\nr(1,0,1,2)\n", false).unwrap();
        assert_eq!(zero[1].get("value"), Some(r#"[["r",1,0]]"#));
        for other in ["w(1,10,0)\n", "write(1,10,0,1)\n", "w(x,10,0,1)\n", "w(1,2,3,4) ok\n", "\n"]
        {
            assert!(!is_polysi_format(other), "{other}");
        }
    }
}
