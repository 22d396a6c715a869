//! Finds known bugs of the system under test that could explain a safety violation.

use squall_checker::history::mark::Header;
use squall_checker::judge::Class;
use squall_checker::verdict::Verdict;

use super::Report;
use crate::codec;
use crate::plan::PLAN;
use crate::systems::etcd;
use crate::systems::known::{Explanation, KnownBug, Ran, explanations};

/// Returns the known bugs that could explain the verdict. Only safety violations have any.
pub(super) fn bugs(report: &Report) -> Vec<Explanation> {
    let judgement = &report.judgement;
    let broken = judgement.findings.iter().filter(|finding| finding.class == Some(Class::Safety));
    let verdict: Vec<&str> = broken.map(|finding| finding.message.as_str()).collect();
    let Some(header) = report.header.as_ref() else { return Vec::new() };
    if judgement.verdict != Verdict::Invalid || verdict.is_empty() {
        return Vec::new();
    }
    let struck = report.numbers.faults.iter().filter(|fault| fault.bit);
    let has_crashed = judgement.findings.iter().any(|finding| finding.class == Some(Class::Crash));
    let ran = Ran {
        system: header.system.clone(),
        nodes: header.nodes.len(),
        faults: struck.map(|fault| fault.kind.clone()).collect(),
        has_crashed,
        verdict: verdict.join("; "),
    };
    explanations(&listed(header), &ran)
}

/// Returns the known bugs listed in the run's cluster file, or else the built-in list for etcd.
fn listed(header: &Header) -> Vec<KnownBug> {
    let plan = header.extra.get(PLAN);
    let listed = plan.and_then(|plan| plan.pointer("/system/cluster-file/cluster/known"));
    match listed {
        Some(listed) => codec::from_value(listed).unwrap_or_default(),
        None => etcd::known_bugs(&header.system),
    }
}

/// Returns the report lines that list the matching known bugs.
pub(super) fn lines(report: &Report) -> Vec<String> {
    let bugs = bugs(report);
    let head = (!bugs.is_empty())
        .then(|| "  known bugs in this release that could explain the violation:".to_owned());
    let line = |found: &Explanation| {
        format!("    {}: {} (fixed in {})", found.reference, found.about, found.fixed_in)
    };
    head.into_iter().chain(bugs.iter().map(line)).collect()
}
