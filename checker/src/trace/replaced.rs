//! Checks rule K2 for version vectors: a replica may drop a value only for one that supersedes it.
//!
//! With vectors, a replica holds concurrent siblings of a key, so its versions are not totally
//! ordered. Two things are violations: accepting a value that a held sibling already supersedes,
//! and losing data in a restart. For each value held before a restart, log replay must recover that
//! value or one that supersedes it. Replay ends at the incarnation's first event of another kind;
//! see `never_back`.

use std::collections::BTreeMap;

use super::breaches::Breaches;
use super::event::{Event, Vector, Version, What, covers};
use super::read::NodeTrace;
use super::scene::{Scene, Sight};

/// The concurrent values that a replica holds for one key.
type Siblings<'a> = Vec<(&'a Version, &'a Vector, &'a Event)>;

pub(super) fn check_node<'a>(
    scene: &'a Scene<'a>,
    trace: &'a NodeTrace,
    breaches: &mut Breaches<'a>,
) {
    let mut held: BTreeMap<&str, Siblings<'a>> = BTreeMap::new();
    // Values held by earlier incarnations, kept until the current one finishes log replay.
    let mut former: BTreeMap<&str, Siblings<'a>> = BTreeMap::new();
    for event in &trace.events {
        let sight = Sight { trace, event };
        let is_replay = matches!(
            &event.what,
            What::Start | What::Put { replayed: true, .. } | What::Reap { replayed: true, .. }
        );
        if !is_replay && !former.is_empty() {
            check_found(scene, sight, &held, std::mem::take(&mut former), breaches);
        }
        match &event.what {
            // An incarnation that was killed during log replay has not lost the unreplayed values.
            What::Start => former.extend(std::mem::take(&mut held)),
            What::Reap { key, .. } => {
                held.remove(key.as_ref());
                former.remove(key.as_ref());
            }
            What::Put { key, version, vector, .. } if !vector.is_empty() => {
                let siblings = held.entry(key).or_default();
                take(scene, sight, (version, vector), siblings, breaches);
            }
            _ => {}
        }
    }
}

fn take<'a>(
    scene: &'a Scene<'a>,
    sight: Sight<'a>,
    (version, vector): (&'a Version, &'a Vector),
    siblings: &mut Siblings<'a>,
    breaches: &mut Breaches<'a>,
) {
    let replaced_by =
        siblings.iter().find(|(_, other, _)| covers(other, vector) && *other != vector).copied();
    if let Some((newer, _, event)) = replaced_by {
        breaches.add(sight, move || {
            let message = format!(
                "{} accepted version {version}, although it already held {newer}, which \
                 supersedes that version",
                sight.trace.node
            );
            let held = Sight { event, ..sight };
            (message, vec![scene.tell(held), scene.tell(sight)])
        });
        return;
    }
    siblings.retain(|(_, other, _)| !covers(vector, other));
    siblings.push((version, vector, sight.event));
}

fn check_found<'a>(
    scene: &'a Scene<'a>,
    sight: Sight<'a>,
    found: &BTreeMap<&str, Siblings<'a>>,
    former: BTreeMap<&'a str, Siblings<'a>>,
    breaches: &mut Breaches<'a>,
) {
    for (key, siblings) in former {
        let found = found.get(key).map_or(&[][..], Vec::as_slice);
        let lost = siblings
            .into_iter()
            .find(|(_, vector, _)| !found.iter().any(|(_, other, _)| covers(other, vector)));
        if let Some((version, _, event)) = lost {
            breaches.add(sight, move || {
                let node = &sight.trace.node;
                let message = format!(
                    "{node} lost version {version} of key `{key}` in a restart, and recovered no \
                     version that supersedes it"
                );
                let held = Sight { event, ..sight };
                (message, vec![scene.tell(held)])
            });
        }
    }
}
