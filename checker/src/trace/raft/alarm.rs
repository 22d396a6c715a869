//! Reports the first violation during a live run that no later trace line can refute.
//!
//! Violations inferred from a missing event wait until the end of the run, because the line may
//! still arrive. So do liveness violations, which a stalled machine could cause. Nothing is
//! reported if the clocks disagree, because [`RaftRules::check_until`] relies on them.

use super::RaftRules;
use super::violation::{RaftTraceRule, RaftViolation};
use crate::trace::TraceCheckRunInfo;

/// A definite violation of a Raft rule, found while the nodes are still running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveRaftViolation {
    /// The rule's identifier, such as `trace T4`, as in the final report.
    pub rule: &'static str,
    /// Description of the violation: one sentence, lower case, without a full stop. Names in it are
    /// not escaped.
    pub message: String,
    /// Monotonic time of the last event in the evidence.
    pub mono_ns: u64,
}

impl RaftRules {
    /// Returns the first violation that no later trace line can refute, if any.
    pub fn alarm(&self) -> Option<LiveRaftViolation> {
        let violation = self
            .dispatcher
            .violations
            .groups
            .iter()
            .find(|violation| is_definite_violation(violation))?;
        if !self.caveats(&TraceCheckRunInfo::default()).is_empty() {
            return None;
        }
        let times = violation.earliest.evidence.iter().map(|fact| fact.event_ref.mono_ns);
        Some(LiveRaftViolation {
            rule: violation.rule.id(),
            message: violation.earliest.message.clone(),
            mono_ns: times.max().unwrap_or(0),
        })
    }
}

fn is_definite_violation(violation: &RaftViolation) -> bool {
    violation.assumptions.complete_traces == 0 && violation.rule != RaftTraceRule::Amplification
}
