//! Rule K10: every version on a replica was created for a client's write.
//!
//! A coordinator traces each version that it assigns before any replica receives it. Versions carry
//! sequence numbers, so a number that was passed without an `assign` event for the key belongs to
//! no write. Numbers above an incarnation's last traced one are not checked, because the trace may
//! be truncated. A version that a coordinator replays from its own log counts as assigned.

use rustc_hash::{FxHashMap, FxHashSet};

use super::breaches::Breaches;
use super::event::{Name, Version, What};
use super::scene::{Scene, Sight};

pub(super) fn check<'a>(scene: &'a Scene<'a>) -> Breaches<'a> {
    let mut breaches = Breaches::default();
    // Never iterated, so the hash order cannot affect the result.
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
