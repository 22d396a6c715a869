//! Rule T19: every applied entry originates from the leader of its term.
//!
//! Client commands enter the log only at the leader, so the leader's `append` precedes all others.
//! An entry that a restarted node recovers from its log is exempt, because its trace line may have
//! been lost in the crash.

use super::breach::{Breaches, Rule};
use super::event::{Apply, Role, Term};
use super::node::NodeState;
use super::scene::Scene;
use super::slots::Slots;
use super::tell::entry;

/// Returns whether `node` may legitimately be the first to append an entry of `term`.
pub(super) fn may_begin(node: &NodeState, term: Term) -> bool {
    node.replay.is_some() || (node.role == Role::Leader && node.hard.0 == term)
}

/// Checks the origin of an entry when it is first applied on any node.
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
