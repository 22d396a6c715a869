//! Chooses the stack trace that a report quotes: that of a crash, or one that is new near the violation.

use std::collections::BTreeMap;

use squall_checker::history::crashes::{CrashContext, NodeCrashEvent};
use squall_checker::seconds::seconds;

use super::{NodeQuotation, RunLogs};
use crate::run::crashes::{CrashReport, CrashScanner};

/// A trace is logged a little after the response that it belongs to.
const LOG_DELAY_NS: u64 = 100_000_000;

/// The facts of a run that decide which trace matters.
#[derive(Default)]
pub(super) struct TraceCriteria {
    pub(super) events: Vec<(u64, NodeCrashEvent)>,
    /// The key of the crash that the verdict is about.
    pub(super) crash_key: Option<String>,
    /// When the violation began and ended. Without one, the earliest trace is taken.
    pub(super) span_ns: (u64, u64),
}

impl TraceCriteria {
    fn is_of_port_probe(&self, key: &str) -> bool {
        self.crash_key.as_deref() != Some(key)
            && self
                .events
                .iter()
                .any(|(_, it)| it.context == CrashContext::PortProbe && it.crash.key == key)
    }

    /// The least is the best.
    fn rank(&self, key: &str, report: &CrashReport) -> impl Ord + use<> {
        let (from_ns, to_ns) = self.span_ns;
        (
            self.crash_key.as_deref() != Some(key),
            report.is_about_connection(),
            report.began_ns.saturating_sub(to_ns.saturating_add(LOG_DELAY_NS)),
            from_ns.saturating_sub(report.began_ns),
            report.began_ns,
        )
    }
}

/// Returns the first report with each key, and its node.
fn find_first_reports(logs: &RunLogs) -> BTreeMap<String, (CrashReport, &str)> {
    let mut first: BTreeMap<String, (CrashReport, &str)> = BTreeMap::new();
    for (node, lines) in logs.read() {
        let mut scanner = CrashScanner::default();
        let mut reports =
            Vec::from_iter(lines.flat_map(|(time_ns, it)| scanner.read_line(time_ns, &it)));
        reports.extend(scanner.finish());
        for report in reports {
            let key = report.key();
            if first.get(&key).is_none_or(|(known, _)| report.began_ns < known.began_ns) {
                first.insert(key, (report, node));
            }
        }
    }
    first
}

pub(super) fn quote(logs: &RunLogs, criteria: &TraceCriteria) -> Option<NodeQuotation> {
    let candidates =
        find_first_reports(logs).into_iter().filter(|(key, _)| !criteria.is_of_port_probe(key));
    let (_, (report, node)) =
        candidates.min_by_key(|(key, (report, _))| criteria.rank(key, report))?;
    let headline = report.headline();
    Some(NodeQuotation {
        title: format!("a stack trace that {node} first logged at {}", seconds(report.began_ns)),
        excerpt: [&*headline]
            .into_iter()
            .chain(report.own_frame())
            .map(|it| logs.quote(it))
            .collect(),
        lines: report.lines.iter().map(|it| logs.quote(it)).collect(),
    })
}
