//! Rule K8: a put keeps one version from its assignment to its response.
//!
//! A value that gets a second version, for example because the coordinator retried after a timeout,
//! overwrites the writes made in between.

use std::collections::BTreeMap;

use super::breaches::Breaches;
use super::event::{Function, Name, Version, What};
use super::read::NodeTrace;
use super::scene::{Scene, Sight};

pub(super) fn check<'a>(scene: &'a Scene<'a>) -> Breaches<'a> {
    let mut breaches = Breaches::default();
    for trace in scene.traces() {
        check_node(scene, trace, &mut breaches);
    }
    breaches
}

fn check_node<'a>(scene: &'a Scene<'a>, trace: &'a NodeTrace, breaches: &mut Breaches<'a>) {
    let mut assigned: BTreeMap<u64, (&Name, &Version, Sight<'a>)> = BTreeMap::new();
    for event in &trace.events {
        let sight = Sight { trace, event };
        let (op, key, version) = match &event.what {
            // Operation numbers restart in each incarnation.
            What::Start => {
                assigned.clear();
                continue;
            }
            What::Assign { op, key, version, .. } => {
                let first = *assigned.entry(*op).or_insert((key, version, sight));
                if (first.0, first.1) == (key, version) {
                    continue;
                }
                (op, key, version)
            }
            What::Done(done) if done.f == Function::Put => match &done.version {
                Some(version) => (&done.op, &done.key, version),
                None => continue,
            },
            _ => continue,
        };
        let Some((first_key, first, at)) = assigned.get(op).copied() else { continue };
        if (first_key, first) != (key, version) {
            breaches.add(sight, move || {
                let message = format!(
                    "one put has two different versions: {first} of key `{first_key}` and \
                     {version} of key `{key}`"
                );
                (message, vec![scene.tell(at), scene.tell(sight)])
            });
        }
    }
}
