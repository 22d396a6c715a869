//! T17: terms never fall along a log, also across a snapshot that was installed.
//!
//! A node that keeps what stood behind a snapshot's place, although the snapshot's last entry was
//! not in its log, holds entries of a deposed leader behind newer ones. It says so as soon as they
//! are durable, and whenever it tells where its log ends.

use super::breach::{Breaches, Rule};
use super::event::{Index, Term};
use super::scene::Scene;
use super::tell::entry;

/// A node appends an entry behind its last one.
pub(super) fn append(scene: Scene<'_>, place: (Index, Term), breaches: &mut Breaches) {
    compare(scene, scene.me().log.last(), (place, "appends"), breaches);
}

/// A node says where its log ends. True if that breaks the rule.
pub(super) fn ends(scene: Scene<'_>, last: (Index, Term), breaches: &mut Breaches) -> bool {
    let log = &scene.me().log;
    let before = if last.0 > log.last_index() { log.last() } else { log.base() };
    compare(scene, before, (last, "log ends with"), breaches)
}

/// A node's log is durable up to an entry. Only behind a snapshot does that say that the entry is
/// still there: elsewhere it may have been replaced while the fsync was under way.
pub(super) fn durable(scene: Scene<'_>, upto: (Index, Term), breaches: &mut Breaches) {
    if let Some((index, term, _)) = scene.me().installed {
        compare(scene, (index, term), (upto, "durable up to"), breaches);
    }
}

fn compare(
    scene: Scene<'_>,
    before: (Index, Term),
    (place, how): ((Index, Term), &str),
    breaches: &mut Breaches,
) -> bool {
    let falls = before.0 < place.0 && before.1 > place.1;
    if falls {
        breaches.add(Rule::RisingTerms, || {
            let (first, second) = (entry(before.0, before.1), entry(place.0, place.1));
            let message = format!(
                "terms decrease in the log of {}: {second} comes after {first}",
                scene.name()
            );
            let snapshot = scene.me().installed.filter(|(index, ..)| *index == before.0);
            let snapshot =
                snapshot.map(|(.., sight)| sight.says(format!("installs a snapshot at {first}")));
            let now = scene.sight.says(format!("{how} {second}"));
            (message, snapshot.into_iter().chain([now]).collect())
        });
    }
    falls
}
