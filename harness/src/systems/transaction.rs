//! Transactions on stores whose values are strings. A number is stored in decimal, and a list as
//! `17,3,`.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_workloads::{Micro, Seen, Transaction};

/// Encodes a list element, including its terminating comma.
pub(super) fn element(value: i64) -> String {
    format!("{value},")
}

/// Parses a stored list such as `17,3,`. Malformed text is kept as an unexpected value.
pub(super) fn elements(text: &str) -> Seen {
    let element = |item: &str| match Seen::from_text(Some(item)) {
        Seen::Number(number) => Some(number),
        _ => None,
    };
    let items: Option<Vec<i64>> = text.split_terminator(',').map(element).collect();
    match items {
        // Without a trailing comma, the last element was truncated.
        Some(items) if text.is_empty() || text.ends_with(',') => Seen::List(items),
        _ => Seen::foreign(text),
    }
}

/// Returns the value that a micro-operation reads if its key holds `text`.
pub(super) fn seen(micro: &Micro, text: Option<&str>) -> Seen {
    match micro {
        Micro::Read { .. } => Seen::from_text(text),
        Micro::ReadList { .. } => elements(text.unwrap_or_default()),
        _ => Seen::Nothing,
    }
}

/// The reads and writes that result from evaluating a transaction on the client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Played {
    /// The value that each micro-operation read.
    pub(super) seen: Vec<Seen>,
    /// The new value of each key that the transaction writes.
    pub(super) written: BTreeMap<Arc<str>, String>,
}

/// Evaluates a transaction on the client, for a store that can only compare and write. Returns
/// `None` if a balance would become negative, overflows or is not a number.
pub(super) fn play(
    transaction: &Transaction,
    held: impl Fn(&str) -> Option<String>,
) -> Option<Played> {
    let mut played = Played::default();
    for micro in transaction.micros() {
        let key = micro.key();
        let before = played.written.get(key).cloned().or_else(|| held(key));
        played.seen.push(seen(micro, before.as_deref()));
        let after = match micro {
            Micro::Write { value, .. } => value.to_string(),
            Micro::Append { value, .. } => before.unwrap_or_default() + &element(*value),
            Micro::Add { amount, opening, .. } => {
                let before = before.map_or(Some(*opening), |text| text.parse().ok())?;
                before.checked_add(*amount).filter(|sum| *sum >= 0)?.to_string()
            }
            _ => continue,
        };
        played.written.insert(Arc::clone(key), after);
    }
    Some(played)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_elements() {
        assert_eq!(elements(""), Seen::List(vec![]));
        assert_eq!(elements("17,3,"), Seen::List(vec![17, 3]));
        for foreign in ["17", "17,,", "17,x,", "017,"] {
            assert_eq!(elements(foreign), Seen::Foreign(foreign.into()));
        }
    }

    #[test]
    fn a_transaction_sees_its_own_writes() {
        let key = || -> Arc<str> { "x".into() };
        let transaction = Transaction::new([
            Micro::ReadList { key: key() },
            Micro::Append { key: key(), value: 3 },
            Micro::ReadList { key: key() },
            Micro::Write { key: "y".into(), value: 4 },
        ]);
        let played = play(&transaction, |key| (key == "x").then(|| "17,".to_owned()));
        let played = played.expect("nothing can be refused");
        let lists = [Seen::List(vec![17]), Seen::Nothing, Seen::List(vec![17, 3]), Seen::Nothing];
        assert_eq!(played.seen, lists);
        assert_eq!(played.written["x"], "17,3,");
        assert_eq!(played.written["y"], "4");
    }

    #[test]
    fn nobody_pays_what_he_does_not_have() {
        let transfer = |amount| Transaction::transfer("a".into(), "b".into(), amount, 100);
        let held = |key: &str| (key == "a").then(|| "20".to_owned());
        assert_eq!(play(&transfer(21), held), None);
        let written = play(&transfer(20), held).expect("he has as much").written;
        assert_eq!((written["a"].as_str(), written["b"].as_str()), ("0", "120"));
    }
}
