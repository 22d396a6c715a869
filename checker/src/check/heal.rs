//! Checks that Squall's faults really end when they are healed. A heal that the probe refutes is a
//! harness error, not a bug in the system under test (docs/verdicts.md).

use super::evidence::failed_fault_command_output;
use crate::escape::printable;
use crate::finding::{Rule, RuleFinding};
use crate::history::timeline::Timeline;
use crate::seconds::seconds;
use crate::verdict::Verdict;

const REASON_CHARS_MAX: usize = 400;

/// Returns a harness error for each fault that a probe found still in effect after it was healed,
/// in schedule order.
pub(super) fn check_faults_were_healed(timeline: &Timeline) -> Vec<RuleFinding> {
    let refuted = timeline.injected().filter(|injection| injection.healed == Some(false));
    refuted
        .map(|injection| {
            let (name, probe) = (injection.name(), injection.probe.as_ref());
            if let Some(output) = probe.and_then(failed_fault_command_output) {
                let message = format!("{name} could not be healed: {output}");
                return RuleFinding::new(Rule::Heal, Verdict::HarnessError, message)
                    .with_advice("fix the fault's command in the cluster file, or what it calls");
            }
            if let Some(why) = probe.and_then(|it| it.failed_answer_of_node()) {
                let message =
                    format!("{name} could not be healed: {}", printable(why, REASON_CHARS_MAX));
                return RuleFinding::new(Rule::Heal, Verdict::HarnessError, message);
            }
            let when = injection.healed_ns.map(seconds).unwrap_or_default();
            let message = format!(
                "{name} was healed at {when}, but Squall's probe shows that it is still in effect"
            );
            let evidence = probe.map(|probe| format!("probe: {}", probe.describe()));
            RuleFinding::new(Rule::Heal, Verdict::HarnessError, message).with_evidence(evidence)
        })
        .collect()
}
