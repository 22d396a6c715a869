//! Says what a valid run against a running server did not test.

use squall_checker::history::mark::HistoryHeader;
use squall_checker::verdict::Verdict;

use crate::report::rerun::cluster_file_settings;
use crate::report::stats::FaultStats;

pub(in crate::report) const CONCURRENCY_ALONE: &str =
    "without faults, this run tests concurrency alone, not crashes or partitions";

/// Returns [`CONCURRENCY_ALONE`] for a valid run without faults against a running cluster.
pub(in crate::report) fn note_for_verdict(
    header: Option<&HistoryHeader>,
    faults: &[FaultStats],
    verdict: Verdict,
) -> Option<String> {
    let settings = cluster_file_settings(header.filter(|_| verdict == Verdict::Valid)?)?;
    (faults.is_empty() && settings.cluster.describes_existing_cluster())
        .then(|| CONCURRENCY_ALONE.to_owned())
}
