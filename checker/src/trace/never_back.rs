//! Rule K2: a replica's version of a key never decreases, even across restarts.
//!
//! Replicas merge by maximum. A restarted replica first traces the versions that it recovered from
//! its log (`replayed`), in one batch with `start`. The first event of another kind therefore marks
//! the end of recovery.
//!
//! A replica only drops a key by reaping its tombstone; [`reaped`](super::reaped) checks that the
//! deleted values do not return. For version vectors, [`replaced`](super::replaced) takes over the
//! comparison, and [`transitivity`](super::transitivity) checks the vectors themselves.

use std::collections::{BTreeMap, BTreeSet};

use super::breaches::Breaches;
use super::event::{Event, Version, What};
use super::read::NodeTrace;
use super::scene::{Scene, Sight};
use super::{causes, reaped, replaced};

pub(super) fn check<'a>(scene: &'a Scene<'a>) -> Breaches<'a> {
    let mut breaches = Breaches::default();
    for trace in scene.traces() {
        check_node(scene, trace, &mut breaches);
        replaced::check_node(scene, trace, &mut breaches);
        reaped::check_node(scene, trace, &mut breaches);
    }
    causes::check(scene, &mut breaches);
    breaches
}

fn check_node<'a>(scene: &'a Scene<'a>, trace: &'a NodeTrace, breaches: &mut Breaches<'a>) {
    let mut newest: BTreeMap<&str, (&Version, &Event)> = BTreeMap::new();
    // Keys stored in this incarnation, and keys of earlier incarnations that are not recovered yet.
    let mut told: Vec<&str> = Vec::new();
    let mut not_found: BTreeSet<&str> = BTreeSet::new();
    for event in &trace.events {
        let sight = Sight { trace, event };
        let put = match &event.what {
            What::Start => {
                not_found.extend(told.drain(..));
                continue;
            }
            What::Reap { key, replayed, .. } => {
                newest.remove(key.as_ref());
                told.retain(|told| *told != key.as_ref());
                not_found.remove(key.as_ref());
                if *replayed {
                    continue;
                }
                None
            }
            // Version vectors are only partially ordered; `replaced` checks those puts.
            What::Put { vector, .. } if !vector.is_empty() => continue,
            What::Put { key, version, replayed, .. } => Some((key, version, *replayed)),
            _ => None,
        };
        if !put.is_some_and(|(.., replayed)| replayed) {
            for key in std::mem::take(&mut not_found) {
                // Forget the lost version, so that later puts are not compared with it.
                if let Some(held) = newest.remove(key) {
                    add_loss(scene, sight, key, held, breaches);
                }
            }
        }
        if let Some((key, version, _)) = put {
            not_found.remove(key.as_ref());
            told.push(key);
            check_put(scene, sight, (key, version), &mut newest, breaches);
        }
    }
}

fn add_loss<'a>(
    scene: &'a Scene<'a>,
    sight: Sight<'a>,
    key: &'a str,
    held: (&'a Version, &'a Event),
    breaches: &mut Breaches<'a>,
) {
    let Sight { trace, event } = sight;
    breaches.add(sight, move || {
        let (version, held) = held;
        let message = format!(
            "{} lost key `{key}` in a restart; it held version {version} before the restart",
            trace.node
        );
        let is_start = |other: &&Event| other.life == event.life && other.what == What::Start;
        let start = trace.events.iter().find(is_start).map(|event| Sight { trace, event });
        let start = start.map(|start| {
            format!("{}; the node's log had no record of this key", scene.tell(start))
        });
        let held = scene.tell(Sight { trace, event: held });
        (message, [held].into_iter().chain(start).collect())
    });
}

fn check_put<'a>(
    scene: &'a Scene<'a>,
    sight: Sight<'a>,
    (key, version): (&'a str, &'a Version),
    newest: &mut BTreeMap<&'a str, (&'a Version, &'a Event)>,
    breaches: &mut Breaches<'a>,
) {
    if let Some((before, held)) = newest.insert(key, (version, sight.event))
        && version < before
    {
        breaches.add(sight, move || {
            let message = format!(
                "{} regressed from version {before} to version {version} of key `{key}`",
                sight.trace.node
            );
            let held = Sight { event: held, ..sight };
            (message, vec![scene.tell(held), scene.tell(sight)])
        });
    }
}
