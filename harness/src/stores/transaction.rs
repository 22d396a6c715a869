//! Transactions on stores whose values are strings. A number is stored in decimal, and a list as
//! `17,3,`.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_workloads::{ClientMicroOp, ClientTransaction, ObservedValue};

/// Encodes a list element, including its terminating comma.
pub(super) fn encode_element(value: i64) -> String {
    format!("{value},")
}

/// Parses a stored list such as `17,3,`. Malformed text is kept as an unexpected value.
pub(super) fn parse_list(text: &str) -> ObservedValue {
    let element = |item: &str| match ObservedValue::from_text(Some(item)) {
        ObservedValue::Number(number) => Some(number),
        _ => None,
    };
    let items: Option<Vec<i64>> = text.split_terminator(',').map(element).collect();
    match items {
        // Without a trailing comma, the last element was truncated.
        Some(items) if text.is_empty() || text.ends_with(',') => ObservedValue::List(items),
        _ => ObservedValue::foreign(text),
    }
}

/// Returns the value that a micro-operation reads if its key holds `stored_text`.
pub(super) fn decode_read_value(
    micro_op: &ClientMicroOp,
    stored_text: Option<&str>,
) -> ObservedValue {
    match micro_op {
        ClientMicroOp::Read { .. } => ObservedValue::from_text(stored_text),
        ClientMicroOp::ReadList { .. } => parse_list(stored_text.unwrap_or_default()),
        _ => ObservedValue::Nothing,
    }
}

/// The reads and writes that result from evaluating a transaction on the client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TxnEffects {
    /// The value that each micro-operation read.
    pub(super) observed: Vec<ObservedValue>,
    /// The new value of each key that the transaction writes.
    pub(super) written: BTreeMap<Arc<str>, String>,
}

/// Computes a transaction's reads and writes on the client, for stores that only offer
/// compare-and-write. `stored_value` looks up a key's current value.
///
/// Returns `None` if an addition fails, because the stored value is not a number or the sum is
/// negative or overflows.
pub(super) fn evaluate_locally(
    transaction: &ClientTransaction,
    stored_value: impl Fn(&str) -> Option<String>,
) -> Option<TxnEffects> {
    let mut effects = TxnEffects::default();
    for micro in transaction.micro_ops() {
        let key = micro.key();
        let before = effects.written.get(key).cloned().or_else(|| stored_value(key));
        effects.observed.push(decode_read_value(micro, before.as_deref()));
        let after = match micro {
            ClientMicroOp::Write { value, .. } => value.to_string(),
            ClientMicroOp::Append { value, .. } => {
                before.unwrap_or_default() + &encode_element(*value)
            }
            ClientMicroOp::Add { amount, opening, .. } => {
                let before = before.map_or(Some(*opening), |text| text.parse().ok())?;
                before.checked_add(*amount).filter(|sum| *sum >= 0)?.to_string()
            }
            _ => continue,
        };
        effects.written.insert(Arc::clone(key), after);
    }
    Some(effects)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_elements() {
        assert_eq!(parse_list(""), ObservedValue::List(vec![]));
        assert_eq!(parse_list("17,3,"), ObservedValue::List(vec![17, 3]));
        for malformed in ["17", "17,,", "17,x,", "017,"] {
            assert_eq!(parse_list(malformed), ObservedValue::Foreign(malformed.into()));
        }
    }

    #[test]
    fn a_transaction_sees_its_own_writes() {
        let key = || -> Arc<str> { "x".into() };
        let transaction = ClientTransaction::new([
            ClientMicroOp::ReadList { key: key() },
            ClientMicroOp::Append { key: key(), value: 3 },
            ClientMicroOp::ReadList { key: key() },
            ClientMicroOp::Write { key: "y".into(), value: 4 },
        ]);
        let effects = evaluate_locally(&transaction, |key| (key == "x").then(|| "17,".to_owned()));
        let effects = effects.expect("nothing can be refused");
        let lists = [
            ObservedValue::List(vec![17]),
            ObservedValue::Nothing,
            ObservedValue::List(vec![17, 3]),
            ObservedValue::Nothing,
        ];
        assert_eq!(effects.observed, lists);
        assert_eq!(effects.written["x"], "17,3,");
        assert_eq!(effects.written["y"], "4");
    }

    #[test]
    fn a_transfer_cannot_overdraw_an_account() {
        let transfer = |amount| ClientTransaction::transfer("a".into(), "b".into(), amount, 100);
        let stored_value = |key: &str| (key == "a").then(|| "20".to_owned());
        assert_eq!(evaluate_locally(&transfer(21), stored_value), None);
        let written =
            evaluate_locally(&transfer(20), stored_value).expect("he has as much").written;
        assert_eq!((written["a"].as_str(), written["b"].as_str()), ("0", "120"));
    }
}
