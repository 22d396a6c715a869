//! Rules T4 (log matching) and T5 (leader append-only, and no removal of committed entries).

use super::asked;
use super::breach::{Breaches, Rule};
use super::event::{Index, Role, Term};
use super::rising;
use super::scene::Scene;
use super::slots::{Seen, Slots};
use super::tell::entry;

/// Checks an append against other nodes' entries with the same index and term. Returns the new
/// prefix hash, if known from this log or from another node's.
pub(super) fn append(
    scene: Scene<'_>,
    index: Index,
    term: Term,
    digest: u64,
    slots: &mut Slots,
    breaches: &mut Breaches,
) -> Option<u64> {
    let log = &scene.me().log;
    let hash = log.hash_with(term, digest);
    let (last, last_term) = log.last();
    if last.checked_add(1) != Some(index) {
        breaches.add(Rule::LogMatching, || {
            let message = format!(
                "{} appended index {index} to a log that ends at index {last}",
                scene.name()
            );
            (
                message,
                vec![scene.sight.says(format!(
                    "appends {}, after {}",
                    entry(index, term),
                    entry(last, last_term)
                ))],
            )
        });
    } else {
        rising::append(scene, (index, term), breaches);
    }
    let slot = slots.at(index)?;
    let Some(seen) = slot.seen(term).copied() else {
        let (is_asked, sight) = (asked::may_begin(scene.me(), term), scene.sight);
        slot.add_seen(Seen { term, digest, hash, is_asked, sight });
        return hash;
    };
    match (hash, seen.hash) {
        _ if seen.digest != digest => differ(
            scene,
            index,
            term,
            &seen,
            "the two entries contain different commands",
            breaches,
        ),
        (Some(hash), Some(other)) if hash != other => {
            differ(scene, index, term, &seen, "their logs differ before that entry", breaches);
        }
        (Some(hash), None) => slot.set_hash(term, hash),
        // Assume log matching and adopt the known hash. This node's compacted prefix is not
        // compared.
        (None, known) => return known,
        _ => {}
    }
    hash
}

fn differ(
    scene: Scene<'_>,
    index: Index,
    term: Term,
    seen: &Seen,
    how: &str,
    breaches: &mut Breaches,
) {
    breaches.add(Rule::LogMatching, || {
        let other = &scene.nodes[usize::from(seen.sight.node)].name;
        let place = entry(index, term);
        let message = format!("{other} and {} both have {place}, but {how}", scene.name());
        let says = format!("appends {place}");
        (message, vec![seen.sight.says(says.clone()), scene.sight.says(says)])
    });
}

/// Checks that the last entry that a node reports agrees with its traced appends and truncations.
pub(super) fn ends(scene: Scene<'_>, last: (Index, Term), breaches: &mut Breaches) {
    let known = scene.me().log.last();
    if last != known && !rising::ends(scene, last, breaches) {
        breaches.add(Rule::LogMatching, || {
            let (said, known) = (entry(last.0, last.1), entry(known.0, known.1));
            let message = format!(
                "{} reports that its log ends with {said}, but according to its appends and \
                 truncations the log ends with {known}",
                scene.name()
            );
            (message, vec![scene.sight.says(format!("log ends with {said}"))])
        });
    }
}

/// Checks that a truncation is within the log, is not by a leader and removes no committed entry.
pub(super) fn truncate(
    scene: Scene<'_>,
    from: Index,
    term: Term,
    slots: &Slots,
    breaches: &mut Breaches,
) {
    let me = scene.me();
    let now = || scene.sight.says(format!("truncates its log from index {from}, in term {term}"));
    let last = me.log.last_index();
    if from > last {
        breaches.add(Rule::LogMatching, || {
            let message = format!(
                "{} truncated its log from index {from}, but according to its earlier appends and \
                 truncations the log ends at index {last}",
                scene.name()
            );
            (message, vec![now()])
        });
    }
    if me.role == Role::Leader {
        breaches.add(Rule::AppendOnly, || {
            let message = format!(
                "{} truncated its log from index {from} while it was the leader of term {term}",
                scene.name()
            );
            let elected = me.role_at.map(|sight| sight.says("becomes leader"));
            (message, elected.into_iter().chain([now()]).collect())
        });
    }
    if from <= me.commit {
        breaches.add(Rule::AppendOnly, || {
            let message = format!(
                "{} truncated its log from index {from}, although it knew that entries up to \
                 index {} were committed",
                scene.name(),
                me.commit
            );
            (message, vec![now()])
        });
        return;
    }
    let committed = slots.get(from).and_then(|slot| slot.committed);
    if let Some(committed) = committed
        // An entry committed in a higher term may have been uncommitted when it was removed.
        && committed.counted_in.is_some_and(|counted_in| counted_in <= term)
        && me.log.term_at(from) == Some(committed.term_at)
    {
        breaches.add(Rule::AppendOnly, || {
            let place = entry(from, committed.term_at);
            let message = format!("{} removed {place}, which was committed", scene.name());
            (message, vec![committed.sight.says(format!("commits {place}")), now()])
        });
    }
}
