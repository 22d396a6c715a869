//! Decodes the facts about a fault or an error that format 1 of histories stores as fixed phrases.
//! The phrases belong to the format, and must not be reworded.

use crate::mark::{FiringEvent, ProbeResult};

/// The reason of a skipped fault for [`FaultRemark::ClusterNotServing`].
pub const NOT_SERVING: &str = "the cluster served no request before the first fault";

/// Part of the reason of a skipped fault whose trigger cannot fire in the run.
pub const NEEDS_FUSE: &str = "needs the FUSE disk, which is not available";

/// The evidence for a `start` command without `check`.
pub const UNVERIFIED_START: &str = "the `start` command exited with status 0";

/// The evidence for a `hold` command without `check`.
pub const UNVERIFIED_HOLD: &str = "the `hold` command printed its first line";

/// The start of a probe's `answered.said` if a network fault does not count for this reason.
pub const RELAY_BYPASS: &str = "traffic can bypass the relay";

/// The start of a line of an error's detail that introduces lines for the cluster file.
pub const PROPOSAL_HEAD: &str = "set in ";

/// The start of the reason of a node that is not ready, if its process is gone.
pub const PROCESS_GONE: &str = "its process ";

/// The word that follows a node's name in [`FaultRemark::Refused`].
pub const REFUSED: &str = "refused";

/// The starts of a trigger's event if that is a file operation.
const FILE_OPERATIONS: [&str; 4] = ["sync of ", "write of ", "rename to ", "removal of "];

/// Why a fault proves less than its name says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultRemark<'a> {
    /// It was skipped, because a running cluster was unhealthy from the start.
    ClusterNotServing,
    /// It was skipped, because its trigger needs the FUSE disk.
    NeedsFuse,
    /// The store refused the request, with this response.
    Refused(&'a str),
    /// The only evidence is the word of the fault's own command.
    Unverified,
    /// Traffic could avoid it in this way.
    Bypassed(&'a str),
}

impl<'a> FaultRemark<'a> {
    /// Decodes the reason why a fault was skipped, or the response to its request.
    pub fn from_reason(reason: &'a str) -> Option<FaultRemark<'a>> {
        if reason == NOT_SERVING {
            Some(FaultRemark::ClusterNotServing)
        } else if reason.split([' ', ':']).nth(1) == Some(REFUSED) {
            Some(FaultRemark::Refused(reason))
        } else if reason.contains(NEEDS_FUSE) {
            Some(FaultRemark::NeedsFuse)
        } else {
            None
        }
    }

    /// Decodes the `probe` that tested whether a fault took effect.
    pub fn from_probe(probe: &'a ProbeResult, took_effect: bool) -> Option<FaultRemark<'a>> {
        match probe.first_answer()? {
            UNVERIFIED_START | UNVERIFIED_HOLD if took_effect => Some(FaultRemark::Unverified),
            text if text.starts_with(RELAY_BYPASS) => Some(FaultRemark::Bypassed(text)),
            _ => None,
        }
    }
}

impl ProbeResult {
    /// Returns the output of a user's fault command, if that failed on any node.
    pub fn failed_command_output(&self) -> Option<&str> {
        // Squall's own requests have answers too.
        self.failed_answer().filter(|output| output.contains(" of `fault."))
    }

    /// Returns the leader that stepped down in a transfer. The answer begins with its name.
    pub fn deposed_leader(&self) -> Option<&str> {
        self.answer()?.split(' ').next()
    }
}

impl FiringEvent<'_> {
    /// Returns whether the event is a write, sync, rename or removal of a file.
    pub fn is_file_operation(&self) -> bool {
        FILE_OPERATIONS.iter().any(|start| self.event.starts_with(start))
    }
}
