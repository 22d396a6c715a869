//! Rule T16: a leader serves a read only after a majority has confirmed its leadership.
//!
//! For ReadIndex (Ongaro 2014, §6.4), a majority must send a message in the leader's term after the
//! read arrived. For a lease read, those messages may precede the read by up to one election
//! timeout. The leader must also not have started a leadership transfer in this term, because an
//! election can then happen at any moment.
//!
//! **No clocks are compared between nodes.** A confirmation is "after the read" if the peer sent it
//! after receiving a message that, by the leader's clock, left after the read arrived. That peer
//! had not moved to a higher term when the read began, so no newer leader can have acknowledged
//! anything by then. Message ids give the order. Confirmations evicted from memory count as given.
//!
//! A follower gets its read index from the leader; T12 checks those reads.

use std::collections::VecDeque;

use super::breach::{Breaches, Node, Rests, Rule, Sight};
use super::event::{Basis, Config, Message, Role, Term};
use super::letters::{LetterId, Sent, push};
use super::scene::{Scene, bit};

/// Number of send times remembered per node, about one second's worth.
const SENT_MAX: usize = 1 << 14;

/// Maximum length of [`PeerExchange::received_at_send`], which covers the messages in flight.
const CHANGES_MAX: usize = 1 << 12;

/// Number of terms for which a peer's confirmations are kept.
const TERMS_MAX: usize = 4;

const NS_PER_MS: u64 = 1_000_000;

/// State of rule T16: the leadership confirmations that each node has received from its peers.
#[derive(Debug, Clone)]
pub(super) struct Confirmations {
    nodes: Vec<Sender>,
}

#[derive(Debug, Clone, Default)]
struct Sender {
    sent: Sent<SENT_MAX>,
    /// The term and event of the node's last leadership transfer (TimeoutNow).
    offered: Option<(Term, Sight)>,
    peers: Vec<Peer>,
}

/// The messages that one node has exchanged with one peer.
#[derive(Debug, Clone, Default)]
struct Peer {
    /// The highest message id received from the peer.
    heard: Option<LetterId>,
    /// Pairs of a message sent to the peer and `last_received` at that time, one per change. Both
    /// components ascend.
    told: VecDeque<(LetterId, LetterId)>,
    /// The peer's latest confirmation in each recent term, by ascending term. A higher term does
    /// not invalidate earlier confirmations.
    said: VecDeque<Said>,
    /// The highest term whose confirmation was evicted.
    forgotten: Option<Term>,
}

/// A message from a peer that shows which term the peer was in.
#[derive(Debug, Clone, Copy)]
struct Said {
    term: Term,
    /// The last message from this node that the peer had received when it sent the confirmation.
    after: Option<LetterId>,
    at: Sight,
}

/// The id, type and term of a message in a `send` or `receive` event.
#[derive(Debug, Clone, Copy)]
pub(super) struct Letter {
    pub(super) id: LetterId,
    pub(super) message: Message,
    pub(super) term: Term,
}

/// A `read` event, reduced to the fields that T16 needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    pub(super) basis: Basis,
    /// Arrival time of the request, by the node's own clock.
    pub(super) begun_ns: u64,
    pub(super) term: Term,
}

impl Confirmations {
    pub(super) fn of(n_nodes: usize) -> Confirmations {
        let peers = vec![Peer::default(); n_nodes];
        let sender = Sender { peers, ..Sender::default() };
        Confirmations { nodes: vec![sender; n_nodes] }
    }

    /// Records a sent message. `to` is `None` if the recipient is not a traced node.
    pub(super) fn sent(&mut self, sight: Sight, to: Option<Node>, letter: Letter) {
        let me = &mut self.nodes[usize::from(sight.node)];
        me.sent.add(letter.id, sight.mono_ns);
        if letter.message == Message::TimeoutNow {
            me.offered = Some((letter.term, sight));
        }
        let Some(peer) = to.and_then(|to| me.peers.get_mut(to)) else {
            return;
        };
        if let Some(heard) = peer.heard
            && peer.told.back().is_none_or(|(_, known)| *known < heard)
        {
            push(&mut peer.told, (letter.id, heard), CHANGES_MAX);
        }
    }

    /// Records a message received from node `from`.
    pub(super) fn received(&mut self, sight: Sight, from: Node, letter: Letter) {
        let Letter { id, message, term } = letter;
        let to = usize::from(sight.node);
        let told = &mut self.nodes[from].peers[to].told;
        while told.get(1).is_some_and(|(since, _)| *since <= id) {
            told.pop_front();
        }
        let after = told.front().map(|(_, heard)| *heard);
        let peer = &mut self.nodes[to].peers[from];
        peer.heard = peer.heard.max(Some(id));
        // Pre-votes carry a prospective term, not the sender's own. None of the three confirms a
        // leader.
        if !matches!(message, Message::PreVote | Message::PreVoteReply | Message::Vote) {
            peer.says(Said { term, after, at: sight });
        }
    }

    /// Checks that a majority confirmed the leader for this ReadIndex or lease read.
    pub(super) fn read(&self, scene: Scene<'_>, read: Read, breaches: &mut Breaches) {
        let Some(start) = scene.me().start.as_ref().filter(|_| scene.me().role == Role::Leader)
        else {
            return;
        };
        // A read that starts after it ends has an unusable timestamp.
        if read.begun_ns > scene.sight.mono_ns {
            return;
        }
        let (since_ns, how) = match read.basis {
            Basis::ReadIndex => (read.begun_ns, "since the read arrived"),
            Basis::Lease => {
                self.lease(scene, read, breaches);
                let lease_ns = start.election_ms.saturating_mul(NS_PER_MS);
                (
                    read.begun_ns.saturating_sub(lease_ns),
                    "within one election timeout before the read arrived",
                )
            }
            Basis::Local | Basis::Other => return,
        };
        let me = &self.nodes[scene.node];
        let is_there = |node: Node| {
            let peer = &me.peers[node];
            let said = peer.said.iter().find(|said| said.term == read.term);
            let after =
                said.and_then(|said| said.after).filter(|(life, _)| *life == start.incarnation);
            node == scene.node
                || peer.forgotten >= Some(read.term)
                || after.is_some_and(|after| me.left_ns(after) >= since_ns)
        };
        // During joint consensus, every election needs a majority of the old voters, so their
        // confirmations suffice. The new voters may not know of the change yet.
        let config = &scene.me().config;
        let deciding = Config {
            voters: config.voters_old.as_ref().unwrap_or(&config.voters).clone(),
            voters_old: None,
        };
        let missing = scene.majority_missing(&deciding, |member, _| {
            scene.homes.get(&member).is_none_or(|home| is_there(*home))
        });
        let Some(missing) = missing else { return };
        let rests = Rests { absent: missing.absent, timed: bit(scene.node) };
        breaches.add_resting(Rule::ConfirmedReads, rests, || {
            let (name, term, at) = (scene.name(), read.term, scene.sight);
            let message = format!(
                "{name} served a read as the leader of term {term} without a majority: there are \
                 {} voters, but only {} had confirmed its leadership {how}",
                missing.n_voters, missing.n_there
            );
            let last = (0..self.nodes.len())
                .filter(|node| *node != scene.node && !is_there(*node))
                .filter_map(|node| {
                    let said = me.peers[node].said.iter().rfind(|said| said.term <= read.term)?;
                    let text = format!(
                        "the last confirmation from {} before the read, in term {}",
                        scene.nodes[node].name, said.term
                    );
                    Some(said.at.says(text))
                });
            let came_us = at.mono_ns.saturating_sub(read.begun_ns) / 1_000;
            let answer = at.says(format!(
                "serves a read in term {term}; the request arrived {came_us} us earlier"
            ));
            (message, last.chain([answer]).collect())
        });
    }

    fn lease(&self, scene: Scene<'_>, read: Read, breaches: &mut Breaches) {
        let offered = self.nodes[scene.node].offered.filter(|(term, _)| *term == read.term);
        let Some((term, offered)) = offered else { return };
        breaches.add(Rule::ConfirmedReads, || {
            let name = scene.name();
            let message = format!(
                "{name} served a lease read in term {term} after it had started a leadership \
                 transfer"
            );
            let facts = vec![
                offered.says(format!("starts a leadership transfer in term {term}")),
                scene.sight.says(format!("serves a lease read in term {term}")),
            ];
            (message, facts)
        });
    }
}

impl Peer {
    fn says(&mut self, word: Said) {
        let place = self.said.partition_point(|said| said.term < word.term);
        match self.said.get_mut(place) {
            Some(said) if said.term == word.term => {
                if said.after <= word.after {
                    *said = word;
                }
            }
            _ => self.said.insert(place, word),
        }
        if self.said.len() > TERMS_MAX {
            self.forgotten = self.forgotten.max(self.said.pop_front().map(|said| said.term));
        }
    }
}

impl Sender {
    /// Returns the message's send time, or an upper bound on it if the message was evicted.
    fn left_ns(&self, id: LetterId) -> u64 {
        self.sent.first_from(id).map_or(u64::MAX, |(_, left_ns)| left_ns)
    }
}
