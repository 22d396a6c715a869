//! K10: did a client ask for what a replica holds?
//!
//! A version is made when a coordinator takes a write from a client, and the coordinator says so
//! before any replica hears of it. It numbers its versions, so a number that it passed over without
//! a word for this key belongs to nobody's write. Nothing is concluded from what comes after the
//! last version that a life told of: its trace may lack its tail. And what a coordinator found in
//! its own log it had made, whatever became of the line.

use rustc_hash::{FxHashMap, FxHashSet};

use super::breaches::Breaches;
use super::event::{Name, Version, What};
use super::scene::{Scene, Sight};

pub(super) fn check<'a>(scene: &'a Scene<'a>) -> Breaches<'a> {
    let mut breaches = Breaches::default();
    // Never iterated: their order is nobody's.
    let mut made: FxHashSet<(&Name, &Version)> = FxHashSet::default();
    let mut last: FxHashMap<(&Name, u64), u64> = FxHashMap::default();
    for sight in scene.sights() {
        match &sight.event.what {
            What::Assign { key, version, .. } => {
                made.insert((key, version));
                let last = last.entry((&version.node, version.incarnation)).or_default();
                *last = version.sequence.max(*last);
            }
            What::Put { key, version, replayed: true, .. } if version.node == sight.trace.node => {
                made.insert((key, version));
            }
            _ => {}
        }
    }
    for sight in scene.sights() {
        let What::Put { key, version, .. } = &sight.event.what else { continue };
        let told = last.get(&(&version.node, version.incarnation));
        if told.is_some_and(|last| version.sequence <= *last) && !made.contains(&(key, version)) {
            tell(scene, sight, (key, version), &mut breaches);
        }
    }
    breaches
}

fn tell<'a>(
    scene: &'a Scene<'a>,
    sight: Sight<'a>,
    (key, version): (&'a Name, &'a Version),
    breaches: &mut Breaches<'a>,
) {
    breaches.add(sight, move || {
        let message = format!(
            "{} holds version {version} of key `{key}`, but {} never created that version for a \
             client request",
            sight.trace.node, version.node
        );
        let same = scene.sights().find(|other| {
            matches!(&other.event.what, What::Assign { version: made, .. } if made == version)
        });
        let same = same.map(|same| scene.tell(same));
        (message, same.into_iter().chain([scene.tell(sight)]).collect())
    });
}
