//! Says what held in a valid run, and what the run did not test.

use squall_checker::check::{FindingDetail, WorkloadGuarantee};
use squall_checker::verdict::Verdict;

use super::LIMITS;
use crate::report::Report;
use crate::report::content::setting::recorded_system;
use crate::report::result_summary::{ResultSummary, SummaryLine};
use crate::report::text::{format_finding, proof_and_other_evidence};
use crate::support::console::formatting::escape_text;

pub(super) fn explain(report: &Report, summary: &mut ResultSummary) {
    let result = &report.judgement;
    let is_mixed = report.header.as_ref().is_some_and(|it| it.workload == "mixed");
    match result.most_severe_finding().and_then(|it| it.detail.as_ref()) {
        Some(FindingDetail::WorkloadsHeld(held)) if is_mixed => {
            summary.headline = escape_text(&group_by_guarantee(held));
        }
        _ => summary.explanation = proof_and_other_evidence(result, &LIMITS).1,
    }
    let others = result.findings.iter().skip(1).map(|it| format_finding(it, &LIMITS));
    let scope = report.describe_scope().map(|it| escape_text(&it));
    summary
        .explanation
        .extend(others.chain(report.describe_invariants()).chain(scope).map(SummaryLine::new));
}

/// Names each guarantee once, with its workloads.
fn group_by_guarantee(held: &[WorkloadGuarantee]) -> String {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for WorkloadGuarantee { workload, guarantee } in held {
        match groups.iter_mut().find(|(known, _)| known == guarantee) {
            Some((_, workloads)) => workloads.push(workload),
            None => groups.push((guarantee, vec![workload])),
        }
    }
    let parts = groups
        .iter()
        .map(|(guarantee, workloads)| format!("{}: {guarantee}", workloads.join(", ")));
    Vec::from_iter(parts).join("; ")
}

impl Report {
    /// Returns whether the nodes' traces were checked, and broke no invariant.
    pub(in crate::report) fn have_invariants_held(&self) -> bool {
        self.header.as_ref().is_some_and(|header| header.traces)
            && self.evidence.has_traces
            && self.judgement.findings.iter().all(|it| !it.rule.is_about_traces())
    }

    /// Says that the invariants of a built-in store held in a valid run.
    pub(in crate::report) fn describe_invariants(&self) -> Option<String> {
        if self.judgement.verdict != Verdict::Valid || !self.have_invariants_held() {
            return None;
        }
        let sentence = match recorded_system(self.header.as_ref()?).map(|it| it.spec()) {
            Some(spec) if spec.has_raft_traces() => {
                "Raft's invariants held, including election safety and log matching"
            }
            Some(spec) if spec.quorums().is_some_and(|it| it.r + it.w > it.n) => {
                "the store's invariants held, including quorum intersection"
            }
            _ => "the store's invariants held",
        };
        Some(sentence.to_owned())
    }
}
