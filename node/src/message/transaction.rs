//! The micro-operations of a transaction, as sent by clients and stored in the Raft log.

use serde::{Deserialize, Serialize};

use crate::members::SharedStr;

/// One micro-operation of a transaction. Encoded as an object with exactly one of these fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TransactionPart {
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
    /// Add to the key's integer value. The transaction aborts if the result would be negative or
    /// the value is not an integer.
    Add {
        /// The key to add to.
        key: SharedStr,
        /// The amount to add; can be negative.
        amount: i64,
        /// The initial value to assume if the key does not exist.
        #[serde(default)]
        opening: i64,
    },
}

impl TransactionPart {
    /// Returns the key that this micro-operation reads or writes.
    pub fn key(&self) -> &SharedStr {
        match self {
            TransactionPart::Get { key }
            | TransactionPart::Put { key, .. }
            | TransactionPart::Append { key, .. }
            | TransactionPart::Add { key, .. } => key,
        }
    }

    /// Returns whether this micro-operation is a read.
    pub fn is_read(&self) -> bool {
        matches!(self, TransactionPart::Get { .. })
    }
}
