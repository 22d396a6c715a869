//! Rule T17: terms never decrease along a log, even across an installed snapshot.
//!
//! A node must discard its log when it installs a snapshot whose last entry it does not have.
//! Otherwise it keeps a deposed leader's entries after newer ones. That shows in its next `fsync`
//! event and whenever it reports its last entry.

use super::breach::{Breaches, Rule};
use super::event::{Index, Term};
use super::scene::Scene;
use super::tell::entry;

/// Checks an appended entry's term against that of the previous entry.
pub(super) fn append(scene: Scene<'_>, place: (Index, Term), breaches: &mut Breaches) {
    compare(scene, scene.me().log.last(), (place, "appends"), breaches);
}

/// Checks the term of a node's reported last entry. Returns true if it violates the rule.
pub(super) fn ends(scene: Scene<'_>, last: (Index, Term), breaches: &mut Breaches) -> bool {
    let log = &scene.me().log;
    let before = if last.0 > log.last_index() { log.last() } else { log.base() };
    compare(scene, before, (last, "log ends with"), breaches)
}

/// Checks an fsynced entry's term against the installed snapshot. Without a snapshot nothing
/// follows, because the entry may have been replaced during the fsync.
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
