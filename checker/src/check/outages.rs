//! Finds faults in an external history during which no operation succeeded. Such a history does not
//! show how the store behaves under those faults.

use crate::escape::printable;
use crate::history::History;
use crate::history::event::{EventProcess, EventType};
use crate::history::operation::Outcome;
use crate::note::Note;

/// Maximum length of a fault name in a note, in characters.
const NAME_CHARS_MAX: usize = 40;

/// Maximum number of faults to examine, since each may take a pass over the history.
const FAULTS_MAX: usize = 64;

/// A fault's duration, from the nemesis event that starts it to the first event that ends it.
struct NemesisInterval<'a> {
    name: &'a str,
    line: u64,
    from_ns: u64,
    until_ns: u64,
}

/// Returns a note for each kind of fault during which operations were tried and none succeeded.
pub(super) fn outage_notes(history: &History) -> Vec<Note> {
    let mut notes: Vec<(&str, Note)> = Vec::new();
    for fault in nemesis_intervals(history).into_iter().take(FAULTS_MAX) {
        let is_during = |began_ns: u64| (fault.from_ns..=fault.until_ns).contains(&began_ns);
        let mut tried = 0_usize;
        let succeeded = history.operations.iter().any(|operation| {
            tried += usize::from(is_during(operation.invoked_ns));
            // An operation that was pending when the fault started or ended may have succeeded
            // during it.
            operation.outcome == Outcome::Ok
                && operation.invoked_ns <= fault.until_ns
                && operation.returned_ns().is_some_and(|ended_ns| ended_ns >= fault.from_ns)
        });
        if succeeded || tried == 0 || notes.iter().any(|(name, _)| *name == fault.name) {
            continue;
        }
        let name = printable(fault.name, NAME_CHARS_MAX);
        notes.push((fault.name, Note::UnservedFault { name, line: fault.line }));
    }
    notes.into_iter().map(|(_, note)| note).collect()
}

fn nemesis_intervals(history: &History) -> Vec<NemesisInterval<'_>> {
    let by_nemesis = history.marks.iter().filter(|mark| {
        mark.event.kind == EventType::Info
            && matches!(&mark.event.process, EventProcess::Named(name) if name == "nemesis")
    });
    let (mut open, mut ended): (Vec<NemesisInterval<'_>>, Vec<NemesisInterval<'_>>) =
        (Vec::new(), Vec::new());
    for mark in by_nemesis {
        let (name, time_ns) = (mark.event.f.as_str(), mark.event.time);
        if let Some(index) = open.iter().position(|fault| heal_function(fault.name) == Some(name)) {
            let fault = open.remove(index);
            ended.push(NemesisInterval { until_ns: time_ns, ..fault });
        } else if heal_function(name).is_some() && open.iter().all(|fault| fault.name != name) {
            open.push(NemesisInterval {
                name,
                line: mark.line,
                from_ns: time_ns,
                until_ns: u64::MAX,
            });
        }
    }
    ended
}

/// Returns the Jepsen nemesis function that ends `fault`, such as `resume` for `pause`.
fn heal_function(fault: &str) -> Option<&'static str> {
    Some(match fault {
        "start" => "stop",
        "start-partition" => "stop-partition",
        "start-kill" => "stop-kill",
        "start-pause" => "stop-pause",
        "kill" => "start",
        "pause" => "resume",
        _ => return None,
    })
}
