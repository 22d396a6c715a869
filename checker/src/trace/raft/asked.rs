//! T19: what is applied was asked for.
//!
//! Clients' commands enter a log at one place only: at the leader of the entry's term. Everybody
//! else has an entry from there, so the leader's `append` comes before all others. What a restarted
//! node finds in its log may be an entry whose line died with its former life; nobody is accused
//! for it.

use super::breach::{Breaches, Rule};
use super::event::{Apply, Role, Term};
use super::node::NodeState;
use super::scene::Scene;
use super::slots::Slots;
use super::tell::entry;

/// Whether a node that appends an entry of this term may be where it began.
pub(super) fn may_begin(node: &NodeState, term: Term) -> bool {
    node.replay.is_some() || (node.role == Role::Leader && node.hard.0 == term)
}

/// An entry is applied, and by no node before.
pub(super) fn first_apply(scene: Scene<'_>, apply: &Apply, slots: &Slots, breaches: &mut Breaches) {
    let slot = slots.get(apply.index);
    let Some(seen) = slot.and_then(|slot| slot.seen(apply.term_at)).filter(|seen| !seen.is_asked)
    else {
        return;
    };
    breaches.add_absent(Rule::AskedFor, scene.everybody(), || {
        let place = entry(apply.index, apply.term_at);
        let first = &scene.nodes[usize::from(seen.sight.node)].name;
        let message = format!(
            "{} applied {place}, which no client requested: the entry first appeared on {first}, \
             which was not the leader of that term",
            scene.name()
        );
        let facts = vec![
            seen.sight.says(format!("is the first node to append {place}")),
            scene.sight.says(format!("applies {place}")),
        ];
        (message, facts)
    });
}
