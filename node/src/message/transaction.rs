//! The micro-operations of a transaction, as sent by clients and stored in the Raft log.

use serde::{Deserialize, Serialize};

use crate::members::SharedStr;

/// One micro-operation of a transaction. Encoded as an object with exactly one of these fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransactionMicroOp {
    /// Read a key.
    Get {
        /// The key to read.
        key: SharedStr,
    },
    /// Write a key.
    Put {
        /// The key to write.
        key: SharedStr,
        /// The value to write.
        value: SharedStr,
    },
    /// Append text to a key's value.
    Append {
        /// The key to append to.
        key: SharedStr,
        /// The text to append.
        value: SharedStr,
    },
    /// Add `amount` to the key's integer value. The transaction aborts if the value is not an
    /// integer, or if the result would be negative.
    Add {
        /// The key to add to.
        key: SharedStr,
        /// The amount to add; can be negative.
        amount: i64,
        /// The initial value assumed for a key that does not exist yet, like an account's opening
        /// balance.
        #[serde(default)]
        opening: i64,
    },
}

impl TransactionMicroOp {
    /// Returns the key that this micro-operation reads or writes.
    pub fn key(&self) -> &SharedStr {
        match self {
            TransactionMicroOp::Get { key }
            | TransactionMicroOp::Put { key, .. }
            | TransactionMicroOp::Append { key, .. }
            | TransactionMicroOp::Add { key, .. } => key,
        }
    }

    /// Returns whether this micro-operation is a read.
    pub fn is_read(&self) -> bool {
        matches!(self, TransactionMicroOp::Get { .. })
    }
}
