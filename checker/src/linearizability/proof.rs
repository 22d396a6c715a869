//! The proof of a key's verdict, stored as one line of a proof file: a linearization or a
//! certificate.
//!
//! Operations are identified by their index in [`History::operations`], which follows the order of
//! the invocation lines. A proof is therefore valid for one history file, and is stored beside it.

use serde::{Deserialize, Serialize};

use super::verify::{self, RegisterProofError};
use super::{Certificate, KeyResult, Options, linearization_with};
use crate::history::History;
use crate::history::operation::KeyId;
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
    /// [`History::operations`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<Vec<usize>>,
    /// For an invalid key, the conflicting operations and the kind of conflict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Certificate>,
    /// For an unknown key, the reason why it is undecided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl RegisterProof {
    pub(super) fn new(
        history: &History,
        result: &KeyResult,
        order: Option<Vec<usize>>,
    ) -> RegisterProof {
        RegisterProof {
            key: result.key.and_then(|key| history.keys.get(key.index())).map(str::to_owned),
            verdict: result.verdict,
            order,
            certificate: result.certificate.clone(),
            reason: result.reason.clone(),
        }
    }

    /// Builds the proof of one key's `result`. Use [`proofs`](super::proofs) to build those of all
    /// keys at once.
    pub fn from_result(
        history: &History,
        result: &KeyResult,
        options: &Options<'_>,
    ) -> RegisterProof {
        let is_valid = result.verdict == Verdict::Valid;
        let order = is_valid.then(|| linearization_with(history, result.key, options));
        RegisterProof::new(history, result, order.flatten())
    }

    /// Checks the proof against `history`. An unknown verdict claims nothing, so it always passes.
    ///
    /// # Errors
    /// If the history has no such key, the fields do not match the verdict, or the evidence does
    /// not hold.
    pub fn verify(&self, history: &History) -> Result<(), RegisterProofError> {
        let key = self.resolve_key(history)?;
        match (self.verdict, &self.order, &self.certificate) {
            (Verdict::Valid, Some(order), None) => verify::verify_order(history, key, order),
            (Verdict::Invalid, None, Some(certificate)) => {
                verify::verify_certificate(history, key, certificate)
            }
            (Verdict::Unknown, None, None) => Ok(()),
            _ => Err(RegisterProofError::new(
                "the proof's fields do not match its verdict: a valid verdict needs only `order`, \
                 an invalid one only `certificate`, and an unknown one neither",
            )),
        }
    }

    fn resolve_key(&self, history: &History) -> Result<Option<KeyId>, RegisterProofError> {
        let Some(name) = &self.key else { return Ok(None) };
        let key = history.keys.find(name).and_then(KeyId::new);
        key.map(Some)
            .ok_or(RegisterProofError::new("the proof's key does not occur in the history"))
    }
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::RegisterProof as Proof;
