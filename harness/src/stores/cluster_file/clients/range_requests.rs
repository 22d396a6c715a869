//! Encodes ranges and listings for a client program, and decodes its responses.

use std::time::Duration;

use serde_json::{Value, json};
use squall_workloads::{
    ClientMicroOp, ClientOperation, ClientTransaction, ObservedValue, TransactionPurpose,
};

use super::requests::parse_json_value;
use crate::stores::transaction_steps::{common_key_prefix, is_range_read};

/// How a transaction is sent to a client program, if not as a `txn`.
pub(in crate::stores::cluster_file) enum TransactionStandIn {
    /// One `range` or `list` request.
    ManyKeys(String),
    /// A plain write. With it, a store that has ranges but no transactions can run `long-fork`.
    Write(ClientOperation),
}

impl TransactionStandIn {
    pub(in crate::stores::cluster_file) fn choose(
        transaction: &ClientTransaction,
        has_ranges: bool,
        (node, deadline): (&str, Duration),
    ) -> Option<TransactionStandIn> {
        let keys = || transaction.micro_ops().iter().map(|step| &**step.key());
        let mut line = match (transaction.purpose(), transaction.micro_ops()) {
            (TransactionPurpose::Listing, _) => {
                json!({ "f": "list", "prefix": common_key_prefix(transaction) })
            }
            _ if !has_ranges => return None,
            (TransactionPurpose::Steps, [ClientMicroOp::Write { key, value }]) => {
                return Some(TransactionStandIn::Write(ClientOperation::write(
                    key.clone(),
                    *value,
                )));
            }
            _ if is_range_read(transaction) => {
                json!({ "f": "range", "from": keys().min(), "to": keys().max() })
            }
            _ => return None,
        };
        (line["type"], line["keys"]) = ("register".into(), keys().collect());
        (line["node"], line["timeout"]) = (node.into(), deadline.as_secs_f64().into());
        Some(TransactionStandIn::ManyKeys(line.to_string()))
    }

    /// Returns the value that each step read, given the value of an `ok` response.
    ///
    /// # Errors
    /// If the response is not an object. Taking it for an empty one would report lost keys.
    pub(in crate::stores::cluster_file) fn observed_values(
        &self,
        transaction: &ClientTransaction,
        response: &Value,
    ) -> Result<Vec<ObservedValue>, String> {
        let value = |step: &ClientMicroOp| parse_json_value(&response[&**step.key()]);
        match (self, response) {
            (TransactionStandIn::Write(_), _) => Ok(vec![ObservedValue::Nothing]),
            (_, Value::Object(_)) => Ok(transaction.micro_ops().iter().map(value).collect()),
            _ => Err(format!(
                "an `ok` response to `range` or `list` must be an object of keys and values, but \
                 the client program sent: {response}"
            )),
        }
    }
}
