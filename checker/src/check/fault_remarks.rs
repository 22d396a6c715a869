//! Decodes the facts about a fault that format 1 of histories stores as fixed phrases. The phrases
//! belong to the format, and must not be reworded.

use super::timeline::InjectionRecord;
use crate::history::mark::RELAY_BYPASS;

/// The reason of a skipped fault for [`FaultRemark::ClusterNotServing`].
pub const NOT_SERVING: &str = "the cluster served no request before the first fault";

/// Part of the reason of a skipped fault whose trigger cannot fire in the run.
pub const NEEDS_FUSE: &str = "needs the FUSE disk, which is not available";

/// The evidence for a `start` command without `check`.
pub const UNVERIFIED_START: &str = "the `start` command exited with status 0";

/// The evidence for a `hold` command without `check`.
pub const UNVERIFIED_HOLD: &str = "the `hold` command printed its first line";

/// The word that follows a node's name in [`FaultRemark::Refused`].
pub const REFUSED: &str = "refused";

/// Why a fault proves less than its name says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultRemark<'a> {
    /// It was skipped, because a running cluster was unhealthy from the start.
    ClusterNotServing,
    /// The store refused the request, with this response.
    Refused(&'a str),
    /// The only evidence is the word of the fault's own command.
    Unverified,
    /// Traffic could avoid it in this way.
    Bypassed(&'a str),
}

impl InjectionRecord {
    /// Returns the remark that the history has on this fault.
    pub fn remark(&self) -> Option<FaultRemark<'_>> {
        let response = || self.probe.as_ref()?.get("request")?.as_str();
        match self.skipped.as_deref().or_else(response) {
            Some(NOT_SERVING) => return Some(FaultRemark::ClusterNotServing),
            Some(text) if text.split([' ', ':']).nth(1) == Some(REFUSED) => {
                return Some(FaultRemark::Refused(text));
            }
            _ => {}
        }
        let probe = self.bite_probe.as_ref()?;
        let first = probe.pointer("/proofs/0").unwrap_or(probe);
        match first.pointer("/answered/said")?.as_str()? {
            UNVERIFIED_START | UNVERIFIED_HOLD if self.bit == Some(true) => {
                Some(FaultRemark::Unverified)
            }
            text if text.starts_with(RELAY_BYPASS) => Some(FaultRemark::Bypassed(text)),
            _ => None,
        }
    }
}
