//! The evidence that a run lacks. A minor gap is a note, and an essential one a finding.

use serde::Serialize;

use crate::finding::FindingDetail;

/// A piece of evidence that a run lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EvidenceGap {
    /// Description of the missing evidence: lower case, without a full stop.
    pub message: String,
    /// Advice on how to obtain the evidence in the next run.
    pub remedy: String,
    /// Whether this gap rules out a `VALID` verdict. If true, the run tested too little and is
    /// `VACUOUS`. If false, the gap is only reported as a note.
    pub withholds_valid: bool,
    /// Names in a few words what this gap leaves untested. Reports print that instead of
    /// the note.
    #[serde(skip)]
    pub untested: Option<String>,
    #[serde(skip)]
    pub(crate) detail: Option<FindingDetail>,
}

impl EvidenceGap {
    pub(crate) fn minor(message: impl Into<String>, remedy: impl Into<String>) -> EvidenceGap {
        EvidenceGap {
            message: message.into(),
            remedy: remedy.into(),
            withholds_valid: false,
            untested: None,
            detail: None,
        }
    }

    pub(crate) fn essential(message: impl Into<String>, remedy: impl Into<String>) -> EvidenceGap {
        EvidenceGap { withholds_valid: true, ..EvidenceGap::minor(message, remedy) }
    }
}
