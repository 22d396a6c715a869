//! The result of tracing a node for clock reads that bypass the vDSO redirect.

use serde::{Deserialize, Serialize};

/// Counts the ways in which a node saw the real time despite a clock fault. Clock faults patch the
/// vDSO, so they miss direct system calls and any process that was not patched.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockBypasses {
    /// Number of wall-clock reads made by direct system call.
    pub n_reads: u64,
    /// Number of system calls observed. If it is small, seeing no reads proves little.
    pub n_calls: u64,
    /// Number of processes whose vDSO was not patched. These are 32-bit processes, or ones started
    /// by a wrapper program that Squall does not recognise.
    #[serde(default)]
    pub n_unreached: u64,
    /// Name of the last program that was found to see the real time instead of the skewed one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
}

impl ClockBypasses {
    /// Returns whether no bypass was observed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.n_reads == 0 && self.n_unreached == 0
    }
}
