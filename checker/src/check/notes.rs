//! Collects the notes that the records of a history call for, whatever its verdict.

use super::dropped_keys::DroppedKeys;
use super::{
    NodeTraceAvailability, assertions, crash, ending, fault_notes, guessed_outcomes,
    logged_leaders, mixed, serving, traces, vacuity,
};
use crate::history::History;
use crate::history::timeline::Timeline;
use crate::note::Note;

pub(super) fn collect_notes(
    history: &History,
    timeline: &Timeline,
    traces: NodeTraceAvailability<'_>,
) -> Vec<Note> {
    let mut notes = Vec::new();
    notes.extend(serving::refusal_note(history, timeline));
    notes.extend(DroppedKeys::from_history(history).map(|it| Note::KeysDropped(it.describe())));
    notes.extend(ending::stop_at_violation_note(timeline));
    notes.extend(fault_notes::untolerated_faults_note(history));
    notes.extend(fault_notes::skipped_fault_notes(history));
    notes.extend(fault_notes::slow_heal_note(timeline));
    notes.extend(fault_notes::unaffected_by_clock_faults_notes(timeline));
    notes.extend(fault_notes::clock_fault_limitation_note(history));
    notes.extend(fault_notes::outside_write_note(history));
    notes.extend(crash::crash_notes(history, timeline).into_values());
    notes.extend(guessed_outcomes::response_notes(history));
    notes.extend(logged_leaders::leader_conflict_note(history));
    notes.extend(assertions::assertion_notes(history).into_iter().map(Note::AssertionCoverage));
    notes.extend(mixed::skipped_workload_notes(history));
    notes.extend(ignored_line_notes(history));
    notes.extend(vacuity::notes_on_coverage_gaps(history));
    if traces::header_if_traced(history).is_some() {
        notes.extend(trace_notes(timeline, traces));
    }
    notes
}

fn ignored_line_notes(history: &History) -> Vec<Note> {
    let mut notes = Vec::new();
    if let Some(cut) = history.cut_line {
        let is_only_line =
            history.header.is_none() && history.operations.is_empty() && history.marks.is_empty();
        notes.push(Note::CutLine { line: cut.line, bytes: cut.bytes, is_only_line });
    }
    let n_unmatched = history.marks.iter().filter(|mark| mark.is_other_tools_operation()).count();
    if n_unmatched > 0 {
        notes.push(Note::UnmatchedCompletions(n_unmatched));
    }
    notes
}

fn trace_notes(timeline: &Timeline, traces: NodeTraceAvailability<'_>) -> Vec<Note> {
    match traces {
        NodeTraceAvailability::Missing => vec![Note::TracesMissing],
        NodeTraceAvailability::AtHand(_) if timeline.end.is_none() => vec![Note::TracesUnsettled],
        NodeTraceAvailability::AtHand(node_traces) => {
            let gaps = node_traces.raft().into_iter().flat_map(|raft| raft.notes());
            gaps.map(Note::TraceCoverage).collect()
        }
    }
}
