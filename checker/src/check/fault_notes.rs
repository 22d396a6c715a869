//! Builds notes on the limits of a run's faults: those outside the system's fault model, those that
//! the machine could not inject, slow heals, and clocks that faults did not affect.

use std::collections::BTreeMap;

use crate::escape::printable;
use crate::history::History;
use crate::history::mark::HarnessEvent;
use crate::history::timeline::{ClockFaultBypassReport, InjectionRecord, Timeline};
use crate::note::Note;

/// Maximum length of a name in a note, in characters.
const NAME_CHARS_MAX: usize = 40;
/// Maximum length of the reason for skipping a fault: enough for a path and the kernel's error.
const REASON_CHARS_MAX: usize = 300;

/// Returns a note if the run requested faults that the system does not claim to tolerate, so that
/// violations are to be expected.
pub(super) fn untolerated_faults_note(history: &History) -> Option<Note> {
    let header = history.header.as_ref()?;
    let kinds = header.outside_the_fault_model.iter();
    let kinds = Vec::from_iter(kinds.map(|kind| printable(kind, NAME_CHARS_MAX)));
    if kinds.is_empty() { None } else { Some(Note::UntoleratedFaults(kinds)) }
}

/// Returns notes on the requested faults that this machine could not inject, grouped by reason. The
/// verdict does not cover those faults.
pub(super) fn skipped_fault_notes(history: &History) -> Vec<Note> {
    let Some(header) = history.header.as_ref() else {
        return Vec::new();
    };
    let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (kind, why) in &header.left_out {
        let why = printable(why, REASON_CHARS_MAX);
        by_reason.entry(why).or_default().push(printable(kind, NAME_CHARS_MAX));
    }
    by_reason.into_iter().map(|(reason, kinds)| Note::FaultsNotTested { kinds, reason }).collect()
}

/// Returns a note if a node without a sandbox wrote outside its directory.
pub(super) fn outside_write_note(history: &History) -> Option<Note> {
    history.events().find_map(|(_, event)| match event {
        HarnessEvent::OutsideWrite { node, path } => Some(Note::OutsideWrite {
            node: printable(node, NAME_CHARS_MAX),
            path: printable(path, REASON_CHARS_MAX),
        }),
        _ => None,
    })
}

/// Duration above which a heal is reported as unusually slow.
const SLOW_HEAL_NS: u64 = 10_000_000_000;

/// Returns a note if a heal took so long that the run lasted longer than planned.
pub(super) fn slow_heal_note(timeline: &Timeline) -> Option<Note> {
    let took_ns = |injection: &InjectionRecord| {
        injection
            .healed_ns
            .zip(injection.heal_asked_ns)
            .map(|(end, begin)| end.saturating_sub(begin))
    };
    let slowest = timeline.injected().max_by_key(|injection| took_ns(injection))?;
    let took_ns = took_ns(slowest).filter(|took_ns| *took_ns > SLOW_HEAL_NS)?;
    Some(Note::SlowHeal { fault: slowest.name(), took_ns })
}

/// Returns a note if a node waited for an absolute deadline that clock faults cannot shift. The
/// node computes the deadline from its skewed clock, but the kernel compares it with the real
/// clock, so the wait is wrong by the skew.
pub(super) fn clock_fault_limitation_note(history: &History) -> Option<Note> {
    history.events().find_map(|(_, event)| match event {
        HarnessEvent::UnmovedDeadline { node, call } => Some(Note::UnmovedDeadline {
            node: printable(node, NAME_CHARS_MAX),
            call: printable(call, NAME_CHARS_MAX),
        }),
        _ => None,
    })
}

/// Returns a note for each node on which clock faults may have had no effect. Either the node read
/// the time without going through Squall's interception, or Squall could not tell whether it did.
pub(super) fn unaffected_by_clock_faults_notes(timeline: &Timeline) -> Vec<Note> {
    let sentence = |watch: &ClockFaultBypassReport| {
        let node = printable(&watch.node, NAME_CHARS_MAX);
        if let Some(reason) = &watch.reason {
            return Some(format!(
                "cannot determine whether clock faults affect {node}: {}",
                printable(reason, 4 * NAME_CHARS_MAX)
            ));
        }
        let program = watch
            .program
            .as_ref()
            .map_or_else(String::new, |name| format!(" (`{}`)", printable(name, NAME_CHARS_MAX)));
        match (watch.n_past, watch.n_unreached) {
            (0, 0) => None,
            (0, 1) => Some(format!(
                "clock faults do not affect 1 process of {node}{program}: it runs without \
                 Squall's clock interception"
            )),
            (0, n) => Some(format!(
                "clock faults do not affect {n} processes of {node}{program}: they run without \
                 Squall's clock interception"
            )),
            (n, _) => Some(format!(
                "clock faults do not affect {node}{program}: the program reads the clock through \
                 direct system calls, which Squall does not intercept ({n} of the {} system calls \
                 observed were such clock reads)",
                watch.n_calls
            )),
        }
    };
    timeline.clock_watches.iter().filter_map(sentence).map(Note::ClockBypassed).collect()
}
