//! Builds the report's table of rules. It includes the rules that passed, with the amount of
//! evidence for each.

use serde::Serialize;
use squall_checker::history::History;
use squall_checker::history::timeline::Timeline;
use squall_checker::verdict::Verdict;

use crate::report::Report;
use crate::results::unverified::is_unverified;
use crate::support::console::formatting::plural;

/// One row of the report's table of rules.
#[derive(Debug, Serialize)]
pub(in crate::report) struct RuleResultRow {
    pub(in crate::report) name: String,
    pub(in crate::report) verdict: Verdict,
    /// A description of the problem found. If there was none, a summary such as
    /// `3 faults verified as healed`.
    pub(in crate::report) message: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(in crate::report) evidence: Vec<String>,
}

/// Builds the report's table of rules and their verdicts. The checker's findings come first. Rules
/// that report only failures, such as `crash` and `readiness`, get a row at the end if they passed.
pub(super) fn rule_rows(
    history: &History,
    report: &Report,
    timeline: &Timeline,
) -> Vec<RuleResultRow> {
    let found = report.judgement.findings.iter().map(|finding| RuleResultRow {
        name: finding.rule.to_string(),
        verdict: finding.verdict,
        message: finding.message.clone(),
        evidence: finding.evidence.clone(),
    });
    let mut rules: Vec<RuleResultRow> = found.collect();
    // A run that never began its load has passed nothing.
    let never_began =
        timeline.phases.is_empty() && report.judgement.verdict == Verdict::HarnessError;
    if never_began || !history.header.as_ref().is_some_and(|header| header.has_nodes_or_faults()) {
        return rules;
    }
    let expected = timeline.exits.iter().filter(|exit| exit.expected).count() as u64;
    let healed =
        timeline.injected().filter(|it| it.healed == Some(true) && !is_unverified(it)).count()
            as u64;
    let ready = timeline.readiness.iter().filter(|ready| ready.ok).count() as u64;
    let passed = [
        ("crash", format!("no node crashed; injected faults caused {}", plural(expected, "exit"))),
        ("readiness", format!("nodes became ready in time ({})", plural(ready, "wait"))),
        ("heal", format!("{} verified as healed", plural(healed, "fault"))),
    ];
    for (name, message) in passed {
        if rules.iter().all(|rule| rule.name != name) {
            let (name, evidence) = (name.to_owned(), Vec::new());
            rules.push(RuleResultRow { name, verdict: Verdict::Valid, message, evidence });
        }
    }
    if report.have_invariants_held() {
        let nodes = history.header.as_ref().map_or(0, |header| header.nodes.len());
        rules.push(RuleResultRow {
            name: "traces".into(),
            verdict: Verdict::Valid,
            message: format!(
                "no violation in the event traces of {}",
                plural(nodes as u64, "node")
            ),
            evidence: Vec::new(),
        });
    }
    rules
}
