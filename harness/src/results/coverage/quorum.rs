//! Computes the abstract states of a quorum cluster: how replicas disagreed, and how that was
//! repaired.

use super::faults::{Faults, Hit};
use super::told::{Event, Told};
use super::{Coverage, name};

/// Adds every state that the cluster reached to `coverage`. A state includes the previous event,
/// because a repair after a divergent read differs from one after a timeout.
pub(super) fn walk(all: &[Told], names: &[&str], faults: &Faults<'_>, to: &mut Coverage) {
    let mut is_down = vec![false; names.len()];
    let mut before = String::new();
    let mut hits = faults.hits().into_iter().peekable();
    for told in all {
        while let Some(hit) = hits.next_if(|hit| hit.at_ns < told.at_ns) {
            enter(&hit, &is_down, to);
        }
        match told.event {
            Event::Start => is_down[told.node] = false,
            Event::Exit => is_down[told.node] = true,
            _ => {}
        }
        let event = format!("{:?}", told.event);
        let n_down = is_down.iter().filter(|is_down| **is_down).count();
        let in_force = faults.in_force(told.at_ns);
        to.sights.insert(name(&format!("{before} {event} {n_down} {in_force}")));
        to.rare.extend(rare(&told.event).map(str::to_owned));
        before = event;
    }
    // For a store without traces, all faults are recorded here.
    hits.for_each(|hit| enter(&hit, &is_down, to));
}

fn enter(hit: &Hit<'_>, is_down: &[bool], to: &mut Coverage) {
    let whom = match hit.victims.len() {
        0 => "the cluster",
        1 => "one node",
        several if several * 2 > is_down.len() => "a majority",
        _ => "several nodes",
    };
    let phase = if is_down.contains(&true) { "while a node is down" } else { "while all run" };
    let of = format!("{} of {whom}", hit.kind);
    to.sights.insert(format!("{of} {phase}"));
    to.scene.extend(hit.is_of_scene.then_some(of));
}

/// Returns the name of the rare state that `event` shows, if any.
fn rare(event: &Event) -> Option<&'static str> {
    Some(match event {
        Event::Split { versions: 3.., .. } => "three versions in one read",
        Event::Hint => "a hint handed over",
        Event::Repair => "a replica mended by anti-entropy",
        Event::Reap => "a tombstone let go",
        _ => return None,
    })
}

/// Names of all rare states of a quorum cluster.
pub(super) const RARE: &[&str] = &[
    "three versions in one read",
    "a hint handed over",
    "a replica mended by anti-entropy",
    "a tombstone let go",
];
