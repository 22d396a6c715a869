//! Known bugs of the program under test that can explain a broken safety rule.

use squall_checker::history::mark::Header;
use squall_checker::judge::Class;
use squall_checker::verdict::Verdict;

use super::Report;
use crate::codec;
use crate::plan::PLAN;
use crate::systems::etcd;
use crate::systems::known::{Explanation, KnownBug, Ran, explanations};

/// Those that can explain the verdict; none if it is not `invalid` for something that clients saw.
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

/// What the cluster file of the run lists, as its history says.
fn listed(header: &Header) -> Vec<KnownBug> {
    let plan = header.extra.get(PLAN);
    let listed = plan.and_then(|plan| plan.pointer("/system/cluster-file/cluster/known"));
    match listed {
        Some(listed) => codec::from_value(listed).unwrap_or_default(),
        None => etcd::known_bugs(&header.system),
    }
}

/// What a person reads of them.
pub(super) fn lines(report: &Report) -> Vec<String> {
    let bugs = bugs(report);
    let head = (!bugs.is_empty())
        .then(|| "  known bugs in this release that could explain the violation:".to_owned());
    let line = |found: &Explanation| {
        format!("    {}: {} (fixed in {})", found.reference, found.about, found.fixed_in)
    };
    head.into_iter().chain(bugs.iter().map(line)).collect()
}
