//! The proof of a key's verdict, stored as one line of a proof file: a linearization or a
//! certificate.
//!
//! Operations are identified by their index in [`History::operations`](crate::history::History::operations), which follows the order of
//! the invocation lines. A proof is therefore valid for one history file, and is stored beside it.

use serde::{Deserialize, Serialize};

use super::Certificate;
use crate::verdict::Verdict;

/// A register key's verdict and its evidence. The verdict determines which one of the three
/// optional fields is set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegisterProof {
    /// The key's name, or null for keyless operations.
    pub key: Option<String>,
    /// The claimed verdict: valid, invalid or unknown.
    pub verdict: Verdict,
    /// For a valid key, a linearization of the operations that took effect, as indices into
    /// [`History::operations`](crate::history::History::operations).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<Vec<usize>>,
    /// For an invalid key, the conflicting operations and the kind of conflict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Certificate>,
    /// For an unknown key, the reason why it is undecided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
