//! Rule T20: a leader steps down when it learns of a higher term.
//!
//! Only replies to the leader's own messages count. A leader may ignore vote requests (leader
//! stickiness), and a pre-vote carries a term that no node has started.

use super::breach::{Breaches, Rule, Sight};
use super::event::{Message, Role, Term};
use super::names::NameId;
use super::node::NodeState;
use super::scene::Scene;

/// A higher term that a leader learned of, and the event that delivered it.
pub(super) type Overruled = (Term, Sight);

/// Returns the message's term if the message obliges `receiver`, a leader, to step down.
pub(super) fn overrules(
    receiver: &NodeState,
    sender: &NodeState,
    (from, message, term): (NameId, Message, Term),
) -> Option<Term> {
    let is_answer =
        matches!(message, Message::AppendReply | Message::HeartbeatReply | Message::SnapshotReply);
    // Nodes ignore messages from a former member.
    let counts = sender.member() == Some(from);
    (is_answer && counts && receiver.role == Role::Leader && term > receiver.hard.0).then_some(term)
}

/// Checks that a node does not send a leader's message in a term that it knows is over.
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
