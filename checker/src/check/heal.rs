//! Checks that Squall's faults really end when they are healed. A heal that the probe refutes is a
//! harness error, not a bug in the system under test (docs/verdicts.md).

use serde_json::Value;

use super::evidence::failed_fault_command_output;
use super::timeline::Timeline;
use crate::escape::printable;
use crate::finding::RuleFinding;
use crate::seconds::seconds;
use crate::verdict::Verdict;

const RULE: &str = "heal";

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
                return RuleFinding::new(RULE, Verdict::HarnessError, message)
                    .with_advice("fix the fault's command in the cluster file, or what it calls");
            }
            let mut proofs = probe.and_then(|it| it["proofs"].as_array()).into_iter().flatten();
            if let Some(request) = proofs.find(|it| it["answered"]["ok"] == false) {
                let why = describe_probe(&request["answered"]["said"]);
                let message =
                    format!("{name} could not be healed: {}", printable(&why, REASON_CHARS_MAX));
                return RuleFinding::new(RULE, Verdict::HarnessError, message);
            }
            let when = injection.healed_ns.map(seconds).unwrap_or_default();
            let message = format!(
                "{name} was healed at {when}, but Squall's probe shows that it is still in effect"
            );
            let evidence = probe.map(|probe| format!("probe: {}", describe_probe(probe)));
            RuleFinding::new(RULE, Verdict::HarnessError, message).with_evidence(evidence)
        })
        .collect()
}

/// Describes what a probe recorded as `name value` pairs, leaving out the parts that succeeded.
fn describe_probe(probe: &Value) -> String {
    let parts: Vec<String> = match probe {
        Value::String(text) => return text.clone(),
        Value::Array(items) => {
            items.iter().filter(|item| item["ok"] != true).map(describe_probe).collect()
        }
        Value::Object(fields) => fields
            .iter()
            .filter(|(name, _)| *name != "ok")
            .map(|(name, value)| format!("{name} {}", describe_probe(value)))
            .collect(),
        other => return other.to_string(),
    };
    parts.join(", ")
}
