//! Produces notes on properties of the sandbox that may explain a verdict.

use squall_checker::history::History;
use squall_checker::verdict::Verdict;

use crate::report::evidence::ReportEvidence;
use crate::report::rerun::cluster_file_settings;
use crate::report::{losses, service_notes};

/// Returns notes on how the sandbox may have caused `verdict`, for example that a node lost its
/// temporary files.
pub(in crate::report) fn notes_for_verdict(
    history: &History,
    evidence: &ReportEvidence,
    verdict: Verdict,
) -> Vec<String> {
    let header = history.header.as_ref();
    let settings = header.and_then(cluster_file_settings);
    let mut notes = match verdict {
        Verdict::Invalid => losses::describe_lost_temporary_files(&evidence.losses),
        _ => Vec::new(),
    };
    notes.extend(settings.iter().flat_map(service_notes::describe_services));
    notes
}
