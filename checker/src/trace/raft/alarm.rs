//! Reports the first violation during a live run that no later trace line can refute.
//!
//! Violations inferred from a missing event wait until the end of the run, because the line may
//! still arrive. So do liveness violations, which a stalled machine could cause. Nothing is
//! reported if the clocks disagree, because [`RaftRules::check_until`] relies on them.

use super::RaftRules;
use super::breach::{Breach, Rule};
use crate::trace::Conditions;

/// A definite violation of a Raft rule, found while the nodes are still running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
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
    pub fn alarm(&self) -> Option<Alarm> {
        let breach = self.machine.breaches.all().iter().find(|breach| is_final(breach))?;
        if !self.doubts(&Conditions::default()).is_empty() {
            return None;
        }
        Some(Alarm {
            rule: breach.rule.id(),
            message: breach.message.clone(),
            mono_ns: breach.facts.iter().map(|fact| fact.sight.mono_ns).max().unwrap_or(0),
        })
    }
}

fn is_final(breach: &Breach) -> bool {
    breach.rests.absent == 0 && breach.rule != Rule::Amplification
}
