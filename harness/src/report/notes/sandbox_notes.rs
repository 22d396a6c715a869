//! Produces notes on properties of the sandbox that may explain a verdict.

use squall_checker::history::History;
use squall_checker::note::Note;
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
) -> Vec<Note> {
    let mut notes = Vec::new();
    if verdict == Verdict::Invalid {
        let lost = losses::describe_lost_temporary_files(&evidence.losses);
        notes.extend(lost.into_iter().map(Note::LostTemporaryFiles));
    }
    if let Some(settings) = history.header.as_ref().and_then(cluster_file_settings) {
        notes.extend(service_notes::describe_services(&settings).into_iter().map(Note::Layout));
    }
    notes
}
