//! The micro-operations of a transaction, as sent by clients and stored in the Raft log.

use serde::{Deserialize, Serialize};

use crate::members::Text;

/// One micro-operation of a transaction. Encoded as an object with exactly one of these fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Part {
    /// Read a key.
    Get {
        /// The key to read.
        key: Text,
    },
    /// Write a key.
    Put {
        /// The key to write.
        key: Text,
        /// The value to write.
        value: Text,
    },
    /// Append text to a key's value.
    Append {
        /// The key to append to.
        key: Text,
        /// The text to append.
        value: Text,
    },
    /// Add to the key's integer value. The transaction aborts if the result would be negative or
    /// the value is not an integer.
    Add {
        /// The key to add to.
        key: Text,
        /// The amount to add; can be negative.
        amount: i64,
        /// The initial value to assume if the key does not exist.
        #[serde(default)]
        opening: i64,
    },
}

impl Part {
    /// Returns the key that this micro-operation reads or writes.
    pub fn key(&self) -> &Text {
        match self {
            Part::Get { key }
            | Part::Put { key, .. }
            | Part::Append { key, .. }
            | Part::Add { key, .. } => key,
        }
    }

    /// Returns whether this micro-operation is a read.
    pub fn reads(&self) -> bool {
        matches!(self, Part::Get { .. })
    }
}
