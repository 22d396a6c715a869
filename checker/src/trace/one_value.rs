//! Rule K3: a version of a key has the same value on every node.

use rustc_hash::FxHashMap;

use super::breaches::Breaches;
use super::event::{Name, Version, What};
use super::scene::{Scene, Sight};

pub(super) fn check<'a>(scene: &'a Scene<'a>) -> Breaches<'a> {
    let mut breaches = Breaches::default();
    // Never iterated, so the hash order cannot affect the result.
    let mut first: FxHashMap<(&Name, &Version), (&Name, Sight<'a>)> = FxHashMap::default();
    for sight in scene.sights() {
        let (What::Assign { key, version, value, .. } | What::Put { key, version, value, .. }) =
            &sight.event.what
        else {
            continue;
        };
        let (expected, seen) = *first.entry((key, version)).or_insert((value, sight));
        if expected != value {
            breaches.add(sight, move || {
                let message = format!(
                    "version {version} of key `{key}` has two different values, `{expected}` and \
                     `{value}`"
                );
                (message, vec![scene.tell(seen), scene.tell(sight)])
            });
        }
    }
    breaches
}
