//! Checks that Squall's faults really end when they are healed. A heal that the probe refutes is a
//! harness error, not a bug in the system under test (docs/verdicts.md).

use super::timeline::Timeline;
use crate::finding::RuleFinding;
use crate::seconds::seconds;
use crate::verdict::Verdict;

const RULE: &str = "heal";

/// Returns a harness error for each fault that a probe found still in effect after it was healed,
/// in schedule order.
pub(super) fn check_faults_were_healed(timeline: &Timeline) -> Vec<RuleFinding> {
    let refuted = timeline.injected().filter(|injection| injection.healed == Some(false));
    refuted
        .map(|injection| {
            let when = injection.healed_ns.map(seconds).unwrap_or_default();
            let message = format!(
                "{} was healed at {when}, but Squall's probe shows that it is still in effect",
                injection.name()
            );
            let probe = injection.probe.iter().map(|probe| format!("probe: {probe}"));
            RuleFinding::new(RULE, Verdict::HarnessError, message).with_evidence(probe)
        })
        .collect()
}
