//! Checks rule K2 for deleted keys: a value superseded by a tombstone must not reappear after the
//! tombstone is garbage-collected (reaped).
//!
//! Reaping a tombstone while an older value is still stored or in flight resurrects that value
//! (basho/riak_kv#1094). If nodes are configured to reap safely, a replica that reaped a tombstone
//! must never accept a version that it superseded, even in a later incarnation. The tombstone
//! itself may return, from a home replica that missed the reaping. With version vectors, a smaller
//! version may be concurrent, so the tombstone's vector decides, if the trace contains it.

use std::collections::BTreeMap;

use super::breaches::Breaches;
use super::event::{Event, Vector, Version, What, covers};
use super::read::NodeTrace;
use super::scene::{Scene, Sight};

/// The newest garbage-collected tombstone of a key.
struct Reaped<'a> {
    version: &'a Version,
    /// The version vector of the tombstone, if known.
    vector: Option<&'a Vector>,
    event: &'a Event,
}

impl Reaped<'_> {
    fn had_replaced(&self, version: &Version, vector: &Vector) -> bool {
        if vector.is_empty() {
            version < self.version
        } else {
            self.vector.is_some_and(|seen| seen != vector && covers(seen, vector))
        }
    }
}

pub(super) fn check_node<'a>(
    scene: &'a Scene<'a>,
    trace: &'a NodeTrace,
    breaches: &mut Breaches<'a>,
) {
    let mut taken_last: BTreeMap<&str, (&Version, &Vector)> = BTreeMap::new();
    let mut reaped: BTreeMap<&str, Reaped<'a>> = BTreeMap::new();
    for event in &trace.events {
        let sight = Sight { trace, event };
        match &event.what {
            What::Reap { key, version, .. } if sight.settings().reaps_safely => {
                let last = taken_last.get(key.as_ref()).filter(|(last, _)| *last == version);
                let vector = last.map(|(_, vector)| *vector);
                if reaped.get(key.as_ref()).is_none_or(|before| before.version < version) {
                    reaped.insert(key, Reaped { version, vector, event });
                }
            }
            What::Put { key, version, vector, .. } => {
                taken_last.insert(key, (version, vector));
                if let Some(gone) = reaped.get(key.as_ref())
                    && gone.had_replaced(version, vector)
                {
                    let (reap, tombstone) = (Sight { trace, event: gone.event }, gone.version);
                    breaches.add(sight, move || {
                        let message = format!(
                            "a deleted value came back: {} accepted version {version} of key \
                             `{key}` after the tombstone {tombstone}, which superseded that \
                             version, had been garbage-collected",
                            trace.node
                        );
                        (message, vec![scene.tell(reap), scene.tell(sight)])
                    });
                }
            }
            _ => {}
        }
    }
}
