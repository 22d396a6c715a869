//! Computes the abstract states of a quorum cluster: how replicas disagreed, and how that was
//! repaired.

use super::events::{CoverageEvent, TimedCoverageEvent};
use super::faults::{ConfirmedFault, RunFaultJournal};
use super::{RunCoverage, short_hash};

/// Adds every state that the cluster reached to `coverage`. Each state includes the event before
/// it, so that a repair after replicas disagreed counts separately from a repair after a timeout.
pub(super) fn record_state_coverage(
    events: &[TimedCoverageEvent],
    node_names: &[&str],
    faults: &RunFaultJournal<'_>,
    coverage: &mut RunCoverage,
) {
    let mut is_down = vec![false; node_names.len()];
    let mut previous = String::new();
    let mut effective = faults.confirmed_faults().into_iter().peekable();
    for timed in events {
        while let Some(fault) = effective.next_if(|fault| fault.at_ns < timed.at_ns) {
            record_fault_coverage(&fault, &is_down, coverage);
        }
        match timed.event {
            CoverageEvent::Start => is_down[timed.node] = false,
            CoverageEvent::Exit => is_down[timed.node] = true,
            _ => {}
        }
        let event = format!("{:?}", timed.event);
        let n_down = is_down.iter().filter(|is_down| **is_down).count();
        let active = faults.describe_active_faults(timed.at_ns);
        coverage.sights.insert(short_hash(&format!("{previous} {event} {n_down} {active}")));
        coverage.rare.extend(rare_state_reached_by(&timed.event).map(str::to_owned));
        previous = event;
    }
    // For a store without traces, all faults are recorded here.
    effective.for_each(|fault| record_fault_coverage(&fault, &is_down, coverage));
}

fn record_fault_coverage(
    fault: &ConfirmedFault<'_>,
    is_node_down: &[bool],
    coverage: &mut RunCoverage,
) {
    let targets = match fault.targets.len() {
        0 => "the cluster",
        1 => "one node",
        several if several * 2 > is_node_down.len() => "a majority",
        _ => "several nodes",
    };
    let phase = if is_node_down.contains(&true) { "while a node is down" } else { "while all run" };
    let description = format!("{} of {targets}", fault.kind);
    coverage.sights.insert(format!("{description} {phase}"));
    coverage.scene.extend(fault.is_during_violation.then_some(description));
}

/// Returns the name of the hard-to-reach situation that `event` represents, such as
/// `three versions in one read`. Returns `None` for an ordinary event.
fn rare_state_reached_by(event: &CoverageEvent) -> Option<&'static str> {
    Some(match event {
        CoverageEvent::Split { versions: 3.., .. } => "three versions in one read",
        CoverageEvent::Hint => "a hint handed over",
        CoverageEvent::Repair => "a replica mended by anti-entropy",
        CoverageEvent::Reap => "a tombstone let go",
        _ => return None,
    })
}

/// Names of the hard-to-reach situations that coverage tracks for a quorum cluster.
pub(super) const RARE_STATES: &[&str] = &[
    "three versions in one read",
    "a hint handed over",
    "a replica mended by anti-entropy",
    "a tombstone let go",
];
