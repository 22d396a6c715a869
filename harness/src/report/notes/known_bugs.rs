//! Finds known bugs of the system under test that could explain a safety violation.

use squall_checker::check::ViolationClass;
use squall_checker::history::mark::{HistoryHeader, SystemIdentity};
use squall_checker::verdict::Verdict;

use crate::plan::recorded::RecordedPlan;
use crate::report::Report;
use crate::report::result_summary::SummaryLine;
use crate::stores::cluster_file::ClusterFile;
use crate::stores::etcd;
use crate::stores::known::{FailedRunSummary, KnownBug, KnownBugMatch, find_matching_known_bugs};

/// Returns the known bugs that could explain the verdict. Only safety violations have any.
pub(in crate::report) fn matching_known_bugs(report: &Report) -> Vec<KnownBugMatch> {
    let result = &report.judgement;
    let violations =
        result.findings.iter().filter(|finding| finding.class == Some(ViolationClass::Safety));
    let verdict: Vec<&str> = violations.map(|finding| finding.message.as_str()).collect();
    let Some(header) = report.header.as_ref() else { return Vec::new() };
    if result.verdict != Verdict::Invalid || verdict.is_empty() {
        return Vec::new();
    }
    let effective = report.numbers.faults.iter().filter(|fault| fault.bit);
    let has_crashed =
        result.findings.iter().any(|finding| finding.class == Some(ViolationClass::Crash));
    let ran = FailedRunSummary {
        system: SystemIdentity::from_header(header),
        nodes: header.nodes.len(),
        faults: effective.map(|fault| fault.kind.clone()).collect(),
        has_crashed,
        verdict: verdict.join("; "),
    };
    find_matching_known_bugs(&known_bugs_of_tested_system(header), &ran)
}

/// Returns the known bugs listed in the run's cluster file, or else those of the template for the
/// server that answered.
fn known_bugs_of_tested_system(header: &HistoryHeader) -> Vec<KnownBug> {
    match RecordedPlan::from_header(header).and_then(RecordedPlan::cluster_file) {
        Some(file) if !file.cluster.known.is_empty() => file.cluster.known.clone(),
        _ => {
            let version = SystemIdentity::from_header(header).version.unwrap_or_default();
            let template = match ["PostgreSQL", "MariaDB"].map(|it| version.contains(it)) {
                [true, _] => include_str!("../../stores/templates/postgres.toml"),
                [_, true] => include_str!("../../stores/templates/mysql.toml"),
                _ => return etcd::known_bugs(&header.system),
            };
            ClusterFile::from_toml(template).map(|file| file.known).unwrap_or_default()
        }
    }
}

/// Returns the report lines that list the matching known bugs.
pub(in crate::report) fn report_lines(report: &Report) -> Vec<SummaryLine> {
    let bugs = matching_known_bugs(report);
    if bugs.is_empty() {
        return Vec::new();
    }
    let bugs =
        bugs.iter().map(|it| format!("{}: {} ({})", it.reference, it.about, it.describe_fix()));
    SummaryLine::new("known bugs in this release that could explain the violation:")
        .followed_by(bugs.collect())
}
