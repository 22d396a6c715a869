//! Rule T3: a node's term, commit index and applied index never decrease. The two indexes may reset
//! on a restart.

use super::breach::{Breaches, Rule};
use super::event::{Index, Role, Start, Term};
use super::scene::Scene;

/// Checks that a newly persisted term is not below the previous one.
pub(super) fn hard(scene: Scene<'_>, term: Term, breaches: &mut Breaches) {
    let before = scene.me().hard.0;
    if term < before {
        went_back(scene, before, term, "is durable", breaches);
    }
}

/// Checks that a restarted node recovered at least the term that it had persisted.
pub(super) fn start(scene: Scene<'_>, start: &Start, breaches: &mut Breaches) {
    let me = scene.me();
    if me.member() == Some(start.member) && start.term < me.hard.0 {
        went_back(scene, me.hard.0, start.term, "is read from disk", breaches);
    }
}

fn went_back(scene: Scene<'_>, before: Term, term: Term, how: &str, breaches: &mut Breaches) {
    breaches.add(Rule::Monotone, || {
        let message = format!("{} regressed from term {before} to term {term}", scene.name());
        let held = scene.me().hard_at.map(|sight| sight.says(format!("term {before} is durable")));
        let now = scene.sight.says(format!("term {term} {how}"));
        (message, held.into_iter().chain([now]).collect())
    });
}

/// Checks that a role change is not in a term below the persisted one, and that a leader has
/// persisted its term.
pub(super) fn role(scene: Scene<'_>, role: Role, term: Term, breaches: &mut Breaches) {
    let durable = scene.me().hard.0;
    let is_early = role == Role::Leader && term > durable;
    if term >= durable && !is_early {
        return;
    }
    breaches.add(Rule::Monotone, || {
        let name = scene.name();
        let message = if is_early {
            format!("{name} is the leader of term {term}, but has persisted only term {durable}")
        } else {
            format!(
                "{name} changed its role in term {term}, although it had already persisted the \
                 higher term {durable}"
            )
        };
        let held = scene.me().hard_at.map(|sight| sight.says(format!("term {durable} is durable")));
        let now = scene.sight.says(format!("changes role in term {term}"));
        (message, held.into_iter().chain([now]).collect())
    });
}

/// Checks that the commit index does not decrease.
pub(super) fn commit(scene: Scene<'_>, to: Index, breaches: &mut Breaches) {
    let before = scene.me().commit;
    if to < before {
        breaches.add(Rule::Monotone, || {
            let message =
                format!("the commit index of {} decreased from {before} to {to}", scene.name());
            (
                message,
                vec![scene.sight.says(format!("commit index goes back to {to} from {before}"))],
            )
        });
    }
}

/// Checks that entries are applied in index order without gaps.
pub(super) fn apply(scene: Scene<'_>, index: Index, breaches: &mut Breaches) {
    let before = scene.me().applied;
    if before.checked_add(1) != Some(index) {
        breaches.add(Rule::Monotone, || {
            let message = format!(
                "{} applied entries out of sequence: index {index} after index {before}",
                scene.name()
            );
            (
                message,
                vec![scene.sight.says(format!(
                    "applies index {index}; the previous applied index was {before}"
                ))],
            )
        });
    }
}

/// Checks that an installed snapshot is not older than the applied state.
pub(super) fn install(scene: Scene<'_>, index: Index, breaches: &mut Breaches) {
    let before = scene.me().applied;
    if index < before {
        breaches.add(Rule::Monotone, || {
            let message = format!(
                "the applied index of {} decreased from {before} to {index} when it installed a \
                 snapshot",
                scene.name()
            );
            (
                message,
                vec![scene.sight.says(format!(
                    "installs a snapshot at index {index}; the previous applied index was \
                         {before}"
                ))],
            )
        });
    }
}
