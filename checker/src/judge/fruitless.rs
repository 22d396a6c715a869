//! Faults of somebody else's nemesis during which no operation succeeded: what the store does under
//! them is not proved.

use crate::escape::visible;
use crate::history::History;
use crate::history::event::{EventType, Process};
use crate::history::operation::Outcome;

/// Longest name of a fault in a note, in characters.
const NAME_CHARS_MAX: usize = 40;

/// Most faults that are looked at: each may take a pass over the history.
const FAULTS_MAX: usize = 64;

/// A fault from the nemesis' first word about it to the first that ends it.
struct Fault<'a> {
    name: &'a str,
    line: u64,
    from_ns: u64,
    until_ns: u64,
}

/// One note for each kind of fault of which this is so.
pub(super) fn faults(history: &History) -> Vec<String> {
    let mut notes: Vec<(&str, String)> = Vec::new();
    for fault in all(history).into_iter().take(FAULTS_MAX) {
        let is_during = |began_ns: u64| (fault.from_ns..=fault.until_ns).contains(&began_ns);
        let mut tried = 0_usize;
        let succeeded = history.operations.iter().any(|operation| {
            tried += usize::from(is_during(operation.invoked_ns));
            // One that was open when the fault began or ended may have succeeded during it.
            operation.outcome == Outcome::Ok
                && operation.invoked_ns <= fault.until_ns
                && operation.returned_ns().is_some_and(|ended_ns| ended_ns >= fault.from_ns)
        });
        if succeeded || tried == 0 || notes.iter().any(|(name, _)| *name == fault.name) {
            continue;
        }
        let name = visible(fault.name, NAME_CHARS_MAX);
        let note = format!(
            "no operation succeeded during the fault `{name}` (line {}), so the history does not \
             show how the store behaves under that fault",
            fault.line
        );
        notes.push((fault.name, note));
    }
    notes.into_iter().map(|(_, note)| note).collect()
}

fn all(history: &History) -> Vec<Fault<'_>> {
    let by_nemesis = history.marks.iter().filter(|mark| {
        mark.event.kind == EventType::Info
            && matches!(&mark.event.process, Process::Named(name) if name == "nemesis")
    });
    let (mut open, mut ended): (Vec<Fault<'_>>, Vec<Fault<'_>>) = (Vec::new(), Vec::new());
    for mark in by_nemesis {
        let (name, time_ns) = (mark.event.f.as_str(), mark.event.time);
        if let Some(place) = open.iter().position(|fault| ends(fault.name) == Some(name)) {
            let fault = open.remove(place);
            ended.push(Fault { until_ns: time_ns, ..fault });
        } else if ends(name).is_some() && open.iter().all(|fault| fault.name != name) {
            open.push(Fault { name, line: mark.line, from_ns: time_ns, until_ns: u64::MAX });
        }
    }
    ended
}

/// What Jepsen's nemeses call the end of a fault.
fn ends(fault: &str) -> Option<&'static str> {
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
