//! Rule K2 for version vectors: a write's vector covers the vectors of all writes that it includes.
//!
//! Happened-before is transitive (Lamport 1978). A pruned vector breaks this and makes overwritten
//! values look concurrent again (basho/riak_core#613). A replica that then keeps both values is
//! correct according to the vectors, so the rule is checked at the coordinator that creates them.

use rustc_hash::FxHashMap;

use super::breaches::Breaches;
use super::event::{Name, Vector, What, covers};
use super::scene::{Scene, Sight};

/// Identifies a write by its key and by the node, incarnation and sequence number of its version.
type Write<'a> = (&'a Name, &'a Name, u64, u64);

pub(super) fn check<'a>(scene: &'a Scene<'a>, breaches: &mut Breaches<'a>) {
    let made = || scene.sights().filter_map(|sight| Some((sight, assigned(sight)?)));
    // Never iterated, so the hash order cannot affect the result.
    let known: FxHashMap<Write<'a>, (Sight<'a>, &'a Vector)> =
        made().map(|(sight, (write, vector))| (write, (sight, vector))).collect();
    for (sight, (write, vector)) in made() {
        let (key, node, incarnation, _) = write;
        let others =
            vector.iter().filter(|((other, life), _)| (other, *life) != (node, incarnation));
        let forgotten = others
            .filter_map(|((node, incarnation), count)| {
                known.get(&(key, node, *incarnation, *count))
            })
            .find(|(_, seen)| !covers(vector, seen));
        if let Some((seen, _)) = forgotten.copied() {
            breaches.add(sight, move || {
                let message = format!(
                    "the version vector of a write to key `{key}` includes an earlier write, but \
                     omits writes that are in that earlier write's own version vector"
                );
                (message, vec![scene.tell(seen), scene.tell(sight)])
            });
        }
    }
}

fn assigned(sight: Sight<'_>) -> Option<(Write<'_>, &Vector)> {
    match &sight.event.what {
        What::Assign { key, version, vector, .. } if !vector.is_empty() => {
            Some(((key, &version.node, version.incarnation, version.sequence), vector))
        }
        _ => None,
    }
}
