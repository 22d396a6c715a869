//! T20: a leader that hears of a higher term leads no longer.
//!
//! Only answers to what it sent itself count: a request for a vote may be ignored while a leader is
//! loyal to itself, and a pre-vote stands for a term that nobody has begun.

use super::breach::{Breaches, Rule, Sight};
use super::event::{Message, Role, Term};
use super::names::NameId;
use super::node::NodeState;
use super::scene::Scene;

/// A higher term that a leader was told of, and where.
pub(super) type Overruled = (Term, Sight);

/// The term that a message tells its receiver to leave its own for, if it does.
pub(super) fn overrules(
    receiver: &NodeState,
    sender: &NodeState,
    (from, message, term): (NameId, Message, Term),
) -> Option<Term> {
    let is_answer =
        matches!(message, Message::AppendReply | Message::HeartbeatReply | Message::SnapshotReply);
    // A member of the past has no say: its messages are not read.
    let counts = sender.member() == Some(from);
    (is_answer && counts && receiver.role == Role::Leader && term > receiver.hard.0).then_some(term)
}

/// A message leaves: none of a leader's, in a term that it knows to be over.
pub(super) fn send(scene: Scene<'_>, message: Message, term: Term, breaches: &mut Breaches) {
    let leads = matches!(message, Message::Append | Message::Heartbeat | Message::Snapshot);
    let Some((higher, at)) = scene.me().overruled.filter(|(higher, _)| leads && term < *higher)
    else {
        return;
    };
    breaches.add(Rule::Deposed, || {
        let message = format!(
            "{} kept acting as the leader of term {term} after it had learned of term {higher}",
            scene.name()
        );
        let facts = vec![
            at.says(format!("receives a response with term {higher}")),
            scene.sight.says(format!("still acts as leader in term {term}")),
        ];
        (message, facts)
    });
}
