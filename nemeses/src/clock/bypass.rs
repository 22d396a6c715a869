//! The result of tracing a node for clock reads that bypass the vDSO redirect.

use serde::{Deserialize, Serialize};

/// Counts of wall-clock reads and of processes that bypass the vDSO redirect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockBypasses {
    /// Number of wall-clock reads made by direct system call.
    pub n_reads: u64,
    /// Number of system calls observed. If it is small, seeing no reads proves little.
    pub n_calls: u64,
    /// Number of processes without the redirect: 32-bit ones, or children of an unknown launcher.
    #[serde(default)]
    pub n_unreached: u64,
    /// Name of the last program found to bypass the redirect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
}

impl ClockBypasses {
    /// Returns whether no bypass was observed.
    #[must_use]
    pub fn is_none(&self) -> bool {
        self.n_reads == 0 && self.n_unreached == 0
    }
}
