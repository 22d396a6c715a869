//! Computes the abstract states of a quorum cluster: how replicas disagreed, and how that was
//! repaired.

use super::events::{CoverageEvent, TimedCoverageEvent};
use super::faults::{AppliedFaults, EffectiveFault};
use super::{RunCoverage, short_hash};

/// Adds every state that the cluster reached to `coverage`. A state includes the previous event,
/// because a repair after a divergent read differs from one after a timeout.
pub(super) fn record_states(
    events: &[TimedCoverageEvent],
    names: &[&str],
    faults: &AppliedFaults<'_>,
    coverage: &mut RunCoverage,
) {
    let mut is_down = vec![false; names.len()];
    let mut previous = String::new();
    let mut effective = faults.effective().into_iter().peekable();
    for timed in events {
        while let Some(fault) = effective.next_if(|fault| fault.at_ns < timed.at_ns) {
            record_fault(&fault, &is_down, coverage);
        }
        match timed.event {
            CoverageEvent::Start => is_down[timed.node] = false,
            CoverageEvent::Exit => is_down[timed.node] = true,
            _ => {}
        }
        let event = format!("{:?}", timed.event);
        let n_down = is_down.iter().filter(|is_down| **is_down).count();
        let active = faults.active_kinds(timed.at_ns);
        coverage.sights.insert(short_hash(&format!("{previous} {event} {n_down} {active}")));
        coverage.rare.extend(rare_state(&timed.event).map(str::to_owned));
        previous = event;
    }
    // For a store without traces, all faults are recorded here.
    effective.for_each(|fault| record_fault(&fault, &is_down, coverage));
}

fn record_fault(fault: &EffectiveFault<'_>, is_down: &[bool], coverage: &mut RunCoverage) {
    let targets = match fault.targets.len() {
        0 => "the cluster",
        1 => "one node",
        several if several * 2 > is_down.len() => "a majority",
        _ => "several nodes",
    };
    let phase = if is_down.contains(&true) { "while a node is down" } else { "while all run" };
    let description = format!("{} of {targets}", fault.kind);
    coverage.sights.insert(format!("{description} {phase}"));
    coverage.scene.extend(fault.is_during_violation.then_some(description));
}

/// Returns the name of the rare state that `event` shows, if any.
fn rare_state(event: &CoverageEvent) -> Option<&'static str> {
    Some(match event {
        CoverageEvent::Split { versions: 3.., .. } => "three versions in one read",
        CoverageEvent::Hint => "a hint handed over",
        CoverageEvent::Repair => "a replica mended by anti-entropy",
        CoverageEvent::Reap => "a tombstone let go",
        _ => return None,
    })
}

/// Names of all rare states of a quorum cluster.
pub(super) const RARE_STATES: &[&str] = &[
    "three versions in one read",
    "a hint handed over",
    "a replica mended by anti-entropy",
    "a tombstone let go",
];
